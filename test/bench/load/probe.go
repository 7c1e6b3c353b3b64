package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"time"
)

// A probe starts a new put at a fixed interval without waiting for earlier ones, so that puts which hang on a dead
// leader do not delay others. Each is given up after probeTimeout.
const (
	probeTimeout = 5 * time.Second
	probeKeys    = 512
)

// probe measures when a cluster accepts writes. It sends puts to the first node at a fixed rate until standard input
// ends. For each put that succeeds, it prints a line with the start and end time, in nanoseconds since 1970.
func probe(ctx context.Context, c config, open func(string) (store, error)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	go func() { // the parent ends the probe by closing the input or by exiting
		_, _ = io.Copy(io.Discard, os.Stdin)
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

	p := &prober{node: c.nodes[0], open: open, idle: make(chan store, probeKeys)}
	p.idle <- first

	var wg sync.WaitGroup
	tick := time.NewTicker(c.interval)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-tick.C:
			wg.Go(func() { p.put(ctx, name(i), value(name(i), i, c.size)) })
		case <-ctx.Done():
			wg.Wait()
			return nil
		}
	}
}

// prober sends concurrent puts. Each put has a connection to itself, as it would with HTTP, so that etcd and Muster are
// measured alike.
type prober struct {
	node string
	open func(node string) (store, error)
	idle chan store // connections that are free for the next put

	outputMu sync.Mutex
}

// put writes a key, and prints the start and end time if that succeeds. Failures are expected during a failover, and
// ignored.
func (p *prober) put(ctx context.Context, key, value string) {
	s, err := p.acquire()
	if err != nil {
		return
	}

	defer p.release(s)

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	start := time.Now()
	if _, err := s.put(ctx, key, value); err != nil {
		return
	}

	end := time.Now()

	p.outputMu.Lock()
	defer p.outputMu.Unlock()
	fmt.Printf("%d %d\n", start.UnixNano(), end.UnixNano())
}

func (p *prober) acquire() (store, error) {
	select {
	case s := <-p.idle:
		return s, nil
	default:
		return p.open(p.node)
	}
}

func (p *prober) release(s store) {
	select {
	case p.idle <- s:
	default:
		_ = s.close()
	}
}
