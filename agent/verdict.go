package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// This file applies the rule of package health to an order: it finds the services to judge, and decides whether a
// problem reverts the order. Nothing here is journaled. If the agent dies, it judges the order again from the start.

// maxNamedProblems limits the services that an error names.
const maxNamedProblems = 10

// verdict is the outcome of judging an order's services.
type verdict struct {
	judged   health.Services // nil if there was nothing to judge
	touched  health.Services // those that were restarted or reloaded, by whatever means
	err      error           // why they could not be judged
	problems []health.Problem
	steps    map[string]int // for each unit that the order names, its last step that has run
	culprit  int            // the step that reports the problems
	// keepReason says why the problems don't revert the order, or is "".
	keepReason string
	// loggedErrors has the errors in the logs of the touched units, if there are no problems.
	loggedErrors map[string][]string
}

// mayBreakService reports whether a step may break a service in a way that the agent can see. Any step that runs a
// program may restart one. Without a restart, only a health check shows the effect of a step.
func (ex *execution) mayBreakService(s step) bool {
	isPassive := slices.Contains([]string{filesType, "directories", "links", usersType, groupsType}, s.Type)
	return (!isPassive || ex.hasOldChecks) && s.Verb != wire.VerbForget && s.Verb != wire.VerbUpgrade
}

// controlsUnit reports whether a step is about exactly one service or container.
func (s step) controlsUnit() bool { return s.Type == servicesType || s.Type == resourcetype.Containers }

func (ex *execution) isPatch() bool { return len(ex.steps) > 0 && isPatchStep(ex.steps[0].Step) }

// isOneAction reports whether the order only runs an action, such as a restart, and so has no version to undo.
func (ex *execution) isOneAction() bool {
	return len(ex.steps) == 1 && ex.steps[0].Verb == wire.VerbAct
}

// owners returns the set of the applications that the order applies. The owner of a patch or a reboot is "".
func (ex *execution) owners() map[string]bool {
	owners := map[string]bool{}
	for _, s := range ex.steps {
		if s.Origin.Application != "" || isPatchStep(s.Step) {
			owners[s.Origin.Application] = true
		}
	}

	return owners
}

// findChecks sets ex.hasOldChecks and ex.newChecks. It must run before the order updates the expectations.
func (ex *execution) findChecks() {
	checkOf := func(want json.RawMessage) string {
		var service struct{ Health string }
		_ = json.Unmarshal(want, &service) // there may be no desired state
		return service.Health
	}

	ex.hasOldChecks = slices.ContainsFunc(ex.a.listDeclarers(), func(ref resource.Ref) bool {
		return checkOf(ex.a.store.want(ref.Type, ref.ID)) != ""
	})

	ex.newChecks = map[int]bool{}
	for _, s := range ex.steps {
		if s.Type != servicesType {
			continue
		}

		if check := checkOf(s.Want); check != "" && check != checkOf(ex.a.store.want(s.Type, s.Resource)) {
			ex.newChecks[s.num] = true
		}
	}
}

// recordServices notes the state of the machine's services before the first step that may affect one.
func (ex *execution) recordServices(ctx context.Context, s step) error {
	a := ex.a

	// Removing an account ends its processes, and their service would then seem to have been broken all along.
	mayAffectService := ex.mayBreakService(s) || (s.isAccount() && ex.trial != nil)
	if a.health == nil || !mayAffectService || a.health.HasBegun() {
		return nil
	}

	// A service may take the agent down before its first regular report. The server would then take the host for one that
	// was offline all along, and tell the user not to wait.
	if !a.local {
		a.outbox.setProgress(&wire.Result{Agent: a.identity.Agent, Order: ex.order.ID, At: time.Now().UTC()})
	}

	err := caller{log: a.log, limit: a.stepTimeout}.guard(ctx, "health", func(ctx context.Context) error {
		declared := a.watchedServices(ctx)
		for _, s := range ex.steps {
			maps.Copy(declared, a.declaredBy(ctx, s.Type, s.Resource, nil))
		}

		return a.health.Begin(ctx, declared)
	})
	if err != nil {
		return fmt.Errorf("%w: %w", risky.ErrNotBegun, err)
	}

	return a.retryWrite(ctx, a.health.Save)
}

// awaitContainer waits until the container of a step is ready, because the later steps may need it. systemd does that
// for a service, but reports a container as started before its program is. If it doesn't get ready, the order stops.
func (ex *execution) awaitContainer(ctx context.Context, s step) error {
	if s.Type != resourcetype.Containers || s.Verb != wire.VerbApply || ex.failed || ex.a.health == nil {
		return nil
	}

	if !ex.changed(s.num) && len(ex.a.health.BrokenBy(ex.owners())) == 0 {
		return nil
	}

	hasPeers := slices.ContainsFunc(ex.steps[:s.num], func(s step) bool { return s.controlsUnit() && ex.changed(s.num) })

	// If the service manager doesn't respond, conclude finds that out too.
	ex.unready, _ = ex.a.health.WaitUntilReady(ctx, ex.a.declaredBy(ctx, s.Type, s.Resource, s.Want), hasPeers)
	ex.failed = len(ex.unready) > 0
	if ctx.Err() != nil {
		return errStopping
	}

	return nil
}

// conclude keeps or reverts an order after its last step. After a rollback, it replaces the steps' results. Otherwise
// the caller passes the verdict to markUnhealthy. reach tests the connection after a risky step, and may be nil.
func (ex *execution) conclude(ctx context.Context, reach func(context.Context) error) (v verdict, err error) {
	// A machine that is cut off should not wait for its services. But if one of them has stopped the order, only the
	// verdict knows whether the old version may return.
	if !ex.hasStoppedAtUnit() {
		if err := ex.a.confirm(ctx, ex.trial, ex.failure(), reach); err != nil {
			return v, err
		}
	}

	if !ex.isUndone() {
		if v, err = ex.judge(ctx); err != nil {
			return v, err
		}

		if err := ex.decide(ctx, v, reach); err != nil {
			return v, err
		}
	}

	if ex.isUndone() {
		return verdict{}, ex.judgeRollback(ctx, reach)
	}

	if err := ex.rememberMigration(ctx, v); err != nil {
		return v, err
	}

	return v, ex.recordVerdict(ctx, v)
}

// migrationReason says why this order, or an unfinished attempt before it, may have migrated data, or is "".
func (ex *execution) migrationReason() string {
	if once := slices.IndexFunc(ex.steps, func(s step) bool { return s.Once }); once >= 0 {
		return "a command with once (" + ex.steps[once].Origin.Name + ") may have migrated data"
	}

	return ex.irreversibleReason()
}

// irreversibleReason is like migrationReason, but ignores the order's own commands with once.
func (ex *execution) irreversibleReason() string {
	switch {
	case ex.trial != nil && ex.trial.Irreversible != "":
		return ex.trial.Irreversible
	case ex.a.health == nil:
		return ""
	}

	return ex.a.health.IrreversibleReason(ex.owners())
}

// rememberMigration passes the migrationReason of an order that has failed on to its retry. The retry lacks the
// steps that have succeeded, so it would otherwise look safe to undo.
func (ex *execution) rememberMigration(ctx context.Context, v verdict) error {
	m := ex.a.health
	if m == nil {
		return nil
	}

	reason := ""
	isUnfinished := slices.ContainsFunc(ex.results, func(r wire.StepResult) bool { return r.Status == wire.StatusSkipped })
	if isUnfinished || len(v.problems) > 0 {
		reason = ex.migrationReason()
	}

	if reason == "" && m.IrreversibleReason(ex.owners()) == "" {
		return nil
	}

	m.SetIrreversible(ex.owners(), reason)
	return ex.a.retryWrite(ctx, m.Save)
}

func (ex *execution) hasStoppedAtUnit() bool {
	return len(ex.unready) > 0 || slices.ContainsFunc(ex.steps, func(s step) bool {
		return s.controlsUnit() && ex.results[s.num].Status == wire.StatusError
	})
}

// decide ends the order's trial according to a verdict.
func (ex *execution) decide(ctx context.Context, v verdict, reach func(context.Context) error) error {
	var failure risky.Rejection
	switch {
	case len(v.problems) == 0:
		failure = ex.failure()
	case v.keepReason == "":
		return ex.a.endTrial(ctx, ex.trial, ex.rejectionOf(v))
	}

	if err := ex.a.confirm(ctx, ex.trial, failure, reach); err != nil {
		return err
	}

	return ex.a.endTrial(ctx, ex.trial, ex.buildFailure(v))
}

func (ex *execution) rejectionOf(v verdict) risky.Rejection {
	rejection := risky.Rejection{Reason: summarize(v.problems) + ex.quote(v), Step: v.culprit}
	var failed []int

	// A socket can't start while its service runs, and its name is sorted after the service's.
	for _, p := range slices.Backward(v.problems) {
		rejection.Broken = append(rejection.Broken, p.Unit)
		num, isNamed := v.steps[p.Unit]
		if isNamed {
			failed = append(failed, num)
		}

		isRestarted := isNamed && (ex.changed(num) || ex.results[num].Status == wire.StatusError)
		if _, isTouched := v.touched[p.Unit]; isTouched && !isRestarted && ex.a.health.Worked(p.Unit) {
			rejection.Restart = append(rejection.Restart, p.Unit)
		}
	}

	rejection.Kept = ex.keptSteps(failed...)
	return rejection
}

// judge waits for the services that the order has touched, and for the ones that an earlier attempt has left broken.
func (ex *execution) judge(ctx context.Context) (v verdict, err error) {
	m := ex.a.health
	if m == nil || len(ex.steps) == 0 {
		return v, nil
	}

	broken := m.BrokenBy(ex.owners())
	if !m.HasBegun() && len(broken)+len(ex.newChecks) == 0 {
		return v, nil
	}

	declared := ex.listServices(ctx, &v)
	ex.startDisplaced(ctx, v)
	v.touched, v.err = m.Touched(ctx, declared, ex.isPatch())
	maps.Copy(v.judged, v.touched)
	ex.addBroken(ctx, &v, broken, declared)
	for _, p := range ex.unready {
		delete(v.judged, p.Unit)
	}

	if v.err == nil {
		v.problems, v.err = ex.waitFor(ctx, v.judged)
	}

	// A service can break without a restart, as when another one gets a new port, or a file a new mode. But whoever stops
	// a service by hand expects its clients to fail.
	if v.err == nil && (len(v.judged) > 0 || !ex.isOneAction()) && len(v.problems)+len(ex.unready) == 0 {
		bystanders := m.Bystanders(declared, v.judged)
		maps.Copy(v.judged, bystanders)
		v.problems, v.err = m.WaitUntilReady(ctx, bystanders, true)
	}

	if ctx.Err() != nil {
		return v, errStopping
	}

	v.problems = slices.Concat(ex.unready, v.problems)
	ex.addRefusals(&v)
	v.culprit = ex.culpritOf(v)
	v.keepReason = ex.keepReason(v)
	if len(v.problems) == 0 && !ex.isPatch() {
		v.loggedErrors = m.LoggedErrors(ctx, v.touched)
	}

	return v, nil
}

// waitFor is health.Monitor.Wait, but first tells the user of a standalone run about the wait.
func (ex *execution) waitFor(ctx context.Context, services health.Services) ([]health.Problem, error) {
	if ex.a.announceWait != nil && len(services) > 0 {
		ex.a.announceWait(slices.Sorted(maps.Keys(services)))
	}

	return ex.a.health.Wait(ctx, services)
}

// listServices returns what the applications expect of their services after the order. It sets v.steps, and adds the
// services that steps have started to v.judged.
func (ex *execution) listServices(ctx context.Context, v *verdict) health.Services {
	declared := ex.a.watchedServices(ctx)
	v.steps = map[string]int{}
	v.judged = health.Services{}
	isStarted := map[string]bool{}
	for _, s := range ex.steps {
		r := ex.results[s.num]
		if r.Status == wire.StatusSkipped || (s.Verb == wire.VerbAct && r.Status == wire.StatusOK && !r.Changed) {
			continue
		}

		for unit, service := range ex.a.declaredBy(ctx, s.Type, s.Resource, ex.appliedWant(ctx, s)) {
			declared[unit] = ex.expectationAfter(s, unit, declared[unit], service)
			v.steps[unit] = s.num

			// A service that waits for a trigger may not be restarted for its new files, but its check can start it.
			isNew := ex.newChecks[s.num] || (service.Check != nil && ex.dependencyChanged(s))
			isStarted[unit] = isStarted[unit] || isNew || ex.hasStarted(s, unit)
		}
	}

	for unit, service := range declared {
		if isStarted[unit] && service.MustRun {
			v.judged[unit] = service
		}
	}

	return declared
}

// appliedWant returns a step's attributes. For a service it includes the reverted ones, which may have stopped it.
func (ex *execution) appliedWant(ctx context.Context, s step) json.RawMessage {
	if s.Type == servicesType && s.Verb == wire.VerbApply && ex.owned != nil {
		if want, err := ex.owned.Want(ctx, s.num); err == nil {
			return want
		}
	}

	return s.Want
}

// hasStarted reports whether a step has started, restarted or reloaded its unit.
func (ex *execution) hasStarted(s step, unit string) bool {
	needsRunningUnit := strings.HasPrefix(s.Action, "try-")
	return s.controlsUnit() && ex.changed(s.num) && (!needsRunningUnit || ex.a.health.Worked(unit))
}

// expectationAfter returns what is expected of a unit after a step. own is what the step itself declares.
func (ex *execution) expectationAfter(s step, unit string, earlier, own health.Service) health.Service {
	switch {
	case s.Verb == wire.VerbRelease || s.Verb == wire.VerbForget:
		return health.Service{IsExempt: true}
	case !s.controlsUnit() && earlier.Check != nil: // a playbook has no checks
		return earlier
	case own.MustRun || own.IsExempt || !s.controlsUnit():
		return own
	}

	// The step leaves the state to another application, or to the administrator.
	if ex.hasStarted(s, unit) {
		earlier.MustRun = true
		earlier.IsExempt = false
	}

	return earlier
}

// addBroken adds the units that an earlier attempt has left broken to v.judged. It starts the ones that are down,
// because a retry may find that all its steps are done.
func (ex *execution) addBroken(ctx context.Context, v *verdict, broken []string, declared health.Services) {
	if ex.failed { // the order stopped before it could repair them
		return
	}

	untouched := health.Services{}
	for _, unit := range broken {
		if _, isTouched := v.judged[unit]; !isTouched {
			untouched[unit] = declared[unit]
		}
	}

	maps.Copy(v.judged, untouched)
	if !ex.isPatch() {
		ex.startIfDown(ctx, untouched)
	}
}

// startIfDown starts the services that must run, but have failed or stopped.
func (ex *execution) startIfDown(ctx context.Context, services health.Services) {
	call := caller{log: ex.a.log, c: ex.a.types.Get(servicesType), limit: ex.a.stepTimeout}
	for _, unit := range slices.Backward(ex.a.health.Down(ctx, services)) { // sockets first
		_, _ = call.apply(ctx, unit, json.RawMessage(`{"running":true}`)) // the wait finds out why it fails
	}
}

// addRefusals adds a problem for a service that still runs only because its restart or reload has failed, as with an
// invalid unit file. It would not survive the next boot.
func (ex *execution) addRefusals(v *verdict) {
	for unit, num := range v.steps {
		s := ex.steps[num]
		hasFailed := s.Type == servicesType && s.Verb != wire.VerbRelease && ex.results[num].Status == wire.StatusError
		if hasFailed && ex.a.health.Worked(unit) && !slices.ContainsFunc(v.problems, ex.isRegression) {
			v.problems = append(v.problems, health.Problem{Unit: unit, Reason: "has not accepted the change"})
		}
	}
}

// isRegression reports whether a problem is about a unit that worked before the order.
func (ex *execution) isRegression(p health.Problem) bool { return ex.a.health.Worked(p.Unit) }

// culpritOf returns the step that reports the problems of a verdict.
func (ex *execution) culpritOf(v verdict) int {
	for _, p := range v.problems {
		if num, ok := v.steps[p.Unit]; ok {
			return num
		}
	}

	return ex.defaultCulprit()
}

// defaultCulprit returns the step that reports a service which no step names. A retry repeats that step, so it should
// not be a script that has succeeded.
func (ex *execution) defaultCulprit() int {
	for _, s := range slices.Backward(ex.steps) {
		if s.Verb == wire.VerbApply && !s.Once {
			return s.num
		}
	}

	return max(len(ex.steps)-1, 0)
}

// keepReason says why the problems of a verdict must not revert the order, or returns "".
func (ex *execution) keepReason(v verdict) string {
	// A service that replaces a working one under another name has a version to return to as well.
	hasOldVersion := slices.ContainsFunc(v.problems, ex.isRegression)
	for unit, num := range v.steps {
		hasOldVersion = hasOldVersion || (ex.hasRemoved(ex.steps[num]) && ex.a.health.Worked(unit))
	}

	switch {
	case slices.ContainsFunc(v.problems, health.Problem.IsStarting):
		return "it may be migrating its data"
	case ex.migrationReason() != "":
		return ex.migrationReason()
	case ex.trial == nil || !ex.trial.IsOpen(), ex.isOneAction() && ex.trial.IsSafe:
		return "this attempt has changed nothing"
	case len(v.touched) == 0 && ex.changesOnlyAccess(): // whoever loses it could make a check fail
		return "the change only concerns access"
	case !hasOldVersion && !ex.hasRiskyFailure(v):
		return "it did not run before this change either"
	}

	return ""
}

// hasRemoved reports whether the order has taken down the unit of a step by releasing it. A released service keeps
// running if it ran before Muster managed it.
func (ex *execution) hasRemoved(last step) bool {
	return last.Verb == wire.VerbRelease && slices.ContainsFunc(ex.steps, func(s step) bool {
		mayStop := s.Type != servicesType || s.Action == wire.ActionStop
		return mayStop && s.Type == last.Type && s.Resource == last.Resource && ex.changed(s.num)
	})
}

// judgeRollback waits for the services that a rollback has restored, and reports the outcome in the steps' results. If
// all services run the old version again, the order's restarts are no longer due.
func (ex *execution) judgeRollback(ctx context.Context, reach func(context.Context) error) error {
	v, err := ex.tryEarlierAccess(ctx, ex.awaitRestored(ctx), reach)
	if err != nil {
		return err
	}

	isRestored := v.err == nil && len(v.problems) == 0 && !ex.hasSkippedAny(ctx, v.touched)
	switch {
	case ctx.Err() != nil:
		return errStopping
	case len(v.problems) > 0:
		ex.markUndone("; the old version is not running again: " + summarize(v.problems))
	case len(v.judged) == 0 || v.err != nil:
		ex.markUndone("")
	case ex.trial.Partial:
		ex.markUndone("; the services run again, but a part of the change is still in place")
	default:
		ex.markUndone("; the old version is running again")
	}

	ex.trial.DeleteSnapshots()
	if ex.a.health == nil || len(ex.steps) == 0 {
		return ex.dropUndoneRestarts(ctx)
	}

	v.problems = ex.ownProblems(ctx, v.problems)
	if err := ex.recordVerdict(ctx, v); err != nil {
		return err
	}

	// Unlike v.problems, the recorded verdict survives a crash of the agent.
	if isRestored && len(ex.a.health.BrokenBy(ex.owners())) == 0 {
		return ex.dropUndoneRestarts(ctx)
	}

	return nil
}

// awaitRestored judges the services that worked before a reverted order, and that it has touched or broken.
func (ex *execution) awaitRestored(ctx context.Context) verdict {
	m := ex.a.health
	if m == nil || len(ex.steps) == 0 {
		return verdict{}
	}

	v := verdict{culprit: ex.trial.Step}
	declared := ex.a.watchedServices(ctx)
	v.touched, v.err = m.Touched(ctx, declared, false)
	v.judged = maps.Clone(v.touched)
	for _, unit := range ex.trial.Broken {
		service := declared[unit]
		service.MustRun = true
		v.judged[unit] = service
	}

	maps.DeleteFunc(v.judged, func(unit string, _ health.Service) bool { return !m.Worked(unit) })
	ex.startIfDown(ctx, v.judged)
	if v.err == nil {
		v.problems, v.err = ex.waitFor(ctx, v.judged)
	}

	return v
}

// ownProblems returns the problems after a rollback that the order's retry has to answer for. If nothing is left of
// the order, a unit that it doesn't name fails for another reason.
func (ex *execution) ownProblems(ctx context.Context, problems []health.Problem) []health.Problem {
	if ex.trial.Partial {
		return problems
	}

	named := health.Services{}
	for _, s := range ex.steps {
		maps.Copy(named, ex.a.declaredBy(ctx, s.Type, s.Resource, s.Want))
	}

	return slices.DeleteFunc(problems, func(p health.Problem) bool {
		_, isNamed := named[p.Unit]
		return !isNamed
	})
}

// hasSkippedAny reports whether the order has skipped one of the touched services, and the rollback has therefore not
// restarted it. Something else, such as a script, has then restarted the service, perhaps with the new files.
func (ex *execution) hasSkippedAny(ctx context.Context, touched health.Services) bool {
	var skipped []string
	restored := slices.Clone(ex.trial.Restart)
	for _, s := range ex.steps {
		units := maps.Keys(ex.a.declaredBy(ctx, s.Type, s.Resource, s.Want))
		if r := ex.results[s.num]; r.Status == wire.StatusSkipped {
			skipped = slices.AppendSeq(skipped, units)
		} else if r.Changed || r.Status == wire.StatusError {
			restored = slices.AppendSeq(restored, units)
		}
	}

	return slices.ContainsFunc(skipped, func(unit string) bool {
		_, isTouched := touched[unit]
		return isTouched && !slices.Contains(restored, unit)
	})
}

// recordVerdict stores which services are broken. If that is unknown, it leaves them to the next order.
func (ex *execution) recordVerdict(ctx context.Context, v verdict) error {
	if v.judged == nil || v.err != nil {
		return nil //nolint:nilerr // markUnhealthy reports it
	}

	ex.a.health.End(ex.steps[v.culprit].Origin.Application, v.judged, v.problems)
	return ex.a.retryWrite(ctx, ex.a.health.Save)
}

// unhealthyReason returns the error of an order that is kept although its services have problems, or "".
func (ex *execution) unhealthyReason(v verdict) string {
	advice := "; nothing was undone, because " + v.keepReason
	switch {
	case v.err != nil:
		return "the services could not be checked: " + v.err.Error() + ex.quote(v)
	case len(v.problems) == 0:
		return ""
	case ex.isPatch():
		advice = ", but ran before the patch or reboot: repair the unit, " +
			"or give it up with systemctl disable and systemctl reset-failed"
	case ex.isOneAction():
		advice = ""
	case !ex.a.local:
		advice += ": correct the change, or go back with muster revert"
		if slices.ContainsFunc(v.problems, health.Problem.IsStarting) {
			advice += ". Neither interrupts the start, so if it hangs, also run muster host service restart"
		}
	}

	return summarize(v.problems) + advice + ex.quote(v)
}

// markUnhealthy fails the culprit of a verdict that has an unhealthyReason.
func (ex *execution) markUnhealthy(v verdict) {
	text := ex.unhealthyReason(v)
	if text == "" {
		return
	}

	ex.mu.Lock()
	defer ex.mu.Unlock()
	r := &ex.results[v.culprit]
	r.Error = text
	r.Output = nil
	if r.Status != wire.StatusInterrupted {
		r.Status = wire.StatusError
	}
}

// summarize describes problems in one line that quotes no program.
func summarize(problems []health.Problem) string {
	var parts []string
	for _, p := range problems[:min(len(problems), maxNamedProblems)] {
		parts = append(parts, p.Unit+" "+p.Reason)
	}

	if more := len(problems) - len(parts); more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}

	return strings.Join(parts, ", ")
}

// quote returns the lines that explain the problems of a verdict, each after a line break.
func (ex *execution) quote(v verdict) (text string) {
	if r := ex.results[v.culprit]; r.Status == wire.StatusError || r.Status == wire.StatusInterrupted {
		return "\n" + r.Error
	}

	// Summaries show the last line, which should belong to the first problem.
	for _, p := range slices.Backward(v.problems[:min(len(v.problems), maxNamedProblems)]) {
		text += strings.TrimRight("\n"+p.Output, "\n")
	}

	return ex.maskSecrets(v, text)
}

// maskSecrets masks the secrets of a verdict's units in their output. The orchestrator masks the current secrets, but
// no longer knows the ones that the order replaces.
func (ex *execution) maskSecrets(v verdict, text string) string {
	for _, num := range v.steps {
		s := ex.steps[num]
		_, current := resourcetype.CutSecrets(s.Want)
		_, old := resourcetype.CutSecrets(ex.a.store.want(s.Type, s.Resource))
		text = old.MaskText(current.MaskText(text))
	}

	return text
}
