package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"
)

// A probe starts a new put every probeStep without waiting for earlier ones, so that puts which hang on a dead leader
// do not delay others. Each is given up after probeTimeout.
const (
	probeStep    = 10 * time.Millisecond
	probeTimeout = 5 * time.Second
	probeKeys    = 512
)

// probe puts to the first node until standard input ends. For each success it prints a line with the start and the end
// of the put, in nanoseconds since 1970.
func probe(ctx context.Context, c config, open func(string) (store, error)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	go func() { // the parent ends the probe by closing the input or by exiting
		in := bufio.NewScanner(os.Stdin)
		for in.Scan() {
		}

		cancel()
	}()

	run := strconv.FormatInt(time.Now().UnixNano(), 36)
	name := func(i int) string { return fmt.Sprintf("%s-%d", run, i%probeKeys) }
	first, err := open(c.nodes[0])
	if err != nil {
		return err
	}

	for i := range probeKeys {
		if _, err := first.create(ctx, name(i), value(name(i), i, c.size)); err != nil {
			return fmt.Errorf("preparing: %w", err)
		}
	}

	// Each concurrent put has its own connection, as with HTTP, so that both systems are measured alike.
	idle := make(chan store, probeKeys)
	var mu sync.Mutex
	var wg sync.WaitGroup
	idle <- first
	tick := time.NewTicker(probeStep)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			wg.Wait()
			return nil
		}

		wg.Go(func() {
			var s store
			select {
			case s = <-idle:
			default:
				var err error
				if s, err = open(c.nodes[0]); err != nil {
					return
				}
			}

			actx, stop := context.WithTimeout(ctx, probeTimeout)
			defer stop()

			begun := time.Now()
			_, err := s.put(actx, name(i), value(name(i), i, c.size))
			answered := time.Now()
			if err == nil {
				mu.Lock()
				fmt.Printf("%d %d\n", begun.UnixNano(), answered.UnixNano())
				mu.Unlock()
			}

			select {
			case idle <- s:
			default:
				_ = s.close()
			}
		})
	}
}
