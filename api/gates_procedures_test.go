package api_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/rollout"
	"github.com/muster-hq/muster/fsm/state"
)

func TestCheckOfAHarmlessActionIsGated(t *testing.T) {
	g := newGatedSite(t, 1, strings.Replace(closedWindow(time.Now()), "{", `{"approvalAbove": 0, `, 1))
	request := g.store("ann", "POST", runOnHosts+"?check=halt", `{"q": "h*", "action": "lock"}`, "must approve")
	g.ask("bob", "GET", request, "", 200, `"check":"halt"`)
	id := g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`).header.Get(spec.HeaderRollout)
	g.expect(inAcme+"/rollouts/"+id, "running", hostCounts{Pending: 1})
}

func TestRetryOfAnEmergencyWaitsForTheWindow(t *testing.T) {
	g := newGatedSite(t, 1, closedWindow(time.Now()))
	g.Failing = []string{"h00"}
	urgent := g.write("POST", runOnHosts+"?emergency=outage", `{"q": "h*", "action": "reapply"}`)
	g.expect(urgent, "failed", hostCounts{Failed: 1})
	g.write("PUT", urgent+"/_retry?emergency=again", "")
	g.expect(urgent, "failed", hostCounts{Failed: 1})
	g.Failing = nil
	g.ask("ann", "PUT", urgent+"/_retry", "", 200, "")
	g.expect(urgent, "running", hostCounts{Pending: 1})
	g.Advance(2 * time.Hour)
	g.expect(urgent, "succeeded", hostCounts{Succeeded: 1})
}

// newLabelledSite returns a site that needs approval, with the orchestration tier. It runs the program that a label of the host names.
func newLabelledSite(t *testing.T) gatedSite {
	g := newGatedSite(t, 1, `{"approvalAbove": 0}`)
	g.write("PUT", waveEnv+"/hosts/h00", `{"labels": {"tool": "uptime"}}`)
	g.write("POST", inAcme+"/orchestrations/", `{"name": "tier", "query": "app:web", "waves": {"check": "probe"},
		"applicationsOperations": [{"action": "command", "argv": ["env", "${_host.labels.tool}"]}]}`)
	return g
}

func TestApprovedRunContinuesWithAnotherPlanOnlyAfterApproval(t *testing.T) {
	g := newLabelledSite(t)
	request := g.store("ann", "PUT", inAcme+"/orchestrations/tier/_run", "", "must approve")
	id := g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`).header.Get(spec.HeaderRollout)
	g.ask("ann", "PUT", waveEnv+"/hosts/h00", `{"labels": {"tool": "halt"}}`, 200, "")
	g.expect(inAcme+"/rollouts/"+id, "stopped", hostCounts{Pending: 1})
	restart := inAcme + "/orchestrations/tier/contexts/" + id + "/_restart?"
	request = g.store("ann", "PUT", restart+"plan="+g.plan("PUT", restart, "{}").ID, "{}", "must approve")
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
}

func TestApprovedPipelineStopsForAnEdit(t *testing.T) {
	for tool, want := range map[string]model.RolloutState{"uptime": model.RolloutRunning, "halt": model.RolloutStopped} {
		t.Run(tool, func(t *testing.T) {
			g := newLabelledSite(t)
			g.write("POST", inAcme+"/pipelines/", `{"name": "ship", "stages": [{"name": "all", "steps": [{"name": "tier", "orchestration": "tier"}]}]}`)
			request := g.store("ann", "PUT", inAcme+"/pipelines/ship/_run", "", "must approve")
			g.ask("bob", "GET", request, "", 200, `"command":"probe"`)
			g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
			g.ask("ann", "PUT", waveEnv+"/hosts/h00", `{"labels": {"tool": "`+tool+`"}}`, 200, "")
			_, err := rollout.PipelineRunner{Store: g.db, World: g.Runner().World}.Step(t.Context(), state.NewWatchSet())
			g.Must(err)
			g.Lead()
			step := state.List[model.PipelineRunRow](g.db.Local(), model.ObjectsOf(g.Org))[0].Steps[0]
			if got := rollout.StateOf(g.db.Local(), g.Org, step.Rollout); got != want {
				t.Errorf("the rollout of the step is %s, want %s", got, want)
			}
		})
	}
}

func TestApproverSeesTheCommandsThatASettingTriggers(t *testing.T) {
	g := newLabelledSite(t)
	g.write("POST", inAcme+"/orchestrations/tier/handlers/", `{"name": "on", "triggers": ["port"]}`)
	g.ask("bob", "GET", g.store("ann", "PUT", portOf, port("81"), "must approve"), "", 200, `"command":"env uptime"`)
}
