package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/poll"
)

// load runs clients that work on a few objects at a time, and records the histories.
type load struct {
	t            *testing.T
	c            *clustertest.Cluster
	begin        time.Time
	injector     faultInjector
	name         string // prefix of the objects' names
	values       atomic.Int64
	acknowledged [opKinds]atomic.Int64 // by kind
	unknown      atomic.Int64
	retried      atomic.Int64 // operations whose outcome became known by a repetition
	clock        atomic.Int64 // the latest of the leader's times that any client has seen

	mu   sync.Mutex
	live [liveObjects]*history
	all  []*history
}

const (
	liveObjects   = 4                       // objects in use at the same time
	historyLength = 60                      // operations started on an object before it is replaced
	opLimit       = 1500 * time.Millisecond // timeout of one attempt
	clockLimit    = 10 * time.Second        // the leader's time must not go back further; the clocks differ by minutes
)

func newLoad(t *testing.T, c *clustertest.Cluster) *load {
	return &load{t: t, c: c, begin: time.Now()}
}

// run starts a few clients on each of three nodes. stop ends them and waits.
func (l *load) run(r *rand.Rand) (stop func()) {
	ended := make(chan struct{})
	var wg sync.WaitGroup
	for id := range 9 {
		cr := rand.New(rand.NewPCG(r.Uint64(), 0))
		wg.Go(func() { l.client(id, id%3, cr, ended) })
	}

	return func() {
		close(ended)
		wg.Wait()
	}
}

// pick returns one of the objects in use.
func (l *load) pick(r *rand.Rand) *history {
	l.mu.Lock()
	defer l.mu.Unlock()

	i := r.IntN(liveObjects)
	if h := l.live[i]; h == nil || h.started >= historyLength {
		l.live[i] = &history{object: fmt.Sprint(l.name, "object-", len(l.all)), begin: l.begin}
		l.all = append(l.all, l.live[i])
	}

	l.live[i].started++
	return l.live[i]
}

// client works through one node until stop is closed.
func (l *load) client(id, node int, r *rand.Rand, stop <-chan struct{}) {
	pace := time.NewTicker(8 * time.Millisecond)
	defer pace.Stop()
	for {
		select {
		case <-stop:
			return
		case <-pace.C:
		}

		if l.c.Node(node) == nil {
			continue
		}

		h := l.pick(r)
		kind := opKind(r.IntN(int(opKinds)))
		switch {
		case kind == opRead:
			l.read(id, node, h)
		case r.IntN(2) == 0:
			l.write(id, node, h, kind, "", stop)
		default:
			l.write(id, node, h, kind, fmt.Sprintf("%d-%d", id, r.Uint64()), stop)
		}
	}
}

// read reads an object. Failed reads are not recorded.
func (l *load) read(id, node int, h *history) {
	n := l.c.Node(node)
	ctx, cancel := context.WithTimeout(l.t.Context(), opLimit)
	defer cancel()

	call := h.now()
	before := l.clock.Load()
	v, err := n.View(ctx)
	if err != nil {
		if model.CodeOf(err) != model.Unavailable {
			l.t.Errorf("a read on %s: %v", n.Name(), err)
		}

		return
	}

	l.checkTime(before, v.Now())
	var saw observation
	if err := tryRead(func() { saw = l.injector.read(v, h.object) }); err != nil {
		if l.c.Node(node) == n { // otherwise it was killed meanwhile
			l.t.Errorf("a read on %s: %v", n.Name(), err)
		}

		return
	}

	l.acknowledged[opRead].Add(1)
	h.add(id, operation{kind: opRead}, saw, call)
}

// checkTime records the leader's time in a response and compares it with what clients had seen before the
// request.
func (l *load) checkTime(before int64, now time.Time) {
	if back := before - now.UnixNano(); time.Duration(back) > clockLimit {
		l.t.Errorf("the leader's time went back by %s: a clock that is not the leader's was asked, or not from where it stood", time.Duration(back))
	}

	for {
		last := l.clock.Load()
		if now.UnixNano() <= last || l.clock.CompareAndSwap(last, now.UnixNano()) {
			return
		}
	}
}

// write performs and records a write. Writes that were reported as not done are not recorded: if they happened
// nevertheless, others would read a value that nobody wrote. With a key, an operation with an unknown outcome
// is repeated until its outcome is known or stop is closed.
func (l *load) write(id, node int, h *history, kind opKind, key string, stop <-chan struct{}) {
	in := operation{kind: kind, value: int(l.values.Add(1))}
	call := h.now()
	unknown := false
	tries := 0
	for {
		var out observation
		err := l.attempt(l.c.Node(node), h, in, key, &out)
		tries++
		switch model.CodeOf(err) {
		case "":
			if unknown {
				l.retried.Add(1)
			}

			l.acknowledged[kind].Add(1)
			h.add(id, in, out, call)
			return
		case model.Unavailable:
			if !unknown {
				return
			}
		case model.Unknown:
			unknown = true
		default:
			l.t.Errorf("%s on node %d: %v", kind, node, err)
			return
		}

		select {
		case <-stop:
			key = ""
		default:
		}

		if key == "" || tries > 20 {
			l.unknown.Add(1)
			h.add(id, in, observation{unknown: true}, call)
			return
		}
	}
}

// attempt makes one attempt. It waits a moment if the node is killed.
func (l *load) attempt(n *cluster.Node, h *history, in operation, key string, out *observation) error {
	ctx, cancel := context.WithTimeout(l.t.Context(), opLimit)
	defer cancel()
	if n == nil {
		sleep(l.t, 100*time.Millisecond)
		return model.Errorf(model.Unavailable, "the node was killed")
	}

	return l.injector.write(ctx, n, h.object, in, key, out)
}

// finalReads reads each object on each node, to check that acknowledged writes are still there.
func (l *load) finalReads() {
	for i := range 3 {
		for _, h := range l.all {
			call := h.now()
			v, err := l.c.Node(i).View(l.t.Context())
			if err != nil {
				l.t.Fatalf("the last read on node %d: %v", i, err)
			}

			h.add(100+i, operation{kind: opRead}, observe(v, h.object), call)
		}
	}
}

// checkHistories checks each history and returns the number of wrong ones.
func (l *load) checkHistories() (wrong int, report string) {
	for _, h := range l.all {
		if res, text := h.check(); res != porcupine.Ok {
			wrong++
			report = fmt.Sprintf("the history of %s is not linearizable (%s):\n%s", h.object, res, text)
		}
	}

	return wrong, report
}

// sameState waits until all nodes have applied the same entries, and compares their states.
func sameState(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	var prints []string
	poll.Until(t, "the same index on all nodes", func() bool {
		indexes := map[uint64]bool{}
		prints = nil
		for range 2 { // repeated, in case an entry was applied meanwhile
			for _, n := range c.Nodes() {
				indexes[n.Store().AppliedIndex()] = true
				if len(prints) < len(c.Nodes()) {
					prints = append(prints, statetest.Digest(t, n.Store()))
				}
			}
		}

		return len(indexes) == 1
	})

	for _, p := range prints {
		if p != prints[0] {
			t.Errorf("the nodes' states differ: %q", prints)
		}
	}
}

// writes returns the number of acknowledged writes.
func (l *load) writes() int64 {
	return l.acknowledged[opWrite].Load() + l.acknowledged[opAppend].Load() + l.acknowledged[opEdit].Load()
}
