package orchestrate

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/notify"
	"github.com/muster-hq/muster/fsm/state"
)

// DriverResult is what a driver returned for a machine.
type DriverResult struct {
	Handle     string              // the driver's id of the machine; "": unchanged
	State      model.InstanceState // "": unknown
	Gone       bool                // the machine does not exist
	Properties map[string]string   // of the machine

	Error   string // "": no error
	Console string // the end of the console output, with a final error
	Final   bool   // retrying is useless
	// RetryAfter is how long to wait before the next attempt or check.
	RetryAfter time.Duration
	// EnrolTimeout is how long after the beginning of the work the agent may take to enrol; 0: no limit.
	EnrolTimeout time.Duration
	// PowerTimeout is how long a power action may take; 0: no limit.
	PowerTimeout time.Duration
}

// maxHandle is the maximum length of a machine's handle in bytes.
const maxHandle = 4096

// RecordDriverResult records the result of a driver's work on a machine and schedules the next step. mark identifies the work: a result for
// work that was replaced in the meantime is ignored.
func RecordDriverResult(tx *state.Tx, instanceID, mark string, a DriverResult) error {
	w, ok := state.Edit[model.MachineWork](tx, instanceID)
	if !ok || w.Mark != mark || w.Failed {
		return nil
	}
	if len(a.Handle) > maxHandle {
		a.Error, a.Final, a.Handle = "the driver's handle of the machine is too long", true, ""
	}
	i, ok := state.Edit[model.InstanceRow](tx, w.HostID)
	if ok = ok && i.ID == instanceID; !ok {
		i = nil
	}
	if a.Error != "" {
		return recordFailure(tx, w, i, a)
	}
	if w.Do == model.ActionDestroy {
		state.Delete[model.MachineWork](tx, instanceID)
		return notify.Host(tx, model.OtherLogOf, "", w.HostID, "machine: it was destroyed")
	}
	if i == nil { // the host was deleted
		state.Delete[model.MachineWork](tx, instanceID)
		return nil
	}
	w.Error, w.Attempts = "", 0
	switch w.Do {
	case model.ActionCreate, model.ActionAttach:
		return continueProvisioning(tx, w, i, a)
	case model.ActionImage:
		return finishImage(tx, w, i)
	}
	return continuePowerAction(tx, w, i, a)
}

// recordFailure records a failed attempt, or that a timeout was exceeded.
func recordFailure(tx *state.Tx, w *model.MachineWork, i *model.InstanceRow, a DriverResult) error {
	w.Attempts++
	w.Error, w.Failed, w.Next = model.PlainText(a.Error), a.Final, tx.Now().Add(a.RetryAfter)
	if a.Final {
		w.Next = time.Time{}
		if err := notify.Host(tx, model.NotificationLogOf, model.NoticeError, w.HostID, "machine: "+string(w.Do)+" failed: "+w.Error); err != nil {
			return err
		}
	}
	if i != nil {
		turned := i.State
		switch {
		case a.Final && i.Provisioning, a.Final && w.Do == model.ActionStart:
			turned = model.InstanceError
		case a.Final && a.State != "" && !i.Provisioning:
			turned = a.State
		}
		if i.Error != w.Error || i.State != turned || a.Handle != "" && a.Handle != i.Handle {
			i.Error, i.State = w.Error, turned
			if a.Handle != "" {
				i.Handle = a.Handle
			}
			i.Version++
			if err := state.Put(tx, i); err != nil {
				return err
			}
		}
	}
	return state.Put(tx, w)
}

// continueProvisioning schedules the next step of a machine that is being made.
func continueProvisioning(tx *state.Tx, w *model.MachineWork, i *model.InstanceRow, a DriverResult) error {
	if err := SetProperties(tx, i.HostID, properties(a.Properties)); err != nil {
		return err
	}
	i, _ = state.Edit[model.InstanceRow](tx, i.HostID)
	changed := i.Error != ""
	i.Error = ""
	if a.Handle != "" && a.Handle != i.Handle {
		i.Handle, changed = a.Handle, true
	}
	if changed {
		i.Version++
		if err := state.Put(tx, i); err != nil {
			return err
		}
	}
	switch {
	case !i.Provisioning: // the agent enrolled before the driver returned
		state.Delete[model.MachineWork](tx, w.InstanceID)
		return nil
	case a.Gone:
		return recordFailure(tx, w, i, DriverResult{Error: "the machine does not exist any more", Final: true})
	case a.State != model.InstanceRunning:
		w.Step, w.Next = model.StepBoot, tx.Now().Add(a.RetryAfter)
		if a.EnrolTimeout > 0 && tx.Now().After(w.Begun.Add(a.EnrolTimeout)) {
			return recordFailure(tx, w, i, DriverResult{Error: "the machine does not run after " + a.EnrolTimeout.String(), Final: true})
		}
	default:
		w.Step, w.Next = model.StepEnrol, time.Time{}
		if a.EnrolTimeout > 0 {
			w.Next = w.Begun.Add(a.EnrolTimeout)
		}
	}
	return state.Put(tx, w)
}

// continuePowerAction records the machine's state and schedules the next check until the power action is complete.
func continuePowerAction(tx *state.Tx, w *model.MachineWork, i *model.InstanceRow, a DriverResult) error {
	switch to := powerTo(w.Do); {
	case a.Gone:
		i.State = model.InstanceError
		return recordFailure(tx, w, i, DriverResult{Error: "the machine does not exist any more: delete or forget the instance", Final: true})
	case a.State == to:
		i.State, i.Error = to, ""
		i.Version++
		if err := notify.Host(tx, model.OtherLogOf, "", w.HostID, "machine: "+string(w.Do)+" is done, it is "+string(to)); err != nil {
			return err
		}
		state.Delete[model.MachineWork](tx, w.InstanceID)
		return state.Put(tx, i)
	case a.PowerTimeout > 0 && tx.Now().After(w.Begun.Add(a.PowerTimeout)):
		return recordFailure(tx, w, i, DriverResult{
			Error: string(w.Do) + ": the machine is " + string(a.State) + " after " + a.PowerTimeout.String() + ", not " + string(to), Final: true, State: a.State,
		})
	}
	w.Step, w.Next = model.StepBoot, tx.Now().Add(a.RetryAfter)
	return state.Put(tx, w)
}

// finishImage records that an image was made, and creates its distribution if requested.
func finishImage(tx *state.Tx, w *model.MachineWork, i *model.InstanceRow) error {
	if w.Image.CreateDistribution {
		doc := model.Distribution{Name: w.Image.Name, Description: "made from the image " + w.Image.Name + " of " + w.Name, Settings: w.Image.Settings}
		if _, err := CreateDistribution(tx, w.OrgID, doc, ""); err != nil {
			return recordFailure(tx, w, i, DriverResult{Error: "the image was made, the distribution was not: " + err.Error(), Final: true})
		}
	}
	state.Delete[model.MachineWork](tx, w.InstanceID)
	if err := notify.Host(tx, model.OtherLogOf, "", w.HostID, "machine: the image "+w.Image.Name+" was made"); err != nil || i.Error == "" {
		return err
	}
	i.Error = ""
	i.Version++
	return state.Put(tx, i)
}

// DueMachines returns the work on machines that is due, and when the next is; zero if none has a time.
func DueMachines(r state.Reader, now time.Time) (due []*model.MachineWork, next time.Time) {
	for _, w := range state.List[model.MachineWork](r, model.OpenMachineWork) {
		switch {
		case w.Next.IsZero() && w.Step == model.StepEnrol: // no timeout
		case !w.Next.After(now):
			due = append(due, w)
		case next.IsZero() || w.Next.Before(next):
			next = w.Next
		}
	}
	return due, next
}
