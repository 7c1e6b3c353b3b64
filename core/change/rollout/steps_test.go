package rollout_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// rolling drains a host at the balancer h00, runs a handler, checks the host and puts it back.
const rolling = `"applicationsOperations": [
	{"action": "command", "argv": ["drain", "${_host.name}"], "host": "Default/h00"},
	{"application": "web", "handler": "reload"},
	{"action": "check", "argv": ["healthy"]},
	{"action": "command", "argv": ["rejoin", "${_host.environment}/${_host.name}"], "host": "Default/h00"}]`

// procedures is a site whose agents also run commands.
type procedures struct {
	*coretest.Site
	done    []string // "HOST: what it has run", in order
	failing []string // the same for commands that fail
}

// newProcedures returns a site with the host group web, which has h03, h01 and h02 in this order.
func newProcedures(t *testing.T) *procedures {
	t.Helper()
	p := &procedures{Site: coretest.NewSite(t, 4)}
	p.group("web", "h03", "h01", "h02")
	return p
}

func (p *procedures) group(name string, hosts ...string) {
	p.T.Helper()
	doc := model.Hostgroup{Name: name}
	for i, host := range hosts {
		doc.Hosts = append(doc.Hosts, model.GroupedHost{Position: i, Environment: "Default", Host: host})
	}

	p.Do(func(tx *state.Tx) error { return coretest.Err(orchestrate.CreateHostgroup(tx, p.Org, doc, nil)) })
}

// define creates an orchestration of the group web from fields of its document.
func (p *procedures) define(name, fields string) *model.WorkflowRow {
	p.T.Helper()
	doc, err := model.Decode[spec.Orchestration](
		[]byte(`{"name": "` + name + `", "orderedHostGroup": [{"hostGroup": {"name": "web"}}], ` + fields + `}`))
	p.Must(err)
	var o *model.WorkflowRow
	p.Do(func(tx *state.Tx) (err error) {
		o, err = comodit.PutOrchestration(tx, workflow.New(p.Org, model.WithSteps), doc)
		return err
	})

	return o
}

func (p *procedures) starting(o *model.WorkflowRow, author string, id *string) coretest.Write {
	return func(tx *state.Tx) error {
		tx.SetActor(author)
		ro, _, err := p.Runner().World.StartRun(tx, rollout.RunRequest{
			Workflow: o,
			Author:   model.Actor{Name: author},
		})
		if err == nil {
			*id = ro.ID
		}

		return err
	}
}

func (p *procedures) run(o *model.WorkflowRow) (id string) {
	p.T.Helper()
	p.Do(p.starting(o, "anna", &id))
	return id
}

// round lets the leader work, and then each agent do one thing. It reports whether any has.
func (p *procedures) round() bool {
	p.T.Helper()
	p.Lead()
	before := len(p.done)
	view := p.DB.Local()
	for _, name := range p.Names {
		if a, ok := state.Get[model.Agent](view, name); ok && agents.MaySend(view, a) {
			p.done = append(p.done,
				name+": "+strings.TrimSuffix(agents.FirstOpen(view, a.HostID).Description, " of application web"))
		}
	}

	p.Work()
	for _, e := range state.List[model.ExecutionRow](view, model.OpenExecutions) {
		if agents.IsHalted(view, e) || agents.HostWaitReason(view, e.RunsOn()) != "" {
			continue
		}

		payload, err := state.DecodedContent[model.CommandPayload](view, p.Org, e.PayloadDigest)
		p.Must(err)
		line := e.AgentID + ": " + strings.Join(payload.Argv, " ")
		outcome := agents.ExecutionOutcome{AgentID: e.AgentID, ID: e.ID, Output: "by " + e.AgentID}
		p.done = append(p.done, line)
		if slices.Contains(p.failing, line) {
			outcome.Failure = "exit status 1"
		}

		expectGrant(p.Site, e.AgentID, e, "token", true)
		p.Do(func(tx *state.Tx) error { return agents.RecordOutcomes(tx, []agents.ExecutionOutcome{outcome}, 1<<20) })
	}

	return len(p.done) > before
}

// expectDone settles the site, and checks what was run since the last call.
func (p *procedures) expectDone(want ...string) {
	p.T.Helper()
	for p.round() {
	}

	if !slices.Equal(p.done, want) {
		p.T.Fatalf("the hosts have run\n%q, want\n%q", p.done, want)
	}

	p.done = nil
}

func (p *procedures) context(id string) spec.OrchestrationContext {
	return comodit.OrchestrationContext(p.Viewer(), p.Viewer().DescribeRun(p.Rollout(id)))
}

// expectStatus checks the status of a run, and parts of its document.
func (p *procedures) expectStatus(id string, want model.RunStatus, parts ...string) {
	p.T.Helper()
	p.ExpectJSON(p.context(id), parts...)
	if got := p.context(id); got.Status != want {
		p.T.Fatalf("want %s, got %s", want, model.ToJSON(got))
	}
}

func (p *procedures) controlling(id, verb string) coretest.Write {
	return func(tx *state.Tx) error { return coretest.Err(rollout.ControlRun(tx, p.Rollout(id), verb)) }
}

// turnsOf returns what is run in the turns of hosts in the orchestration rolling.
func turnsOf(hosts ...string) (lines []string) {
	for _, h := range hosts {
		lines = append(lines, "h00: drain "+h, h+": Run handler reload", h+": healthy", "h00: rejoin Default/"+h)
	}

	return lines
}

func TestHostsDoAllOperationsOneAfterTheOtherInTheirOrder(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	o := p.define("roll", rolling)
	id := p.run(o)
	p.expectStatus(id, model.RunRunning, `"status":"WAITING"`)
	p.Do(func(tx *state.Tx) error { // the run keeps its version
		doc := document.Workflow(tx, o)
		doc.Steps = []model.WorkflowStep{{Reboot: &model.RebootStep{}}}
		return coretest.Err(workflow.Replace(tx, o, doc, workflow.Caller{}))
	})

	p.expectDone(turnsOf("h03", "h01", "h02")...)
	p.expectStatus(id, model.RunStopped, `"orchestrationVersion":1`, `"title":"Run drain on Default/h00"`, `"actions":[]`)
	p.ExpectJSON(outputOf(p.Site, id), `"step":"command 1"`, `"output":"by h00"`, `"step":"check 3"`, `"output":"by h03"`)
}

func TestBatchOfAnOrchestrationWaitsForItsSlowestHostAndItsSoak(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	id := p.run(
		p.define("roll",
			`"waves": {"batch": "2", "soak": "1h"}, "applicationsOperations": [{"action": "command", "argv": ["a"]}, {"action": "command", "argv": ["b"]}]`))
	for p.round() {
	}

	slices.Sort(p.done)
	p.expectDone("h01: a", "h01: b", "h03: a", "h03: b")
	p.expectStatus(id, model.RunRunning, "it soaks until")
	p.Advance(time.Hour)
	p.expectDone("h02: a", "h02: b")
	p.Advance(time.Hour)
	p.expectDone()
	p.expectStatus(id, model.RunStopped)
}

func TestRestartContinuesAtTheFailedOperationAndSkipLeavesTheHostOut(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	p.failing = []string{"h01: healthy"}
	p.Failing = []string{"h03"}
	id := p.run(p.define("roll", rolling))
	p.expectDone(turnsOf("h03")[:2]...)
	p.expectStatus(id, model.RunError, `step 2 of 4: Run handler reload of web: nginx does not start`,
		`"actions":["cancel","restart","skip"]`)
	p.Refused(model.Conflict, "you can cancel or restart or skip it", p.controlling(id, rollout.VerbResume))

	p.Failing = nil
	p.Do(p.controlling(id, rollout.VerbRestart))
	p.expectStatus(id, model.RunRunning)
	p.expectDone(turnsOf("h03", "h01")[1:7]...)
	p.expectStatus(id, model.RunError, `step 3 of 4: Check with healthy: exit status 1`)
	p.ExpectSync("h03", model.InSync)

	p.Do(p.controlling(id, rollout.VerbSkip))
	p.expectStatus(id, model.RunRunning)
	p.expectDone(turnsOf("h02")...)
	p.expectStatus(id, model.RunStopped, "because it has failed")
}

func TestFailureOfTheLastHostIsAnErrorThatCanBeRestarted(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	p.failing = []string{"h00: rejoin Default/h02"}
	id := p.run(p.define("roll", rolling))
	p.expectDone(turnsOf("h03", "h01", "h02")...)
	p.expectStatus(id, model.RunError)
	p.failing = nil
	p.Do(p.controlling(id, rollout.VerbRestart))
	p.expectDone("h00: rejoin Default/h02")
	p.expectStatus(id, model.RunStopped)
}

func TestPauseAndCancellationTakeEffectBeforeTheNextOperation(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	id := p.run(p.define("roll", rolling))
	p.round()
	p.Do(p.controlling(id, rollout.VerbPause))
	p.expectDone("h00: drain h03")
	p.expectStatus(id, model.RunPaused)
	p.Do(p.controlling(id, rollout.VerbResume))
	p.round()
	p.Do(p.controlling(id, rollout.VerbCancel))
	p.expectStatus(id, model.RunError)
	p.expectDone("h03: Run handler reload")
	p.expectStatus(id, model.RunError, "it has done 2 of 4 steps", `"actions":[]`)
	p.Expect(id, "canceled", counts{Canceled: 3})
}

func TestNoHostPassesOneThatIsOfflineUnlessThatIsLeftOut(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	p.SetOnline("h01", false)
	id := p.run(p.define("roll", rolling))
	p.expectDone(turnsOf("h03")...)
	p.expectStatus(id, model.RunRunning, `"actions":["pause","cancel","skip"]`)
	p.Do(p.controlling(id, rollout.VerbSkip))
	p.expectDone(turnsOf("h02")...)
	p.expectStatus(id, model.RunStopped, "because it could not begin")
}

func TestCanceledChangeOfAnOperationStopsTheRun(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	id := p.run(p.define("roll", rolling))
	p.round()
	p.Lead()
	p.Do(func(tx *state.Tx) error {
		return agents.DeleteUnsent(tx, agents.FirstOpen(tx, p.IDs["h03"]), model.RolloutCanceled, "")
	})
	p.expectDone("h00: drain h03")
	p.expectStatus(id, model.RunError, "its change was canceled")
}

func TestRunsOfOneOrchestrationTakeOneHostOutAtATime(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	o := p.define("roll", rolling)
	p.run(o)
	p.Advance(time.Second)
	p.run(o)
	p.expectDone(turnsOf("h03", "h01", "h02", "h03", "h01", "h02")...)
}

func TestStoppedServiceIsNotAppliedUntilItIsStarted(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	const service = `{"application": "web", "serviceAction": {"name": "nginx", "action": "%s"}}`
	for _, c := range [][2]string{
		{"STOP", "Enable but stop"},
		{"start", "Enable and start"},
		{"RELOAD", "Reload"},
		{"RESTART", "Restart"},
	} {
		p.run(p.define(c[0], `"applicationsOperations": [`+fmt.Sprintf(service, c[0])+`]`))
		p.expectDone("h03: "+c[1]+" service nginx", "h01: "+c[1]+" service nginx", "h02: "+c[1]+" service nginx")
		if sync := p.HostDoc(p.IDs["h01"]).Sync; (sync == model.InSync) == (c[0] == "STOP") {
			t.Errorf("after %s the host is %s", c[0], sync)
		}
	}
}

func TestOperationsWithoutWorkAreSkipped(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	p.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, p.Org, p.IDs["h01"], "web", delivery.Trigger{})
	})
	p.Settle()
	id := p.run(p.define("roll", rolling))
	p.expectDone(slices.Delete(turnsOf("h03", "h01", "h02"), 5, 6)...)
	p.expectStatus(id, model.RunStopped, "the application is not installed")
}

func TestUpgradeOperationInstallsTheNewAgent(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	id := p.run(p.define("o", `"applicationsOperations": [{"action": "upgrade", "for": "1m"}]`))
	p.Lead()
	p.expectStatus(id, model.RunRunning, `"title":"Upgrade the agent"`)
	p.Settle()
	p.expectStatus(id, model.RunStopped, `"state":"succeeded"`)
}

func TestRunThatSkipsAllHostsFails(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	id := p.run(p.define("roll", `"applicationsOperations": [{"application": "web", "handler": "reload"}]`))
	for _, host := range p.Names {
		p.Do(func(tx *state.Tx) error {
			return orchestrate.UninstallApplication(tx, p.Org, p.IDs[host], "web", delivery.Trigger{})
		})
	}

	p.Settle()
	p.expectStatus(id, model.RunError, "all its hosts were skipped")
}

func TestRunIsRefusedWithoutRightsOrValues(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	var id string
	p.Refused(model.Forbidden, "there is no host Default/h00 on which barred may run commands",
		p.starting(p.define("a", rolling), coretest.Barred, &id))
	p.Refused(model.Forbidden, "may not change 3 of the 3 hosts",
		p.starting(p.define("b", `"applicationsOperations": [{"action": "reboot"}]`), coretest.Barred, &id))
	p.Refused(model.Invalid, "has no steps", p.starting(p.define("c", `"description": ""`), "anna", &id))
	byLabel := p.define("d",
		`"applicationsOperations": [{"action": "command", "argv": ["a"]}, {"action": "command", "argv": ["b", "${_host.labels.slot}"]}]`)
	p.Refused(model.Invalid, `for host "h03": ${_host.labels.slot} has no value`, p.starting(byLabel, "anna", &id))

	for _, host := range p.Names {
		p.Do(p.UpdateHost(p.IDs[host], `{"labels": {"slot": "s`+host+`"}}`))
	}

	id = p.run(byLabel)
	p.Do(p.UpdateHost(p.IDs["h01"], `{"labels": {}}`))
	p.expectDone("h03: a", "h03: b sh03")
	p.expectStatus(id, model.RunError, "step 2 cannot run")
}

func TestOrchestrationWaitsWhileOrganizationIsSuspended(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	id := p.run(p.define("roll", rolling))
	p.round()
	p.Do(coretest.Suspend(p.Org))
	p.expectDone("h00: drain h03")
	p.Advance(24 * time.Hour)
	p.Do(coretest.Resume(p.Org))
	p.expectDone(turnsOf("h03", "h01", "h02")[1:]...)
	p.expectStatus(id, model.RunStopped)
}

// triggering returns a write with its rollout, and with the runs that it triggers.
func (p *procedures) triggering(write coretest.Write, runs *[]*model.RolloutRow) coretest.Write {
	return func(tx *state.Tx) (err error) {
		var id string
		if err := p.InWaves(waves{}, write, &id)(tx); err != nil {
			return err
		}

		ro, _ := state.Get[model.RolloutRow](tx, model.RolloutKey(p.Org, id))
		*runs, err = p.Runner().World.Trigger(tx, p.Org, ro, model.Actor{Name: "anna"})
		return err
	}
}

func TestChangedSettingStartsItsOrchestrationOnceAfterItsChanges(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	o := p.define("roll", `"applicationsOperations": [{"action": "command", "argv": ["warm"]}]`)
	p.Do(func(tx *state.Tx) error {
		return coretest.Err(comodit.PutHandlers(tx, o, []spec.OrchestrationHandler{
			{Name: "one", Triggers: []string{"port"}}, {Name: "two", Triggers: []string{"port"}},
		}))
	})

	var runs []*model.RolloutRow
	p.SetOnline("h00", false)
	p.Do(p.triggering(p.SetPort("81"), &runs))
	for p.round() {
	}

	p.expectStatus(runs[0].ID, model.RunRunning, "of the setting that triggers it")
	if len(runs) != 1 || slices.Contains(p.done, "h03: warm") {
		t.Fatalf("%d runs, and the hosts have run %q", len(runs), p.done)
	}

	p.SetOnline("h00", true)
	p.round()
	p.done = nil
	p.expectDone("h03: warm", "h01: warm", "h02: warm")

	for _, write := range []coretest.Write{
		p.SetPort("81"),
		p.PutSetting(p.Owner(model.LevelHost, p.IDs["h00"]), "port", `"82"`),
		p.PutSetting(lookup.OwnerOfOrganizationID(p.Org), "other", "1"),
	} {
		p.Do(p.triggering(write, &runs))
		if len(runs) > 0 {
			t.Errorf("a write has started %s", model.ToJSON(runs))
		}
	}

	p.Settle()
	p.Failing = []string{"h01"}
	p.Do(p.triggering(p.PutSetting(p.Owner(model.LevelHost, p.IDs["h01"]), "port", `"83"`), &runs))
	p.Settle()
	p.expectDone()
	p.expectStatus(runs[0].ID, model.RunError, "of the setting that triggers it has failed")
	p.Do(p.controlling(runs[0].ID, rollout.VerbRestart))
	p.expectDone("h01: warm")
}

func TestGatesHoldForTheHostThatRunsCommandsForOthers(t *testing.T) {
	t.Parallel()
	p := newProcedures(t)
	p.Environment("Web")
	for _, host := range p.Names[1:] {
		p.Do(p.UpdateHost(p.IDs[host], `{"environment": "Web"}`))
	}

	o := p.define("roll",
		`"applicationsOperations": [{"action": "command", "argv": ["drain", "${_host.name}"], "host": "Default/h00"}]`)
	putGates(p.Site, `{"approvalAbove": 0}`)
	var id string
	trial := state.DryRun(p.DB.Local(), "anna")
	p.Must(p.starting(o, "anna", &id)(trial))
	if verdict, err := gate.Examine(trial, gate.Request{OrgID: p.Org}); err != nil || !verdict.Approval {
		t.Errorf("the run needs no approval: %+v, %v", verdict, err)
	}

	closeWindow(p.Site)
	id = p.run(o)
	p.expectDone()
	p.expectStatus(id, model.RunRunning, "for a host that runs its commands, the next window opens")
	p.Advance(31 * time.Minute)
	p.expectDone("h00: drain h03", "h00: drain h01", "h00: drain h02")
}
