package agents_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// flight makes random orders: machines enroll and disappear, changes are queued, and orders are created, answered in
// any order and repeatedly, and expire.
type flight struct {
	*coretest.World
	rnd    *rand.Rand
	now    time.Time
	serial int
	sent   []sentReply // replies that were sent, to be sent again
	ended  map[string]string
}

type sentReply struct {
	agent, order string
	out          agents.StepOutcome
}

// TestRandomOrders checks after each step that no host has two orders, that an open order has an open change and an
// agent, and that reported results do not change.
func TestRandomOrders(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			f := &flight{
				World: coretest.New(t),
				rnd:   rand.New(rand.NewPCG(seed, 2)),
				now:   time.Now(),
				ended: map[string]string{},
			}

			f.DB.SetClock(func() time.Time { return f.now })
			f.Token("any", 0, time.Time{})
			for range 250 {
				f.step()
				f.check()
			}

			f.land()
		})
	}
}

func (f *flight) id(prefix string) string {
	f.serial++
	return fmt.Sprint(prefix, f.serial)
}

func (f *flight) step() {
	f.now = f.now.Add(time.Duration(f.rnd.IntN(90)) * time.Second)
	view := f.DB.Local()
	hosts := state.List[model.HostRow](view, model.ObjectsOf(f.Env))
	orders := state.List[model.Order](view, model.OpenOrders)
	if len(hosts) < 3 || f.rnd.IntN(25) == 0 {
		_ = f.Try(func(tx *state.Tx) error {
			_, err := enrollment.Enroll(tx, coretest.Enrollment("any", f.id("agent"), fmt.Sprint("h", f.rnd.IntN(5))))
			return err
		})

		return
	}

	h := hosts[f.rnd.IntN(len(hosts))].ID
	switch f.rnd.IntN(12) {
	case 0, 1:
		f.draftOn(h)
	case 2, 3:
		f.Do(func(tx *state.Tx) error {
			_, _, err := agents.NextOrder(tx, h, f.id("order"), 1, time.Hour)
			return err
		})
	case 4:
		f.Do(func(tx *state.Tx) error { return delivery.DeleteChanges(tx, f.Org, h, f.rnd.IntN(2) == 0) })
	case 5:
		if f.rnd.IntN(4) == 0 {
			_ = f.Try(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, f.Org, h) })
		}
	case 6:
		if len(f.sent) > 0 {
			r := f.sent[f.rnd.IntN(len(f.sent))]
			f.WritesNothing("a repeated reply", func() { f.Reply(r.agent, r.order, r.out) })
		}
	default:
		if len(orders) > 0 {
			f.answer(orders[f.rnd.IntN(len(orders))])
		}
	}

	for _, o := range orders {
		f.Do(func(tx *state.Tx) error {
			_, err := agents.ExpireOrder(tx, o.ID)
			return err
		})
	}
}

func (f *flight) draftOn(h string) {
	f.Do(func(tx *state.Tx) error {
		d := plan.Draft{Description: "walk"}
		for i := range 1 + f.rnd.IntN(3) {
			d.Tasks = append(d.Tasks, model.Task{
				OrderNum: i,
				Type:     "files",
				Resource: "/x",
				Verb:     "apply",
			})
		}

		_, err := delivery.QueueChange(tx, h, d)
		return err
	})
}

// answer reports the result of one open step.
func (f *flight) answer(o *model.Order) {
	c, ok := state.Get[model.Change](f.DB.Local(), o.ChangeID)
	if !ok {
		f.T.Fatalf("order %s is open for a deleted change", o.ID)
	}

	c = lookup.WithTasks(f.DB.Local(), c)
	for _, i := range f.rnd.Perm(len(c.Tasks)) {
		if c.Tasks[i].Status() != model.TaskPending {
			continue
		}

		r := sentReply{o.AgentID, o.ID, agents.StepOutcome{Step: i, OK: f.rnd.IntN(4) > 0, Interrupted: f.rnd.IntN(9) == 0}}
		f.sent = append(f.sent, r)
		f.Reply(r.agent, r.order, r.out)
		return
	}

	f.T.Fatalf("order %s is open and has nothing to answer", o.ID)
}

func (f *flight) check() {
	f.T.Helper()
	view := f.DB.Local()
	out := map[string]bool{}
	for _, o := range state.List[model.Order](view, model.OpenOrders) {
		if out[o.HostID] {
			f.T.Fatalf("host %s has two orders", o.HostID)
		}

		out[o.HostID] = true
		c, ok := state.Get[model.Change](view, o.ChangeID)
		if !ok || c.Done || c.Order != o.ID || c.HostID != o.HostID {
			f.T.Fatalf("order %+v is open for change %+v", o, c)
		}

		if a, ok := state.Find[model.Agent](view, model.AgentOfHost(o.HostID)); !ok || a.ID != o.AgentID {
			f.T.Fatalf("order %s is open for agent %s, the host has %+v", o.ID, o.AgentID, a)
		}

		for _, other := range state.List[model.Change](view, model.OpenChangesOf(o.HostID)) {
			if other.OrderNum < c.OrderNum {
				f.T.Fatalf("change %d is out before change %d", c.OrderNum, other.OrderNum)
			}
		}
	}

	for _, h := range state.List[model.HostRow](view, model.ObjectsOf(f.Env)) {
		for _, c := range state.List[model.Change](view, model.ChangesOf(h.ID)) {
			f.checkChange(lookup.WithTasks(view, c))
		}

		for _, o := range state.List[model.Order](view, model.OrdersOf(h.ID)) {
			if _, ok := state.Get[model.Change](view, o.ChangeID); !ok {
				f.T.Fatalf("order %s is kept for a deleted change", o.ID)
			}
		}
	}
}

func (f *flight) checkChange(c *model.Change) {
	f.T.Helper()
	pending := false
	for i := range c.Tasks {
		task := &c.Tasks[i]
		pending = pending || task.Status() == model.TaskPending
		if (task.Status() == model.TaskError) != (task.Error != "") {
			f.T.Fatalf("task %d of change %s is %s with the text %q", i, c.ID, task.Status(), task.Error)
		}

		// An expiry may be corrected by what happened; nothing else that was reported changes.
		key := fmt.Sprint(c.ID, "/", i)
		now := string(task.Status()) + task.Error
		if old, ok := f.ended[key]; ok && old != now {
			f.T.Fatalf("task %s was %q and is %q", key, old, now)
		}

		if task.Status() != model.TaskPending && (len(task.Error) < 8 || task.Error[:8] != "expired:") {
			f.ended[key] = now
		}
	}

	if c.Done == pending {
		f.T.Fatalf("change %s: done is %v with tasks pending %v", c.ID, c.Done, pending)
	}
}

// land answers everything that is open. Then every change of a host with a machine has ended.
func (f *flight) land() {
	f.T.Helper()
	for range 1000 {
		view := f.DB.Local()
		orders := state.List[model.Order](view, model.OpenOrders)
		for _, o := range orders {
			f.answer(o)
			f.check()
		}

		waiting := state.List[model.Change](view, model.OpenChanges)
		if len(orders)+len(waiting) == 0 {
			return
		}

		for _, c := range waiting {
			f.Do(func(tx *state.Tx) error {
				_, _, err := agents.NextOrder(tx, c.HostID, f.id("order"), 1, time.Hour)
				return err
			})
		}
	}

	f.T.Fatal("changes stay open though everything is answered")
}
