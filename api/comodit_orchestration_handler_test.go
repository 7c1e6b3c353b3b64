package api_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	orchestrations = inAcme + "/orchestrations/"
	pipelines      = inAcme + "/pipelines/"

	// reloading needs only permission to change its hosts, and draining also permission to run commands on h00.
	reloading = `{"name": "reload", "query": "name:h01 or name:h02", "applicationsOperations": [{"application": "web", "handler": "reload"}]}`
	draining  = `{"name": "drain", "query": "name:h01 or name:h02", "applicationsOperations": [
		{"action": "command", "argv": ["drain", "${_host.name}"], "host": "Dev/h00"}, {"application": "web", "handler": "reload"}]}`
)

// startProcedure starts a run of the orchestration or pipeline at a path, and returns the path of its context.
func (s *site) startProcedure(path string) string {
	s.t.Helper()
	var run struct{ UUID string }
	if a := s.raw("PUT", path+"/_run", ""); json.Unmarshal([]byte(a.body), &run) != nil || a.status != 200 {
		s.t.Fatalf("%s: %d %s", path, a.status, a.body)
	}

	return path + "/contexts/" + run.UUID
}

// seedRuns starts the orchestration and the pipeline of seedTypes, and returns the names for the routes of their runs.
func (s *site) seedRuns() names {
	s.t.Helper()
	all := names{}
	for route, path := range map[string]string{
		"orchestrations": orchestrations + "roll",
		"pipelines":      pipelines + "release",
	} {
		_, id, _ := strings.Cut(s.startProcedure(path), "/contexts/")
		for _, verb := range []string{"show", "pause", "resume", "cancel", "restart"} {
			all[route+".contexts."+verb+":ctx"] = id
		}

		if route == "orchestrations" {
			all["workflows.runs.show:run"] = id
		}
	}

	return all
}

func newProcedureSite(t *testing.T) *waveSite {
	t.Helper()
	w := newWaveSite(t, 3)
	w.write("POST", orchestrations, reloading)
	w.write("POST", orchestrations, draining)
	return w
}

func TestRunOfAnOrchestrationIsPlannedFollowedAndControlled(t *testing.T) {
	t.Parallel()
	w := newProcedureSite(t)
	w.play([]exchange{
		{"PUT", orchestrations + "drain/_run?dry_run=true", "", 200,
			`{"host":"Dev/h02","operations":[{"position":0,"title":"Run drain on Dev/h00","command":"drain h02"`},
		{"PUT", orchestrations + "drain/_run?dry_run=true&batch=2", "", 200, `"waves":{"batch":"2","maxFailures":1}`},
		{"PUT", orchestrations + "drain", `{"query": "(a"}`, 400, "selector is invalid"},
		{"PUT", orchestrations + "drain", `{"applicationsOperations": [{"action": "reboot", "for": "9h"}]}`,
			400, "from 1s to 2h"},
		{"GET", waveEnv + "/hosts/h01/orchestrations", "", 200, `"count":2`},
		{"GET", waveEnv + "/hosts/h00/orchestrations", "", 200, `"count":0`},
		{"GET", orchestrations + "reload/contexts/", "", 200, `"count":0`},
	})

	w.Failing = []string{"h01"}
	run := w.startProcedure(orchestrations + "reload")
	w.play([]exchange{
		{"PUT", run + "/_pause", "", 200, `"status":"PAUSED"`},
		{"PUT", run + "/_restart", `{"skipError": false}`, 409, "you can resume or cancel it"},
		{"PUT", run + "/_resume", "", 200, `"status":"RUNNING"`},
		{"GET", strings.Replace(run, "/reload/", "/drain/", 1), "", 404, "no such run"},
	})

	w.Settle()
	w.play([]exchange{
		{"GET", run, "", 200,
			`"status":"ERROR","state":"failed","error":"step 1 of 1: Run handler reload of web: nginx does not start"`},
		{"PUT", run + "/_restart", `{"skipError": true}`, 200, `"status":"RUNNING"`},
	})

	w.Settle()
	w.play([]exchange{{
		"GET", orchestrations + "reload/contexts/", "", 200, `"status":"STOPPED","state":"succeeded","actions":[]`,
	}})
	w.ExpectFiles("h02", "listen 80;")
	w.expect(w.write("PUT", waveEnv+"/hosts/h00/orchestrations/reload/_run", ""),
		"succeeded", model.RolloutCounts{Succeeded: 1})
	w.play([]exchange{{"PUT", w.startProcedure(orchestrations+"reload") + "/_cancel", "", 200, `"status":"ERROR"`}})
}

func TestWorkflowRunsOnOneHost(t *testing.T) {
	t.Parallel()
	w := newProcedureSite(t)
	w.expect(w.write("PUT", waveEnv+"/hosts/h01/workflows/reload/_run", ""),
		"succeeded", model.RolloutCounts{Succeeded: 1})
}

func TestOrchestrationNeedsTheRightsOfAllItsOperations(t *testing.T) {
	t.Parallel()
	w := newProcedureSite(t)
	w.user("uma", model.GroupUsers, "acme")
	w.user("audra", model.GroupDeployers, "acme")
	w.user("hugo", model.GroupUsers, "acme/Dev/h01")
	w.user("nina", model.GroupUsers, "acme")
	w.join("nina", model.GroupReadonly, "acme/Dev/h02")
	w.write("POST", orchestrations+"drain/handlers/", `{"name": "on port", "triggers": ["port"]}`)
	w.write("POST", pipelines,
		`{"name": "both", "stages": [{"name": "s", "steps": [{"name": "a", "orchestration": "reload"}, {"name": "b", "orchestration": "drain"}]}]}`)
	run := w.startProcedure(orchestrations + "drain")
	w.failCommands()
	w.Lead()
	output := inAcme + "/rollouts/" + run[strings.LastIndex(run, "/")+1:] + "/output"
	const job, setPort = `{"name": "j", "action": "RUN_ORCHESTRATION", "input": "organizations/acme/orchestrations/drain"}`, `{"key": "port", "value": "81"}`
	for _, c := range []struct {
		who, method, path, body string
		status                  int
		want, not               string
	}{
		{"audra", "PUT", orchestrations + "reload/_run", "", 200, "RUNNING", "-"},
		{"audra", "PUT", orchestrations + "reload/_run?check=id", "", 403, "may not run commands on 2", "-"},
		{"audra", "PUT", orchestrations + "drain/_run", "", 403, "on which audra may run commands", "-"},
		{"audra", "PUT", pipelines + "both/_run", "", 403, "on which audra may run commands", "-"},
		{"audra", "POST", inAcme + "/jobs/", job, 403, "on which audra may run commands", "-"},
		{"audra", "POST", inAcme + "/jobs/",
			`{"name": "j", "action": "RUN_PIPELINE", "input": "organizations/acme/pipelines/both"}`,
			403, "may run commands", "-"},
		{"audra", "POST", waveEnv + "/settings/", setPort, 403, "triggers a workflow that cannot run", "-"},
		{"audra", "POST", waveEnv + "/settings/?trigger_orchestration_handler=false", setPort, 201, "81", "-"},
		{"audra", "PUT", orchestrations + "reload", `{"applicationsOperations": [{"action": "command", "argv": ["id"]}]}`,
			403, "permissions of others", "-"},
		{"audra", "PUT", orchestrations + "drain", `{"query": "*"}`, 403, "permissions of others", "-"},
		{"audra", "PUT", pipelines + "both", `{"description": "mine"}`, 403, "permissions of others", "-"},
		{"audra", "PUT", run + "/_restart", `{}`, 403, "", "-"},
		{"audra", "GET", run, "", 200, `"actions":["cancel"]`, "printed"},
		{"nina", "PUT", orchestrations + "reload/_run", "", 403, "may not change 1 of the 2 hosts", "-"},
		{"nina", "PUT", orchestrations + "reload", `{"description": "mine"}`, 403, "permissions of others", "-"},
		{"hugo", "PUT", waveEnv + "/hosts/h01/orchestrations/reload/_run", "", 200, "Dev/h01", "h02"},
		{"hugo", "PUT", waveEnv + "/hosts/h01/orchestrations/drain/_run", "", 403, "on which hugo may run commands", "-"},
		{"hugo", "GET", run, "", 200, `"status":"ERROR"`, "h02"},
		{"hugo", "GET", output, "", 200, `"groups":[]`, "printed"},
		{"uma", "GET", output, "", 200, "printed by h00", "-"},
		{"uma", "POST", inAcme + "/jobs/", job, 201, "RUN_ORCHESTRATION", "-"},
		{"audra", "PUT", inAcme + "/jobs/j/_run", "", 403, "on which audra may run commands", "-"},
		{"uma", "PUT", run + "/_restart", `{}`, 200, "RUNNING", "-"},
	} {
		if a := w.act(c.who, c.method, c.path, c.body); a.status != c.status || !strings.Contains(a.body, c.want) ||
			(c.not != "-" && strings.Contains(a.body, c.not)) {
			t.Errorf("%s %s as %s: %d %s", c.method, c.path, c.who, a.status, a.body)
		}
	}
}

func TestOperationBeginsOnlyWhileTheAuthorOfItsRunHasTheRight(t *testing.T) {
	t.Parallel()
	w := newProcedureSite(t)
	w.user("tom", model.GroupUsers, "acme")
	id := w.act("tom", "PUT", orchestrations+"reload/_run", "").header.Get(spec.HeaderRollout)
	for deleted := false; ; {
		idle, err := rollout.Runner{
			Store: w.db,
			World: rollout.World{},
		}.Step(t.Context(), state.NewWatchSet())

		w.Must(err)
		if idle == 0 {
			continue
		}

		if !w.Work() {
			break
		}

		if !deleted {
			w.write("DELETE", "/users/tom", "")
		}

		deleted = true
	}

	w.ExpectFiles("h01", "listen 80;")
	w.ExpectFiles("h02")
	w.play([]exchange{{"GET", orchestrations + "reload/contexts/" + id, "", 200, "tom may no longer change the host"}})
}

func TestSettingsTriggerAnOrchestrationOnceForEachRequest(t *testing.T) {
	t.Parallel()
	w := newProcedureSite(t)
	w.write("POST", orchestrations+"reload/handlers/", `{"name": "on", "triggers": ["a", "b"]}`)
	const runs, both = orchestrations +
		"reload/contexts/", `{"newOrUpdatedSettings": [{"key": "a", "value": 1}, {"key": "b", "value": 1}]}`
	w.play([]exchange{{"PUT", waveEnv + "/settings/?dry_run=true", both, 200, "this would start workflow reload"}})
	if a := w.raw("PUT", waveEnv+"/settings/", both); !strings.Contains(a.header.Get(spec.HeaderWarning),
		"this starts workflow reload") {
		t.Errorf("%d %v", a.status, a.header)
	}

	w.play([]exchange{
		{"GET", runs, "", 200, `"count":1,`},
		{"GET", waveEnv + "/settings/a/impact", "", 200,
			`"orchestrationHandlerExecution":[{"orchestration":{"name":"reload"`},
		{"PUT", waveEnv + "/settings/", both, 200, ""},
		{"PUT", waveEnv + "/settings/a?trigger_orchestration_handler=false", `{"value": 2}`, 200, ""},
		{"POST", waveEnv + "/hosts/h00/settings/", `{"key": "a", "value": 3}`, 201, ""},
		{"GET", runs, "", 200, `"count":1,`},
		{"POST", inAcme + "/rollouts/_start", `{"q": "name:h01", "action": "set", "key": "a", "value": 4}`, 200, ""},
		{"POST", inAcme + "/_apply", `{"site": "s", "writes": [{"method": "DELETE", "path": "` + waveEnv +
			`/settings/a"}, {"method": "DELETE", "path": "` + waveEnv + `/settings/b"}]}`, 200, ""},
	})

	w.Settle()
	w.play([]exchange{{"GET", runs, "", 200, `"count":3,`}})
	w.ExpectFiles("h01", "listen 80;", "listen 80;", "listen 80;")
	w.ExpectFiles("h02", "listen 80;", "listen 80;")
}

func TestPipelineIsEditedByItsPartsAndControlled(t *testing.T) {
	t.Parallel()
	w := newProcedureSite(t)
	const p, stages, steps = pipelines + "p", pipelines + "p/stages/", pipelines + "p/stages/first/steps/"
	w.play([]exchange{
		{"POST", pipelines, `{"name": "p"}`, 201, `"stages":[]`},
		{"PUT", p + "/_run", "", 400, "has no stages"},
		{"POST", stages, `{"name": "last", "order": 7}`, 201, `"pipeline":"p"`},
		{"POST", stages, `{"name": "first"}`, 201, `"order":8`},
		{"POST", stages, `{"name": "first"}`, 409, ""},
		{"PUT", stages + "first", `{"order": 1}`, 200, `"order":1`},
		{"PUT", stages + "first", `{"name": "last"}`, 409, ""},
		{"GET", stages, "", 200, `"items":[{"name":"first"`},
		{"POST", steps, `{"name": "a"}`, 400, "either orchestration or webhook"},
		{"POST", steps, `{"name": "a", "webhook": "none"}`, 400, "does not exist"},
		{"POST", steps, `{"name": "a", "orchestration": "drain"}`, 201, `"stage":"first"`},
		{"POST", steps, `{"name": "b", "orchestration": "drain"}`, 201, `"order":1`},
		{"PUT", steps + "a", `{"orchestration": "reload"}`, 200, `"orchestration":"reload"`},
		{"DELETE", orchestrations + "drain", "", 409, "used by 1 workflow"},
		{"DELETE", steps + "b", "", 204, ""},
		{"GET", steps + "b", "", 404, "no step"},
		{"DELETE", stages + "last", "", 204, ""},
		{"PUT", p, `{"description": "d"}`, 200, `"orchestration":"reload"`},
		{"PUT", p + "/_clone?name=q", "", 200, `"orchestration":"reload"`},
		{"DELETE", pipelines + "q", "", 204, ""},
		{"PUT", p + "/_run?batch=2", "", 400, "takes no batch"},
		{"PUT", p + "/_run?dry_run=true", "", 200, `{"step":"first/a","host":"Dev/h01"`},
	})

	run := w.startProcedure(p)
	w.play([]exchange{
		{"PUT", run + "/_pause", "", 200, `"status":"PAUSED"`},
		{"PUT", run + "/_resume", "", 200, `"status":"RUNNING"`},
	})

	w.Failing = []string{"h01"}
	_, err := rollout.StageRunner{Store: w.db}.Step(t.Context(), state.NewWatchSet())
	w.Must(err)
	w.Settle()
	w.play([]exchange{
		{"GET", run, "", 200, `"error":"stage first/a: the state of its rollout is stopped`},
		{"PUT", run + "/_restart", `{"skipError": false}`, 200, `"status":"RUNNING"`},
		{"PUT", run + "/_cancel", "", 200, `"state":"canceled"`},
		{"GET", p + "/contexts/", "", 200, `"status":"ERROR"`},
	})
}

func TestJobsRunOrchestrationsAndPipelinesButPassNoOpenRun(t *testing.T) {
	t.Parallel()
	w := newProcedureSite(t)
	w.write("POST", pipelines,
		`{"name": "p", "stages": [{"name": "s", "steps": [{"name": "a", "orchestration": "reload"}]}]}`)
	const all = inAcme + "/jobs/"
	w.play([]exchange{
		{"POST", all, `{"name": "x", "action": "RUN_PIPELINE", "input": "organizations/acme/orchestrations/reload"}`,
			400, "RUN_PIPELINE takes"},
		{"POST", all, `{"name": "x", "action": "RUN_PIPELINE", "input": "organizations/acme/pipelines/none"}`,
			400, "input: "},
		{"POST", all, `{"name": "x", "action": "RUN_PIPELINE", "input": "organizations/rival/pipelines/p"}`,
			400, "within its own organization"},
		{"POST", all,
			`{"name": "o", "action": "RUN_ORCHESTRATION", "input": "organizations/acme/orchestrations/reload", "cron": "* * * * *"}`, 201, ""},
		{"POST", all, `{"name": "p", "action": "RUN_PIPELINE", "input": "organizations/acme/pipelines/p"}`, 201, ""},
		{"PUT", all + "p/_run", "", 200, ""},
		{"PUT", all + "p/_run", "", 409, "its last run is still running"},
		{"GET", all + "p", "", 200, `"lastResult":"running"`},
	})

	w.Advance(2 * time.Minute)
	job, err := comodit.Jobs.Find(w.db.Local(), w.Org, "o")
	w.Must(err)
	w.Do(func(tx *state.Tx) error {
		return workflow.RunDue(tx, job.ID, api.ScheduleWorld(rollout.World{}, &fleet.Index{}))
	})
	w.play([]exchange{{"PUT", all + "o/_run", "", 409, "its last run is still running"}})
	w.Settle()
	w.ExpectFiles("h02", "listen 80;")
	w.play([]exchange{
		{"GET", all + "o", "", 200, `"lastResult":"succeeded"`},
		{"GET", orchestrations + "reload/contexts/", "", 200, `"createdBy":"workflow o"`},
		{"PUT", orchestrations + "reload", `{"name": "again"}`, 200, ""},
		{"PUT", pipelines + "p", `{"name": "q"}`, 200, `"orchestration":"again"`},
		{"GET", all + "o", "", 200, "orchestrations/again"},
		{"GET", all + "p", "", 200, "pipelines/q"},
	})
}
