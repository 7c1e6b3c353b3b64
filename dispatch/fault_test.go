package dispatch_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/poll"
)

// hangingConn is a connection that hangs on request, like that to a frozen machine.
type hangingConn struct {
	net.Conn
	hang <-chan struct{}
}

func (f *hangingConn) Write(b []byte) (int, error) {
	select {
	case <-f.hang:
		return len(b), nil // as if it stayed in the kernel's buffer
	default:
		return f.Conn.Write(b)
	}
}

// If orders waited for a hub that hangs, each would take publishTimeout.
func TestHangingHubDelaysNoOrders(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		hang := make(chan struct{})
		var second atomic.Bool
		r.stopDispatch()
		r.extraHubs = func() []dispatch.Hub {
			return []dispatch.Hub{r.makeHub("h2", func(ctx context.Context) (net.Conn, error) {
				select {
				case <-hang:
					return nil, errors.New("no response")
				default:
				}

				c, err := r.dialTrusted(ctx)
				if err != nil {
					return nil, err
				}

				second.Store(true)
				return &hangingConn{Conn: c, hang: hang}, nil
			})}
		}

		r.startDispatch()
		tok := r.newToken(0)
		var agents []*FakeAgent
		var queues []<-chan bus.Delivery
		for i := range 6 {
			a := r.newAgent()
			a.enroll(tok, fmt.Sprint("web", i))
			_, ds := a.connect()
			agents = append(agents, a)
			queues = append(queues, ds)
		}

		poll.Until(r.t, "the second link", second.Load)
		close(hang)
		for _, a := range agents[:5] {
			r.queueChange(a, 1)
		}

		start := time.Now()
		for i, a := range agents[:5] {
			a.nextOrder(queues[i])
		}

		r.queueChange(agents[5], 1) // while the hub delays others
		agents[5].nextOrder(queues[5])
		if elapsed := time.Since(start); elapsed > 4*time.Second {
			t.Errorf("with a hanging hub the orders took %s", elapsed)
		}
	})
}

// enrollMany enrolls n agents without the bus.
func (r *rig) enrollMany(n int) []*FakeAgent {
	r.t.Helper()
	tok := r.newToken(0)
	var agents []*FakeAgent
	for i := range n {
		a := r.newAgent()
		r.update(func(tx *state.Tx) error {
			_, err := enrollment.Enroll(tx, enrollment.Enrollment{
				TokenID:    tok.ID,
				AgentID:    a.id,
				PublicKey:  a.key.Public().(ed25519.PublicKey),
				SealingKey: a.sealingKey(),
				Name:       fmt.Sprint("bulk", i),
			})

			return err
		})

		agents = append(agents, a)
	}

	return agents
}

func TestLargeOrdersTakeSeveralCommits(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.stopDispatch()
	agents := r.enrollMany(12)
	var ids []string
	for _, a := range agents {
		ids = append(ids, r.queueLargeChange(a, 300))
	}

	r.startDispatch()
	poll.Until(r.t, "an order for each host", func() bool {
		for _, id := range ids {
			if r.getChange(id).Order == "" {
				return false
			}
		}

		return true
	})
}

// queueLargeChange queues a change with n steps of about 300 bytes each.
func (r *rig) queueLargeChange(a *FakeAgent, n int) string {
	r.t.Helper()
	var id string
	r.update(func(tx *state.Tx) error {
		agent, _ := state.Get[model.Agent](tx, a.id)
		d := plan.Draft{Description: "large"}
		for i := range n {
			d.Tasks = append(d.Tasks, model.Task{
				OrderNum:    i,
				Description: strings.Repeat("x", 150),
				Type:        "files",
				Resource:    "/x",
				Verb:        "apply",
			})
		}

		c, err := delivery.QueueChange(tx, agent.HostID, d)
		if err == nil {
			id = c.ID
		}

		return err
	})

	return id
}

func TestFailingOrderDelaysNoOtherHost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.stopDispatch()
	agents := r.enrollMany(3)
	var ids []string
	for _, a := range agents {
		ids = append(ids, r.queueChange(a, 1))
	}

	r.update(func(tx *state.Tx) error {
		state.Delete[model.AgentSync](tx, agents[1].id)
		return nil
	})

	r.startDispatch()
	poll.Until(r.t, "the orders of the others", func() bool {
		return r.getChange(ids[0]).Order != "" && r.getChange(ids[2]).Order != ""
	})
}

// failingStore fails its updates on request.
type failingStore struct {
	*statetest.DB
	fail  atomic.Pointer[error]
	tries atomic.Int64
}

func (f *failingStore) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	if err := f.fail.Load(); err != nil {
		f.tries.Add(1)
		return *err
	}

	return f.DB.Update(ctx, fn)
}

// TestReplyIsRetriedWhenStoreFails checks that such a reply is neither lost nor retried in a tight loop.
func TestReplyIsRetriedWhenStoreFails(t *testing.T) {
	t.Parallel()
	for _, failure := range []error{
		errors.New("internal error"),
		model.Errorf(model.Unavailable, "no leader"),
		state.ErrFenced,
	} {
		t.Run(failure.Error(), func(t *testing.T) {
			r := newRig(t) // in real time: a fenced leader retries without a pause, which would stop a virtual clock
			r.stopDispatch()
			f := &failingStore{DB: r.db}
			r.store = f
			r.startDispatch()
			a := r.newAgent()
			a.enroll(r.newToken(0), "web1")
			s, ds := a.connect()
			id := r.queueChange(a, 1)
			o, _ := a.nextOrder(ds)
			start := time.Now()
			f.fail.Store(&failure)
			f.tries.Store(0)
			reply := oneStep(o.ID, 1, wire.StepResult{Status: wire.StatusOK})
			a.send(s, wire.KindResult, bus.TopicReply, reply)
			poll.Until(r.t, "an attempt", func() bool { return f.tries.Load() > 0 })
			if !errors.Is(failure, state.ErrFenced) { // a fenced leader stops, so it needs no pause
				<-time.After(300 * time.Millisecond)
				n := f.tries.Load()
				elapsed := time.Since(start)
				if n > 20+int64(2*elapsed/time.Second) { // other duties write too
					t.Errorf("%d tries in %s", n, elapsed)
				}
			}

			f.fail.Store(nil)
			a.send(s, wire.KindResult, bus.TopicReply, reply) // as an agent does that got no receipt
			a.waitForReceipt(ds, 1)
			if !r.getChange(id).Done {
				t.Error("the reply is not recorded")
			}
		})
	}
}

func TestTooLargeReplyIsRecordedCut(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	s, ds := a.connect()
	id := r.queueChange(a, 2)
	o, _ := a.nextOrder(ds)
	loud := fmt.Sprintf(`{"stdout":%q,"stderr":"E"}`, strings.Repeat("l", 1<<20))
	a.send(s, wire.KindResult, bus.TopicReply,
		oneStep(o.ID, 1, wire.StepResult{Status: wire.StatusOK, Output: []byte(loud)}))
	a.waitForReceipt(ds, 1)
	a.send(s, wire.KindResult, bus.TopicReply, oneStep(o.ID, 2, wire.StepResult{
		Step:   1,
		Status: wire.StatusError,
		Error:  strings.Repeat("e", 1<<20),
	}))

	a.waitForReceipt(ds, 2)
	c := r.getChange(id)
	if !c.Done || !strings.Contains(c.Tasks[0].Output, "left out") ||
		!strings.HasSuffix(c.Tasks[0].Output, "\nE") || len(c.Tasks[1].Error) > 8<<10 {
		t.Errorf("done %v, output %d bytes, error %d bytes", c.Done, len(c.Tasks[0].Output), len(c.Tasks[1].Error))
	}

	bad := wire.Alert{Agent: a.id, Sequence: 3, Type: "files", Resource: "a\x00b", At: time.Now()}
	a.send(s, wire.KindAlert, bus.TopicAlert, bad)
	a.waitForReceipt(ds, 3)
}

// TestDeletedAgentLosesItsQueue also checks that replies of a deleted agent have no effect.
func TestDeletedAgentLosesItsQueue(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	_, ds := a.connect()
	r.queueChange(a, 1)
	o, _ := a.nextOrder(ds)
	conn, err := bus.New(r.makeHub("h1", r.dialTrusted).Config)
	if err != nil {
		t.Fatal(err)
	}

	s, err := conn.Dial(r.ctx) // the agent's own connection is closed
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	row, _ := state.Get[model.Agent](r.db.Local(), a.id)
	r.update(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, r.org, row.HostID) })
	index := r.db.Local().Index()
	a.send(s, wire.KindResult, bus.TopicReply, oneStep(o.ID, 1, wire.StepResult{Status: wire.StatusOK}))
	deadline := time.After(within)
	for open := true; open; {
		select {
		case m, ok := <-ds:
			open = ok
			if ok {
				_ = m.Ack()
			}
		case <-deadline:
			t.Fatal("the queue of a deleted agent still exists")
		}
	}

	if got := r.db.Local().Index(); got != index {
		t.Errorf("a deleted agent caused %d commits", got-index)
	}
}

func TestRepeatedOrderHasSameBytes(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	s, ds := a.connect()
	r.queueChange(a, 2)
	o, first := a.nextOrder(ds)
	a.send(s, wire.KindResult, bus.TopicReply, oneStep(o.ID, 1, wire.StepResult{Status: wire.StatusOK}))
	a.waitForReceipt(ds, 1)
	for range 3 {
		if _, again := a.nextOrder(ds); !bytes.Equal(first, again) {
			t.Fatal("a repeated order has other bytes")
		}
	}
}

// panickingStore panics whenever the handler of an agent's result reads it, while isBroken is set.
type panickingStore struct {
	nodeStore
	isBroken atomic.Bool
}

func (s *panickingStore) Local() *state.View {
	if s.isBroken.Load() && bytes.Contains(debug.Stack(), []byte(".onResult(")) {
		panic("bug")
	}

	return s.nodeStore.Local()
}

func TestPanicInHandlerFailsOnlyTheAgentsMessage(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.stopDispatch()
		recovered := r.db.AllowPanics()
		store := &panickingStore{nodeStore: nodeStore{r.db}}
		r.store = store
		r.startDispatch()

		a := r.newAgent()
		a.enroll(r.newToken(0), "web1")
		session, deliveries := a.connect()
		id := r.queueChange(a, 1)
		order, _ := a.nextOrder(deliveries)
		reply := oneStep(order.ID, 1, wire.StepResult{Status: wire.StatusOK})

		store.isBroken.Store(true)
		a.send(session, wire.KindResult, bus.TopicReply, reply)
		poll.Until(t, "the panic", func() bool { return recovered.Load() > 0 })

		store.isBroken.Store(false)
		a.send(session, wire.KindResult, bus.TopicReply, reply)
		a.waitForReceipt(deliveries, 1)
		if !r.getChange(id).Done {
			t.Error("the next message is not recorded")
		}
	})
}
