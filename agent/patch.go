package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/sleep"
)

// Patcher patches and reboots the whole machine. Package updates implements it.
type Patcher interface {
	// SetDeclared sets a function that returns the desired state of each package that an application declares, by id.
	SetDeclared(func() map[string]json.RawMessage)
	// Read returns the pending updates, for the inventory document "updates".
	Read(ctx context.Context, refresh bool) patch.Updates
	// AddOldCode adds the replaced versions that services still run to the inventory document "sources".
	AddOldCode(ctx context.Context, doc *patch.Sources) error
	// StaleUnits returns the services that run replaced files of some packages.
	StaleUnits(ctx context.Context, packages []string) ([]string, error)
	// Upgrade installs updates. It calls begin before it changes anything, and returns the versions also after an error.
	Upgrade(
		ctx context.Context, wanted []patch.Upgrade, begin func(expected []patch.Upgrade) error,
	) ([]patch.Upgrade, error)
	// RestartStale restarts the services that run deleted code. It returns them, and the ones that it has skipped.
	RestartStale(ctx context.Context, args patch.Restart) (restarted, skipped []string, err error)
	// RebootReasons returns why the machine needs a reboot.
	RebootReasons() []string
	// Reboot begins an orderly reboot.
	Reboot(ctx context.Context) error
	// WaitForBoot returns when the machine has started its services.
	WaitForBoot(ctx context.Context)
	// Verify returns an error if a package is unfinished, and otherwise whether the services can be checked.
	Verify(ctx context.Context) (checksServices bool, err error)
}

// shutdownGrace is how long the agent waits to be stopped after the reboot command has failed. The shutdown itself may
// have killed the command.
const shutdownGrace = 10 * time.Second

// commandGrace is how long a reboot waits for the commands of users to end.
const commandGrace = time.Minute

var errCommandRunning = errors.New("the machine was not rebooted: a command is still running on it: " +
	"try again when the command has ended, or stop it with muster rollout cancel --kill")

func isPatchStep(s wire.Step) bool { return patch.IsVerb(string(s.Verb)) }

func (a *Agent) setPatcher(p Patcher) {
	a.patcher = p
	if p == nil {
		return
	}

	p.SetDeclared(a.declaredPackages)
	if a.inventory != nil {
		a.inventory.SetUpdates(observedUpdates{Patcher: p, agent: a})
	}
}

func (a *Agent) declaredPackages() map[string]json.RawMessage {
	declared := map[string]json.RawMessage{}
	for _, id := range a.store.list("packages") {
		declared[id] = a.store.want("packages", id)
	}

	return declared
}

// missedReboot reports whether the order contains a reboot and is older than that reboot's timeout. The orchestrator
// may have moved on to the next hosts by then, so rebooting now could take too many of them down together.
func (ex *execution) missedReboot() bool {
	return slices.ContainsFunc(ex.steps, func(s step) bool {
		if s.Verb != patch.VerbReboot {
			return false
		}

		reboot, err := patch.ParseReboot(s.Args)
		return err == nil && ex.a.clock.now().Sub(ex.order.Issued) > max(reboot.Timeout(), time.Minute)
	})
}

// runPatchStep runs a step that installs package updates, restarts the services that still run replaced code, reboots
// the machine, or checks that it works afterward. begun is non-nil if the step was running when the agent last stopped.
//
// A failure of the step goes into r. A returned error means that the step has no outcome, for example because the agent
// is stopping.
func (ex *execution) runPatchStep(ctx context.Context, s step, begun *journal.Begun, r *wire.StepResult) error {
	if ex.a.patcher == nil {
		fail(r, errors.New(
			"this agent is confined to a directory or simulated, so it neither patches nor reboots the real machine"))
		return nil
	}

	// A host that was offline may get its order before its services have started.
	if s.num == 0 && begun == nil {
		ex.a.patcher.WaitForBoot(ctx)
	}

	if err := ex.recordServices(ctx, s); err != nil {
		return failUnlessStopping(ctx, r, err)
	}

	switch s.Verb {
	case patch.VerbReboot:
		return ex.reboot(ctx, s, begun, r)
	case patch.VerbUpgrade:
		return ex.installUpdates(ctx, s, begun, r)
	case patch.VerbRestart:
		ex.restartStale(ctx, s, r)
		return nil
	}

	return ex.verify(ctx, s, r)
}

// verify runs the step that ends a patch or a reboot. It fails if a package is unfinished, or if the package manager
// has kept back a security update. conclude judges the services, as for any order.
func (ex *execution) verify(ctx context.Context, s step, r *wire.StepResult) error {
	args, err := patch.ParseVerify(s.Args)
	if err != nil {
		fail(r, err)
		return nil
	}

	checksServices, err := ex.a.patcher.Verify(ctx)
	if err != nil {
		return failUnlessStopping(ctx, r, err)
	}

	summary := "no service has failed"
	if !checksServices {
		summary = patch.ServicesUnchecked
		r.Remarks.ServicesUnchecked = true
	}

	if reason := ex.a.unfixedReason(ctx, args.Fix); reason != "" {
		summary += "\n" + patch.NotFixed + reason
		r.Remarks.Unfixed = true
	}

	r.Output = asJSON(resource.Output{Stdout: summary}, r)
	if len(args.Blocked) > 0 {
		fail(r, fmt.Errorf("security updates are kept back (%s): upgrade these packages by hand, or hold them",
			strings.Join(args.Blocked, ", ")))
	}

	return nil
}

// unfixedReason returns why the machine may still run vulnerable code, or "". fix may be nil.
func (a *Agent) unfixedReason(ctx context.Context, fix *patch.Fix) string {
	if fix == nil || len(fix.Packages) == 0 {
		return ""
	}

	if fix.IsKernel && len(a.patcher.RebootReasons()) > 0 {
		return "a reboot is needed"
	}

	switch units, err := a.patcher.StaleUnits(ctx, fix.Packages); {
	case err != nil:
		return "the services could not be checked for old code"
	case len(units) > 0:
		return "old code still runs in " + strings.Join(units, ", ")
	}

	return ""
}

// failUnlessStopping fails a step that can safely run again. If the agent is stopping, which an update of its own
// package causes, it returns errStopping instead, so that the next agent process repeats the step.
func failUnlessStopping(ctx context.Context, r *wire.StepResult, err error) error {
	if ctx.Err() != nil {
		return errStopping
	}

	fail(r, err)
	return nil
}

// restartStale restarts the services that still run replaced code, and lists them in the step's output.
func (ex *execution) restartStale(ctx context.Context, s step, r *wire.StepResult) {
	args, err := patch.ParseRestart(s.Args)
	if err != nil {
		fail(r, err)
		return
	}

	// guard adds a timeout, and turns a panic into an error.
	var restarted, skipped []string
	err = caller{log: ex.a.log, limit: ex.a.stepTimeout}.guard(ctx, "restart", func(ctx context.Context) (err error) {
		restarted, skipped, err = ex.a.patcher.RestartStale(ctx, args)
		return err
	})

	var lines []string
	if len(restarted) > 0 {
		r.Changed = true
		lines = append(lines, "restarted "+strings.Join(restarted, ", "))
	}

	if len(skipped) > 0 {
		lines = append(lines, "still running old code: "+strings.Join(skipped, ", "))
	}

	if len(lines) > 0 {
		r.Output = asJSON(resource.Output{Stdout: strings.Join(lines, "\n")}, r)
	}

	if err != nil {
		fail(r, err)
	}
}

// installUpdates upgrades the packages that a step lists, and reports their old and new versions and any need for a
// reboot as the step's output.
//
// After a crash (begun is non-nil), the step is repeated. Some packages may be upgraded already by then, so their old
// versions are taken from the note that the first attempt journaled.
//
// A failure of the step goes into r. A returned error means that the start of the step could not be journaled.
func (ex *execution) installUpdates(ctx context.Context, s step, begun *journal.Begun, r *wire.StepResult) error {
	wanted, err := patch.ParseUpgrades(s.Args)
	if err != nil {
		fail(r, err)
		return nil
	}

	var first, done []patch.Upgrade
	if begun != nil {
		_ = json.Unmarshal(begun.Note, &first) // without it, only the report is incomplete
	}

	// Upgrade calls back just before it changes anything. An error from the journal is kept apart, because it is not a
	// failure of the step.
	var journalErr error
	err = caller{log: ex.a.log, limit: ex.a.stepTimeout}.guard(ctx, "patch", func(limited context.Context) (err error) {
		done, err = ex.a.patcher.Upgrade(limited, wanted, func(expected []patch.Upgrade) error {
			if begun == nil {
				journalErr = ex.begin(ctx, s, expected)
			}

			return journalErr
		})

		return err
	})

	if journalErr != nil {
		return journalErr
	}

	done = withFirstAttempt(done, first, err == nil)
	r.Changed = slices.ContainsFunc(done, patch.Upgrade.IsChange)

	// List the unplanned upgrades first. The orchestrator cuts the middle out of a long output, and can restore only the
	// planned lines.
	planned := func(u patch.Upgrade) bool { return slices.Contains(wanted, u) }
	text := patch.Format(slices.DeleteFunc(slices.Clone(done), planned)) +
		patch.Format(slices.DeleteFunc(done, func(u patch.Upgrade) bool { return !planned(u) }))
	if reasons := ex.a.patcher.RebootReasons(); len(reasons) > 0 {
		pending := patch.RebootPending + strings.Join(reasons, "; ")
		text += pending + "\n"
		r.Remarks.RebootPending = true
		if err != nil {
			err = fmt.Errorf("%w; the machine was not rebooted, and %s", err, pending)
		}
	}

	r.Output = asJSON(resource.Output{Stdout: text}, r)
	if err != nil {
		fail(r, err)
	}

	return nil
}

// withFirstAttempt merges the upgrades that an interrupted attempt had journaled (first) into the result of the
// repeated attempt (done), so that the report has the original versions.
func withFirstAttempt(done, first []patch.Upgrade, succeeded bool) []patch.Upgrade {
	for _, u := range first {
		if i := slices.IndexFunc(done, func(d patch.Upgrade) bool { return d.Name == u.Name }); i >= 0 {
			done[i].Before = u.Before
			if done[i].Note == patch.Repair && u.Before != u.After { // the repair has only completed this upgrade
				done[i].Note = ""
			}
		} else if succeeded {
			done = append(done, u)
		}
	}

	return done
}

// rebootNote is journaled before a reboot.
type rebootNote struct {
	Boot   string        `json:"boot"`   // id
	Uptime time.Duration `json:"uptime"` // at which the reboot was requested
	Why    string        `json:"why,omitempty"`
}

// reboot runs a step that reboots the machine. The first attempt journals the current boot id, requests the reboot, and
// waits to be stopped. After the reboot, the step runs again with begun set, sees a different boot id, and succeeds.
//
// The reboot is requested only once. If the boot id is still the same at the timeout, the step fails. A failure of the
// step goes into r. A returned error means that the agent is stopping or its journal is broken.
func (ex *execution) reboot(ctx context.Context, s step, begun *journal.Begun, r *wire.StepResult) error {
	a := ex.a
	args, err := patch.ParseReboot(s.Args)
	var note rebootNote
	switch {
	case err != nil: // reported below
	case begun != nil:
		err = json.Unmarshal(begun.Note, &note)
	default:
		note.Why = strings.Join(a.rebootReasons(ctx, args), "; ")
		if args.IfNeeded && note.Why == "" {
			r.Output = asJSON(resource.Output{Stdout: "no reboot is needed"}, r)
			return nil
		}

		// The shutdown would kill a user's command, so none may be running or start from here on.
		draining, cancel := context.WithTimeout(ctx, min(commandGrace, args.Timeout()/2))
		resumeCommands, isIdle := a.executions.Drain(draining)
		cancel()
		defer resumeCommands()

		if !isIdle {
			return failUnlessStopping(ctx, r, errCommandRunning)
		}

		if err = ex.requestReboot(ctx, s, &note); errors.Is(err, errStopping) || errors.Is(err, journal.ErrBroken) {
			return err
		}
	}

	switch boot, uptime := a.clock.boot(); {
	case err != nil:
		fail(r, fmt.Errorf("the machine was not rebooted: %w", err))
	case boot != note.Boot:
		a.patcher.WaitForBoot(ctx)
		if ctx.Err() != nil {
			return errStopping
		}

		// The boot loader may have started the old kernel again.
		text := strings.TrimSuffix("rebooted: "+note.Why, ": ")
		if reasons := a.patcher.RebootReasons(); len(reasons) > 0 {
			text += "\n" + patch.RebootPending + strings.Join(reasons, "; ")
			r.Remarks.RebootPending = true
		}

		r.Output = asJSON(resource.Output{Stdout: text}, r)
		r.Changed = true
	case !sleep.For(ctx, note.Uptime+args.Timeout()-uptime):
		// This is the normal end of the first attempt: the shutdown stops the agent before the timeout.
		return errStopping
	default:
		fail(r, fmt.Errorf(
			"the machine did not go down within %s, and the reboot is not repeated: look for what blocks its shutdown",
			args.Timeout()))
	}

	return nil
}

// rebootReasons returns why the machine needs a reboot, including the old code of the packages in args.
func (a *Agent) rebootReasons(ctx context.Context, args patch.Reboot) []string {
	reasons := a.patcher.RebootReasons()
	if len(args.Packages) == 0 {
		return reasons
	}

	// After an error, the host is not rebooted for this reason, and remains listed as affected.
	units, _ := a.patcher.StaleUnits(ctx, args.Packages)
	if i := slices.IndexFunc(units, patch.NeedsReboot); i >= 0 {
		reasons = append(reasons, units[i]+" runs vulnerable code, and cannot be restarted")
	}

	return reasons
}

// requestReboot journals the id of this boot, and asks for a reboot.
func (ex *execution) requestReboot(ctx context.Context, s step, note *rebootNote) error {
	a := ex.a

	// Wait until the earlier steps have been reported, in case the machine stays down.
	if s.num > 0 && !sleep.For(ctx, 2*progressInterval) {
		return errStopping
	}

	note.Boot, note.Uptime = a.clock.boot()
	if note.Boot == "" {
		return errors.New("its kernel has no boot id, so the agent could not detect its return")
	}

	if err := ex.begin(ctx, s, note); err != nil {
		return err
	}

	a.log.Info("rebooting the machine", "order", ex.order.ID, "change", ex.order.ChangeNum)
	err := a.patcher.Reboot(ctx)
	if err != nil && !sleep.For(ctx, shutdownGrace) {
		return errStopping
	}

	return err
}

// withBrokenServices returns the inventory document "updates" with the services that a patch or a reboot has broken.
func (a *Agent) withBrokenServices(ctx context.Context, doc patch.Updates) patch.Updates {
	if a.health == nil {
		return doc
	}

	var byReboot bool
	doc.Broken, byReboot = a.health.StillBroken(ctx, "")

	// This keeps the host in the selection reboot:required, so that repeating a reboot doesn't pass over it.
	if byReboot {
		doc.Reboot = append(slices.Clip(doc.Reboot), "services have not come back from the last reboot")
	}

	return doc
}
