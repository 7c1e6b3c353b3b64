package cluster_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
)

// queryHandler answers queries with the name of its node. It can fail, or wait until a gate opens.
type queryHandler struct {
	mu    sync.Mutex
	err   map[string]error
	gate  map[string]chan struct{}
	asked chan string // names of nodes that received a query
}

func (a *queryHandler) config(_ int, cfg *cluster.Config) {
	name := cfg.Name
	cfg.HandleQuery = func(ctx context.Context, question []byte) ([]byte, error) {
		a.mu.Lock()
		err := a.err[name]
		gate := a.gate[name]
		a.mu.Unlock()
		select {
		case a.asked <- name:
		default:
		}

		if gate != nil {
			select {
			case <-gate:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}

		if err != nil {
			return nil, err
		}

		return append([]byte(name+" "), question...), nil
	}
}

// Each node is asked. The responses and errors come from the leader.
func TestQueryLeader(t *testing.T) {
	t.Parallel()
	a := &queryHandler{err: map[string]error{}, gate: map[string]chan struct{}{}, asked: make(chan string, 100)}
	c := clustertest.New(t, 3, clustertest.WithConfig(a.config))
	want := c.Leader().Name() + " what?"
	for _, n := range c.Nodes() {
		if got, err := n.QueryLeader(t.Context(), []byte("what?")); err != nil || string(got) != want {
			t.Errorf("%s: %q, %v; want %q", n.Name(), got, err, want)
		}
	}

	a.mu.Lock()
	a.err[c.Leader().Name()] = model.Errorf(model.Conflict, "it is down")
	a.mu.Unlock()
	for _, n := range c.Nodes() {
		if _, err := n.QueryLeader(t.Context(), nil); model.CodeOf(err) != model.Conflict || err.Error() != "it is down" {
			t.Errorf("%s: %v", n.Name(), err)
		}
	}

	// Without a response, the call ends with its deadline.
	a.mu.Lock()
	a.gate[c.Leader().Name()] = make(chan struct{})
	a.mu.Unlock()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := c.Node(c.FollowerIndex()).QueryLeader(ctx, nil); model.CodeOf(err) != model.Unavailable {
		t.Errorf("without a response: %v", err)
	}
}

// The leader dies while it handles a query. The next leader answers it.
func TestQueryLeaderDuringElection(t *testing.T) {
	t.Parallel()
	a := &queryHandler{err: map[string]error{}, gate: map[string]chan struct{}{}, asked: make(chan string, 100)}
	c := clustertest.New(t, 3, clustertest.WithConfig(a.config))
	old := c.LeaderIndex()
	name := c.Node(old).Name()
	a.mu.Lock()
	a.gate[name] = make(chan struct{})
	a.mu.Unlock()
	follower := c.Node(c.FollowerIndex())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	type result struct {
		answer []byte
		err    error
	}

	done := make(chan result, 1)
	go func() {
		b, err := follower.QueryLeader(ctx, []byte("what?"))
		done <- result{b, err}
	}()

	for at := range a.asked {
		if at == name {
			break
		}
	}

	c.Kill(old)
	select {
	case r := <-done:
		if want := c.Leader().Name() + " what?"; r.err != nil || string(r.answer) != want {
			t.Errorf("%q, %v; want %q", r.answer, r.err, want)
		}
	case <-ctx.Done():
		t.Fatal("the query hangs")
	}

	// After an error without a code the query is repeated.
	now := c.Leader().Name()
	a.mu.Lock()
	a.err[now] = errors.New("not yet")
	a.mu.Unlock()
	time.AfterFunc(50*time.Millisecond, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.err, now)
	})

	if b, err := follower.QueryLeader(ctx, []byte("x")); err != nil || len(b) == 0 {
		t.Errorf("%q, %v", b, err)
	}
}
