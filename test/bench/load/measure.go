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
	store     store
	names     []string
	last      []int           // number of the last acknowledged write of each key
	versions  []int64         // version that this write returned
	latencies []time.Duration // of the operations during the measurement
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

	c.last[k] = seq
	c.versions[k] = v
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

// measure connects the clients, each to one node and with keys of its own, and creates the keys. It then runs the timed
// load, and finally reads all keys back to detect lost writes.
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

// phases tells the clients where the run is. Operations count only after the warm-up and before the end.
type phases struct{ isWarm, isOver atomic.Bool }

// timed runs all clients for the warm-up time and then for the measured time. It returns the throughput and latencies
// of the measured time, and the processor time that the nodes used in it. The first error of any client ends the run.
func timed(ctx context.Context, c config, clients []*client) (result, error) {
	var phase phases
	var elapsed time.Duration
	var before, after processorTime
	var readErr error
	go func() {
		time.Sleep(c.warm)
		before, readErr = readProcessorTime(c.pids)
		start := time.Now()
		phase.isWarm.Store(true)

		time.Sleep(c.run)
		elapsed = time.Since(start)
		if readErr == nil {
			after, readErr = readProcessorTime(c.pids)
		}

		phase.isOver.Store(true)
	}()

	err := all(clients, func(cl *client) error { return cl.loop(ctx, c, &phase) })
	if err := errors.Join(err, readErr); err != nil {
		return result{}, err
	}

	var latencies []time.Duration
	for _, cl := range clients {
		latencies = append(latencies, cl.latencies...)
	}

	if len(latencies) == 0 {
		return result{}, errors.New("no operation was finished during the measurement")
	}

	slices.Sort(latencies)
	ops := len(latencies)
	quantile := func(q float64) float64 { return float64(latencies[int(q*float64(ops-1))].Nanoseconds()) / 1e6 }
	return result{
		Ops:     ops,
		Seconds: elapsed.Seconds(),
		Rate:    float64(ops) / elapsed.Seconds(),
		P50:     quantile(0.5),
		P99:     quantile(0.99),
		Max:     quantile(1),
		CPU:     float64((after.processes - before.processes).Microseconds()) / float64(ops),
		Idle:    float64(after.idle-before.idle) / float64(max(after.all-before.all, 1)),
	}, nil
}

// loop repeats the configured operation until the run is over. It records the latency of each operation that lies
// entirely within the measured time.
func (c *client) loop(ctx context.Context, cfg config, phase *phases) error {
	operation := c.get
	if cfg.op == "put" {
		operation = c.put
	}

	for i := 0; !phase.isOver.Load(); i++ {
		wasWarm := phase.isWarm.Load()
		start := time.Now()
		if err := operation(ctx, i, cfg.size); err != nil {
			phase.isOver.Store(true)
			return err
		}

		if wasWarm && !phase.isOver.Load() {
			c.latencies = append(c.latencies, time.Since(start))
		}
	}

	return nil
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

	res.Missing = int(missing.Load())
	res.Read = int(read.Load())
	return nil
}
