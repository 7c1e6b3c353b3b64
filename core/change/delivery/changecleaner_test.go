package delivery_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// cleanerWorld is a world with clocks that a test sets: the leader's and the process's.
type cleanerWorld struct {
	*coretest.World
	leader, ours time.Time
	work         *delivery.ChangeCleaner
}

func newCleanerWorld(t *testing.T, kept delivery.ChangeRetention) *cleanerWorld {
	t.Helper()
	u := &cleanerWorld{World: coretest.New(t), leader: time.Now(), ours: time.Now()}
	u.DB.SetClock(func() time.Time { return u.leader })
	u.Token("any", 0, time.Time{})
	u.work = delivery.NewChangeCleaner(u.DB, kept, func() time.Time { return u.ours })
	return u
}

func (u *cleanerWorld) pass(d time.Duration) {
	u.leader = u.leader.Add(d)
	u.ours = u.ours.Add(d)
}

// member enrolls an agent and returns its host.
func (u *cleanerWorld) member(agent, host string, up bool) string {
	u.T.Helper()
	var id string
	u.Do(func(tx *state.Tx) error {
		if _, err := enrollment.Enroll(tx, coretest.Enrollment("any", agent, host)); err != nil {
			return err
		}

		return agents.RecordPresence(tx, []agents.Transition{{AgentID: agent, Up: up, Version: "1"}})
	})

	a, ok := state.Get[model.Agent](u.DB.Local(), agent)
	if !ok {
		u.T.Fatal("no agent")
	}

	id = a.HostID
	return id
}

func (u *cleanerWorld) queue(host string, n int) (ids []string) {
	u.T.Helper()
	for range n {
		u.Do(func(tx *state.Tx) error {
			c, err := delivery.QueueChange(tx, host, plan.Draft{
				Description: "a change",
				Tasks: []model.Task{
					{OrderNum: 0, Description: "a", Type: "files", Resource: "/a", Verb: "apply"},
					{OrderNum: 1, Description: "b", Type: "files", Resource: "/b", Verb: "apply"},
				},
			})
			if err == nil {
				ids = append(ids, c.ID)
			}

			return err
		})
	}

	return ids
}

func (u *cleanerWorld) expire(want int) {
	u.T.Helper()
	if n, err := u.work.Expire(u.T.Context()); err != nil || n != want {
		u.T.Errorf("%d changes expired, %v; want %d", n, err, want)
	}
}

func (u *cleanerWorld) change(id string) *model.Change {
	u.T.Helper()
	c, ok := state.Get[model.Change](u.DB.Local(), id)
	if !ok {
		u.T.Fatalf("change %s is missing", id)
	}

	return lookup.WithTasks(u.DB.Local(), c)
}

// Changes expire when both they and the agent's absence are old enough. Setting the clock forward expires none.
func TestChangesOfHostsThatStayAwayExpire(t *testing.T) {
	t.Parallel()
	u := newCleanerWorld(t, delivery.ChangeRetention{Expiry: time.Hour, Age: 24 * time.Hour, Max: 100})
	away := u.member("a1", "gone", false)
	there := u.member("a2", "here", true)
	gone := u.queue(away, 12)
	here := u.queue(there, 2)
	var order *model.Order
	u.Do(func(tx *state.Tx) (err error) {
		order, _, err = agents.NextOrder(tx, away, "o1", 1, 24*time.Hour)
		return err
	})

	u.expire(0)
	u.pass(59 * time.Minute)
	u.expire(0)
	late := u.queue(away, 1)
	u.leader = u.leader.Add(25 * time.Hour) // the clock is set
	u.expire(0)
	u.pass(2 * time.Minute)
	u.expire(len(gone))
	for i, id := range gone {
		c := u.change(id)
		if !c.Done || !strings.HasPrefix(c.Tasks[1].Error, "expired: the agent of the host is disconnected since ") ||
			(c.Order != "") != (i == 0) {
			t.Errorf("change %d: %+v", i, c)
		}
	}

	if o, ok := state.Get[model.Order](u.DB.Local(), order.ID); !ok || !o.Done {
		t.Errorf("its order: %+v", o)
	}

	for _, id := range append(here, late...) {
		if c := u.change(id); c.Done {
			t.Errorf("a change that is not due ended: %+v", c)
		}
	}

	// The agent carried it out after all: its result is recorded.
	u.Do(func(tx *state.Tx) error {
		return agents.RecordResult(tx, "a1", order.ID, []agents.StepOutcome{{Step: 0, OK: true}})
	})
	if c := u.change(gone[0]); c.Tasks[0].Status() != model.TaskOK || c.Tasks[1].Status() != model.TaskError {
		t.Errorf("after a late reply: %+v", c)
	}

	u.expire(0)
	u.pass(time.Hour)
	u.expire(1)
}

// The error says that the result of a change that was begun is unknown.
func TestChangeThatWasBegunExpires(t *testing.T) {
	t.Parallel()
	u := newCleanerWorld(t, delivery.ChangeRetention{Expiry: time.Hour, Age: 24 * time.Hour, Max: 100})
	host := u.member("a1", "gone", true)
	id := u.queue(host, 1)[0]
	u.Do(func(tx *state.Tx) error {
		if _, _, err := agents.NextOrder(tx, host, "o1", 1, 24*time.Hour); err != nil {
			return err
		}

		return nil
	})

	u.Do(func(tx *state.Tx) error {
		if err := agents.RecordResult(tx, "a1", "o1", []agents.StepOutcome{{Step: 0, OK: true}}); err != nil {
			return err
		}

		return agents.RecordPresence(tx, []agents.Transition{{AgentID: "a1"}})
	})

	u.expire(0)
	u.pass(61 * time.Minute)
	u.expire(1)
	if c := u.change(id); !c.Done || c.Tasks[0].Status() != model.TaskOK || !c.Tasks[1].IsInterrupted() ||
		!strings.Contains(c.Tasks[1].Error, "check the machine") {
		t.Errorf("%+v", c)
	}
}

func TestOldChangesAreDeleted(t *testing.T) {
	t.Parallel()
	u := newCleanerWorld(t, delivery.ChangeRetention{Expiry: time.Hour, Age: 24 * time.Hour, Max: 25})
	host := u.member("a1", "h", true)
	var ids []string
	for range 30 {
		id := u.queue(host, 1)[0]
		ids = append(ids, id)
		u.Do(func(tx *state.Tx) error {
			_, err := delivery.CancelChange(tx, u.Org, host, u.change(id).OrderNum)
			return err
		})
	}

	open := u.queue(host, 1)[0]
	left := func() (n int) {
		for _, id := range ids {
			if _, ok := state.Get[model.Change](u.DB.Local(), id); ok {
				n++
			}
		}

		return n
	}

	for _, step := range []struct {
		pass    time.Duration
		dropped int
		left    int
	}{{0, 5, 25}, {time.Hour, 0, 25}, {24 * time.Hour, 5, 20}, {240 * time.Hour, 0, 20}} {
		u.pass(step.pass)
		if n, err := u.work.DeleteOld(t.Context()); err != nil || n != step.dropped || left() != step.left {
			t.Errorf("after %s: %d dropped, %d left, %v; want %+v", step.pass, n, left(), err, step)
		}
	}

	if _, ok := state.Get[model.Change](u.DB.Local(), ids[29]); !ok || u.change(open).Done {
		t.Error("what is new, or open, was dropped")
	}
}

// Changes with unresolved failures are kept regardless of their age; those that resolved a part of them are not.
func TestUnresolvedFailuresAreKept(t *testing.T) {
	t.Parallel()
	u := newCleanerWorld(t, delivery.ChangeRetention{Expiry: time.Hour, Age: 24 * time.Hour, Max: 1000})
	host := u.member("a1", "h", true)
	one := func(resource string, failing ...int) string {
		var id string
		u.Do(func(tx *state.Tx) error {
			c, err := delivery.QueueChange(tx, host, plan.Draft{Tasks: []model.Task{{
				Type:     "files",
				Resource: resource,
				Verb:     "apply",
			}}})

			id = c.ID
			return err
		})

		u.Finish(host, failing...)
		return id
	}

	failed := u.queue(host, 1)[0]
	u.Finish(host, 0, 1)
	mends := one("/a")
	for range 25 {
		one("/c")
	}

	drop := func(want int) {
		t.Helper()
		u.pass(25 * time.Hour)
		for range 20 { // the newest stay
			one("/c")
		}

		if n, err := u.work.DeleteOld(t.Context()); err != nil || n != want {
			t.Errorf("%d changes dropped, %v; want %d", n, err, want)
		}
	}

	is := func(want model.HostState) {
		t.Helper()
		if got := document.HostState(u.DB.Local(), host); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}

	drop(26)
	if _, ok := state.Get[model.Change](u.DB.Local(), mends); ok || !u.change(failed).Done {
		t.Error("the failed change was dropped, or the one that made a part of it good was not")
	}

	is(model.HostError)
	one("/b")
	is(model.HostReady)
	drop(22)
	if _, ok := state.Get[model.Change](u.DB.Local(), failed); ok {
		t.Error("a failed change that was later fixed is kept")
	}

	is(model.HostReady)
}

func TestSuspensionDoesNotCountTowardsTheExpiryOfAChange(t *testing.T) {
	t.Parallel()
	u := newCleanerWorld(t, delivery.ChangeRetention{Expiry: time.Hour})
	u.Draft(u.member("a", "web1", false), 1)
	expectExpired := func(after time.Duration, want int) {
		t.Helper()
		u.pass(after)
		if n, err := u.work.Expire(t.Context()); n != want || err != nil {
			t.Fatalf("%d changes expired, want %d: %v", n, want, err)
		}
	}

	u.Do(coretest.Suspend(u.Org))
	expectExpired(5*time.Hour, 0)
	u.Do(coretest.Resume(u.Org))
	expectExpired(50*time.Minute, 0)
	expectExpired(20*time.Minute, 1)
}

func TestCleanerAndListsReadOnlyTheChangesThatTheyNeed(t *testing.T) {
	t.Parallel()
	u := newCleanerWorld(t, delivery.ChangeRetention{Age: 48 * time.Hour, Max: 1000})
	host := u.member("agent", "web1", true)
	for _, n := range []int{3, 60} {
		u.queue(host, n)
		u.Finish(host)
		u.pass(20 * time.Hour)
	}

	clean := func(want, mostRows int) {
		t.Helper()
		var n int
		var err error
		if cost := u.DB.Measure(func() {
			n, err = u.work.DeleteOld(t.Context())
		}); n != want || err != nil || cost.Reads["change"] > mostRows {
			t.Errorf("%d changes were deleted, want %d: %v, %+v", n, want, err, cost)
		}
	}

	clean(0, 1)
	u.pass(20 * time.Hour)
	clean(3, 15)
	if cost := u.DB.Measure(func() { clean(0, 1) }); cost.Commits != 0 {
		t.Errorf("without old changes: %+v", cost)
	}

	var last []model.ChangeView
	cost := u.DB.Measure(func() {
		last, _ = delivery.Changes(u.DB.Local(), u.Org, host,
			delivery.ChangeFilter{Processed: true, Last: 5}, resolve.SeeAll)
	})

	if len(last) != 5 || last[4].OrderNum != 62 || cost.Reads["change"] > 7 {
		t.Errorf("the last %d changes: %+v", len(last), cost)
	}
}

func TestDeletionAtOnceDoesNotLoadAllHistory(t *testing.T) {
	t.Parallel()
	const changes, perCommit = 30_000, 500
	w := coretest.New(t)
	var host string
	w.Do(func(tx *state.Tx) error {
		h, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "web1"})
		if err == nil {
			host = h.ID
		}

		return err
	})

	for first := 0; first < changes; first += perCommit {
		w.Do(func(tx *state.Tx) error {
			tx.AllowLarge()
			for num := first; num < first+perCommit; num++ {
				w.Must(state.Put(tx, &model.Change{ID: model.NewID(), OrgID: w.Org, HostID: host, OrderNum: num, Done: true}))
			}

			return nil
		})
	}

	tx := state.DryRun(w.DB.Local(), "")
	tx.AllowLarge()
	w.Must(orchestrate.DeleteOrganization(tx, w.Org))
	if left := len(state.Keys[model.Change](tx, model.ChangesOf(host))); left == 0 ||
		model.CodeOf(tx.CheckSize()) != model.TooLarge {
		t.Errorf("%d changes were not loaded, and the commit gets %v", left, tx.CheckSize())
	}
}
