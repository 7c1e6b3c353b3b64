package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/fsm/state"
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
		s.list = old.list
		s.length = old.length
	}

	return s
}

// write performs an operation, or only claims to, or performs it twice.
func (c *faultInjector) write(
	ctx context.Context, n *cluster.Node, object string, in operation, key string, out *observation,
) error {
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
		if in.kind == opAppend || (in.kind == opWrite && s.register != in.value) ||
			(in.kind == opEdit && !strings.HasSuffix(s.list, last)) {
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
