package api_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	acmeJobs  = inAcme + "/jobs/"
	workflows = inAcme + "/workflows/"

	// nightly runs the handler of web on all hosts, which sends them their file.
	nightly = `{"name": "nightly", "hosts": "name:h*", "schedule": "daily 03:00",
		"steps": [{"handler": {"app": "web", "name": "reload"}}]}`
)

// runSchedules sets the clock to the next run of the organization's first job plus a delay, and runs the jobs that are
// due as the leader would.
func (w *waveSite) runSchedules(delay time.Duration) {
	w.t.Helper()
	w.Advance(comodit.Jobs.List(w.db.Local(), w.Org)[0].Schedule.Next.Add(delay).Sub(w.db.Now()))
	due, _ := workflow.Due(w.db.Local(), w.db.Now())
	for _, id := range due {
		world := api.ScheduleWorld(rollout.World{}, &fleet.Index{})
		if err := w.db.Update(w.t.Context(), func(tx *state.Tx) error { return workflow.RunDue(tx, id, world) }); err != nil {
			w.update(func(tx *state.Tx) error { return workflow.FailDue(tx, id, err) })
		}
	}
}

// settleStages is like Settle, but also advances runs from stage to stage. All webhooks succeed.
func (w *waveSite) settleStages() {
	w.t.Helper()
	call := func(context.Context, *model.Webhook, string) model.DeliveryRecord { return model.DeliveryRecord{} }
	runner := rollout.StageRunner{Store: w.db, World: w.Runner().World, Call: call}
	for idle := time.Duration(0); idle == 0; {
		w.Settle()
		var err error
		idle, err = runner.Step(w.t.Context(), state.NewWatchSet())
		w.Must(err)
	}
}

// lastRun returns the latest run of a workflow, and fails unless it is in a state.
func (w *waveSite) lastRun(name string, want model.RolloutState) model.WorkflowRun {
	w.t.Helper()
	var doc model.Workflow
	body := w.raw("GET", workflows+name, "").body
	w.Must(json.Unmarshal([]byte(body), &doc))
	if doc.LastRun == nil || doc.LastRun.State != want {
		w.t.Fatalf("the last run is not %s: %s", want, body)
	}

	return *doc.LastRun
}

func TestComodITReadsWorkflows(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed().seedTypes()
	s.play([]exchange{
		{"POST", workflows, `{"name": "upgrade", "hosts": "role:fronts", "schedule": "0 3 * * sat Europe/Brussels", "on": ["port"],
			"steps": [{"run": "lbctl drain ${_host.name}", "host": "lb"}, {"patch": {"reboot": "if-needed"}}, "reboot"]}`,
			201, `"nextRuns":["`},
		{"POST", workflows, `{"name": "ship", "stages": [{"workflow": "upgrade", "hosts": "env:Dev"}, {"webhook": "hook"},
			{"workflow": "upgrade"}]}`, 201, `"stages":[{"workflow":"upgrade","hosts":"env:Dev"},{"webhook":"hook"},{"workflow":"upgrade"}]`},
		{"GET", orchestrations + "upgrade", "", 200, `"action":"command","argv":["sh","-c","lbctl drain ${_host.name}"],"host":"lb"`},
		{"GET", orchestrations + "upgrade/handlers/on", "", 200, `"triggers":["port"]`},
		{"GET", pipelines + "ship/stages/upgrade%202/steps/", "", 200, `"orchestration":"upgrade"`},
		{"GET", acmeJobs + "upgrade", "", 200, `"input":"organizations/acme/orchestrations/upgrade"`},

		{"PUT", workflows + "upgrade", `{"name": "patch"}`, 200, `"schedule":"0 3 * * sat Europe/Brussels"`},
		{"GET", acmeJobs + "patch", "", 200, `"input":"organizations/acme/orchestrations/patch"`},
		{"PUT", workflows + "patch", `{"stages": [{"webhook": "hook"}]}`, 400, "another kind"},
		{"PUT", workflows + "patch", `{"name": "ship"}`, 409, "ship"},
		{"PUT", workflows + "patch", `{"hosts": "web"}`, 400, "bare words"},
		{"PUT", workflows + "ship", `{"stages": [{"workflow": "release"}]}`, 400, "with steps"},
		{"PUT", workflows + "ship", `{"paused": true}`, 400, "apply to a schedule"},
		{"PUT", workflows + "patch", `{"paused": true}`, 200, `"paused":true,"owner"`},
		{"DELETE", workflows + "patch", "", 409, "ship"},
		{"DELETE", workflows + "ship", "", 204, ""},
		{"DELETE", workflows + "patch", "", 204, ""},
		{"GET", acmeJobs, "", 200, `"count":0`},
		{"POST", acmeJobs, `{"name": "j", "action": "reboot", "q": "*"}`, 400, "create a workflow"},
	})
}

func TestEditsKeepWhatComodITHasCreated(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed().seedTypes()
	s.play([]exchange{
		{"POST", orchestrations, `{"name": "x", "orderedHostGroup": [{"hostGroup": {"name": "all"}}],
			"applicationsOperations": [{"action": "command", "argv": ["echo", "a b"]}]}`, 201, ""},
		{"POST", orchestrations + "x/handlers/", `{"name": "theirs", "triggers": ["port", "size"]}`, 201, ""},
		{"POST", pipelines, `{"name": "x", "stages": [{"name": "empty"}, {"name": "s", "description": "first", "steps": [
			{"name": "a", "description": "tells", "webhook": "hook"}, {"name": "b", "orchestration": "roll"}]}]}`, 201, ""},
		{"POST", acmeJobs, `{"name": "x", "action": "STOP_HOST", "input": "organizations/acme/environments/Dev/hosts/web1",
			"enabled": "true", "cron": "0 22 * * *", "custom": 1, "operation": {"operation": "MAIL"}}`, 201, ""},
	})

	stored := func() string {
		return s.raw("GET", orchestrations, "").body + s.raw("GET", orchestrations+"x/handlers/", "").body +
			s.raw("GET", pipelines, "").body + s.raw("GET", acmeJobs, "").body
	}

	all, err := s.admin.ListWorkflows(t.Context(), "acme")
	if err != nil || len(all) != 5 {
		t.Fatalf("got %v, %v; want release, roll and three named after x", all, err)
	}

	before := stored()
	for _, doc := range all {
		s.play([]exchange{{"PUT", workflows + doc.Name, string(model.ToJSON(doc)), 200, ""}})
	}

	if after := stored(); after != before {
		t.Errorf("saving the workflows has changed\n%s\nto\n%s", before, after)
	}

	// Their suffixes are random.
	if all[3].Action != nil {
		all[3], all[4] = all[4], all[3]
	}

	stages := workflows + all[3].Name
	job := workflows + all[4].Name
	s.play([]exchange{
		{"PUT", workflows + "x", `{"steps": ["reboot", {"run": "echo 'a b'"}], "on": ["port", "new"]}`, 200, `"hostGroups":["all"]`},
		{"GET", orchestrations + "x", "", 200, `"argv":["echo","a b"]`},
		{"GET", orchestrations + "x/handlers/theirs", "", 200, `"triggers":["port"]`},
		{"PUT", workflows + "x", `{"schedule": "daily"}`, 409, "rename one of them"},
		{"PUT", stages, `{"stages": [{"name": "s/a", "webhook": "hook"}, {"workflow": "x"}]}`, 200, all[3].Name},
		{"GET", pipelines + "x/stages/s", "", 200, `"description":"first"`},
		{"GET", pipelines + "x/stages/s/steps/a", "", 200, `"description":"tells"`},
		{"GET", pipelines + "x/stages/empty", "", 200, ""},
		{"PUT", job, `{"name": "stop", "schedule": "daily 23:00"}`, 200,
			`"action":{"do":"stop","host":"Dev/web1"}`},
		{"GET", acmeJobs + "stop", "", 200, `"custom":1`},
		{"GET", acmeJobs + "stop", "", 200, `"operation":{"operation":"MAIL"}`},
		{"PUT", workflows + "stop", `{"steps": ["reboot"]}`, 400, "another kind"},
	})
}

func TestScheduledRunSkipsAndReportsOfflineHosts(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	w.write("POST", workflows, nightly)
	w.SetOnline("h00", false)
	var run model.WorkflowRun
	for range 2 {
		w.runSchedules(0)
		w.Settle()
		if run = w.lastRun("nightly", "succeeded"); run.Counts != (model.RolloutCounts{Succeeded: 2, Skipped: 1}) {
			t.Errorf("the run has the counts %+v", run.Counts)
		}
	}

	w.SetOnline("h00", true)
	w.Settle()
	w.ExpectFiles("h00")
	w.ExpectFiles("h02", "listen 80;", "listen 80;")
	w.play([]exchange{
		{"GET", workflows + "nightly/runs/" + run.ID, "", 200, `"state":"skipped","reason":"agent offline`},
		{"GET", inAcme + "/other/", "", 200, "Workflow nightly has skipped hosts that are offline"},
	})

	// Someone who starts a run decides what to do about such a host.
	w.SetOnline("h00", false)
	manual := w.write("PUT", workflows+"nightly/_run", "")
	w.expect(manual, "running", model.RolloutCounts{Pending: 3})
	w.write("PUT", manual+"/_retry?skip=true", "")
	w.expect(manual, "succeeded", model.RolloutCounts{Succeeded: 2, Skipped: 1})
}

func TestScheduledRunWithdrawsTheStepOfAHostThatIsLost(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	w.write("POST", workflows, nightly)
	w.runSchedules(0)
	w.Lead()
	w.SetOnline("h00", false)
	w.Advance(time.Hour)
	w.Settle()
	run := w.lastRun("nightly", "failed")
	w.SetOnline("h00", true)
	w.Settle()
	w.ExpectFiles("h00")
	w.play([]exchange{{"GET", workflows + "nightly/runs/" + run.ID, "", 200, "the step did not start: agent offline"}})
}

func TestScheduledRunIsMissedAfterItsDeadline(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	w.write("POST", workflows, nightly)
	w.runSchedules(61 * time.Minute)
	w.Settle()
	w.lastRun("nightly", "missed")
	w.ExpectFiles("h00")
	w.play([]exchange{
		{"GET", acmeJobs + "nightly", "", 200, `"lastResult":"missed"`},
		{"GET", inAcme + "/other/", "", 200, "workflow nightly was missed"},
	})

	// Only the latest of several overdue runs has to be within the deadline.
	w.write("PUT", workflows+"nightly", `{"deadline": "3h"}`)
	w.runSchedules(50 * time.Hour)
	w.Settle()
	w.lastRun("nightly", "succeeded")
	w.play([]exchange{{"GET", workflows + "nightly/runs/", "", 200, `"state":"missed","reason":"it was due at`}})
}

func TestScheduleDoesNotPassAFailure(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.write("POST", workflows, nightly)
	w.Failing = []string{"h00"}
	w.runSchedules(0)
	w.Settle()
	stopped := w.lastRun("nightly", "stopped")
	w.runSchedules(0)
	w.Settle()
	if refused := w.lastRun("nightly", "failed"); !strings.Contains(refused.Reason, stopped.ID) {
		t.Errorf("the reason does not name the earlier run: %s", refused.Reason)
	}

	w.ExpectFiles("h01")
	w.play([]exchange{{"GET", inAcme + "/notification/", "", 200, "workflow nightly failed: its last run is still stopped"}})
}

func TestJobOfAWorkflowIsOnlyItsSchedule(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	const job = `{"name": "nightly", "action": "RUN_ORCHESTRATION", "input": "organizations/acme/orchestrations/nightly"}`
	w.play([]exchange{
		{"POST", workflows, nightly, 201, ""},
		{"POST", acmeJobs, job, 409, "nightly"},
		{"PUT", acmeJobs + "nightly", `{"cron": "0 4 * * *", "description": "d"}`, 200, `"description":"d"`},
		{"PUT", orchestrations + "nightly", `{"description": "steps"}`, 200, ""},
		{"GET", workflows + "nightly", "", 200, `"schedule":"0 4 * * *"`},
		{"PUT", acmeJobs + "nightly", `{"name": "other"}`, 400, "create another job"},
		{"PUT", waveEnv + "/hosts/h00/workflows/nightly/_run?scheduled=true", "", 400, "unknown query parameter"},
		{"PUT", workflows + "nightly/_run?scheduled=true&q=name:h00", "", 400, "no other hosts"},
		{"PUT", orchestrations + "nightly/_clone?name=copy", "", 200, ""},
		{"GET", acmeJobs + "copy", "", 404, ""},
		{"DELETE", acmeJobs + "nightly", "", 204, ""},
		{"PUT", workflows + "nightly/_run?scheduled=true", "", 400, "with a schedule"},

		// A new job is a workflow of its own, even if it runs its namesake.
		{"POST", acmeJobs, job, 201, `"name":"nightly"`},
		{"GET", workflows, "", 200, `"action":{"workflow":"nightly"}`},
		{"DELETE", orchestrations + "nightly", "", 409, "nightly-"},
	})
}

func TestNamesakesKeepTheirNamesForComodIT(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	w.play([]exchange{
		{"POST", pipelines, `{"name": "reload"}`, 201, ""},
		{"POST", orchestrations, reloading, 201, `"name":"reload"`},
		{"POST", orchestrations, reloading, 409, ""},
		{"POST", pipelines, shipping, 201, `"orchestration":"reload"`},
		{"GET", workflows + "ship", "", 200, `"workflow":"reload-`},
		{"PUT", orchestrations + "reload/_run", "", 200, `"orchestration":"reload"`},
		{"DELETE", pipelines + "reload", "", 204, ""},
		{"POST", workflows, `{"name": "reload", "steps": ["reboot"]}`, 409, "rename one of them"},
	})
}

func TestActionFollowsItsHost(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.play([]exchange{
		{"POST", workflows, `{"name": "a", "action": {"do": "STOP_HOST", "host": "Dev/h00"}}`, 400, "does not know"},
		{"POST", workflows, `{"name": "a", "action": {"do": "reapply", "host": "Dev/h00"}}`, 201, `"owner":"admin"`},
		{"PUT", waveEnv + "/hosts/h01", `{"name": "other"}`, 200, ""},
		{"PUT", waveEnv + "/hosts/h00", `{"name": "first"}`, 200, ""},
		{"GET", acmeJobs + "a", "", 200, `"input":"organizations/acme/environments/Dev/hosts/first"`},
		{"PUT", workflows + "a/_run", "", 200, `"state":"running"`},
	})
}

func TestRunWithNothingToDoIsNotAFailure(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	w.write("POST", workflows,
		`{"name": "repair", "hosts": "state:drifted", "schedule": "hourly", "steps": [{"reapply": {"drifted": true}}]}`)
	w.runSchedules(0)
	w.lastRun("repair", "skipped")
	w.Advance(time.Second)
	w.expect(w.write("PUT", workflows+"repair/_run?q=name:h00", ""), "succeeded", model.RolloutCounts{Skipped: 1})

	w.Report("h00", "web", "files/site.conf", "edited", model.Correction{})
	w.runSchedules(0)
	w.Settle()
	w.lastRun("repair", "succeeded")
	w.ExpectFiles("h00", "listen 80;")
}

func TestRolloutRoutesControlARunWithStages(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	w.write("POST", inAcme+"/webhooks/", eventHook)
	w.write("POST", workflows, nightly)
	w.write("POST", workflows, `{"name": "ship", "stages": [{"workflow": "nightly", "hosts": "name:h02"},
		{"webhook": "events"}, {"workflow": "nightly", "hosts": "name:h00,h01"}]}`)
	w.user("rita", model.GroupReadonly, "acme")
	w.Failing = []string{"h00"}
	w.play([]exchange{
		{"PUT", workflows + "ship/_run?q=name:h00", "", 400, "only a workflow with steps"},
		{"PUT", workflows + "ship/_run", "", 200, `"state":"running"`},
	})

	id := w.lastRun("ship", "running").ID
	run := inAcme + "/rollouts/" + id
	w.play([]exchange{{"PUT", run + "/_pause", "", 200, `"state":"paused"`}})
	w.settleStages()
	w.ExpectFiles("h02")
	if a := w.act("rita", "PUT", run+"/_resume", ""); a.status != 403 {
		t.Errorf("a reader resumes the run: %d %s", a.status, a.body)
	}

	w.play([]exchange{{"PUT", run + "/_resume", "", 200, `"state":"running"`}})
	w.settleStages()
	w.ExpectFiles("h02", "listen 80;")
	w.play([]exchange{
		{"GET", run, "", 200, `"actions":["cancel","retry","skip"]`},
		{"GET", run + "/hosts/", "", 200, `"host":"h00"`},
		{"GET", workflows + "ship/runs/" + id, "", 200, `"error":"nginx does not start"`},
		{"GET", workflows + "nightly/runs/" + id, "", 404, "no such run"},
		{"PUT", run + "/_retry?skip=true", "", 200, `"state":"running"`},
	})

	w.settleStages()
	w.lastRun("ship", "succeeded")
	w.ExpectFiles("h01", "listen 80;")
}

func TestScheduleKeepsItsOwnerWhenOthersEditIt(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.user("uma", model.GroupUsers, "acme")
	w.user("olga", model.GroupOperators, "acme")
	w.user("nina", model.GroupUsers, "acme")
	w.join("nina", model.GroupNoAccess, "acme/Dev/h01")
	ask := func(who, method, path, body string, status int, want string) {
		t.Helper()
		if a := w.act(who, method, workflows+path, body); a.status != status || !strings.Contains(a.body, want) {
			t.Errorf("%s: %s %s %s: %d %s", who, method, path, body, a.status, a.body)
		}
	}

	const backup = `{"name": "backup", "hosts": "name:h*", "schedule": "daily", "steps": [{"run": "backup"}]}`
	ask("olga", "POST", "", backup, 403, "")
	ask("nina", "POST", "", nightly, 403, "whole organization")
	ask("uma", "POST", "", backup, 201, `"owner":"uma"`)
	ask("olga", "PUT", "backup", `{"steps": [{"run": "evil"}]}`, 403, "shell permission")
	ask("olga", "PUT", "backup", `{"schedule": "hourly"}`, 403, "who has permissions that")
	ask("olga", "PUT", "backup/_run", "", 403, "may not run commands")
	ask("nina", "PUT", "backup", `{"paused": true}`, 403, "may operate hosts that you may not")
	ask("nina", "DELETE", "backup", "", 403, "operate")
	ask("nina", "PUT", "backup", `{"schedule": ""}`, 403, "may operate hosts that you may not")
	ask("olga", "PUT", "backup", `{"paused": true, "hosts": "name:h00"}`, 403, "shell permission")
	if a := w.act("olga", "PUT", acmeJobs+"backup", `{"enabled": "false"}`); a.status != 200 {
		t.Errorf("olga disables the job: %d %s", a.status, a.body)
	}

	w.write("PUT", acmeJobs+"backup", `{"enabled": true}`)
	ask("olga", "PUT", "backup", `{"paused": true}`, 200, `"owner":"uma"`)
	ask("olga", "PUT", "backup", `{"paused": false}`, 403, "who has permissions that")
	w.play([]exchange{
		{"PUT", workflows + "backup", `{"paused": false, "schedule": "hourly"}`, 200, `"owner":"uma"`},
		{"PUT", workflows + "backup", `{"name": "copy"}`, 200, `"owner":"uma"`},
		{"PUT", "/users/uma", `{"disabled": true}`, 200, ""},
	})

	w.runSchedules(0)
	if run := w.lastRun("copy", "failed"); !strings.Contains(run.Reason, "user uma is disabled") {
		t.Errorf("the run has the reason %q", run.Reason)
	}

	ask("nina", "PUT", "copy", `{"schedule": "daily"}`, 403, "ask an administrator")
	w.play([]exchange{{"PUT", workflows + "copy", `{}`, 200, `"owner":"admin"`}})
}

func TestStepFindsItsHostInTheEnvironmentOfTheRun(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.play([]exchange{
		{"POST", inAcme + "/environments/", `{"name": "Prod"}`, 201, ""},
		{"POST", inAcme + "/environments/Prod/hosts/", `{"name": "h00"}`, 201, ""},
		{"POST", workflows, `{"name": "w", "hosts": "name:h01", "steps": [{"run": "drain ${_host.name}", "host": "h00"}]}`, 201, ""},
		{"PUT", workflows + "w/_run?dry_run=true", "", 200, `"title":"Run drain on h00","command":"sh -c 'drain h01'"`},
		{"PUT", workflows + "w/_run?q=name:h0*", "", 403, "several environments have one"},
	})
}

// Otherwise, whoever may create a host in one of the run's environments could take the step over.
func TestNamesakeDoesNotTakeOverAStepForAnotherEnvironment(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.play([]exchange{
		{"POST", inAcme + "/environments/", `{"name": "Edge"}`, 201, ""},
		{"POST", inAcme + "/environments/", `{"name": "Lab"}`, 201, ""},
		{"POST", inAcme + "/environments/Edge/hosts/", `{"name": "lb"}`, 201, ""},
		{"POST", workflows, `{"name": "w", "hosts": "name:h0*", "steps": [{"run": "drain", "host": "lb"}]}`, 201, ""},

		// The host is found, and only lacks a machine.
		{"PUT", workflows + "w/_run", "", 400, "host lb: it has no machine"},

		{"POST", inAcme + "/environments/Lab/hosts/", `{"name": "h09"}`, 201, ""},
		{"POST", inAcme + "/environments/Lab/hosts/", `{"name": "lb"}`, 201, ""},
		{"PUT", workflows + "w/_run", "", 403, "write it as ENVIRONMENT/HOST"},
	})
}

func TestPowerStepsNeedNoAgentAndWaitForTheDriver(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1, withMachines)
	w.machine("vm", model.MachineStopped)
	w.write("POST", workflows,
		`{"name": "cycle", "hosts": "name:vm", "schedule": "daily", "steps": [{"power": "start"}, {"power": "stop"}]}`)
	w.play([]exchange{{"PUT", workflows + "cycle/_run?dry_run=true", "", 200, `"title":"Power: stop","status":"WAITING"`}})
	w.write("PUT", acmeJobs+"cycle/_run", "")

	runner := w.Runner()
	runner.World.Driver = fakeMachines{}.Driver
	lead := func() {
		for idle := time.Duration(0); idle == 0; {
			var err error
			idle, err = runner.Step(t.Context(), state.NewWatchSet())
			w.Must(err)
		}
	}

	for _, action := range []model.MachineAction{model.ActionStart, model.ActionStop} {
		lead()
		w.lastRun("cycle", "running")
		open := state.List[model.MachineWork](w.db.Local(), model.OpenMachineWork)
		if len(open) != 1 || open[0].Do != action {
			t.Fatalf("the driver has the work %s, want %s", model.ToJSON(open), action)
		}

		result := machines.DriverResult{Handle: open[0].MachineID}
		result.State = machines.StateAfter(action)
		w.Do(func(tx *state.Tx) error {
			return machines.RecordDriverResult(tx, open[0].MachineID, open[0].Mark, result)
		})
	}

	lead()
	w.lastRun("cycle", "succeeded")
}
