package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// silenceLimit is how long a running machine may show no sign of life before the driver's guess at the cause is shown.
const silenceLimit = 2 * time.Minute

// answersLimit is how long an installer may take to download its answer file before users get a hint.
const answersLimit = 5 * time.Minute

// maxError is how many bytes of an error are masked and logged. The platform chooses its length.
const maxError = 16 << 10

type result = machines.DriverResult

// attempt is one try of a step.
type attempt struct {
	*job
	view   *state.View
	w      *model.MachineWork
	driver drivers.Driver
	call   drivers.Call
	spec   drivers.Spec // once it was needed

	question string // the progress to show while the console ends with a question
}

// attempt makes one try at the current step of w, the stored work on one machine (such as creating or stopping it). It
// calls the machine's driver, and returns the result for the caller to commit. Errors become part of that result,
// together with a retry delay.
//
// Some calls take very long, such as an image download, so there is no fixed timeout. Instead the call is canceled once
// the driver has reported no progress for CallTimeout.
func (j *job) attempt(ctx context.Context, view *state.View, w *model.MachineWork) result {
	a := &attempt{job: j, view: view, w: withLimitsResumed(view, *w)}
	var err error
	if a.driver, a.call, err = j.cfg.callOf(view, w); err != nil {
		return a.failed(err)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	idleTimer := time.AfterFunc(j.cfg.CallTimeout, cancel)
	defer idleTimer.Stop()

	// Epoch and term identify this leadership, so that a driver can reject a delayed call from an earlier leader.
	a.call.Epoch = j.cfg.Epoch
	a.call.Term = j.cfg.Term
	a.call.ClaimController = a.claimController
	a.call.OnProgress = func(step drivers.Step, text string) {
		idleTimer.Reset(j.cfg.CallTimeout)
		j.progress.report(string(step), text)
	}

	var res result
	err = view.Guard().Try(func() (err error) {
		res, err = a.do(ctx)
		return err
	})
	if err == nil {
		return res
	}

	// The idle timer has fired. If the whole job was canceled instead, the caller discards this result.
	if ctx.Err() != nil {
		return a.failed(fmt.Errorf("the platform did not answer within %s", j.cfg.CallTimeout))
	}

	// Even a failed call may have created something, so keep the handle that is needed to destroy it.
	failure := a.failed(err)
	failure.Handle = res.Handle
	failure.Gone = res.Gone
	j.cfg.Log.Warn("a driver failed", "instance", j.id, "host", w.Name, "do", w.Do, "attempt", w.Attempts+1,
		"final", failure.Final, "error", failure.Error)
	return failure
}

// withLimitsResumed returns a copy of w whose time limits start no earlier than the end of its organization's last
// suspension, so that a suspension does not cause a timeout.
func withLimitsResumed(r state.Reader, w model.MachineWork) *model.MachineWork {
	if !w.Since.IsZero() {
		w.Since = lookup.LimitStart(r, w.OrgID, w.Since)
	}

	w.Asked = lookup.LimitStart(r, w.OrgID, w.Asked)
	return &w
}

// failed converts an error, with the delay before the next attempt.
func (a *attempt) failed(err error) result {
	return result{
		Error:      plan.MaskMachineOutput(a.view, a.w.HostID, model.CutText(err.Error(), maxError)),
		Final:      drivers.IsFinal(err),
		Inputs:     a.cfg.inputs(a.view, a.w),
		RetryAfter: min(a.cfg.MinBackoff<<min(a.w.Attempts, 16), a.cfg.MaxBackoff),
	}
}

func (a *attempt) do(ctx context.Context) (result, error) {
	switch a.w.Do {
	case model.ActionCreate, model.ActionAttach:
		return a.provision(ctx)
	case model.ActionDestroy:
		return result{}, a.destroy(ctx)
	case model.ActionCleanUp:
		return a.cleanUp(ctx)
	case model.ActionImage:
		return a.createImage(ctx)
	}

	return a.power(ctx)
}

func (a *attempt) destroy(ctx context.Context) error {
	if _, checks := a.driver.(drivers.Checker); checks && a.call.Handle == "" {
		return nil // nothing is created before the handle is committed
	}

	// The machine may have been locked since the first attempt.
	if machine, ok := state.Get[model.MachineRow](a.view, a.w.HostID); ok && machine.ID == a.id {
		if err := machine.Lock.CheckUnlocked("the instance"); err != nil {
			return drivers.Final(err)
		}
	}

	return a.driver.Destroy(ctx, a.call)
}

// provision advances a new machine by one step. The steps are: check the settings, create or attach the machine, wait
// for it to boot, and wait for its agent to enroll.
//
// The result names the next step. It holds a final error if the machine has exceeded its time limit, or if its
// installer is stuck at a question.
func (a *attempt) provision(ctx context.Context) (result, error) {
	limit, err := enrollLimit(a.view, a.w, a.driver.Describe(), a.call)
	if err != nil {
		return result{}, err
	}

	if a.hasWaited(limit) {
		failure := a.timedOut(limit)

		// LimitStart moves a time forward to the end of the organization's last suspension. If it moves Begun, the
		// organization was suspended after the work began, which may be the cause.
		if lookup.LimitStart(a.view, a.w.OrgID, a.w.Begun).After(a.w.Begun) {
			failure.Error += ".\nThe organization was suspended meanwhile: " +
				"if the machine has missed its installer, provision the host again"
		}

		return failure, nil
	}

	if failure, overdue := a.checkQuestion(); overdue {
		return failure, nil
	}

	// If the machine was paused during provisioning and a user has asked to resume it, do that first.
	if err := a.resumeIfAsked(ctx); err != nil {
		return result{}, err
	}

	if a.w.Step == model.StepBoot || a.w.Step == model.StepEnroll {
		return a.awaitAgent(ctx), nil
	}

	return a.checkOrCreate(ctx)
}

// hasWaited reports whether the work has been waiting for its machine for at least limit. A limit of 0 never expires.
func (a *attempt) hasWaited(limit time.Duration) bool {
	return limit > 0 && !a.w.Since.IsZero() && time.Since(a.w.Since) >= limit
}

// checkOrCreate runs the check step if the driver supports it, and otherwise creates or attaches the machine. The check
// yields the machine's handle, which is committed before anything exists on the platform, so that a later destroy knows
// where to look. For a physical machine, the result also claims the MAC addresses in the handle.
func (a *attempt) checkOrCreate(ctx context.Context) (res result, err error) {
	if a.spec, err = a.cfg.spec(a.view, a.w); err != nil {
		return result{}, err
	}

	if checker, ok := a.driver.(drivers.Checker); ok && a.w.Step == model.StepCheck {
		handle, findings := checker.Check(ctx, a.call, a.spec)
		if len(findings) > 0 {
			return result{}, findingsError(findings)
		}

		res = result{Handle: handle, Next: model.StepCall}
	} else {
		res, err = a.create(ctx)
	}

	if err == nil {
		if res.Addresses, err = claimAddresses(a.view, a.driver, a.w.OrgID, a.id, res.Handle); err != nil {
			return result{}, err
		}
	}

	// Seeded schedules a cleanup of the machine's enrollment data once its agent has enrolled.
	_, canCleanUp := a.driver.(drivers.Cleaner)
	res.Seeded = canCleanUp && a.w.Do == model.ActionCreate
	return res, err
}

// resumeIfAsked handles a user's request to resume a machine that was paused during provisioning. The request is stored
// in the work's Stage, so after resuming the machine, resumeIfAsked restores the stage that the request replaced. It
// does nothing if there is no such request.
func (a *attempt) resumeIfAsked(ctx context.Context) error {
	p, ok := a.driver.(drivers.Power)
	if !ok || a.w.Stage != string(model.ActionResume) {
		return nil
	}

	m, err := a.driver.Status(ctx, a.call)
	if err != nil {
		return err
	}

	if m.State == drivers.Paused {
		if err := p.Power(ctx, a.call, drivers.Resume); err != nil {
			return err
		}
	}

	w := *a.w // the row is shared
	w.Stage = string(w.Step)
	if w.Step == model.StepCall {
		w.Stage = string(drivers.StepInstall)
	}

	a.w = &w
	a.progress.report(w.Stage, "")
	return nil
}

// create asks the driver to create the machine, or to attach an existing one, and derives the next step from the
// machine's state. While the driver is still preparing the machine, the next step is this call again, which is safe
// because drivers are idempotent. After an error, the result still carries any handle that the driver returned.
func (a *attempt) create(ctx context.Context) (result, error) {
	// A Booter installs physical machines over the network, and those cannot be deleted on a platform.
	_, physical := a.driver.(drivers.Booter)
	if !physical && (a.previous.Step == drivers.StepInstall || a.w.Stage == string(drivers.StepInstall)) {
		// If somebody deleted the machine during its installation, Create would silently start over. Fail instead.
		if machine, err := a.driver.Status(ctx, a.call); err == nil && machine.State == drivers.Gone {
			return resultOf(machine), nil
		}
	}

	var err error
	machine := drivers.Machine{State: drivers.Running} // without an Attacher, the user has said that the machine exists
	if a.w.Do == model.ActionCreate {
		machine, err = a.driver.Create(ctx, a.call, a.spec)
	} else if attacher, ok := a.driver.(drivers.Attacher); ok {
		machine, err = attacher.Attach(ctx, a.call, a.spec)
	}

	if err != nil {
		return result{Handle: machine.Handle, MachineStatus: machines.MachineStatus{Gone: machine.State == drivers.Gone}}, err
	}

	// The next attempt compares against this, to tell whether the driver has made progress.
	a.previous = machine
	res := resultOf(machine)

	// Booted only matters for a machine without an agent. It makes the host ready without waiting for the machine to
	// report the end of its first boot, which an attached machine has long finished.
	res.Booted = machine.Booted || a.w.Do == model.ActionAttach
	switch machine.State {
	case drivers.Preparing:
		res.Next = model.StepCall

		// If the installer is waiting at a question, show that instead of the driver's progress.
		a.progress.report(string(machine.Step), cmp.Or(a.question, a.missingAnswersHint(machine), machine.Progress))
	case drivers.Starting:
		res.Next = model.StepBoot
	default:
		res.Next = model.StepEnroll
	}

	return res, nil
}

// missingAnswersHint returns a hint if an installer has been running for answersLimit without downloading the answer
// file that its kernel parameters name, and otherwise "". Without that file, an installer can't report anything.
func (a *attempt) missingAnswersHint(machine drivers.Machine) string {
	_, physical := a.driver.(drivers.Booter)
	isRunning := machine.Step == drivers.StepInstall && (!physical || len(a.w.Boots) > 0)
	isSilent := !a.w.Fetched && a.w.Installer == "" && a.hasWaited(answersLimit)
	if !isRunning || !isSilent || a.spec.Distribution == nil {
		return ""
	}

	if !strings.Contains(drivers.Text(a.spec.Distribution.Settings, model.FlavorArgs), "/api/boot/") {
		return ""
	}

	return fmt.Sprintf("the installer has not downloaded its answer file after %.0f minutes: it may be waiting at a "+
		"question, or unable to reach the node. See %s", answersLimit.Minutes(), a.screen())
}

// screen says where a user can see what the machine is doing.
func (a *attempt) screen() string {
	if _, physical := a.driver.(drivers.Booter); physical {
		return "the server's screen"
	}

	return "muster machine console"
}

// awaitAgent polls the status of a machine that is booting or whose agent has not enrolled yet. The enrollment itself
// ends the work, so this only detects failures, such as a stopped machine, and reports hints about why the agent may be
// late. A failed status query never fails the work, because the agent may still enroll.
func (a *attempt) awaitAgent(ctx context.Context) result {
	// The user has attached a machine that this driver cannot look up, so there is nothing to poll.
	if _, attaches := a.driver.(drivers.Attacher); a.w.Do == model.ActionAttach && !attaches {
		return result{Next: a.w.Step}
	}

	machine, err := a.driver.Status(ctx, a.call)
	if err != nil {
		a.progress.report(a.w.Stage, "the state of the machine is unknown: "+err.Error())
		return result{Next: a.w.Step}
	}

	res := resultOf(machine)
	hint := ""
	res.Next = a.w.Step
	switch machine.State {
	case drivers.Stopped:
		res.Error = withReason("the machine stopped before "+a.goal(), machine) + "; provision the host again to start it"
		res.Final = true
	case drivers.Paused:
		hint = withReason("the machine is paused", machine) + " (muster machine resume HOST)"
	case drivers.Running:
		res.Next = model.StepEnroll

		// An attached machine existed before, so if it gets no agent, there is no report of a first boot to wait for.
		res.Booted = a.w.Do == model.ActionAttach

		// With neither an address nor console output for a long time, show the driver's guess at the cause.
		if time.Since(a.w.Since) > silenceLimit && machine.Properties["ip.eth0"] == "" &&
			(a.cfg.ConsoleTail == nil || a.cfg.ConsoleTail(a.id) == "") {
			hint = machine.Reason
		}

		// The machine is on the network but has not enrolled. Warn if it was given a loopback address for the broker.
		if machine.Properties["ip.eth0"] != "" && a.driver.Describe().Connection != "" && !a.isAgentless() {
			hint = a.cfg.loopbackWarning()
		}
	}

	// An installer's question takes precedence. An empty hint is reported only to clear an earlier one.
	hint = cmp.Or(a.question, hint)
	if hint != "" || a.w.Progress != "" {
		a.progress.report(a.w.Stage, hint)
	}

	return res
}

// timedOut returns the failure of a machine whose agent is overdue.
func (a *attempt) timedOut(limit time.Duration) result {
	if a.isAgentless() {
		return a.firstBootTimedOut(limit)
	}

	text := fmt.Sprintf("the machine's agent has not enrolled within %s (setting %s)", limit, model.ProvisionTimeout)
	if a.w.Progress != "" {
		text += ": " + a.w.Progress
	}

	if s, err := a.cfg.spec(a.view, a.w); err == nil && len(s.Bus) > 0 {
		text += ".\nThe machine has to reach " + strings.Join(s.Bus, " or ") + " (server option --public-bus-url)"
		if u, err := url.Parse(s.ReportURL); err == nil && u.Host != "" {
			text += ", and for downloads " + u.Scheme + "://" + u.Host + " (--public-url)"
		}
	}

	return result{
		Final: true,
		Error: text + ".\nSee " + a.screen() + "; the host becomes ready once the agent enrolls",
	}
}

// firstBootTimedOut returns the failure of an agentless machine whose report is overdue.
func (a *attempt) firstBootTimedOut(limit time.Duration) result {
	text := fmt.Sprintf("the machine has not reported done within %s (setting %s)", limit, model.ProvisionTimeout)
	if a.w.Progress != "" {
		text += ": " + a.w.Progress
	}

	if a.cfg.Addresses != nil {
		node, _ := a.cfg.Addresses()
		text += ".\nIt has to run its user data or answer file, and to reach " + node + " (server option --public-url)"
	}

	return result{
		Final: true,
		Error: text + ".\nSee " + a.screen() + "; the host becomes ready once the report arrives",
	}
}

func (a *attempt) isAgentless() bool {
	i, ok := state.Get[model.MachineRow](a.view, a.w.HostID)
	return ok && i.Agentless
}

// goal names what ends the provisioning.
func (a *attempt) goal() string {
	if a.isAgentless() {
		return "it reported done"
	}

	return "its agent enrolled"
}

func (a *attempt) cleanUp(ctx context.Context) (result, error) {
	if cleaner, ok := a.driver.(drivers.Cleaner); ok {
		if err := cleaner.CleanUp(ctx, a.call); err != nil {
			return result{}, err
		}
	}

	m, err := a.driver.Status(ctx, a.call) // the agent may have enrolled before the address was seen
	return result{MachineStatus: machines.MachineStatus{Properties: m.Properties}}, err
}

func (a *attempt) createImage(ctx context.Context) (result, error) {
	imager, ok := a.driver.(drivers.Imager)
	if !ok {
		return result{}, drivers.Final(errors.New("the driver does not support images"))
	}

	if err := imager.CreateImage(ctx, a.call, *a.w.Image); err != nil {
		return result{}, err
	}

	images, err := imager.Images(ctx, a.call)
	res := result{Image: a.w.Image.Name}
	for _, image := range images {
		if image.Name == a.w.Image.Name {
			res.Image = image.ID
		}
	}

	return res, err
}

// power carries out a power action, such as start, stop or reboot. In the call step it asks the driver for the action.
// In that and every later step it checks whether the machine has reached the expected state, and returns StepBoot as
// the next step if it has to check again. The result holds a final error if the machine takes too long.
func (a *attempt) power(ctx context.Context) (result, error) {
	powerer, ok := a.driver.(drivers.Power)
	if !ok {
		return result{}, drivers.Final(errors.New("the driver does not support power actions"))
	}

	if a.w.Step == model.StepCall {
		if err := powerer.Power(ctx, a.call, drivers.Action(a.w.Do)); err != nil {
			return result{}, err
		}
	}

	machine, err := a.driver.Status(ctx, a.call)
	if err != nil && a.w.Step == model.StepCall {
		return result{Next: model.StepBoot}, nil // only the query is repeated, not the action
	}

	res := resultOf(machine)
	wanted := machines.StateAfter(a.w.Do)

	// StopWithin is the driver's time limit, where 0 means none.
	switch limit := a.driver.Describe().StopWithin; {
	case err != nil, res.Final:
		// The query failed, or the machine is gone or broken.
	case res.State == wanted && a.w.Do == model.ActionReboot && agents.AwaitsRestart(a.view, a.w.HostID, a.w.Begun):
		// A rebooting machine may look running throughout, so wait until its agent has restarted.
		res.Next = model.StepBoot
		if a.hasWaited(patch.DefaultTimeout) {
			res.Error = fmt.Sprintf("reboot: the agent is not back after %s: see %s", patch.DefaultTimeout, a.screen())
			res.Final = true
		}
	case res.State == wanted:
		// The action is complete, which an empty res.Next signals. If the machine is now stopped, the volumes that carried
		// its enrollment token can be removed.
		a.cleanUpAfterStop(ctx, wanted)
	case a.hasWaited(limit):
		res.Error = fmt.Sprintf("%s: the machine is %s after %s, not %s", a.w.Do, res.State, limit, wanted)
		res.Final = true
		if a.w.Do == model.ActionStop {
			res.Error += "; muster machine stop --force turns it off at once"
		}
	default:
		res.Next = model.StepBoot
	}

	return res, err
}

// cleanUpAfterStop deletes the volumes that carried the enrollment token, which cannot be removed while the machine
// runs. They are already empty, so an error is ignored and the next stop tries again.
func (a *attempt) cleanUpAfterStop(ctx context.Context, now model.MachineState) {
	i, exists := state.Get[model.MachineRow](a.view, a.w.HostID)
	if cleaner, ok := a.driver.(drivers.Cleaner); ok && now == model.MachineStopped && exists && !i.Provisioning {
		_ = cleaner.CleanUp(ctx, a.call)
	}
}

// resultOf converts a driver's response. A machine that is gone or has failed is a final error.
func resultOf(m drivers.Machine) result {
	res := result{
		Handle: m.Handle,
		MachineStatus: machines.MachineStatus{
			State:      stateOf(m.State),
			Gone:       m.State == drivers.Gone,
			Reason:     m.Reason,
			Properties: m.Properties,
		},
	}

	switch m.State {
	case drivers.Gone:
		res.Error = machines.DeletedOnPlatform
		res.Final = true
	case drivers.Failed:
		res.Error = withReason("the platform reports that the machine failed", m)
		res.Final = true
	}

	return res
}

func withReason(text string, m drivers.Machine) string {
	if m.Reason == "" {
		return text
	}

	return text + ": " + m.Reason
}

// stateOf converts the state of a machine.
func stateOf(s drivers.State) model.MachineState {
	switch s {
	case drivers.Running:
		return model.MachineRunning
	case drivers.Paused:
		return model.MachinePaused
	case drivers.Stopped:
		return model.MachineStopped
	case drivers.Preparing, drivers.Starting:
		return model.MachineStarting
	case drivers.Failed, drivers.Gone:
		return model.MachineError
	}

	return ""
}
