package api_test

import (
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

type hostCounts = model.RolloutCounts

// The rules of waves are tested in core/change/rollout. This test checks that the parameters and routes reach them.
func TestWavesAreControlledThroughTheirRoutes(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 6)
	w.Failing = []string{"h01", "h03"}
	plan := w.setPort("81", "batch=34%25&max_failures=2&canary=h05")
	w.expect(plan, "stopped", hostCounts{Succeeded: 3, Failed: 2, Pending: 1})
	w.ExpectWaves(1, 2, 2)
	w.play([]exchange{
		{"GET", plan + "/hosts/?state=failed", "", 200, `"count":2`},
		{"GET", waveEnv + "/hosts/h01/changes/1?diff=true", "", 200, `-listen 80;\n+listen 81;`},
		{"PUT", plan + "/_pause", "", 409, "you can resume"},
		{"PUT", plan + "/_retry?dry_run=true", "", 200, `"selected":["Dev/h01","Dev/h03","Dev/h04"]`},
		{"PUT", plan + "/_retry?dry_run=true&host=h03", "", 200, `"selected":["Dev/h03","Dev/h04"]`},
		{"PUT", plan + "/_resume?dry_run=true", "", 200, `"count":1`},
		{"PUT", plan + "/_revert?dry_run=true", "", 200, `"count":5`},
	})

	w.Failing = nil
	w.expect(w.write("PUT", plan+"/_retry?host=Dev/h01", ""), "stopped", hostCounts{Succeeded: 4, Failed: 1, Pending: 1})
	w.expect(w.write("PUT", plan+"/_retry", ""), "succeeded", hostCounts{Succeeded: 6})
	w.expect(w.write("PUT", plan+"/_revert?batch=all", ""), "succeeded", hostCounts{Succeeded: 6})
	w.ExpectWaves(1, 1, 1, 6)

	w.write("PUT", inAcme, `{"waves": {"batch": "2"}}`)
	plan = w.setPort("82", "")
	w.expect(w.write("PUT", plan+"/_pause", ""), "paused", hostCounts{Pending: 6})
	w.write("PUT", plan+"/_resume", "")
	w.Lead()
	w.Work()
	w.expect(w.write("PUT", plan+"/_cancel", ""), "canceled", hostCounts{Succeeded: 2, Canceled: 4})
}

func TestWavesThatAreInvalidChangeNothing(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	before := w.db.Local().Index()
	for query, want := range map[string]string{
		"batch=0":                "batch is",
		"batch=101%25":           "batch is",
		"batch=x":                "batch is",
		"max_failures=-1":        "max_failures is",
		"max-failures=1":         "batch, max_failures, canary",
		"canary=h00&canary=web1": "specify it once",
		"batch=1&batch=all":      "specify it once",
		"canary=nobody":          "there is no host",
		"canary=web1":            "does not change that host",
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
	w.expect(plan, "reverted", hostCounts{Failed: 1, Canceled: 63})
	w.ExpectFiles("h63", "listen 83;") // the settings have passed the template
}
