package api_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/state"
)

type hostCounts = model.RolloutCounts

func TestWavesOfADeferredPlanStopAtTheLimit(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 70)
	w.failing = []string{"h01", "h08"}
	plan := w.setPort("81", "batch=10%25&max_failures=2&canary=h50")
	w.expect(plan, "stopped", hostCounts{Succeeded: 13, Failed: 2, Pending: 55})
	w.expectWaves(1, 7, 7)
	w.play([]exchange{
		{"GET", plan, "", 200, `"errors":[{"error":"nginx does not start","hosts":2}]`},
		{"GET", plan + "/hosts/?state=failed", "", 200, `"step":"2 of 2: Restart service nginx"`},
		{"GET", waveEnv + "/hosts/h60", "", 200, "is stopped"},
		{"GET", waveEnv + "/hosts/h01/changes/1?diff=true", "", 200, `-listen 80;\n+listen 81;`},
		{"PUT", plan + "/_pause", "", 409, "you can resume"},
		{"PUT", plan + "/_retry?dry_run=true", "", 200, `"selected":["Dev/h01","Dev/h08"]`},
		{"PUT", plan + "/_retry?dry_run=true&host=h08", "", 200, `"selected":["Dev/h08"]`},
		{"PUT", plan + "/_resume?dry_run=true", "", 200, `"count":55`},
	})
	w.failing = nil
	w.expect(w.write("PUT", plan+"/_retry?host=Dev/h01", ""), "stopped", hostCounts{Succeeded: 14, Failed: 1, Pending: 55})
	w.expect(w.write("PUT", plan+"/_retry", ""), "stopped", hostCounts{Succeeded: 15, Pending: 55})
	w.expectWaves(1, 1)
	w.expect(w.write("PUT", plan+"/_revert?batch=all", ""), "succeeded", hostCounts{Succeeded: 15})
	w.expect(plan, "reverted", hostCounts{Succeeded: 15, Cancelled: 55})
	w.expectFiles("h50", "listen 81;", "listen 80;")
	w.expectFiles("h60")
	w.expectSync("h60", model.InSync)

	w.waves = nil
	plan = w.setPort("82", "")
	w.play([]exchange{{"PUT", waveEnv + "/settings/port?batch=40", `{"value": "83"}`, 503, "would take this one along"}})
	w.expect(plan, "succeeded", hostCounts{Succeeded: 70})
	plan = w.setPort("83", "batch=40")
	w.play([]exchange{{"PUT", waveEnv + "/settings/port?batch=1", `{"value": "84"}`, 503, "would take this one along"}})
	w.expect(plan, "succeeded", hostCounts{Succeeded: 70})
	w.expectWaves(70, 40, 30)
}

func TestWavesOfACorrectionSkipTheBrokenTemplate(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 5)
	broken := w.setTemplate("broken ${port}", "canary=h02&batch=2")
	w.write("PUT", waveEnv+"/hosts/h00/compliance/_rebuild", "")
	w.write("POST", waveEnv+"/hosts/h01/settings/", `{"key": "port", "value": "90"}`)
	w.expect(broken, "stopped", hostCounts{Failed: 1, Pending: 4})
	w.expectWaves(1)
	w.expect(w.setTemplate("good ${port}", ""), "succeeded", hostCounts{Succeeded: 5})
	w.expectWaves(1, 2, 2)
	w.expect(broken, "replaced", hostCounts{Failed: 1, Skipped: 4})
	w.expectFiles("h00", "good 80")
	w.expectFiles("h01", "good 90")
	w.expectFiles("h02", "broken 80", "good 80")
	for _, name := range w.names {
		w.expectSync(name, model.InSync)
	}
	w.play([]exchange{{"PUT", broken + "/_revert", "", 409, "edited again"}})
}

func TestWavesThatAreTakenBackLeakNothing(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	plan := w.setTemplate("broken", "canary=h02")
	w.write("POST", waveEnv+"/hosts/h01/settings/", `{"key": "port", "value": "90"}`)
	w.settle()
	w.play([]exchange{{"PUT", plan + "/_revert?dry_run=true", "", 200, `"count":2`}})
	w.expect(w.write("PUT", plan+"/_revert", ""), "succeeded", hostCounts{Succeeded: 2})
	w.expectFiles("h02", "broken", "listen 80;")

	plan = w.setTemplate("broken", "canary=h02")
	reapply := w.write("PUT", waveEnv+"/hosts/h00/compliance/_rebuild", "")
	w.settle()
	w.expect(w.write("PUT", plan+"/_cancel", ""), "cancelled", hostCounts{Failed: 1, Cancelled: 2})
	w.expect(reapply, "cancelled", hostCounts{Cancelled: 1})
	w.expectSync("h00", model.SyncNotApplied)
	w.expect(w.write("PUT", plan+"/_revert", ""), "succeeded", hostCounts{Succeeded: 1})
	w.expectFiles("h00")
	w.expectFiles("h01", "listen 90;")
	for _, name := range w.names {
		w.expectSync(name, model.InSync)
	}
}

func TestWavesPassOverOfflineAndPausedHosts(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 6)
	w.write("PUT", inAcme, `{"waves": {"batch": "2"}}`)
	w.setOnline("h00", false)
	w.write("PUT", waveEnv+"/hosts/h01/_pause", `{"for": "2h", "reason": "new disks"}`)
	first := w.setPort("81", "")
	w.lead()
	w.work()
	w.write("PUT", first+"/_pause", "")
	second := w.setPort("82", "batch=all")
	w.expect(first, "paused", hostCounts{Succeeded: 2, Pending: 4})
	w.expectFiles("h05")
	w.expect(w.write("PUT", first+"/_resume", ""), "running", hostCounts{Succeeded: 4, Pending: 2})
	w.play([]exchange{{"GET", first, "", 200, "agent offline since"}, {"GET", first, "", 200, "new disks"}})
	w.setOnline("h00", true)
	w.advance(2 * time.Hour)
	w.expect(second, "succeeded", hostCounts{Succeeded: 6})
	for _, name := range w.names {
		w.expectFiles(name, "listen 81;", "listen 82;")
	}
}

func TestWavesWaitForAHostThatIsLostInItsTurn(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	plan := w.setPort("81", "batch=1")
	w.lead()
	w.setOnline("h00", false)
	w.expect(plan, "running", hostCounts{Pending: 3})
	w.play([]exchange{{"GET", plan, "", 200, "resume without them"}})
	w.expect(w.write("PUT", plan+"/_resume", ""), "running", hostCounts{Succeeded: 2, Pending: 1})
	w.write("PUT", waveEnv+"/hosts/h00/instance/_forget", "")
	w.write("DELETE", waveEnv+"/hosts/h00", "")
	w.expect(plan, "cancelled", hostCounts{Succeeded: 2, Cancelled: 1})
}

func TestWavesStopWhenTheServiceOfTheCanaryExits(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	plan := w.setPort("81", "canary=h01")
	w.lead()
	w.work()
	w.update(func(tx *state.Tx) error {
		service := model.Origin{Application: "web", Type: "services", Name: "nginx"}
		return agents.PutCompliance(tx, w.ids["h01"], service, json.RawMessage(`{"running":true}`), json.RawMessage(`{"running":false}`))
	})
	w.expect(plan, "stopped", hostCounts{Failed: 1, Pending: 2})
	w.expect(w.write("PUT", plan+"/_resume", ""), "failed", hostCounts{Failed: 1, Succeeded: 2})
}

func TestWavesThatAreInvalidChangeNothing(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	before := w.db.Local().Index()
	for query, want := range map[string]string{
		"batch=0": "batch is", "batch=101%25": "batch is", "batch=x": "batch is", "max_failures=-1": "max_failures is",
		"max-failures=1": "parameter max_failures", "canary=nobody": "there is no host", "canary=web1": "does not change that host",
	} {
		w.play([]exchange{{"POST", waveEnv + "/settings/?" + query, `{"key": "port", "value": "81"}`, 400, want}})
	}
	w.play([]exchange{{"PUT", inAcme, `{"waves": {"canary": "h00"}}`, 400, "cannot be the default"}})
	if w.db.Local().Index() != before {
		t.Error("something was written")
	}
}

// 64 hosts are the most that a write plans in its own commit.
func TestWavesOfTheLargestDirectWriteFitACommit(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("-short: changes 64 hosts several times")
	}
	w := newWaveSite(t, 64)
	w.expect(w.setTemplate("broken", "canary=h00"), "stopped", hostCounts{Failed: 1, Pending: 63})
	w.setPort("81", "")
	w.setPort("82", "")
	w.setPort("83", "")
	w.setTemplate("still broken ${tls_key} ${_host.name}", "dry_run=true")
	plan := w.setTemplate("still broken ${tls_key} ${_host.name}", "")
	w.expect(plan, "stopped", hostCounts{Failed: 1, Pending: 63})
	w.write("PUT", plan+"/_revert", "")
	w.expect(plan, "reverted", hostCounts{Failed: 1, Cancelled: 63})
	w.expectFiles("h63")
}

func TestWavesAreNotOvertakenByARevert(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	earlier := w.setPort("81", "")
	w.settle()
	broken := w.setTemplate("broken ${port}", "canary=h00")
	w.settle()
	w.play([]exchange{{"PUT", earlier + "/_revert", "", 409, "revert that one first"}})
	revert := w.write("PUT", broken+"/_revert", "")
	w.settle()
	w.expect(w.write("PUT", revert+"/_revert", ""), "stopped", hostCounts{Failed: 1, Pending: 2})
	correction := w.setTemplate("good", "")
	w.settle()
	w.expect(w.write("PUT", correction+"/_revert", ""), "stopped", hostCounts{Failed: 1, Pending: 2})
	w.expectFiles("h02", "listen 81;", "good")
}

func TestWavesOfSeveralEditsShareTheBatchAndTheCorrection(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.setTemplate("one", "batch=1")
	w.expect(w.setTemplate("two", "batch=1"), "succeeded", hostCounts{Succeeded: 2})
	w.expectWaves(1, 1, 1, 1)
	for _, text := range []string{"broken 1", "broken 2", "broken 3", "broken 4"} {
		w.setTemplate(text, "canary=h00")
	}
	w.settle()
	w.expect(w.setTemplate("good", ""), "succeeded", hostCounts{Succeeded: 2})
	w.expectFiles("h01", "one", "two", "good")
}

func TestWavesContinueWhileARetryCannotBegin(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	w.failing = []string{"h00"}
	first := w.setPort("81", "canary=h00")
	second := w.setTemplate("other", "canary=h02") // it waits for the first, whose retry waits for it
	w.settle()
	w.failing = nil
	w.write("PUT", first+"/_retry", "")
	w.expect(w.write("PUT", first+"/_resume", ""), "succeeded", hostCounts{Succeeded: 3})
	w.expect(second, "succeeded", hostCounts{Succeeded: 3})
}
