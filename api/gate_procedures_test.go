package api_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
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

// newLabeledSite returns a site that needs approval, with the orchestration tier. It runs the program that a label of
// the host names.
func newLabeledSite(t *testing.T) gatedSite {
	g := newGatedSite(t, 1, `{"approvalAbove": 0}`)
	g.setTool("uptime")
	g.write("POST", inAcme+"/orchestrations/", `{"name": "tier", "query": "app:web", "waves": {"check": "probe"},
		"applicationsOperations": [{"action": "command", "argv": ["env", "${_host.labels.tool}"]}]}`)
	return g
}

// setTool sets the label that names the program. A label needs approval too, so it passes as an emergency.
func (g gatedSite) setTool(tool string) {
	g.t.Helper()
	g.write("PUT", waveEnv+"/hosts/h00?emergency=test", `{"labels": {"tool": "`+tool+`"}}`)
}

func TestApprovedRunContinuesWithAnotherPlanOnlyAfterApproval(t *testing.T) {
	g := newLabeledSite(t)
	request := g.store("ann", "PUT", inAcme+"/orchestrations/tier/_run", "", "must approve")
	id := g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`).header.Get(spec.HeaderRollout)
	g.setTool("halt")
	g.expect(inAcme+"/rollouts/"+id, "stopped", hostCounts{Pending: 1})
	restart := inAcme + "/orchestrations/tier/contexts/" + id + "/_restart?"
	request = g.store("ann", "PUT", restart+"plan="+g.plan("PUT", restart, "{}").ID, "{}", "must approve")
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
}

func TestApprovedPipelineStopsForAnEdit(t *testing.T) {
	for tool, want := range map[string]model.RolloutState{"uptime": model.RolloutRunning, "halt": model.RolloutStopped} {
		t.Run(tool, func(t *testing.T) {
			g := newLabeledSite(t)
			g.write("POST", inAcme+"/pipelines/",
				`{"name": "ship", "stages": [{"name": "all", "steps": [{"name": "tier", "orchestration": "tier"}]}]}`)
			request := g.store("ann", "PUT", inAcme+"/pipelines/ship/_run", "", "must approve")
			g.ask("bob", "GET", request, "", 200, `"command":"probe"`)
			g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
			g.setTool(tool)
			_, err := rollout.StageRunner{Store: g.db, World: g.Runner().World}.Step(t.Context(), state.NewWatchSet())
			g.Must(err)
			g.Lead()
			step := state.List[model.StagedRunRow](g.db.Local(), model.ObjectsOf(g.Org))[0].Steps[0]
			if got := rollout.StateOf(g.db.Local(), g.Org, step.Rollout); got != want {
				t.Errorf("the rollout of the step is %s, want %s", got, want)
			}
		})
	}
}

func TestApproverSeesTheCommandsThatASettingTriggers(t *testing.T) {
	g := newLabeledSite(t)
	g.addTrigger("admin")
	g.ask("bob", "GET", g.store("ann", "PUT", portOf, port("81"), "must approve"), "", 200, `"command":"env uptime"`)
}

// shipping is a pipeline of the orchestration reload.
const shipping = `{"name": "ship", "stages": [{"name": "all", "steps": [{"name": "one", "orchestration": "reload"}]}]}`

func TestLastEditorCannotApproveTheJobOfAnother(t *testing.T) {
	for path, edit := range map[string]string{
		"orchestrations/reload": `{"query": "name:h00"}`,
		"pipelines/ship":        strings.Replace(shipping, "one", "two", 1),
		"jobs/j":                `{"cron": "*/2 * * * *"}`,
	} {
		t.Run(path, func(t *testing.T) {
			g := newGatedSite(t, 2, `{"approvalAbove": 0}`)
			g.ask("bob", "POST", orchestrations, reloading, 201, "")
			g.ask("bob", "POST", pipelines, shipping, 201, "")
			g.ask("bob", "POST", inAcme+"/jobs/",
				`{"name": "j", "enabled": true, "cron": "* * * * *", "action": "RUN_PIPELINE", "input": "organizations/acme/pipelines/ship"}`, 201, "")
			job := state.List[model.WorkflowRow](g.db.Local(), model.ScheduledWorkflows)[0]
			due := func() string {
				g.Advance(2 * time.Minute)
				g.Do(func(tx *state.Tx) error {
					return workflow.RunDue(tx, job.ID, api.ScheduleWorld(rollout.World{}, &fleet.Index{}))
				})
				all, err := g.admin.ListStoredRequests(t.Context(), "acme")
				if err != nil || len(all) == 0 {
					t.Fatalf("%v, %v", all, err)
				}

				return requests + all[0].ID
			}

			earlier := due()
			g.ask("ann", "PUT", inAcme+"/"+path, edit, 200, "")
			g.ask("ann", "PUT", earlier+"/_approve", "", 409, "send it again")
			later := due()
			g.ask("ann", "PUT", later+"/_approve", "", 403, "the last to edit")
			g.ask("admin", "PUT", later+"/_approve", "", 200, `"state":"done"`)
		})
	}
}

// addTrigger makes the setting port trigger the orchestration tier, with bob's approval.
func (g gatedSite) addTrigger(editor string) {
	stored := g.store(editor, "POST", orchestrations+"tier/handlers/", `{"name": "on", "triggers": ["port"]}`, "must approve")
	g.ask("bob", "PUT", stored+"/_approve", "", 200, `"state":"done"`)
}

func TestLastEditorCannotApproveATrigger(t *testing.T) {
	g := newLabeledSite(t)
	g.addTrigger("ann")
	g.ask("ann", "PUT", g.store("bob", "PUT", portOf, port("81"), "must approve")+"/_approve", "", 403, "the last to edit")
}

func TestApprovedTriggerStopsForAnEdit(t *testing.T) {
	for tool, want := range map[string]model.RolloutState{"uptime": model.RolloutRunning, "halt": model.RolloutStopped} {
		t.Run(tool, func(t *testing.T) {
			g := newLabeledSite(t)
			g.addTrigger("admin")
			g.ask("bob", "PUT", g.store("ann", "PUT", portOf, port("81"), "must approve")+"/_approve", "", 200, `"state":"done"`)
			g.setTool(tool)
			g.Settle()
			g.ask("ann", "GET", orchestrations+"tier/contexts/", "", 200, `"state":"`+string(want)+`"`)
			if begun := len(state.List[model.ExecutionRow](g.db.Local(), model.OpenExecutions)) >
				0; begun != (want == model.RolloutRunning) {
				t.Errorf("the command has begun: %t", begun)
			}
		})
	}
}

func TestRetryOfAnApprovedRunKeepsItsCommands(t *testing.T) {
	g := newLabeledSite(t)
	g.write("PUT", orchestrations+"tier",
		`{"applicationsOperations": [{"application": "web", "handler": "reload"}, {"action": "command", "argv": ["env", "${_host.labels.tool}"]}]}`)
	approved := func(path, body string) answer {
		return g.ask("bob", "PUT", g.store("ann", "PUT", path, body, "must approve")+"/_approve", "", 200, `"state":"done"`)
	}
	g.Failing = []string{"h00"}
	run := orchestrations + "tier/contexts/" + approved(orchestrations+"tier/_run", "").header.Get(spec.HeaderRollout)
	g.Settle()
	g.Failing = nil
	for i, tool := range []string{"halt", "uptime"} {
		g.setTool(tool)
		approved(run+"/_restart", "{}")
		g.Settle()
		g.ask("ann", "GET", run, "", 200, []string{"other commands than were approved", `"state":"running"`}[i])
		if begun := len(state.List[model.ExecutionRow](g.db.Local(), model.OpenExecutions)); begun != i {
			t.Errorf("with %s, %d commands have begun", tool, begun)
		}
	}
}

func TestRequestToContinueAPipelineNamesItsRemainingSteps(t *testing.T) {
	g := newGatedSite(t, 1, `{}`)
	g.write("POST", inAcme+"/orchestrations/",
		`{"name": "tier", "query": "app:web", "applicationsOperations": [{"action": "command", "argv": ["env"]}]}`)
	g.write("POST", inAcme+"/pipelines/",
		`{"name": "ship", "stages": [{"name": "all", "steps": [{"name": "first", "orchestration": "tier"}]}]}`)
	g.ask("ann", "PUT", inAcme+"/pipelines/ship/_run", "", 200, "")
	run := inAcme + "/pipelines/ship/contexts/" +
		state.List[model.StagedRunRow](g.db.Local(), model.ObjectsOf(g.Org))[0].ID
	g.ask("ann", "PUT", run+"/_pause", "", 200, "")
	g.write("PUT", waveEnv, `{"gates": {"approvalAbove": 0}}`)
	g.ask("bob", "GET", g.store("ann", "PUT", run+"/_resume", "", "must approve"), "",
		200, "of workflow ship with all/first (tier)")
}

func TestPausedRolloutsCannotBeReleasedTogether(t *testing.T) {
	g := newGatedSite(t, 2, `{"approvalAbove": 1}`)
	var paused []string
	for _, host := range []string{"h00", "h01"} {
		paused = append(paused, g.write("POST", runOnHosts, `{"q": "name:`+host+`", "action": "reapply"}`))
		g.write("PUT", paused[len(paused)-1]+"/_pause", "")
		g.Advance(time.Hour)
	}

	g.write("PUT", paused[0]+"/_resume", "")
	request := g.store("admin", "PUT", paused[1]+"/_resume", "", "would change 2 hosts")
	g.expect(paused[1], "paused", hostCounts{Pending: 1})
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
	g.expect(paused[1], "succeeded", hostCounts{Succeeded: 1})
}

// The runs begin before the gate is set, so that no approval covers them.
func TestRunsGoOnOnlyThroughTheGates(t *testing.T) {
	for _, procedure := range []string{"orchestrations/reload", "pipelines/ship"} {
		for _, verb := range []string{"run", "resume", "restart", "skip"} {
			t.Run(procedure+"/"+verb, func(t *testing.T) {
				g := newGatedSite(t, 3, `{}`)
				g.write("POST", orchestrations, reloading)
				g.write("POST", pipelines, shipping)
				settle := func() {
					_, err := rollout.StageRunner{Store: g.db, World: g.Runner().World}.Step(t.Context(), state.NewWatchSet())
					g.Must(err)
					g.Settle()
				}

				path := inAcme + "/" + procedure
				body := ""
				switch verb {
				case "run":
					path += "/_run"
				case "resume":
					path = g.startProcedure(path)
					g.write("PUT", path+"/_pause", "")
					path += "/_resume"
				default:
					g.Failing = []string{"h01"}
					path = g.startProcedure(path) + "/_restart"
					body = string(model.ToJSON(spec.RestartRequest{SkipError: verb == "skip"}))
					settle()
					g.Failing = nil
				}

				g.write("PUT", waveEnv, `{"gates": {"approvalAbove": 0}}`)
				request := g.store("ann", "PUT", path, body, "must approve")
				settle()
				g.ExpectFiles("h02")
				g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
				settle()
				g.ExpectFiles("h02", "listen 80;")
			})
		}
	}
}

func TestPausingAWorkflowKeepsTheLastEditorOfItsSteps(t *testing.T) {
	g := newGatedSite(t, 2, `{"approvalAbove": 0}`)
	g.ask("ann", "POST", workflows, nightly, 201, "")
	g.ask("bob", "PUT", workflows+"nightly", `{"paused": true}`, 200, `"owner":"ann"`)
	stored := g.store("admin", "PUT", workflows+"nightly/_run", "", "must approve")
	g.ask("ann", "PUT", stored+"/_approve", "", 403, "the last to edit")
	g.ask("bob", "PUT", stored+"/_approve", "", 200, `"state":"done"`)
}
