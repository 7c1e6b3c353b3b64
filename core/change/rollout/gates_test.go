package rollout_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func putGates(s *coretest.Site, gates string) {
	s.T.Helper()
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateEnvironment(tx, s.Org, s.Env, []byte(`{"gates": `+gates+`}`)))
	})
}

// closeWindow gives a site a window that opens in about half an hour, for one hour.
func closeWindow(s *coretest.Site) {
	from := s.DB.Now().UTC().Add(30 * time.Minute)
	putGates(s, fmt.Sprintf(`{"windows": ["%s-%s"]}`, from.Format("15:04"), from.Add(time.Hour).Format("15:04")))
}

func TestCapHoldsAcrossRollouts(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 8)
	putGates(s, `{"maxHosts": "25%"}`)
	var ids []string
	for _, name := range s.Names[:4] {
		ids = append(ids, s.Begin(model.Waves{}, s.PutSetting(s.Owner(model.LevelHost, s.IDs[name]), "port", `"81"`)))
	}

	s.Lead()
	if h := s.Viewer().Hosts(s.Rollout(ids[3]), "")[0]; !strings.Contains(h.Reason, "hosts in progress (25%)") {
		t.Errorf("the last host waits since %q", h.Reason)
	}

	s.Settle()
	s.ExpectWaves(2, 2)
	s.Expect(s.Act(model.Waves{Batch: "3"}, `"action": "reapply"`),
		model.RolloutSucceeded, model.RolloutCounts{Succeeded: 8})
	s.ExpectWaves(2, 2, 2, 2)
}

func TestNoWaveBeginsOutsideTheWindow(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	closeWindow(s)
	id := s.Begin(model.Waves{Batch: "2"}, s.SetPort("81"))
	s.Expect(id, model.RolloutRunning, model.RolloutCounts{Pending: 3})
	if idle, err := s.Runner().Step(t.Context(), state.NewWatchSet()); err != nil || idle > 30*time.Minute {
		t.Errorf("the leader would sleep for %s: %v", idle, err)
	}

	s.Advance(31 * time.Minute)
	s.Lead()
	s.Advance(time.Hour)
	s.Expect(id, model.RolloutRunning, model.RolloutCounts{Succeeded: 2, Pending: 1})
	s.Advance(23 * time.Hour)
	s.Expect(id, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 3})
}

func TestCommandDoesNotExpireWhileItWaitsForTheWindow(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	s.Connected("h00", true)
	closeWindow(s)
	id := s.Act(model.Waves{}, `"action": "command", "argv": ["true"]`)
	executions := func() int {
		return len(state.Keys[model.ExecutionRow](s.DB.Local(), model.ObjectsOf(s.Rollout(id).Key())))
	}
	s.Lead()
	s.Advance(20 * time.Minute)
	s.Expect(id, model.RolloutRunning, model.RolloutCounts{Pending: 1})
	before := executions()
	s.Advance(20 * time.Minute)
	s.Lead()
	if before != 0 || executions() != 1 {
		t.Errorf("there are %d executions before the window, and %d in it", before, executions())
	}
}

func TestTurnFailsIfItReachesAGateThatTheRequestDidNot(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	putGates(s, `{"approvalAbove": 0}`)
	var source *model.HostRow
	s.Do(func(tx *state.Tx) error {
		open, err := orchestrate.CreateEnvironment(tx, s.Org, model.Environment{Name: "Open"})
		if err == nil {
			source, err = orchestrate.CreateHost(tx, s.Org, open.ID, model.Host{
				Name:     "source",
				Settings: []model.Setting{coretest.PlainSetting("k", `"80"`)},
			})
		}

		return err
	})

	var id string
	s.Do(func(tx *state.Tx) error {
		set := model.ActionRequest{HostAction: model.HostAction{Action: "set", Key: "k", Value: []byte(`"81"`)}}
		ro, _, err := s.Runner().World.Start(tx, s.Org, set, []*model.HostRow{source}, model.Waves{})
		if err != nil {
			return err
		}

		v, err := gate.Examine(tx, gate.Request{OrgID: s.Org})
		id = ro.ID
		if v.Holds() {
			t.Errorf("the request is held: %v", v.Reasons)
		}

		return err
	})

	s.Set(s.Owner(model.LevelEnvironment, s.Env), model.Setting{
		Key:  "port",
		Link: "organizations/Demo/environments/Open/hosts/source/settings/k",
	})

	s.Expect(id, model.RolloutFailed, model.RolloutCounts{Failed: 1})
	s.ExpectFiles("h00")
}
