package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

const runExitHelp = `The exit status is 3 if the run fails, is canceled or has to skip a host, and 4 after --timeout.
The run continues without this command, even if the leader is lost.`

// runTimeout is the default of --timeout for a run, which may wait for reboots and windows.
const runTimeout = 24 * time.Hour

func workflowRunCommand() command {
	return command{
		use:   "run WORKFLOW [HOST...]",
		short: "Run a workflow now, and print each step when it ends",
		long: "Run a workflow now, with your permissions. Hosts or --selector replace the workflow's own hosts, and the\n" +
			"rollout flags replace its waves. Later edits don't change the run.\n\n" + runExitHelp,
		example: "  muster workflow run upgrade --dry-run\n  muster workflow run upgrade\n" +
			"  muster workflow run upgrade web1 web2",
		route:   "workflows.run",
		extra:   1,
		run:     runWorkflow,
		waits:   waitsItself,
		timeout: runTimeout,
		flags: func(f *pflag.FlagSet) {
			selectorFlag(f)
			waveFlags(f)
		},
	}
}

func workflowHistoryCommand() command {
	return command{
		use:   "history WORKFLOW [ID]",
		short: "List the runs of a workflow, or show the steps of one",
		long: "List the runs of a workflow, including missed ones. With an ID, show each step of each host.\n" +
			"--follow follows that run, or else the newest one.\n\n" + runExitHelp,
		example: "  muster workflow history upgrade\n  muster workflow history upgrade 3f9a1c07b2e4\n" +
			"  muster workflow history upgrade --follow",
		aliases: []string{"runs"},
		route:   "workflows.runs.show",
		run:     showHistory,
		waits:   waitsOnRequest,
		timeout: runTimeout,
	}
}

func runColumns() []output.Column {
	return output.Columns("ID", "id", "TIME", "created", "USER", "actor", "STATE", "state",
		"SUCCEEDED", "counts.succeeded", "FAILED", "counts.failed", "SKIPPED", "counts.skipped", "REASON", "reason")
}

// runWorkflow implements "muster workflow run".
func runWorkflow(s *session) error {
	name := s.args[len(s.args)-1]
	op, err := s.operation("workflows.run", []string{name})
	if err != nil {
		return err
	}

	hosts, err := chooseRunHosts(s, &op)
	if err != nil {
		return err
	}

	if patched := patchedHosts(s, name, hosts); patched != "" {
		if err := s.refreshUpdates(op.Params["org"], patched); err != nil {
			return err
		}
	}

	run, err := receive[model.WorkflowRun](s, op)
	if err != nil {
		return err
	}

	s.namedRollout = true
	follower := &runFollower{s: s, org: op.Params["org"], name: name, id: run.ID}
	if s.out.IsTabular() {
		s.note("%s", output.OneLine(strings.TrimSuffix("Started workflow "+name+": run "+run.ID, ": run ")))
	}

	switch {
	case s.isWaiting && run.ID != "":
		return follower.follow()
	case !s.out.IsTabular():
		return s.out.PrintOne(model.ToJSON(run), runColumns())
	case run.State == model.RolloutRunning:
		s.note("  to follow it: %s --follow", follower.historyCommand())
	}

	return nil
}

// chooseRunHosts makes op run a workflow on the hosts on the command line, and returns their selector. It returns "" if
// the workflow runs on its own hosts.
func chooseRunHosts(s *session, op *client.Op) (string, error) {
	// One host has a route of its own, which needs no permission on the organization.
	if len(s.args) == 2 && s.args[0] != "" {
		host, err := s.findHost(s.args[0])
		op.Name = "host.workflows.run"
		op.Params["env"] = host.Environment
		op.Params["host"] = host.Host
		return model.Term("env", host.Environment) + " " + model.Term("name", host.Host), err
	}

	hosts := s.text("selector")

	// --env alone narrows the workflow's hosts. It must not select the whole environment.
	if hosts == "" && s.text("env") != "" {
		workflow, err := getWorkflow(s, op.Params["workflow"])
		if err != nil {
			return "", err
		}

		if hosts = selectorOfHosts(workflow.Hosts, workflow.Hostgroups); hosts == "" {
			return "", usagef("workflow %q has no hosts of its own for --env to narrow: omit it, or pass --selector",
				workflow.Name)
		}
	}

	if hosts != "" {
		hosts = s.selector(hosts)
		op.Query.Set("q", hosts)
	}

	return hosts, nil
}

// selectorOfHosts returns one selector for the hosts of a workflow or stage, or "" if it has none.
func selectorOfHosts(selector string, groups []string) string {
	if len(groups) > 0 {
		return model.Term("hostgroup", groups...)
	}

	return selector
}

// patchedHosts returns a selector for the hosts on which a run would install updates, or "". If hosts is not empty, it
// replaces the workflow's own. Errors are left to the request that starts the run.
func patchedHosts(s *session, name, hosts string) string {
	workflow, _ := getWorkflow(s, name)
	stages := workflow.Stages
	if len(stages) == 0 {
		stages = []model.WorkflowStage{{Workflow: name, Hosts: hosts}}
	}

	var selectors []string
	isPatch := func(step model.WorkflowStep) bool { return step.Patch != nil }
	for _, stage := range stages {
		if stage.Workflow == "" {
			continue
		}

		target, _ := getWorkflow(s, stage.Workflow)
		selector := cmp.Or(selectorOfHosts(stage.Hosts, stage.Hostgroups), selectorOfHosts(target.Hosts, target.Hostgroups))
		if selector != "" && slices.ContainsFunc(target.Steps, isPatch) {
			selectors = append(selectors, "("+selector+")")
		}
	}

	return strings.Join(selectors, " or ")
}

// showHistory implements "muster workflow history".
func showHistory(s *session) error {
	if len(s.args) == 1 && !s.isWaiting {
		return command{route: "workflows.runs.list", list: true, columns: runColumns()}.call(s)
	}

	follower, err := followerOfArguments(s)
	if err != nil {
		return err
	}

	if s.isWaiting {
		return follower.follow()
	}

	run, err := follower.fetch(s.ctx)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintValue(run)
	}

	cols := output.Columns("WHERE", "where", "STEP", "title", "STATE", "state", "REASON", "reason", "ERROR", "error")
	if err := printStructs(s, stepsOfRun(run), cols); err != nil {
		return err
	}

	follower.noteEnd(run)
	return nil
}

// followerOfArguments returns a follower for the run in the arguments, or for the workflow's newest run.
func followerOfArguments(s *session) (*runFollower, error) {
	org, err := s.organization()
	if err != nil {
		return nil, err
	}

	follower := &runFollower{s: s, org: org, name: s.args[0]}
	if len(s.args) == 2 {
		follower.id = s.args[1]
		return follower, nil
	}

	runs, err := s.cl.ListWorkflowRuns(s.ctx, org, follower.name)
	if err != nil {
		return nil, err
	}

	i := slices.IndexFunc(runs, func(run model.WorkflowRun) bool { return run.ID != "" })
	if i < 0 {
		return nil, model.Errorf(model.NotFound,
			"workflow %q has not run yet: start it with muster workflow run", follower.name)
	}

	follower.id = runs[i].ID
	return follower, nil
}

// followContinuedRun follows the run of a workflow that "muster rollout retry" or "resume" has just continued.
func (s *session) followContinuedRun(org string, ro model.Rollout) error {
	follower := &runFollower{s: s, org: org, name: ro.Workflow, id: ro.ID}
	if _, err := follower.fetch(s.ctx); model.CodeOf(err) == model.NotFound {
		// The workflow was renamed or deleted, so only the rollout is left to wait for.
		s.rollout.Add(org, ro.ID)
		return nil
	}

	return follower.follow()
}

// writePlanOperations formats what a run would do, host by host.
func writePlanOperations(b *strings.Builder, all []model.PlanOperations) {
	for _, p := range all {
		where := strings.TrimPrefix(p.Step+": "+cmp.Or(p.Host, "call webhook "+p.Webhook), ": ")
		fmt.Fprintf(b, "\n%s\n", output.OneLine(where))
		for i, op := range p.Operations {
			fmt.Fprintf(b, "  %d. %s\n", i+1, output.OneLine(strings.TrimSuffix(op.Title+": "+op.Command, ": ")))
			writeIndented(b, "       ", op.Script)

			if op.Error != "" {
				fmt.Fprintf(b, "     would fail: %s\n", output.OneLine(op.Error))
			} else if op.Reason != "" {
				fmt.Fprintf(b, "     %s: %s\n", op.State, output.OneLine(op.Reason))
			}
		}
	}
}
