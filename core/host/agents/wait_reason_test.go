package agents_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// waits checks the reason of a change.
func waits(w *coretest.World, c *model.Change, want string) {
	w.T.Helper()
	got, err := delivery.GetChange(w.DB.Local(), w.Org, c.HostID, c.OrderNum, resolve.SeeAll)
	if err != nil || !strings.Contains(got.Waiting, want) || (want == "" && got.Waiting != "") {
		w.T.Errorf("change %d waits for %q %v, want %q", c.OrderNum, got.Waiting, err, want)
	}
}

func TestChangeSaysHowFarItsAgentIs(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	w.Connected("a1", true)
	first := w.Draft(h, 2)
	second := w.Draft(h, 1)
	waits(w, first, "about to be sent")
	waits(w, second, "behind change 0: about to be sent")
	o := w.Order(h, "o1")
	waits(w, first, "sent to the agent at "+o.Issued.UTC().Format(time.DateTime)+" UTC, no response yet")
	w.Reply("a1", "o1", agents.StepOutcome{Step: 0, OK: true})
	waits(w, first, "running on the host since "+o.Issued.UTC().Format(time.DateTime))
	w.Do(func(tx *state.Tx) error {
		_, err := delivery.CancelChange(tx, w.Org, h, first.OrderNum)
		return err
	})

	waits(w, first, "canceled: the agent ends its current task first")
	w.Connected("a1", false)
	waits(w, first, "canceled, but the agent does not know yet; agent offline since ")
	w.Reply("a1", "o1", agents.StepOutcome{Step: 1, OK: true})
	waits(w, first, "")
}

func TestTasksSayWhatTheyWaitFor(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	c := w.Draft(h, 3)
	w.Order(h, "o1")
	w.Reply("a1", "o1", agents.StepOutcome{Step: 0, OK: true})
	got, err := delivery.GetChange(w.DB.Local(), w.Org, h, c.OrderNum, resolve.SeeAll)
	if err != nil || got.Tasks[0].Waiting != "" || !strings.HasPrefix(got.Tasks[1].Waiting, "running on the host") ||
		got.Tasks[2].Waiting != "behind task 1" {
		t.Errorf("tasks %+v %v", got.Tasks, err)
	}
}

func TestChangeSaysThatItsAgentIsOffline(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	c := w.Draft(h, 1)
	w.Connected("a1", false)
	p, _ := state.Get[model.Presence](w.DB.Local(), "a1")
	waits(w, c, "agent offline since "+p.Since.UTC().Format(time.DateTime))
	if doc := w.HostDoc(h); doc.State != model.HostUpdating ||
		!strings.HasPrefix(doc.Reason, "change 0: agent offline since ") {
		t.Errorf("the host is %s: %s", doc.State, doc.Reason)
	}

	w.Do(func(tx *state.Tx) error {
		i, _ := state.Edit[model.MachineRow](tx, h)
		i.State = model.MachineStopped
		return state.Put(tx, i)
	})

	waits(w, c, ", as its machine is STOPPED")
}

func TestChangeSaysThatNoBrokerWorks(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	c := w.Draft(h, 1)
	w.Connected("a1", false) // which nobody can know then
	since := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	for fault, want := range map[model.BrokerFault]string{
		model.BrokerBlocked:     "message broker blocked since 2030-01-02 03:04:05 UTC",
		model.BrokerSilent:      "message broker silent since 2030-01-02 03:04:05 UTC",
		model.BrokerUnreachable: "message broker unreachable since 2030-01-02 03:04:05 UTC",
	} {
		row := model.BusRow{
			Down: true,
			Problems: []model.BrokerProblem{{
				Name:   "b",
				Broker: "the broker secret.example:5672",
				Fault:  fault,
				Detail: "at secret.example",
				Since:  since,
			}},
		}

		w.Do(func(tx *state.Tx) error { return state.Put(tx, &row) })
		waits(w, c, want)
		if got := agents.HostWaitReason(w.DB.Local(), h); strings.Contains(got, "secret") {
			t.Errorf("users read the broker's address: %s", got)
		}
	}

	w.Do(func(tx *state.Tx) error { // another broker works
		return state.Put(tx,
			&model.BusRow{Problems: []model.BrokerProblem{{Name: "b", Fault: model.BrokerSilent, Since: since}}})
	})

	waits(w, c, "agent offline")
}

func TestChangeSaysThatItsAgentMustReportAfterRestore(t *testing.T) {
	t.Parallel()
	var first *model.Change
	r := newRestored(t, func(r *restoredWorld) { first = r.queue() })
	waits(r.World, first, "the cluster was restored, and the agent has not reported yet")
}
