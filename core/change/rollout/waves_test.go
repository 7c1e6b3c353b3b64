package rollout_test

import (
	"slices"
	"strconv"
	"strings"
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

type (
	counts = model.RolloutCounts
	waves  = model.Waves
)

// setOwnPort returns the write of the setting port of a host.
func setOwnPort(s *coretest.Site, host, port string) coretest.Write {
	return s.PutSetting(s.Owner(model.LevelHost, s.IDs[host]), "port", strconv.Quote(port))
}

func reapply(s *coretest.Site, host string) coretest.Write {
	return func(tx *state.Tx) error { return coretest.Err(orchestrate.Reapply(tx, s.Org, s.IDs[host])) }
}

// control pauses, resumes, cancels or retries a rollout, and returns its id.
func control(s *coretest.Site, id, verb string) string {
	s.T.Helper()
	s.Do(s.Control(id, verb))
	return id
}

func expectNoRevert(s *coretest.Site, id, why string) {
	s.T.Helper()
	s.WritesNothing("a refused revert", func() {
		s.ExpectError(coretest.Err(s.TryRevert(id, waves{})), model.Conflict, why)
	})
}

func TestWavesOfADeferredPlanStopAtTheLimit(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 70)
	s.Failing = []string{"h01", "h08"}
	id := s.Begin(waves{Batch: "10%", MaxFailures: 2, Canary: "h50"}, s.SetPort("81"))
	s.Expect(id, "stopped", counts{Succeeded: 13, Failed: 2, Pending: 55})
	s.ExpectWaves(1, 7, 7)
	v := s.Viewer()
	ro := s.Rollout(id)
	s.ExpectJSON(v.Hosts(ro, model.RolloutFailed), `"error":"nginx does not start"`)
	s.ExpectJSON(v.Hosts(ro, model.RolloutFailed), `"step":"2 of 2: Restart service nginx (web)"`)
	s.ExpectJSON(s.HostDoc(s.IDs["h60"]), "is stopped")
	s.Refused(model.Conflict, "you can resume", s.Control(id, rollout.VerbPause))

	pending := strings.Join(slices.Concat(s.Names[14:50], s.Names[51:]), `","Default/`)
	s.ExpectJSON(v.Preview(ro, rollout.VerbRetry, ""), `"selected":["Default/h01","Default/h08","Default/`+pending+`"]`)
	s.ExpectJSON(v.Preview(ro, rollout.VerbRetry, s.IDs["h08"]), `"selected":["Default/h08","Default/`+pending+`"]`)
	s.ExpectJSON(v.Preview(ro, rollout.VerbResume, ""), `"count":55`)

	s.Failing = nil
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(rollout.Control(tx, ro, rollout.VerbRetry, s.IDs["h01"]))
	})
	s.Expect(id, "stopped", counts{Succeeded: 14, Failed: 1, Pending: 55})

	// The second retry repeats only h08. The rollout then continues in its own waves, and with its own limit.
	s.Failing = []string{"h14", "h15"}
	s.Expect(control(s, id, rollout.VerbRetry), "stopped", counts{Succeeded: 20, Failed: 2, Pending: 48})
	s.ExpectWaves(1, 1, 7)

	s.Failing = nil
	revert, err := s.TryRevert(id, waves{Batch: model.BatchAll})
	s.Must(err)
	s.Expect(revert, "succeeded", counts{Succeeded: 22})
	s.Expect(id, "reverted", counts{Succeeded: 20, Failed: 2, Canceled: 48})
	s.ExpectFiles("h50", "listen 81;", "listen 80;")
	s.ExpectFiles("h60")
	s.ExpectSync("h60", model.InSync)

	s.TakeWaves()
	id = s.Begin(waves{}, s.SetPort("82"))

	// The first write is still being planned, and must not take the second one along.
	held := control(s, s.Begin(waves{Batch: "40"}, s.SetPort("83")), rollout.VerbPause)
	s.Expect(id, "succeeded", counts{Succeeded: 70})
	s.ExpectFiles("h60", "listen 82;")
	s.Expect(control(s, held, rollout.VerbResume), "succeeded", counts{Succeeded: 70})
	s.ExpectWaves(70, 40, 30)
}

func TestWavesOfACorrectionSkipTheBrokenTemplate(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 5)
	broken := s.Begin(waves{Canary: "h02", Batch: "2"}, s.SetTemplate("broken ${port}"))
	s.Begin(waves{}, reapply(s, "h00"))
	s.Begin(waves{}, setOwnPort(s, "h01", "90"))
	s.Expect(broken, "stopped", counts{Failed: 1, Pending: 4})
	s.ExpectWaves(3) // the canary, and the two hosts whose own requests pass the rollout
	s.Expect(s.Begin(waves{}, s.SetTemplate("good ${port}")), "succeeded", counts{Succeeded: 5})
	s.ExpectWaves(1, 1, 2, 1) // h01 goes alone too, because the canary has not tried its port
	s.Expect(broken, "replaced", counts{Failed: 1, Skipped: 4})
	s.ExpectFiles("h00", "listen 80;", "good 80")
	s.ExpectFiles("h01", "listen 90;", "good 90")
	s.ExpectFiles("h02", "broken 80", "good 80")
	for _, name := range s.Names {
		s.ExpectSync(name, model.InSync)
	}

	expectNoRevert(s, broken, "it was replaced by rollout")
}

func TestWavesThatAreTakenBackLeakNothing(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	id := s.Begin(waves{Canary: "h02"}, s.SetTemplate("broken"))
	s.Begin(waves{}, setOwnPort(s, "h01", "90"))
	s.Settle()
	s.ExpectJSON(s.DryRun(func(tx *state.Tx) error {
		_, _, err := s.Runner().World.Revert(tx, s.Rollout(id), waves{}, nil)
		return err
	}), `"count":1`)

	s.Expect(s.Revert(id), "succeeded", counts{Succeeded: 1})
	s.ExpectFiles("h02", "broken", "listen 80;")

	id = s.Begin(waves{Canary: "h02"}, s.SetTemplate("broken"))
	later := s.Begin(waves{}, reapply(s, "h00"))
	s.Settle()
	s.Expect(control(s, id, rollout.VerbCancel), "canceled", counts{Failed: 1, Canceled: 2})
	s.Expect(later, "succeeded", counts{Succeeded: 1})
	s.ExpectSync("h00", model.InSync)
	s.Expect(s.Revert(id), "succeeded", counts{Succeeded: 1})
	s.ExpectFiles("h00", "listen 80;")
	s.ExpectFiles("h01", "listen 90;")
	for _, name := range s.Names {
		s.ExpectSync(name, model.InSync)
	}
}

func TestWavesPassOverOfflineAndPausedHosts(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 6)
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateOrganization(tx, s.Org, []byte(`{"waves": {"batch": "2"}}`)))
	})
	s.SetOnline("h00", false)
	s.Do(func(tx *state.Tx) error { return orchestrate.PauseHost(tx, s.Org, s.IDs["h01"], "2h", "new disks") })
	first := s.Begin(waves{}, s.SetPort("81"))
	s.Lead()
	s.Work()
	control(s, first, rollout.VerbPause)
	second := s.Begin(waves{Batch: model.BatchAll}, s.SetTemplate("port ${port};"))
	s.Expect(first, "paused", counts{Succeeded: 2, Pending: 4})
	s.ExpectFiles("h05", "port 80;")
	s.Expect(control(s, first, rollout.VerbResume), "running", counts{Succeeded: 4, Pending: 2})
	s.ExpectJSON(s.Viewer().Progress(s.Rollout(first)), "agent offline since", "new disks")
	s.SetOnline("h00", true)
	s.Advance(2 * time.Hour)
	s.Expect(second, "succeeded", counts{Succeeded: 6})
	s.Expect(first, "succeeded", counts{Succeeded: 6})
	s.ExpectFiles("h00", "port 81;")
	s.ExpectFiles("h01", "port 81;")
	s.ExpectFiles("h02", "listen 81;", "port 81;")
	s.ExpectFiles("h05", "port 80;", "port 81;")
}

func TestWavesWaitForAHostThatIsLostInItsTurn(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	id := s.Begin(waves{Batch: "1"}, s.SetPort("81"))
	s.Lead()
	s.SetOnline("h00", false)
	s.Expect(id, "running", counts{Pending: 2, Running: 1})
	s.ExpectJSON(s.Viewer().Describe(s.Rollout(id)), "resume without them")
	s.Expect(control(s, id, rollout.VerbResume), "running", counts{Succeeded: 2, Running: 1})
	s.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, s.Org, s.IDs["h00"]) })
	s.Do(func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, s.Org, s.IDs["h00"]) })
	s.Expect(id, "failed", counts{Succeeded: 2, Failed: 1}) // nobody knows whether its order took effect
}

func TestWavesStopWhenTheServiceOfTheCanaryExits(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	id := s.Begin(waves{Canary: "h01"}, s.SetPort("81"))
	s.Lead()
	s.Work()
	s.Do(func(tx *state.Tx) error {
		service := model.Origin{Application: "web", Type: "services", Name: "nginx"}
		return agents.PutDrift(tx, s.IDs["h01"], service, coretest.Value(`{"running":true}`),
			coretest.Value(`{"running":false}`))
	})

	s.Expect(id, "stopped", counts{Failed: 1, Pending: 2})
	s.Expect(control(s, id, rollout.VerbResume), "failed", counts{Failed: 1, Succeeded: 2})
}

func TestCorrectionContinuesOnlyIfTheCanaryHasRepairedItsService(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	id := s.Begin(waves{Canary: "h01"}, s.SetPort("81"))
	s.Lead()
	s.Work()
	s.Do(func(tx *state.Tx) error {
		service := model.Origin{Application: "web", Type: "services", Name: "nginx"}
		return agents.PutDrift(tx, s.IDs["h01"], service, coretest.Value(`{"running":true}`),
			coretest.Value(`{"running":false}`))
	})

	s.Expect(id, "stopped", counts{Failed: 1, Pending: 2})

	s.Expect(s.Begin(waves{}, s.SetPort("82")), "stopped", counts{Failed: 1, Pending: 2})

	// An agent reports the end of the drift before the result of its change.
	correction := s.Begin(waves{}, s.SetPort("83"))
	s.Lead()
	s.Do(func(tx *state.Tx) error {
		return agents.Dismiss(tx, state.List[model.DriftRow](tx, model.DriftOf(s.IDs["h01"]))[0])
	})

	s.Expect(correction, "succeeded", counts{Succeeded: 3})
}

func TestWavesAreNotOvertakenByARevert(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	earlier := s.Begin(waves{}, s.SetPort("81"))
	s.Settle()
	broken := s.Begin(waves{Canary: "h00"}, s.SetTemplate("broken ${port}"))
	s.Settle()
	s.Expect(s.Revert(earlier), "failed", counts{Succeeded: 2, Failed: 1})
	revert := s.Revert(broken)
	s.Settle()
	s.Expect(s.Revert(revert), "stopped", counts{Failed: 1, Pending: 2})
	correction := s.Begin(waves{}, s.SetTemplate("good"))
	s.Settle()

	// The correction has joined the broken revision, so reverting its rollout reverts both.
	s.Expect(s.Revert(correction), "succeeded", counts{Succeeded: 3})
	s.ExpectFiles("h02", "listen 81;", "listen 80;", "good", "listen 80;")
}

func TestWavesOfSeveralEditsShareTheBatchAndTheCorrection(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	s.Begin(waves{Batch: "1"}, s.SetTemplate("one"))
	s.Lead()
	s.Expect(s.Begin(waves{Batch: "1"}, s.SetTemplate("two")), "succeeded", counts{Succeeded: 2})
	s.ExpectWaves(1, 1, 1) // h00 already had the order for "one"
	for _, template := range []string{"broken 1", "broken 2", "broken 3", "broken 4"} {
		s.Begin(waves{Canary: "h00"}, s.SetTemplate(template))
	}

	s.Settle()
	s.Expect(s.Begin(waves{}, s.SetTemplate("good")), "succeeded", counts{Succeeded: 2})
	s.ExpectFiles("h01", "two", "good")
}

func TestHostThatFailsAnotherRolloutGoesLastAndDoesNotStopThisOne(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	s.Failing = []string{"h00"}
	first := s.Begin(waves{Canary: "h00"}, s.SetPort("81"))
	s.Expect(first, "stopped", counts{Failed: 1, Pending: 2})

	second := s.Begin(waves{Batch: "1"}, s.SetTemplate("other ${port}"))
	s.Expect(second, "failed", counts{Succeeded: 2, Failed: 1})
	s.ExpectJSON(s.Viewer().Hosts(s.Rollout(second), model.RolloutFailed), `"host":"h00"`, `"wave":3`)
	s.ExpectJSON(s.Viewer().Describe(s.Rollout(second)), `"released":true`)
	s.ExpectFiles("h01", "other 80")
}
