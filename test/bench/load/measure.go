package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// result is the output of one run, as JSON. Times are in milliseconds.
type result struct {
	Ops     int     `json:"ops"`
	Seconds float64 `json:"seconds"`
	Rate    float64 `json:"rate"` // per second
	P50     float64 `json:"p50"`
	P99     float64 `json:"p99"`
	Max     float64 `json:"max"`
	Missing int     `json:"missing"` // keys whose last acknowledged value was missing at the end
	Read    int     `json:"read"`    // keys that were read back
	CPU     float64 `json:"cpu"`     // processor time of all nodes per operation, in microseconds
	Idle    float64 `json:"idle"`    // share of the machine's processor time that was unused, 0 to 1
}

// minSize leaves space for the part that makes each value unique.
const minSize = 64

// value returns a unique value, which starts with the key and the number of the write.
func value(key string, seq, size int) string {
	head := key + " " + strconv.Itoa(seq) + " "
	return head + strings.Repeat("x", size-len(head))
}

// client is one client with its keys.
type client struct {
	store    store
	names    []string
	last     []int   // number of the last acknowledged write of each key
	versions []int64 // version that this write returned
	took     []time.Duration
}

func (c *client) put(ctx context.Context, i, size int) error {
	k := i % len(c.names)
	seq := c.last[k] + 1
	write := c.store.put
	if seq == 1 {
		write = c.store.create
	}

	v, err := write(ctx, c.names[k], value(c.names[k], seq, size))
	if err != nil {
		return fmt.Errorf("put of %s: %w", c.names[k], err)
	}

	if v <= c.versions[k] {
		return fmt.Errorf("put of %s: version %d after %d: a write was lost or applied twice", c.names[k], v, c.versions[k])
	}

	c.last[k], c.versions[k] = seq, v
	return nil
}

func (c *client) get(ctx context.Context, i, size int) error {
	k := i % len(c.names)
	v, err := c.store.get(ctx, c.names[k])
	if err != nil {
		return fmt.Errorf("get of %s: %w", c.names[k], err)
	}

	if want := value(c.names[k], c.last[k], size); v != want {
		return fmt.Errorf("get of %s: got %.40q, expected %.40q", c.names[k], v, want)
	}

	return nil
}

// measure creates the keys, runs the clients for a time, and reads all keys back.
func measure(ctx context.Context, c config, open func(string) (store, error)) (result, error) {
	clients := make([]*client, c.clients)
	run := strconv.FormatInt(time.Now().UnixNano(), 36) // so that runs do not share keys
	for i := range clients {
		s, err := open(c.nodes[i%len(c.nodes)])
		if err != nil {
			return result{}, err
		}
		defer func() { _ = s.close() }()
		clients[i] = &client{store: s, last: make([]int, c.keys), versions: make([]int64, c.keys)}
		for k := range c.keys {
			clients[i].names = append(clients[i].names, fmt.Sprintf("%s-%d-%d", run, i, k))
		}
	}

	fill := func(cl *client) error {
		for k := range cl.names {
			if err := cl.put(ctx, k, c.size); err != nil {
				return err
			}
		}

		return nil
	}

	if err := all(clients, fill); err != nil {
		return result{}, fmt.Errorf("preparing: %w", err)
	}

	res, err := timed(ctx, c, clients)
	if err != nil {
		return res, err
	}

	return res, readBack(ctx, c, clients, &res)
}

// all calls do for each client, in a goroutine each.
func all(clients []*client, do func(*client) error) error {
	errs := make([]error, len(clients))
	var wg sync.WaitGroup
	for i, cl := range clients {
		wg.Go(func() { errs[i] = do(cl) })
	}

	wg.Wait()
	return errors.Join(errs...)
}

func timed(ctx context.Context, c config, clients []*client) (result, error) {
	var counts, stop atomic.Bool
	var elapsed time.Duration
	var before, after processorTime
	var readErr error
	go func() {
		time.Sleep(c.warm)
		before, readErr = readProcessorTime(c.pids)
		begin := time.Now()
		counts.Store(true)
		time.Sleep(c.run)
		elapsed = time.Since(begin)
		if readErr == nil {
			after, readErr = readProcessorTime(c.pids)
		}

		stop.Store(true)
	}()

	err := all(clients, func(cl *client) error {
		for i := 0; !stop.Load(); i++ {
			counted, t := counts.Load(), time.Now()
			var err error
			if c.op == "put" {
				err = cl.put(ctx, i, c.size)
			} else {
				err = cl.get(ctx, i, c.size)
			}

			if err != nil {
				stop.Store(true)
				return err
			}

			if counted && !stop.Load() {
				cl.took = append(cl.took, time.Since(t))
			}
		}

		return nil
	})

	if err := errors.Join(err, readErr); err != nil {
		return result{}, err
	}

	var took []time.Duration
	for _, cl := range clients {
		took = append(took, cl.took...)
	}

	if len(took) == 0 {
		return result{}, errors.New("no operation was finished during the measurement")
	}

	slices.Sort(took)
	ms := func(q float64) float64 { return float64(took[int(q*float64(len(took)-1))].Nanoseconds()) / 1e6 }
	return result{
		Ops:     len(took),
		Seconds: elapsed.Seconds(),
		Rate:    float64(len(took)) / elapsed.Seconds(),
		P50:     ms(0.5),
		P99:     ms(0.99),
		Max:     ms(1),
		CPU:     float64((after.processes - before.processes).Microseconds()) / float64(len(took)),
		Idle:    float64(after.idle-before.idle) / float64(max(after.all-before.all, 1)),
	}, nil
}

// readBack counts the keys whose last acknowledged value is missing.
func readBack(ctx context.Context, c config, clients []*client, res *result) error {
	var missing, read atomic.Int64
	err := all(clients, func(cl *client) error {
		for k := range cl.names {
			v, err := cl.store.get(ctx, cl.names[k])
			if err != nil {
				return err
			}

			read.Add(1)
			if v != value(cl.names[k], cl.last[k], c.size) {
				missing.Add(1)
			}
		}

		return nil
	})
	if err != nil {
		return fmt.Errorf("reading back: %w", err)
	}

	res.Missing, res.Read = int(missing.Load()), int(read.Load())
	return nil
}
