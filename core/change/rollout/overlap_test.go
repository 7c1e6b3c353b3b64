package rollout_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// newSiteWithTwoSettings returns a site whose file has the settings port and size.
func newSiteWithTwoSettings(t *testing.T, hosts int) *coretest.Site {
	t.Helper()
	w := coretest.New(t)
	w.Set(w.Owner(model.LevelEnvironment, w.Env), coretest.PlainSetting("size", "1"))
	w.Content(w.App(coretest.NginxApp), "site.conf", "${port} ${size}")
	return w.EnrollHosts(hosts)
}

func setSize(s *coretest.Site, size string) coretest.Write {
	return s.PutSetting(s.Owner(model.LevelEnvironment, s.Env), "size", size)
}

// deferred returns the write with changes that are planned later.
func deferred(write coretest.Write) coretest.Write {
	return func(tx *state.Tx) error {
		delivery.DeferChanges(tx)
		return write(tx)
	}
}

func TestCorrectionJoinsAPausedRollout(t *testing.T) {
	t.Parallel()
	for _, planned := range []func(coretest.Write) coretest.Write{coretest.As, deferred} {
		s := coretest.NewSite(t, 3)
		bad := s.Begin(waves{Batch: "1"}, s.SetPort("BAD"))
		s.Lead()
		s.Work()
		control(s, bad, rollout.VerbPause)
		joined := s.Begin(waves{}, planned(s.SetPort("GOOD")))
		s.Expect(joined, "paused", counts{Pending: 3})
		s.Expect(control(s, joined, rollout.VerbResume), "succeeded", counts{Succeeded: 3})
		s.Expect(bad, "replaced", counts{Succeeded: 1, Skipped: 2})
		s.ExpectWaves(1, 1, 1, 1)
		s.ExpectFiles("h02", "listen GOOD;")
	}
}

func TestCorrectionOnOneHostLeavesTheRolloutPaused(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	bad := control(s, s.Begin(waves{Batch: "1"}, s.SetPort("BAD")), rollout.VerbPause)
	s.Expect(s.Begin(waves{}, setOwnPort(s, "h01", "GOOD")), "succeeded", counts{Succeeded: 1})
	s.Expect(bad, "paused", counts{Pending: 3})
	s.Expect(s.Act(waves{Batch: "1"}, `"action": "set", "key": "port", "value": "BETTER"`),
		"succeeded", counts{Succeeded: 3})
	s.ExpectFiles("h01", "listen GOOD;", "listen BETTER;")
	s.ExpectFiles("h02", "listen BETTER;")
}

func TestHostThatComesBackGetsOnlyTheLastValue(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	s.SetOnline("h00", false)
	s.Do(func(tx *state.Tx) error { return orchestrate.PauseHost(tx, s.Org, s.IDs["h01"], "1h", "") })
	s.Begin(waves{}, s.SetPort("BAD"))
	id := s.Begin(waves{}, s.SetPort("GOOD"))
	s.SetOnline("h00", true)
	s.Advance(2 * time.Hour)
	s.Expect(id, "succeeded", counts{Succeeded: 2})
	s.ExpectFiles("h00", "listen GOOD;")
	s.ExpectFiles("h01", "listen GOOD;")
}

func TestCorrectionDoesNotTakeAPausedEditAlong(t *testing.T) {
	t.Parallel()
	s := newSiteWithTwoSettings(t, 2)
	s.Begin(waves{Batch: "2"}, s.SetPort("BAD"))
	between := control(s, s.Begin(waves{Batch: "1"}, setSize(s, "2")), rollout.VerbPause)
	s.Expect(s.Begin(waves{}, s.SetPort("GOOD")), "succeeded", counts{Succeeded: 2})
	s.Expect(control(s, between, rollout.VerbResume), "succeeded", counts{Succeeded: 2})
	s.ExpectWaves(2, 1, 1)
	s.ExpectFiles("h01", "GOOD 1", "GOOD 2")
}

func TestJoinedRolloutKeepsTheWavesOfItsEnvironment(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	s.Do(func(tx *state.Tx) error {
		env, _ := state.Edit[model.EnvironmentRow](tx, s.Env)
		env.Waves = waves{Batch: "1"}
		return state.Put(tx, env)
	})

	s.Begin(waves{}, s.SetPort("BAD"))
	s.Expect(s.Begin(waves{Batch: model.BatchAll}, s.SetPort("GOOD")), "succeeded", counts{Succeeded: 3})
	s.ExpectWaves(1, 1, 1)
}

func TestLaterWriteToAHostWinsOverAWaitingAction(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 4)
	old := s.Act(waves{Batch: "1"}, `"action": "set", "key": "port", "value": "OLD"`)
	s.Begin(waves{}, setOwnPort(s, "h01", "NEW")) // before the hosts are listed
	s.Lead()
	s.Begin(waves{}, setOwnPort(s, "h02", "NEW"))
	s.Expect(old, "succeeded", counts{Succeeded: 2, Skipped: 2})
	s.ExpectFiles("h01", "listen NEW;")
	s.ExpectFiles("h02", "listen NEW;")
	s.ExpectJSON(s.Viewer().Hosts(s.Rollout(old), model.RolloutSkipped), "a later request changed the same")

	remove := s.Act(waves{Batch: "1"}, `"action": "remove", "application": "web"`)
	s.Lead()
	s.Expect(s.Act(waves{}, `"action": "install", "application": "web"`), "succeeded", counts{Succeeded: 1, Skipped: 3})
	s.ExpectFiles("h00", "listen OLD;")
	s.Expect(remove, "succeeded", counts{Skipped: 4}) // the first host's removal had not been sent
}

func TestCanceledValueReachesNoOtherHost(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		write func(*coretest.Site) string
		want  string
	}{
		"setting":  {func(s *coretest.Site) string { return s.Begin(waves{}, setSize(s, "2")) }, "80 2"},
		"deferred": {func(s *coretest.Site) string { return s.Begin(waves{}, deferred(setSize(s, "2"))) }, "80 2"},
		"waves":    {func(s *coretest.Site) string { return s.Begin(waves{Batch: "3"}, setSize(s, "2")) }, "80 2"},
		"template": {func(s *coretest.Site) string { return s.Begin(waves{}, s.SetTemplate("port ${port}")) }, "port 80"},
		"reapply":  {func(s *coretest.Site) string { return s.Act(waves{}, `"action": "reapply"`) }, "80 1"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSiteWithTwoSettings(t, 4)
			bad := s.Begin(waves{Batch: "1"}, s.SetPort("broken"))
			s.Settle()
			s.Expect(control(s, bad, rollout.VerbCancel), "canceled", counts{Failed: 1, Canceled: 3})

			// The first host keeps the canceled value, and fails again.
			s.Expect(tc.write(s), "failed", counts{Succeeded: 3, Failed: 1})
			s.ExpectFiles("h03", tc.want)
		})
	}
}

func TestWavesOfACanceledEditEndWithItsRevert(t *testing.T) {
	t.Parallel()
	s := newSiteWithTwoSettings(t, 3)
	bad := control(s, s.Begin(waves{Batch: "1"}, s.SetPort("81")), rollout.VerbCancel)
	s.Settle()
	s.Revert(bad)
	s.Expect(s.Begin(waves{}, setSize(s, "2")), "succeeded", counts{Succeeded: 3})
	s.ExpectWaves(3)
}

func TestRestorePausesOpenRollouts(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	for _, name := range s.Names {
		s.Connected(name, true)
	}

	ended := s.Begin(waves{}, s.SetPort("81"))
	s.Settle()
	plain := s.Begin(waves{}, setOwnPort(s, "h01", "BAD"))
	inWaves := s.Begin(waves{Batch: "1"}, s.SetTemplate("bad"))
	s.DB.Restore(t, s.DB.Save(t))
	for _, name := range s.Names {
		s.Do(func(tx *state.Tx) error {
			a, _ := state.Get[model.Agent](tx, name)
			known := agents.KnownUpTo(tx, a)
			return coretest.Err(agents.RecordSyncState(tx, name, agents.SyncState{
				Epoch:    tx.Epoch(),
				Above:    known,
				Highest:  known,
				Journal:  "J",
				Complete: true,
			}))
		})
	}

	s.Expect(ended, "succeeded", counts{Succeeded: 2})
	s.Expect(plain, "paused", counts{Pending: 1})
	s.Expect(inWaves, "paused", counts{Pending: 2})
	s.ExpectJSON(s.Viewer().Describe(s.Rollout(inWaves)), "the cluster was restored")
	if open := rollout.ListOpen(s.DB.Local()); len(open) != 2 || open[0].ID != plain {
		t.Errorf("the open rollouts are %s", model.ToJSON(open))
	}

	s.Revert(inWaves)
	s.Expect(control(s, plain, rollout.VerbResume), "succeeded", counts{Succeeded: 1})
	s.ExpectFiles("h00", "listen 81;")
}

// releaseWithoutLateHosts releases two settings, each in its waves, while all hosts but h00 are offline. The others
// then have one change for both.
func releaseWithoutLateHosts(s *coretest.Site, port, size waves) {
	for _, name := range s.Names[1:] {
		s.SetOnline(name, false)
	}

	late := counts{Succeeded: 1, Pending: len(s.Names) - 1}
	s.Expect(s.Begin(port, s.SetPort("81")), "running", late)
	s.Expect(s.Begin(size, setSize(s, "2")), "running", late)
	s.TakeWaves()
}

func TestLateHostsCatchUpInTheSmallestBatchOfTheirRollouts(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		port, size waves
		correction *waves // of the port
	}{
		"the first is smaller":       {port: waves{Batch: "1"}, size: waves{Batch: "3"}},
		"the second is smaller":      {port: waves{Batch: "3"}, size: waves{Batch: "1"}},
		"a correction without waves": {port: waves{Batch: "3"}, size: waves{Batch: "1"}, correction: &waves{}},
		"a correction in waves":      {port: waves{Batch: "3"}, size: waves{Batch: "1"}, correction: &waves{Batch: "3"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSiteWithTwoSettings(t, 4)
			releaseWithoutLateHosts(s, test.port, test.size)
			want := "81 2"
			if test.correction != nil {
				s.Begin(*test.correction, s.SetPort("82"))
				s.Settle()
				s.TakeWaves()
				want = "82 2"
			}

			for _, name := range s.Names[1:] {
				s.SetOnline(name, true)
			}

			s.Settle()
			s.ExpectWaves(1, 1, 1)
			s.ExpectFiles("h03", want)
			if open := rollout.ListOpen(s.DB.Local()); len(open) > 0 {
				t.Errorf("%q is still open", open[0].Title)
			}
		})
	}
}

func TestLateHostsStopAtTheSmallestLimitOfFailures(t *testing.T) {
	t.Parallel()
	s := newSiteWithTwoSettings(t, 4)
	releaseWithoutLateHosts(s, waves{Batch: "1", MaxFailures: 3}, waves{Batch: "1"})
	s.Failing = []string{"h01"}
	for _, name := range s.Names[1:] {
		s.SetOnline(name, true)
	}

	s.Settle()
	s.ExpectWaves(1)
}

func TestActionDoesNotTakeLateHostsPastTheirBatch(t *testing.T) {
	t.Parallel()
	s := newSiteWithTwoSettings(t, 4)
	releaseWithoutLateHosts(s, waves{Batch: "1"}, waves{Batch: "1"})
	id := s.Act(waves{}, `"action": "set", "key": "size", "value": "3"`)
	s.Expect(id, "running", counts{Succeeded: 1, Pending: 3})
	s.TakeWaves()
	for _, name := range s.Names[1:] {
		s.SetOnline(name, true)
	}

	s.Expect(id, "succeeded", counts{Succeeded: 4})
	s.ExpectWaves(1, 1, 1)
	s.ExpectFiles("h03", "81 3")
}

func TestLateHostsOfAStoppedRolloutCanBePaused(t *testing.T) {
	t.Parallel()
	s := newSiteWithTwoSettings(t, 4)
	releaseWithoutLateHosts(s, waves{Batch: "1"}, waves{Batch: "1"})
	s.Failing = []string{"h01"}
	s.SetOnline("h01", true)
	s.Settle()
	s.Expect(s.Act(waves{Batch: "2"}, `"action": "pause", "for": "1h"`), "succeeded", counts{Succeeded: 4})
}
