package rollout_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func checked(soak string) model.Waves {
	return model.Waves{Batch: "1", Check: "curl -fsS localhost", Soak: soak, Author: model.Actor{Name: "ann"}}
}

// runCheck lets the site settle, expects that only this host has a check to run, and ends it with a failure or "".
func runCheck(s *coretest.Site, id, host, failure string) {
	s.T.Helper()
	s.Settle()
	var open []*model.ExecutionRow
	for _, e := range state.List[model.ExecutionRow](s.DB.Local(), model.ObjectsOf(model.RolloutKey(s.Org, id))) {
		if !e.Done {
			open = append(open, e)
		}
	}

	if len(open) != 1 || open[0].AgentID != host {
		s.T.Fatalf("the open checks are %s, want one of %s", model.ToJSON(open), host)
	}

	s.Do(func(tx *state.Tx) error { return coretest.Err(agents.ClaimExecution(tx, host, open[0].ID, "token")) })
	s.Do(func(tx *state.Tx) error {
		return agents.RecordOutcomes(tx, []agents.ExecutionOutcome{{AgentID: host, ID: open[0].ID, Failure: failure}}, 1<<20)
	})
	s.Settle()
}

func expectHost(s *coretest.Site, id, host string, check model.CheckState, text string) {
	s.T.Helper()
	hosts := s.Viewer().Hosts(s.Rollout(id), "")
	h := hosts[slices.IndexFunc(hosts, func(h model.RolloutHost) bool { return h.Host == host })]
	if h.Check != check || !strings.Contains(h.Reason+h.Error, text) {
		s.T.Errorf("%+v, want check %q and %q", h, check, text)
	}
}

func TestNextWaveWaitsForCheckSoakAndSecondCheck(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	id := s.Begin(checked("10m"), s.SetPort("81"))
	for i, host := range s.Names {
		runCheck(s, id, host, "")
		s.Advance(8 * time.Minute)
		s.Settle()
		s.Expect(id, model.RolloutRunning, model.RolloutCounts{Running: 1, Pending: 1 - i, Succeeded: i})
		expectHost(s, id, host, model.CheckSoaking, "it soaks until")
		s.Advance(2 * time.Minute)
		runCheck(s, id, host, "")
		expectHost(s, id, host, model.CheckPassed, "")
	}

	s.Expect(id, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 2})
}

func TestFailedCheckStopsTheRolloutAndRetryRepeatsOnlyTheCheck(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	id := s.Begin(checked(""), s.SetPort("81"))
	runCheck(s, id, "h00", "exit status 7")
	s.Expect(id, model.RolloutStopped, model.RolloutCounts{Failed: 1, Pending: 1})
	expectHost(s, id, "h00", model.CheckFailed, "the check failed: exit status 7")
	s.ExpectWaves(1)
	s.Do(s.Control(id, rollout.VerbRetry))
	s.Settle()
	s.ExpectWaves()
	runCheck(s, id, "h00", "")
	expectHost(s, id, "h00", model.CheckPassed, "")
}

func TestSoakEndsEarlyIfSomethingGoesWrong(t *testing.T) {
	t.Parallel()
	stopped := model.RolloutCounts{Failed: 1, Pending: 1}
	for name, c := range map[string]struct {
		event  func(s *coretest.Site, id string)
		state  model.RolloutState
		counts model.RolloutCounts
	}{
		"agent lost": {func(s *coretest.Site, _ string) { s.SetOnline("h00", false) }, model.RolloutStopped, stopped},
		"service drifts": {func(s *coretest.Site, _ string) {
			s.Report("h00", "web", "services/nginx", "stopped", model.Correction{})
		}, model.RolloutStopped, stopped},
		"canceled": {func(s *coretest.Site, id string) {
			s.Do(s.Control(id, rollout.VerbCancel))
		}, model.RolloutCanceled, model.RolloutCounts{Canceled: 2}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := coretest.NewSite(t, 2)
			id := s.Begin(model.Waves{Batch: "1", Soak: "1h"}, s.SetPort("81"))
			s.Settle()
			expectHost(s, id, "h00", model.CheckSoaking, "")
			c.event(s, id)
			s.Settle()
			s.Expect(id, c.state, c.counts)
		})
	}
}

func TestCheckRunsOnlyWithTheRightsOfItsAuthor(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	waves := checked("")
	waves.Author.Name = coretest.Barred
	id := s.Begin(waves, s.SetPort("81"))
	s.Settle()
	expectHost(s, id, "h00", model.CheckFailed, "may not run commands")

	correction := s.Begin(model.Waves{}, s.SetPort("82"))
	s.Settle()
	expectHost(s, correction, "h00", model.CheckFailed, "may not run commands")

	revert := s.Revert(correction)
	s.Settle()
	expectHost(s, revert, "h00", "", "")
}

func TestCheckFollowsActionsAndCommands(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	id := s.Act(checked(""), `"action": "reapply"`)
	runCheck(s, id, "h00", "")
	s.Expect(id, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 1})

	id = s.Act(checked(""), `"action": "command", "argv": ["true"]`)
	runCheck(s, id, "h00", "") // the command
	runCheck(s, id, "h00", "exit status 1")
	s.Expect(id, model.RolloutFailed, model.RolloutCounts{Failed: 1})
	s.Do(s.Control(id, rollout.VerbRetry))
	runCheck(s, id, "h00", "")
	s.Expect(id, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 1})
}
