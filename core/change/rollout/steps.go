package rollout

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// actionWorkflow is the action of the rollout of a workflow. Only StartRun creates it.
const actionWorkflow = "workflow"

// RunRequest asks for a run of a workflow.
type RunRequest struct {
	Workflow  *model.WorkflowRow
	Author    model.Actor
	Hosts     []*model.HostRow // in order; nil selects the workflow's own hosts
	Waves     model.Waves      // the fields that are set replace the workflow's
	Selector  string           // if Hosts is nil, a selector that replaces the workflow's hosts
	Scheduled bool             // a schedule starts the run, so it skips unreachable hosts

	after, stagedRun string // see model.StepsRun
	triggered        bool
}

// StartRun starts a run of a workflow by storing a rollout with a copy of its operations. The author must have
// permission for every operation on every host. It returns the rollout and, in a dry run, a preview of what each
// operation would do on the first hosts. It can fail with an Invalid, Forbidden or Conflict error.
func (w World) StartRun(tx *state.Tx, req RunRequest) (ro *model.RolloutRow, preview model.Plan, err error) {
	ro = delivery.NewRollout(tx, req.Workflow.OrgID)
	hosts, err := w.planRun(tx.Untracked(), ro, req)
	if err != nil {
		return nil, preview, err
	}

	// The environments' gates (approvals and maintenance windows) must also count the hosts that run commands on behalf
	// of others.
	gate.Declare(tx, ro.Workflow.OtherHosts(), nil)

	// Whoever last edited the workflow may not approve the run. An edit in this transaction is the author's own.
	if old, ok := state.Get[model.WorkflowRow](tx.Before(), ro.Workflow.ID); ok {
		gate.WrittenBy(tx, old.Editors...)
	}

	waves := ro.Waves
	waves.Author = req.Author
	preview, err = w.start(tx, ro, hosts, waves)
	if err == nil && tx.IsDryRun() {
		preview.Operations = append(preview.Operations, w.previewOperations(tx, ro, hosts)...)
	}

	return ro, preview, err
}

// previewOperations returns what the operations of a run would do on each of its first maxTried hosts, or on fewer if
// their changes are large. A script is only included for the first host that reaches it.
func (w World) previewOperations(
	tx *state.Tx, ro *model.RolloutRow, hosts []*model.HostRow,
) (all []model.PlanOperations) {
	dryRun := state.DryRun(tx.Before(), tx.Actor())
	scratch := *ro
	scriptsShown := 0 // number of operations whose scripts were listed for an earlier host
	budget := delivery.NewTaskBudget(dryRun)
	for _, h := range hosts[:min(len(hosts), maxTried)] {
		if budget.IsExhausted() {
			break
		}

		operations, _ := w.tryOperations(dryRun, &scratch, h.ID) // World.start has already put any error in the plan
		for i := range min(scriptsShown, len(operations)) {
			operations[i].Script = ""
		}

		scriptsShown = max(scriptsShown, len(operations))

		// The plan of a staged run or a trigger does not show waves, so list the health check as an operation.
		if check := ro.Waves.Check; check != "" && len(operations) > 0 {
			operations = append(operations, model.OperationProgress{
				Position: len(operations),
				Title:    "Check",
				Command:  check,
				Progress: progress(model.RolloutPending, time.Time{}, time.Time{}),
			})
		}

		all = append(all, model.PlanOperations{
			Host:       lookup.EnvironmentName(tx, h.EnvID()) + "/" + h.Name,
			Operations: operations,
		})
	}

	return all
}

// planRun fills in ro as the rollout for a run of a workflow, with its operations and waves (how many hosts work
// at a time), and returns its hosts in order. It stores nothing. It returns an Invalid error if there are no operations
// or hosts or an operation is invalid, and a Forbidden error if the author lacks a permission.
func (w World) planRun(r state.Reader, ro *model.RolloutRow, req RunRequest) (_ []*model.HostRow, err error) {
	flow := req.Workflow
	if req.Selector != "" {
		redirected := *flow
		redirected.Selector = req.Selector
		flow = &redirected
	}

	hosts := req.Hosts
	if hosts == nil {
		if hosts, err = w.HostsOf(r, flow, req.Author); err != nil {
			return nil, err
		}

		ro.Selector = strings.ToValidUTF8(flow.Selector[:min(len(flow.Selector), maxQuery)], "")
	}

	switch {
	case len(flow.Operations) == 0:
		return nil, model.Errorf(model.Invalid, "workflow %q has no steps: add some", flow.Name)
	case len(hosts) == 0 && flow.Selector != "":
		return nil, model.Errorf(model.Invalid, "workflow %q has no hosts: none match %.200q", flow.Name, flow.Selector)
	case len(hosts) == 0:
		return nil, model.Errorf(model.Invalid,
			"workflow %q has no hosts: specify a selector, or add hosts to its host groups", flow.Name)
	}

	ro.Title = "Workflow " + flow.Name
	ro.Action = &model.HostAction{Action: actionWorkflow}
	ro.Workflow = &model.StepsRun{
		ID:        flow.ID,
		Name:      flow.Name,
		Version:   flow.Version,
		Author:    req.Author,
		After:     req.after,
		Triggered: req.triggered,
		Scheduled: req.Scheduled,
		StagedRun: req.stagedRun,
	}

	// A run always has waves, even with the batch "all", so that it takes turns with other runs of the workflow.
	ro.Waves = model.Waves{
		Batch:       cmp.Or(req.Waves.Batch, flow.Waves.Batch, "1"),
		MaxFailures: cmp.Or(req.Waves.MaxFailures, flow.Waves.MaxFailures, 1),
		Canary:      req.Waves.Canary,
		Check:       cmp.Or(req.Waves.Check, flow.Waves.Check),
		Soak:        cmp.Or(req.Waves.Soak, flow.Waves.Soak),
	}

	if ro.Workflow.Operations, err = w.resolve(r, flow, hosts, req.Author); err != nil {
		return nil, err
	}

	return hosts, w.checkHosts(r, ro, hosts)
}

// HostsOf returns the hosts of a workflow in their order. A query selects only those that the actor may read. It
// can fail with an Invalid error.
func (w World) HostsOf(r state.Reader, o *model.WorkflowRow, actor model.Actor) ([]*model.HostRow, error) {
	if o.Selector == "" {
		return groupedHosts(r, o.OrgID, o.Hostgroups), nil
	}

	if w.Select == nil {
		return nil, model.Errorf(model.Unavailable, "this server cannot select hosts")
	}

	return w.Select(state.Committed(r), o.OrgID, actor, o.Selector)
}

// groupedHosts returns the hosts of groups in their order, each once. A host is a member if its own view says so. The
// result is not nil.
func groupedHosts(r state.Reader, orgID string, groups []string) []*model.HostRow {
	members := func(r state.Reader, groupID string) []string {
		if group, ok := state.Get[model.HostgroupRow](r, groupID); ok {
			return group.Hosts
		}

		return nil
	}

	hosts := []*model.HostRow{}
	seen := map[string]bool{}
	versions := revision.Versions(r, orgID)
	for _, groupID := range groups {
		var candidates []string
		for _, version := range versions {
			candidates = append(candidates, members(version, groupID)...)
		}

		for _, id := range candidates {
			if seen[id] || (len(versions) > 1 && !slices.Contains(members(revision.ViewOf(r, id), groupID), id)) {
				continue
			}

			if host, err := lookup.ByID[model.HostRow](r, orgID, id); err == nil {
				hosts = append(hosts, host)
				seen[id] = true
			}
		}
	}

	return hosts
}

// ValidateOperations checks the time limits of a workflow's operations, which model.ValidateOperations
// does not cover. It returns an Invalid error that names the operation.
func ValidateOperations(r state.Reader, o *model.WorkflowRow) error {
	for i, op := range o.Operations {
		a := actionOfOperation(r, op)
		_, err := rebootArguments(&a)
		if op.Action == model.OperationUpgrade {
			_, err = parseTrial(op.For)
		}

		if err != nil {
			return model.Errorf(model.Invalid, "step %d: %s", i+1, err.Error())
		}
	}

	return nil
}

// resolve returns the operations of a workflow for a run, with their titles and the IDs of the hosts that they
// name. A host on which the author may not run commands gets the same error as one that does not exist, so that the
// error reveals nothing.
func (w World) resolve(
	r state.Reader, o *model.WorkflowRow, hosts []*model.HostRow, author model.Actor,
) (all []model.RunOperation, err error) {
	for i, row := range o.Operations {
		op := model.RunOperation{OperationRow: row, Title: operationTitle(r, row)}
		if row.Host != "" {
			h := hostNamed(r, o.OrgID, row.Host, hosts)
			if h == nil || !w.mayExecute(r, author, h) {
				return nil, model.Errorf(model.Forbidden,
					"step %d of workflow %q: there is no host %s on which %s may run commands, "+
						"or several environments have one: check the name, and write it as ENVIRONMENT/HOST",
					i+1, o.Name, row.Host, author.Name)
			}

			op.HostID = h.ID
		}

		all = append(all, op)
	}

	return all, ValidateOperations(r, o)
}

// hostNamed returns the host ENVIRONMENT/HOST, or nil. A name without an environment must be unique, unless all of the
// run's hosts are in one environment that has such a host. One workflow can thus serve several environments that each
// have their own load balancer, and a namesake in one environment never takes over a step for the hosts of another.
func hostNamed(r state.Reader, orgID, name string, runHosts []*model.HostRow) *model.HostRow {
	var matches []*model.HostRow
	for _, env := range lookup.All[model.EnvironmentRow](r, orgID) {
		host, err := lookup.HostByName(r, orgID, env.ID, strings.TrimPrefix(name, env.Name+"/"))
		if err != nil {
			continue
		}

		isElsewhere := func(h *model.HostRow) bool { return h.EnvID() != env.ID }
		if len(runHosts) > 0 && !slices.ContainsFunc(runHosts, isElsewhere) {
			return host
		}

		matches = append(matches, host)
	}

	if len(matches) != 1 {
		return nil
	}

	return matches[0]
}

// operationTitle describes an operation without the arguments of its command.
func operationTitle(r state.Reader, op model.OperationRow) string {
	a := actionOfOperation(r, op)

	// Name the first program of a shell command, instead of the shell.
	if words := strings.Fields(op.ShellCommand()); len(words) > 0 && op.Argv[0] == "sh" {
		a.Argv = words
	}

	title, _ := describe(&a) // only the verbs of services may be unknown to it
	switch {
	case op.ServiceAction != nil:
		title = "Service " + a.Name + " of " + a.Application + ": " + a.Verb
	case op.Action == model.OperationCheck:
		title = "Check with " + a.Program()
	}

	if op.Host != "" {
		title += " on " + op.Host
	}

	return model.PlainText(title)
}

// checkHosts verifies that a run can start on all of its hosts. If the author may not change some of them, or run
// commands on them where the workflow does, it returns an *orchestrate.InUseError with the code Forbidden that
// lists them. It returns an Invalid error if a host with a machine lacks a value, such as a label, that a command
// refers to.
func (w World) checkHosts(r state.Reader, ro *model.RolloutRow, hosts []*model.HostRow) error {
	run := ro.Workflow
	permission := model.PermOperate
	activity := "change"
	if executesOnItsHosts(ro) {
		permission = model.PermShell
		activity = "run commands on"
	}

	refused := slices.DeleteFunc(slices.Clone(hosts), func(host *model.HostRow) bool {
		return w.May(r, run.Author, host, permission)
	})
	if len(refused) > 0 {
		return &orchestrate.InUseError{
			Hosts: refused,
			Refused: model.Errorf(model.Forbidden,
				"%s may not %s %d of the %d hosts of workflow %q: ask somebody who may",
				run.Author.Name, activity, len(refused), len(hosts), run.Name),
		}
	}

	for _, host := range hosts {
		for i, op := range run.Operations {
			// A host without a machine is skipped later, so its missing values do not matter.
			if _, err := interpolate(r, op.Argv, host); err != nil && delivery.HasMachine(r, host.ID) {
				return model.Errorf(model.Invalid, "step %d of workflow %q, for host %q: %s",
					i+1, run.Name, host.Name, err.Error())
			}
		}
	}

	return nil
}

// executesOnItsHosts reports whether a rollout is a workflow whose hosts run commands in their turns.
func executesOnItsHosts(ro *model.RolloutRow) bool {
	own := func(op model.RunOperation) bool { return op.Executes() && op.HostID == "" }
	return ro.Workflow != nil && (ro.Waves.Check != "" || slices.ContainsFunc(ro.Workflow.Operations, own))
}

// sameWorkflow reports whether two rollouts are runs of one workflow.
func sameWorkflow(a, b *model.RolloutRow) bool {
	return a.Workflow != nil && b.Workflow != nil && a.Workflow.ID == b.Workflow.ID
}

// The verbs that control a run, in addition to pause, resume and cancel.
const (
	VerbRestart = "restart" // continue at the operations that have failed
	VerbSkip    = "skip"    // continue without the hosts that have failed, or without the one that the run waits for
)

// runVerbs returns what can be done with a run now.
func (s status) runVerbs(r state.Reader) []string {
	now := s.state()
	all := s.verbs(r)
	verbs := slices.DeleteFunc(slices.Clone(all), func(verb string) bool {
		return verb == VerbRetry || (verb == VerbResume && now == model.RolloutStopped)
	})
	if slices.Contains(all, VerbRetry) || (now == model.RolloutStopped && s.Outcome == "") {
		verbs = append(verbs, VerbRestart)
	}

	if len(s.skippable(r)) > 0 {
		verbs = append(verbs, VerbSkip)
	}

	return verbs
}

// skippable returns the hosts that VerbSkip would skip: the failed hosts, or else the next host if the run is waiting
// for it.
func (s status) skippable(r state.Reader) []*model.RolloutHostRow {
	if s.Outcome != "" || s.Halt == model.RolloutPaused || s.planning {
		return nil
	}

	rows := s.where(func(row *model.RolloutHostRow) bool { return row.State == model.RolloutFailed })
	pending := s.in(model.RolloutPending)
	if len(rows) > 0 || len(pending) == 0 {
		return rows
	}

	// The next host is only to blame if nothing else keeps the run from continuing.
	if s.Halt != "" || s.has(model.RolloutRunning) || runWaitReason(s.RolloutRow) != "" {
		return nil
	}

	if next := slices.MinFunc(pending, inTurnOrder); s.waitReason(r, next) != "" {
		return []*model.RolloutHostRow{next}
	}

	return nil
}

// ControlRun pauses, resumes, cancels, restarts or skips ahead in a run of a workflow, depending on verb, and
// returns the updated row. It is like Control, but has two verbs in place of VerbRetry. VerbRestart continues at the
// operations that failed. VerbSkip continues without the failed hosts, or without the unreachable host that the run is
// waiting for.
//
// It returns a Conflict error if the verb is not possible in the run's state.
func ControlRun(tx *state.Tx, old *model.RolloutRow, verb string) (*model.RolloutRow, error) {
	view := tx.Before()
	current := load(view, old)
	verbs := current.runVerbs(view)
	if verb == VerbSkip && !slices.Contains(verbs, verb) { // there is no host to skip, so just continue
		verb = VerbRestart
	}

	switch {
	case !slices.Contains(verbs, verb):
		return nil, errVerb(verb, current.ID, current.runState(), verbs)
	case verb == VerbRestart && current.has(model.RolloutFailed):
		return Control(tx, old, VerbRetry, "")
	case verb == VerbRestart:
		return Control(tx, old, VerbResume, "")
	case verb != VerbSkip:
		return Control(tx, old, verb, "")
	}

	for _, skipped := range current.skippable(view) {
		row, ok := editIfUnchanged[model.RolloutHostRow](tx, view, skipped.Key())
		if !ok {
			continue
		}

		why := "it could not begin"
		if row.State == model.RolloutFailed {
			why = "it has failed"
		}

		row.State = model.RolloutSkipped
		row.Reason = "skipped by " + tx.Actor() + ", because " + why
		row.Changes = nil
		row.Ended = tx.Now()
		if err := state.Put(tx, row); err != nil {
			return nil, err
		}
	}

	// Let the Runner continue. The epoch counts restores of the cluster, and a rollout from an earlier one counts as
	// paused.
	ro := *old
	ro.Active = true
	ro.Epoch = tx.Epoch()
	ro.Halt = ""
	ro.Reason = ""

	// The remaining hosts must pass their environments' approval rules again.
	if err := current.declareRemainingHosts(tx); err != nil {
		return &ro, err
	}

	return &ro, state.Put(tx, &ro)
}

func errVerb(verb, id string, now model.RolloutState, verbs []string) error {
	why := "its state is " + string(now)
	if len(verbs) > 0 {
		why += "; you can " + strings.Join(verbs, " or ") + " it"
	}

	return model.Errorf(model.Conflict, "cannot %s run %s: %s", verb, id, why)
}

// runState is like state, but shows a run as canceled immediately, even while its last operations are still running.
func (s status) runState() model.RolloutState { return cmp.Or(s.Outcome, s.state()) }
