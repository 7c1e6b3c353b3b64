package agent

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// startAgent enrolls an agent over the bus and runs it until the test ends.
func startAgent(t *testing.T, o *agenttest.Orchestrator, c resource.Type) *Agent {
	t.Helper()
	dir := t.TempDir()
	s := openState(t, dir)
	log := slog.New(slog.DiscardHandler)
	if err := Enroll(t.Context(), s, EnrollOptions{
		Log:   log,
		URLs:  []string{o.URL},
		Token: o.Token,
		Name:  "web1",
	}); err != nil {
		t.Fatal(err)
	}

	a, err := Open(Options{Log: log, State: dir, Identity: *s.Identity, Key: s.Key, Types: []resource.Type{c}})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := a.Run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	})

	wg.Go(func() {
		if err := a.Connect(ctx, dir, []string{o.URL}); err != nil {
			t.Errorf("connect: %v", err)
		}
	})

	t.Cleanup(func() {
		cancel()
		wg.Wait()
		_ = a.Close()
	})

	return a
}

// sendUntil repeats an order until cond holds.
func sendUntil(t *testing.T, o *agenttest.Orchestrator, order wire.Order, what string, cond func() bool) {
	t.Helper()
	var last time.Time
	poll.Until(t, what, func() bool {
		if time.Since(last) > 100*time.Millisecond {
			o.Send(order)
			last = time.Now()
		}

		return cond()
	})
}

// Connections are cut repeatedly and receipts come late. Every reply arrives and no step runs twice.
func TestRepliesArriveWhenConnectionsBreak(t *testing.T) {
	t.Parallel()
	o := agenttest.Start(t)
	files := newFake("files")
	a := startAgent(t, o, files)
	id := a.identity.Agent
	o.MuteReceipts(true)
	var orders []wire.Order
	for n := 1; n <= 3; n++ {
		order := o.Order(id, n, apply("files", "/a", "1"), act("files", "/x", "run"), act("files", "/y", "run"))
		orders = append(orders, order)
		sendUntil(t, o, order, "a reply", func() bool { return len(o.Results(order.ID)) > 0 })
		if n := o.Disconnect(id); n == 0 {
			t.Error("there was no connection to cut")
		}
	}

	o.MuteReceipts(false)
	poll.Until(t, "all replies and their receipts", func() bool {
		for _, order := range orders {
			if !o.Completed(order) {
				return false
			}
		}

		return a.Counts().Results == 0
	})

	if n := files.actCount("run /x"); n != len(orders) {
		t.Errorf("%d actions for %d orders", n, len(orders))
	}
}

// The hub confirms replies and dies before it delivers them. The agent sends them again and repeats no step.
func TestRepliesAreResentWhenHubRestarts(t *testing.T) {
	t.Parallel()
	o := agenttest.Start(t, func(c *hub.Config) {
		c.Fault = func(exchange, key string) []time.Duration {
			if exchange == bus.ExchangeAgents && strings.HasSuffix(key, ".reply") {
				return []time.Duration{500 * time.Millisecond} // confirmed, but delivered late
			}

			return []time.Duration{0}
		}
	})

	files := newFake("files")
	a := startAgent(t, o, files)
	for n := 1; n <= 4; n++ {
		order := o.Order(a.identity.Agent, n, act("files", "/x", "run"), apply("files", "/a", "1"), act("files", "/y", "run"))
		o.Send(order)
		poll.Until(t, "the work to be done", func() bool { return files.actCount("run /y") == n })
		if len(o.Results(order.ID)) != 0 {
			t.Log("a reply was fast; the next round may do better")
		}

		o.RestartHub() // loses the undelivered replies
		poll.Until(t, "every reply", func() bool { return o.Completed(order) })
		poll.Until(t, "the receipts", func() bool { return a.Counts().Results == 0 })
		o.Send(order) // a leader repeats an order if it lost the reply
	}

	for _, what := range []string{"run /x", "run /y"} {
		if n := files.actCount(what); n != 4 {
			t.Errorf("%s: %d times for 4 orders", what, n)
		}
	}
}

// The bus also delays and reorders messages.
func TestStepsRunOnceWhenBusLosesAndRepeatsMessages(t *testing.T) {
	t.Parallel()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(seed, 1))
	o := agenttest.Start(t, func(c *hub.Config) {
		c.Fault = func(exchange, _ string) []time.Duration {
			if exchange != bus.ExchangeOrders && exchange != bus.ExchangeAgents {
				return []time.Duration{0}
			}

			mu.Lock()
			defer mu.Unlock()

			copies := make([]time.Duration, random.IntN(3))
			for i := range copies {
				copies[i] = time.Duration(random.IntN(150)) * time.Millisecond
			}

			return copies
		}
	})

	files := newFake("files")
	a := startAgent(t, o, files)
	const orders = 10
	for n := 1; n <= orders; n++ {
		order := o.Order(a.identity.Agent, n, apply("files", "/a", "1"), act("files", "/x", "run"), act("files", "/y", "run"))
		sendUntil(t, o, order, "the end of "+order.ID, func() bool { return o.Completed(order) })
	}

	for _, what := range []string{"run /x", "run /y"} {
		if n := files.actCount(what); n != orders {
			t.Errorf("%s: %d times for %d orders", what, n, orders)
		}
	}
}
