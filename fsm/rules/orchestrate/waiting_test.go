package orchestrate_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// connected records whether the agent is connected.
func (w *world) connected(agent string, up bool) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		return agents.RecordPresence(tx, []agents.Transition{{AgentID: agent, Up: up, Version: "1", Journal: "J"}})
	})
}

// waits checks the reason of a change.
func (w *world) waits(c *model.Change, want string) {
	w.t.Helper()
	got, err := orchestrate.GetChange(w.db.Local(), w.org, c.HostID, c.OrderNum, plan.SeeAll)
	if err != nil || !strings.Contains(got.Waiting, want) || want == "" && got.Waiting != "" {
		w.t.Errorf("change %d waits for %q %v, want %q", c.OrderNum, got.Waiting, err, want)
	}
}

// hostDoc returns the document of a host.
func (w *world) hostDoc(id string) model.Host {
	w.t.Helper()
	h, err := lookup.ByID[model.HostRow](w.db.Local(), w.org, id)
	if err != nil {
		w.t.Fatal(err)
	}
	return document.Host(w.db.Local(), h, lookup.Show{})
}

func TestChangeSaysHowFarItsAgentIs(t *testing.T) {
	w := newWorld(t)
	h := w.enrol("a1", "h1")
	w.connected("a1", true)
	first, second := w.draft(h, 2), w.draft(h, 1)
	w.waits(first, "about to be sent")
	w.waits(second, "behind change 0: about to be sent")
	o := w.order(h, "o1")
	w.waits(first, "sent to the agent at "+o.Issued.UTC().Format(time.DateTime)+" UTC, no answer yet")
	w.reply("a1", "o1", agents.StepOutcome{Step: 0, OK: true})
	w.waits(first, "agent at work since "+o.Issued.UTC().Format(time.DateTime))
	w.do(func(tx *state.Tx) error { _, err := orchestrate.CancelChange(tx, w.org, h, first.OrderNum); return err })
	w.waits(first, "cancelled: the agent ends its current task first")
	w.connected("a1", false)
	w.waits(first, "cancelled, but the agent does not know yet; agent offline since ")
	w.reply("a1", "o1", agents.StepOutcome{Step: 1, OK: true})
	w.waits(first, "")
}

func TestTasksSayWhatTheyWaitFor(t *testing.T) {
	w := newWorld(t)
	h := w.enrol("a1", "h1")
	c := w.draft(h, 3)
	w.order(h, "o1")
	w.reply("a1", "o1", agents.StepOutcome{Step: 0, OK: true})
	got, err := orchestrate.GetChange(w.db.Local(), w.org, h, c.OrderNum, plan.SeeAll)
	if err != nil || got.Tasks[0].Waiting != "" || !strings.HasPrefix(got.Tasks[1].Waiting, "agent at work") || got.Tasks[2].Waiting != "behind task 1" {
		t.Errorf("tasks %+v %v", got.Tasks, err)
	}
}

func TestChangeSaysThatItsAgentIsOffline(t *testing.T) {
	w := newWorld(t)
	h := w.enrol("a1", "h1")
	c := w.draft(h, 1)
	w.connected("a1", false)
	p, _ := state.Get[model.Presence](w.db.Local(), "a1")
	w.waits(c, "agent offline since "+p.Since.UTC().Format(time.DateTime))
	if doc := w.hostDoc(h); doc.State != model.HostUpdating || !strings.HasPrefix(doc.Reason, "change 0: agent offline since ") {
		t.Errorf("the host is %s: %s", doc.State, doc.Reason)
	}
	w.do(func(tx *state.Tx) error {
		i, _ := state.Edit[model.InstanceRow](tx, h)
		i.State = model.InstanceStopped
		return state.Put(tx, i)
	})
	w.waits(c, ", as its machine is STOPPED")
}

func TestReadyHostSaysThatItsAgentIsOffline(t *testing.T) {
	w := newWorld(t)
	h := w.enrol("a1", "h1")
	w.connected("a1", true)
	if doc := w.hostDoc(h); doc.State != model.HostReady || doc.Reason != "" {
		t.Errorf("with its agent the host is %s: %s", doc.State, doc.Reason)
	}
	w.connected("a1", false)
	if doc := w.hostDoc(h); doc.State != model.HostReady || !strings.HasPrefix(doc.Reason, "agent offline since ") {
		t.Errorf("without its agent the host is %s: %s", doc.State, doc.Reason)
	}
}

func TestChangeSaysThatNoBrokerWorks(t *testing.T) {
	w := newWorld(t)
	h := w.enrol("a1", "h1")
	c := w.draft(h, 1)
	w.connected("a1", false) // which nobody can know then
	since := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	for fault, want := range map[model.BrokerFault]string{
		model.BrokerBlocked:     "message broker blocked since 2030-01-02 03:04:05 UTC",
		model.BrokerSilent:      "message broker silent since 2030-01-02 03:04:05 UTC",
		model.BrokerUnreachable: "message broker unreachable since 2030-01-02 03:04:05 UTC",
	} {
		row := model.BusRow{Down: true, Problems: []model.BrokerProblem{{Name: "b", Broker: "the broker secret.example:5672", Fault: fault, Detail: "at secret.example", Since: since}}}
		w.do(func(tx *state.Tx) error { return state.Put(tx, &row) })
		w.waits(c, want)
		if got := agents.HostWaits(w.db.Local(), h); strings.Contains(got, "secret") {
			t.Errorf("users read the broker's address: %s", got)
		}
	}
	w.do(func(tx *state.Tx) error { // another broker works
		return state.Put(tx, &model.BusRow{Problems: []model.BrokerProblem{{Name: "b", Fault: model.BrokerSilent, Since: since}}})
	})
	w.waits(c, "agent offline")
}

func TestChangeSaysThatItsAgentMustReportAfterRestore(t *testing.T) {
	var first *model.Change
	r := newRestored(t, func(r *restoredWorld) { first = r.queue() })
	r.waits(first, "the cluster was restored, and the agent has not reported yet")
}

func TestHostSaysWhatFailed(t *testing.T) {
	w := newWorld(t)
	h := w.enrol("a1", "h1")
	w.connected("a1", true)
	c := w.draft(h, 2)
	w.finish(h, 1)
	doc := w.hostDoc(h)
	if doc.State != model.HostError || len(doc.Failed) != 1 || doc.Failed[0] != c.OrderNum || !strings.HasPrefix(doc.Reason, "change 0 failed (") {
		t.Errorf("the host is %s: %s, failed changes %v", doc.State, doc.Reason, doc.Failed)
	}
	w.connected("a1", false)
	if doc = w.hostDoc(h); !strings.Contains(doc.Reason, "; agent offline since ") {
		t.Errorf("the failed host is offline: %s", doc.Reason)
	}
}

func TestRefusalSaysWhoLockedAnObjectAndWhen(t *testing.T) {
	w := newWorld(t)
	h, app := w.host("h1"), w.app(`{"name": "web"}`)
	w.do(func(tx *state.Tx) error {
		tx.SetActor("alice")
		if err := orchestrate.LockInstance(tx, w.org, h, true); err != nil {
			return err
		}
		return orchestrate.LockApplication(tx, w.org, app, true)
	})
	i, _ := state.Get[model.InstanceRow](w.db.Local(), h)
	since := "is locked by alice since " + i.LockedAt.UTC().Format(time.DateTime)
	w.refused(model.Conflict, "the instance "+since, func(tx *state.Tx) error { return orchestrate.DeleteInstance(tx, w.org, h) })
	w.refused(model.Conflict, `application "web" `+since, func(tx *state.Tx) error {
		_, err := orchestrate.UpdateApplication(tx, w.org, app, []byte(`{"description": "x"}`), orchestrate.Trigger{})
		return err
	})
}
