package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// faultInjector injects faults between the clients and the cluster, to test the checker. The zero value injects
// none.
type faultInjector struct {
	fault string // "stale read", "lost write", "doubled write"
	kind  opKind // of the lost or doubled writes; for a stale read, which part is stale: register or list
	every int64  // a fault is injected in one of this many eligible operations

	mu       sync.Mutex
	old      map[string]observation // the first observation of each object
	n        atomic.Int64           // eligible operations
	injected atomic.Int64           // injected faults
}

// next reports whether to inject a fault into this operation.
func (c *faultInjector) next(fault string, kind opKind) bool {
	return c.fault == fault && c.kind == kind && c.n.Add(1)%c.every == 0
}

// read reads an object, or repeats the result of the first read.
func (c *faultInjector) read(r state.Reader, object string) observation {
	s := observe(r, object)
	if c.fault == "" {
		return s
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	old, ok := c.old[object]
	if !ok {
		c.old[object] = s
		return s
	}
	if !c.next("stale read", c.kind) {
		return s
	}
	c.injected.Add(1)
	if c.kind == opWrite {
		s.register = old.register
	} else {
		s.list, s.length = old.list, old.length
	}
	return s
}

// write performs an operation, or only claims to, or performs it twice.
func (c *faultInjector) write(ctx context.Context, n *cluster.Node, object string, in operation, key string, out *observation) error {
	if c.next("lost write", in.kind) {
		v, err := n.View(ctx)
		if err == nil {
			c.injected.Add(1)
			*out = observe(v, object)
		}
		return err
	}
	err := n.Update(ctx, perform(object, in, key, out))
	if err == nil && c.next("doubled write", in.kind) && c.repeat(ctx, n, object, in) == nil {
		c.injected.Add(1)
	}
	return err
}

// repeat performs an operation again once another one has overwritten it, since the repetition is not visible
// before that.
func (c *faultInjector) repeat(ctx context.Context, n *cluster.Node, object string, in operation) error {
	last := fmt.Sprintf("%d,", in.value)
	for tick := time.NewTicker(5 * time.Millisecond); ; {
		v, err := n.View(ctx)
		if err != nil {
			return err
		}
		s := observe(v, object)
		if in.kind == opAppend || in.kind == opWrite && s.register != in.value || in.kind == opEdit && !strings.HasSuffix(s.list, last) {
			var again observation
			return n.Update(ctx, perform(object, in, "", &again))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// Each fault must show in the histories, and without faults the histories must be correct.
func TestCheckerDetectsInjectedFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: tests only the checker of histories, under load")
	}
	t.Parallel()
	c := clustertest.New(t, 3)
	r := seedOf(t)
	run := func(t *testing.T, l *load) int {
		stop := l.run(r)
		poll.Until(t, "histories", func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return len(l.all) > 2*liveObjects && (l.injector.fault == "" || l.injector.injected.Load() >= 5)
		})
		stop()
		l.finalReads()
		wrong, report := l.checkHistories()
		if l.injector.fault == "" && wrong > 0 {
			t.Error(report)
		}
		return wrong
	}
	names := 0
	for _, fault := range []string{"", "stale read", "lost write", "doubled write"} {
		for _, kind := range []opKind{opWrite, opAppend, opEdit} {
			if fault == "" && kind != opWrite || fault == "stale read" && kind == opEdit {
				continue
			}
			t.Run(fmt.Sprintf("%s %s", fault, kind), func(t *testing.T) {
				l := newLoad(t, c)
				names++
				l.name = fmt.Sprint("cheat-", names, "-")
				l.injector.fault, l.injector.kind, l.injector.every, l.injector.old = fault, kind, 10, map[string]observation{}
				wrong := run(t, l)
				if wrong == 0 && fault != "" {
					t.Errorf("%d faults were injected, but all %d histories are correct", l.injector.injected.Load(), len(l.all))
				}
				t.Logf("%d faults injected, %d of %d histories are wrong", l.injector.injected.Load(), wrong, len(l.all))
			})
		}
	}
}
