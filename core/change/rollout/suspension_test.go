package rollout_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/state"
)

func TestRolloutWaitsWhileOrganizationIsSuspended(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	id := s.Begin(waves{Batch: "1"}, s.SetPort("81"))
	s.Do(coretest.Suspend(s.Org))
	s.Advance(30 * 24 * time.Hour)
	s.Settle()
	s.ExpectFiles("h00")
	s.Do(coretest.Resume(s.Org))
	s.Settle()
	s.Expect(id, "succeeded", counts{Succeeded: 2})
	s.ExpectFiles("h00", "listen 81;")
	s.ExpectFiles("h01", "listen 81;")
}

func TestCommandNeitherBeginsNorExpiresWhileOrganizationIsSuspended(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	s.SetOnline("h01", false)
	s.SetOnline("h02", false)
	id := s.Act(waves{}, runTrue)
	e := executionOn(s, id, "h00")
	s.Do(coretest.Suspend(s.Org))
	s.Advance(time.Hour)
	expectGrant(s, "h00", e, "token", false)
	s.Do(func(tx *state.Tx) error { return agents.EndOverdue(tx, "h00", e.ID) })
	s.Lead()
	s.Do(coretest.Resume(s.Org))
	s.Advance(5 * time.Minute)
	finish(s, e, "", 0)
	s.SetOnline("h01", true)
	finish(s, executionOn(s, id, "h01"), "", 0)
	s.Expect(id, "running", counts{Succeeded: 2, Pending: 1})
	s.Advance(6 * time.Minute)
	s.Expect(id, "failed", counts{Succeeded: 2, Failed: 1})
}
