package fleet_test

import (
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestProblemOfAnAgentTakesPrecedenceOverAFailedChange(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	w.Draft(h, 2)
	w.Finish(h, 1)
	w.Do(func(tx *state.Tx) error {
		return agents.RecordPresence(tx, []agents.Transition{{AgentID: "a1", Up: true, Version: "1", Problem: "disk full"}})
	})

	selected, err := new(fleet.Index).Get(w.DB.Local(), w.Org).Select("name:h1", fleet.FullAccess())
	must(t, err)
	got := selected.Hosts[0].Summary
	if got.Status != model.StatusFailed || got.Reason != "the agent cannot work: disk full" {
		t.Errorf("the host is %s: %s", got.Status, got.Reason)
	}
}
