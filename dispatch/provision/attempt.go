package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/machines"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/collection/patch"
)

// silenceLimit is how long a running machine may show no sign of life before the driver's guess at the cause is shown.
const silenceLimit = 2 * time.Minute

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

// attempt calls the driver for the current step of w. The call ends when it has reported no progress for CallTimeout.
func (j *job) attempt(ctx context.Context, view *state.View, w *model.MachineWork) result {
	a := &attempt{job: j, view: view, w: withLimitsResumed(view, *w)}
	var err error
	if a.driver, a.call, err = j.cfg.callOf(view, w); err != nil {
		return a.failed(err)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	limit := time.AfterFunc(j.cfg.CallTimeout, cancel)
	defer limit.Stop()

	a.call.Epoch = j.cfg.Epoch
	a.call.Term = j.cfg.Term
	a.call.OnProgress = func(step drivers.Step, text string) {
		limit.Reset(j.cfg.CallTimeout)
		j.progress.report(string(step), text)
	}

	answer, err := a.do(ctx)
	if err == nil {
		return answer
	}

	if ctx.Err() != nil {
		return a.failed(fmt.Errorf("the platform did not answer within %s", j.cfg.CallTimeout))
	}

	failure := a.failed(err)
	failure.Handle = answer.Handle
	failure.Gone = answer.Gone
	j.cfg.Log.Warn("a driver failed", "instance", j.id, "host", w.Name, "do", w.Do, "attempt", w.Attempts+1,
		"final", failure.Final, "error", failure.Error)
	return failure
}

// withLimitsResumed returns work whose time limits count from the end of its organization's last suspension, if that is
// later.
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
		if _, checks := a.driver.(drivers.Checker); checks && a.call.Handle == "" {
			return result{}, nil // nothing is created before the handle is committed
		}

		return result{}, a.driver.Destroy(ctx, a.call)
	case model.ActionCleanUp:
		return a.cleanUp(ctx)
	case model.ActionImage:
		return a.createImage(ctx)
	}

	return a.power(ctx)
}

// provision advances a machine towards the enrollment of its agent, within the time limit.
func (a *attempt) provision(ctx context.Context) (answer result, err error) {
	limit, err := enrollLimit(a.view, a.w, a.driver.Describe(), a.call)
	if err != nil {
		return answer, err
	}

	if limit > 0 && !a.w.Since.IsZero() && time.Since(a.w.Since) >= limit {
		answer = a.timedOut(limit)
		if lookup.LimitStart(a.view, a.w.OrgID, a.w.Begun).After(a.w.Begun) {
			answer.Error += ".\nThe organization was suspended meanwhile: if the machine has missed its installer, provision the host again"
		}

		return answer, nil
	}

	if failure, overdue := a.checkQuestion(); overdue {
		return failure, nil
	}

	if err := a.resumeIfAsked(ctx); err != nil {
		return answer, err
	}

	if a.w.Step == model.StepBoot || a.w.Step == model.StepEnroll {
		return a.awaitAgent(ctx), nil
	}

	if a.spec, err = a.cfg.spec(a.view, a.w); err != nil {
		return answer, err
	}

	if checker, ok := a.driver.(drivers.Checker); ok && a.w.Step == model.StepCheck {
		handle, findings := checker.Check(ctx, a.call, a.spec)
		if len(findings) > 0 {
			return answer, findingsError(findings)
		}

		answer = result{Handle: handle, Next: model.StepCall}
	} else {
		answer, err = a.create(ctx)
	}

	if err == nil {
		if answer.Addresses, err = claimAddresses(a.view, a.driver, a.id, answer.Handle); err != nil {
			return result{}, err
		}
	}

	_, cleans := a.driver.(drivers.Cleaner)
	answer.Seeded = cleans && a.w.Do == model.ActionCreate
	return answer, err
}

// resumeIfAsked resumes a machine that is being provisioned, and returns to the stage that the request has interrupted.
func (a *attempt) resumeIfAsked(ctx context.Context) error {
	p, ok := a.driver.(drivers.Power)
	if !ok || a.w.Stage != string(model.ActionResume) {
		return nil
	}

	m, err := a.driver.Status(ctx, a.call)
	if err == nil && m.State == drivers.Paused {
		err = p.Power(ctx, a.call, drivers.Resume)
	}

	if err != nil {
		return err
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

// create makes one call that creates or attaches the machine.
func (a *attempt) create(ctx context.Context) (result, error) {
	_, physical := a.driver.(drivers.Booter)
	if !physical && (a.previous.Step == drivers.StepInstall || a.w.Stage == string(drivers.StepInstall)) {
		// Create would silently begin again with a machine that somebody has deleted.
		if m, err := a.driver.Status(ctx, a.call); err == nil && m.State == drivers.Gone {
			return resultOf(m), nil
		}
	}

	var err error
	m := drivers.Machine{State: drivers.Running} // without an Attacher, the user has said that the machine exists
	if a.w.Do == model.ActionCreate {
		m, err = a.driver.Create(ctx, a.call, a.spec)
	} else if attacher, ok := a.driver.(drivers.Attacher); ok {
		m, err = attacher.Attach(ctx, a.call, a.spec)
	}

	if err != nil {
		return result{Handle: m.Handle, MachineStatus: machines.MachineStatus{Gone: m.State == drivers.Gone}}, err
	}

	a.previous = m
	answer := resultOf(m)
	answer.Booted = m.Booted || a.w.Do == model.ActionAttach
	switch m.State {
	case drivers.Preparing:
		answer.Next = model.StepCall
		a.progress.report(string(m.Step), cmp.Or(a.question, m.Progress))
	case drivers.Starting:
		answer.Next = model.StepBoot
	default:
		answer.Next = model.StepEnroll
	}

	return answer, nil
}

// awaitAgent checks a machine that boots. A failed query never fails the job: the agent may enroll all the same.
func (a *attempt) awaitAgent(ctx context.Context) result {
	if _, attaches := a.driver.(drivers.Attacher); a.w.Do == model.ActionAttach && !attaches {
		return result{Next: a.w.Step}
	}

	m, err := a.driver.Status(ctx, a.call)
	if err != nil {
		a.progress.report(a.w.Stage, "the state of the machine is unknown: "+err.Error())
		return result{Next: a.w.Step}
	}

	answer := resultOf(m)
	text := ""
	answer.Next = a.w.Step
	switch m.State {
	case drivers.Stopped:
		answer.Error = withReason("the machine stopped before "+a.goal(), m) + "; provision the host again to start it"
		answer.Final = true
	case drivers.Paused:
		text = withReason("the machine is paused", m) + " (muster machine resume HOST)"
	case drivers.Running:
		answer.Next = model.StepEnroll
		answer.Booted = a.w.Do == model.ActionAttach
		if time.Since(a.w.Since) > silenceLimit && m.Properties["ip.eth0"] == "" &&
			(a.cfg.ConsoleTail == nil || a.cfg.ConsoleTail(a.id) == "") {
			text = m.Reason
		}

		if m.Properties["ip.eth0"] != "" && a.driver.Describe().Connection != "" && !a.agentless() {
			text = a.cfg.loopbackWarning()
		}
	}

	text = cmp.Or(a.question, text)
	if text != "" || a.w.Progress != "" {
		a.progress.report(a.w.Stage, text)
	}

	return answer
}

// timedOut returns the failure of a machine whose agent is overdue.
func (a *attempt) timedOut(limit time.Duration) result {
	if a.agentless() {
		return a.firstBootTimedOut(limit)
	}

	text := fmt.Sprintf("the machine's agent has not enrolled within %s (setting %s)", limit, timeoutSetting)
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
		Error: text + ".\nSee muster machine console; the host becomes ready once the agent enrolls",
	}
}

// firstBootTimedOut returns the failure of an agentless machine whose report is overdue.
func (a *attempt) firstBootTimedOut(limit time.Duration) result {
	text := fmt.Sprintf("the machine has not reported done within %s (setting %s)", limit, timeoutSetting)
	if a.w.Progress != "" {
		text += ": " + a.w.Progress
	}

	if a.cfg.Addresses != nil {
		node, _ := a.cfg.Addresses()
		text += ".\nIt has to run its user data or answer file, and to reach " + node + " (server option --public-url)"
	}

	return result{
		Final: true,
		Error: text + ".\nSee muster machine console; the host becomes ready once the report arrives",
	}
}

func (a *attempt) agentless() bool {
	i, ok := state.Get[model.InstanceRow](a.view, a.w.HostID)
	return ok && i.Agentless
}

// goal names what ends the provisioning.
func (a *attempt) goal() string {
	if a.agentless() {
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
	answer := result{Image: a.w.Image.Name}
	for _, image := range images {
		if image.Name == a.w.Image.Name {
			answer.Image = image.ID
		}
	}

	return answer, err
}

// power asks for a power action, or checks whether it is done.
func (a *attempt) power(ctx context.Context) (result, error) {
	p, ok := a.driver.(drivers.Power)
	if !ok {
		return result{}, drivers.Final(errors.New("the driver does not support power actions"))
	}

	if a.w.Step == model.StepCall {
		if err := p.Power(ctx, a.call, drivers.Action(a.w.Do)); err != nil {
			return result{}, err
		}
	}

	m, err := a.driver.Status(ctx, a.call)
	if err != nil && a.w.Step == model.StepCall {
		return result{Next: model.StepBoot}, nil //nolint:nilerr // only the query is repeated, not the action
	}

	answer := resultOf(m)
	wanted := machines.StateAfter(a.w.Do)
	switch limit := a.driver.Describe().StopWithin; {
	case err != nil, answer.Final:
	case answer.State == wanted && a.w.Do == model.ActionReboot && agents.AwaitsRestart(a.view, a.w.HostID, a.w.Begun):
		answer.Next = model.StepBoot
		if !a.w.Since.IsZero() && time.Since(a.w.Since) >= patch.DefaultTimeout {
			answer.Error = fmt.Sprintf("reboot: the agent is not back after %s: see muster machine console",
				patch.DefaultTimeout)
			answer.Final = true
		}
	case answer.State == wanted:
		a.cleanUpAfterStop(ctx, wanted)
	case limit > 0 && !a.w.Since.IsZero() && time.Since(a.w.Since) >= limit:
		answer.Error = fmt.Sprintf("%s: the machine is %s after %s, not %s", a.w.Do, answer.State, limit, wanted)
		answer.Final = true
		if a.w.Do == model.ActionStop {
			answer.Error += "; muster machine off turns it off at once"
		}
	default:
		answer.Next = model.StepBoot
	}

	return answer, err
}

// cleanUpAfterStop deletes what a running machine still needed of its token. The volumes are empty, so an error only
// leaves them for the next stop.
func (a *attempt) cleanUpAfterStop(ctx context.Context, now model.InstanceState) {
	i, exists := state.Get[model.InstanceRow](a.view, a.w.HostID)
	if cleaner, ok := a.driver.(drivers.Cleaner); ok && now == model.InstanceStopped && exists && !i.Provisioning {
		_ = cleaner.CleanUp(ctx, a.call)
	}
}

// resultOf converts a driver's response. A machine that is gone or has failed is a final error.
func resultOf(m drivers.Machine) result {
	answer := result{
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
		answer.Error = machines.DeletedOnPlatform
		answer.Final = true
	case drivers.Failed:
		answer.Error = withReason("the platform reports that the machine failed", m)
		answer.Final = true
	}

	return answer
}

func withReason(text string, m drivers.Machine) string {
	if m.Reason == "" {
		return text
	}

	return text + ": " + m.Reason
}

// stateOf converts the state of a machine.
func stateOf(s drivers.State) model.InstanceState {
	switch s {
	case drivers.Running:
		return model.InstanceRunning
	case drivers.Paused:
		return model.InstancePaused
	case drivers.Stopped:
		return model.InstanceStopped
	case drivers.Preparing, drivers.Starting:
		return model.InstanceStarting
	case drivers.Failed, drivers.Gone:
		return model.InstanceError
	}

	return ""
}
