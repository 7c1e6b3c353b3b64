package agents_test

import (
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestChangeIsDueUntilItsConnectedAgentBeginsIt(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	expect := func(when string, online int, due *model.Change) agents.Census {
		t.Helper()
		c := agents.TakeCensus(w.DB.Local())
		if c.Online != online || c.Offline != 1-online || (c.OldestDue == nil) != (due == nil) ||
			(due != nil && c.OldestDue.ID != due.ID) {
			t.Errorf("%s: %+v", when, c)
		}

		return c
	}

	first := w.Draft(h, 2)
	second := w.Draft(h, 1)
	w.Connected("a1", false)
	expect("offline", 0, nil)
	w.Connected("a1", true)
	p, _ := state.Get[model.Presence](w.DB.Local(), "a1")
	if c := expect("connected", 1, first); c.DueSince.Before(p.Since) {
		t.Errorf("due since %s, but connected since %s", c.DueSince, p.Since)
	}

	w.Order(h, "o1")
	expect("sent", 1, first)
	w.Reply("a1", "o1", agents.StepOutcome{Step: 0, OK: true})
	expect("begun", 1, nil)
	w.Reply("a1", "o1", agents.StepOutcome{Step: 1, OK: true})
	ended, _ := state.Get[model.Change](w.DB.Local(), first.ID)
	if c := expect("after the first", 1, second); c.DueSince.Before(ended.Ended) {
		t.Errorf("due since %s, but the change before it ended at %s", c.DueSince, ended.Ended)
	}

	w.Do(func(tx *state.Tx) error {
		row, _ := state.Edit[model.HostRow](tx, h)
		row.Pause = &model.Pause{}
		return state.Put(tx, row)
	})

	expect("paused", 1, nil)
}
