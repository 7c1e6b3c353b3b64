package machines

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// MachineStatus is what a driver reports of a machine.
type MachineStatus struct {
	State      model.MachineState // "": unknown
	Gone       bool               // the machine does not exist
	Reason     string             // why the machine is in that state
	Properties map[string]string
}

// DriverResult is the result of one call to a driver.
type DriverResult struct {
	MachineStatus
	Handle    string            // the driver's id for the machine; "" leaves it unchanged
	Next      model.MachineStep // the next step; "" if the work is done
	Seeded    bool              // the driver has to clean up after the agent has enrolled
	Booted    bool              // an agentless machine is ready without reporting that it is done
	Image     string            // id of the image that was created
	Addresses []string          // see model.MachineRow; nil leaves them unchanged

	Error      string        // "" if the call succeeded
	Final      bool          // retrying would not help
	RetryAfter time.Duration // delay until the next attempt
	Inputs     string        // see model.MachineWork; "" if different settings would not help
	Console    string        // the end of the console output, if the error is final
}

// Limits in bytes of what a driver reports.
const (
	maxHandle    = 4096
	maxWorkError = 4096
	maxConsole   = 64 << 10
)

// DeletedOnPlatform is the error of a machine that no longer exists.
const DeletedOnPlatform = "the machine was deleted on the platform, or migrated: provision the host for a new one, " +
	"or keep it with muster machine forget"

// currentWork returns a modifiable copy of a machine's work. It returns false if the work has failed, or was replaced
// by work with a different mark.
func currentWork(tx *state.Tx, machineID, mark string) (*model.MachineWork, bool) {
	w, ok := state.Edit[model.MachineWork](tx, machineID)
	return w, ok && w.Mark == mark && !w.Failed
}

// machineOfWork returns a modifiable copy of the machine that w belongs to, or nil if the machine was deleted.
func machineOfWork(tx *state.Tx, w *model.MachineWork) *model.MachineRow {
	if i, ok := state.Edit[model.MachineRow](tx, w.HostID); ok && i.ID == w.MachineID {
		return i
	}

	return nil
}

// putMachine stores a machine with the next version, unless the fields that drivers report are unchanged.
func putMachine(tx *state.Tx, i *model.MachineRow) error {
	if old, ok := state.Get[model.MachineRow](tx, i.HostID); ok && hasSameStatus(old, i) {
		return nil
	}

	i.Version++
	return state.Put(tx, i)
}

func hasSameStatus(a, b *model.MachineRow) bool {
	return a.State == b.State && a.Error == b.Error && a.Reason == b.Reason && a.Gone == b.Gone &&
		a.Handle == b.Handle && a.Seeded == b.Seeded
}

// RecordProgress adds the steps that a driver has started to a machine's timeline. It does nothing if the work with
// this mark has failed or was replaced.
func RecordProgress(tx *state.Tx, machineID, mark string, steps []model.MachineEntry) error {
	w, ok := currentWork(tx, machineID, mark)
	if !ok || len(steps) == 0 {
		return nil
	}

	for _, e := range steps {
		e.MachineID = machineID
		e.Result = model.StepRunning
		e.Text = model.PlainText(e.Text)
		w.Stage = e.Step
		w.Progress = e.Text
		if e.Step == stageInstall && w.Since.IsZero() {
			w.Since = tx.Now()
		}

		if err := notify.MachineEntry(tx, w.HostID, e); err != nil {
			return err
		}
	}

	return state.Put(tx, w)
}

// RecordDriverResult stores the result of a driver call and advances the machine's work, which is its pending
// operation, such as creating or stopping it. It records a failure, moves to the next step, or finishes the work. mark
// identifies the work that the call was made for. A result for work that has failed or been replaced is ignored.
func RecordDriverResult(tx *state.Tx, machineID, mark string, result DriverResult) error {
	work, ok := currentWork(tx, machineID, mark)
	if !ok {
		return nil
	}

	if len(result.Handle) > maxHandle {
		result = DriverResult{Error: "the driver's handle of the machine is too long", Final: true}
	}

	// Another machine may have claimed the same MAC address while the driver was running.
	if err := CheckAddresses(tx, work.OrgID, machineID, result.Addresses); err != nil {
		result = DriverResult{Error: err.Error(), RetryAfter: time.Second}
	}

	// Store the properties even after a failed call.
	if machineOfWork(tx, work) != nil {
		if err := delivery.SetProperties(tx, work.HostID, instances.PropertiesFromFacts(result.Properties)); err != nil {
			return err
		}
	}

	// Read the machine only now, because SetProperties has modified it.
	machine := machineOfWork(tx, work)
	if machine != nil {
		// Handle is the driver's id for the machine. Seeded means that the driver has put an enrollment token on the
		// platform, and must remove it later.
		machine.Handle = cmp.Or(result.Handle, machine.Handle)
		machine.Seeded = machine.Seeded || result.Seeded
		if result.Addresses != nil { // they change only with the handle
			machine.Addresses = result.Addresses
		}
	}

	if result.Error != "" {
		return recordFailure(tx, work, machine, result)
	}

	return recordSuccess(tx, work, machine, result)
}

// recordSuccess moves a machine's work (its pending operation) to its next step after a successful driver call, or
// finishes it. machine is nil if a destruction has outlived it.
func recordSuccess(tx *state.Tx, work *model.MachineWork, machine *model.MachineRow, result DriverResult) error {
	switch {
	case machine == nil, work.Do == model.ActionDestroy:
		return finishDestruction(tx, work, machine)
	case work.Do == model.ActionCleanUp:
		machine.Seeded = false
		return finishWork(tx, work, machine, "")
	}

	machine.Error = ""
	booted := result.Booted || work.Installer == "done"
	switch {
	case work.Provisions() && !machine.Provisioning && result.Next != model.StepCall:
		// Enrollment clears machine.Provisioning, so the agent has enrolled before the driver returned. Nothing is left to
		// wait for, unless the driver asks to be called again (StepCall).
		return finishProvisioning(tx, work, machine)
		// The next step would be to wait for an agent, but this machine has none. It is ready if the driver says so, or if
		// the machine has already reported that it is done.
	case work.Provisions() && machine.Agentless && result.Next == model.StepEnroll && booted:
		return finishWithoutAgent(tx, work, machine)
	case result.Next != "":
		return continueWork(tx, work, machine, result.Next)
	case work.Do == model.ActionImage:
		return finishImage(tx, work, machine, result.Image)
	}

	// What remains is a power action that has finished.
	machine.State = result.State
	machine.Reason = ""
	return finishWork(tx, work, machine, string(work.Do)+" is done, it is "+string(result.State))
}

// continueWork moves a machine's work to its next step, updates the timeline, and resets the count of failed attempts.
func continueWork(tx *state.Tx, work *model.MachineWork, machine *model.MachineRow, next model.MachineStep) error {
	var err error
	switch {
	case machine.Agentless && next == model.StepEnroll && next != work.Step:
		err = beginStage(tx, work, stageFirstBoot)
	case work.Provisions() && next != model.StepCall && next != work.Step:
		err = beginStage(tx, work, string(next))
	case work.Stage == string(model.StepCheck):
		err = endStage(tx, work, model.StepDone, "")
		work.Stage = string(work.Do)
	}

	if next != model.StepCall && work.Since.IsZero() {
		work.Since = tx.Now()
	}

	// From here on, the machine has a complete disk, which a retry keeps.
	if work.Do == model.ActionCreate && next != model.StepCall && work.BuiltFrom == "" {
		work.BuiltFrom = sourceDigest(tx.Untracked(), work)
	}

	work.Step = next
	work.Error = ""
	work.Attempts = 0
	work.Next = time.Time{}
	work.Inputs = ""
	return errors.Join(err, putMachine(tx, machine), state.Put(tx, work))
}

// finishProvisioning ends the work on a machine whose agent has enrolled.
func finishProvisioning(tx *state.Tx, w *model.MachineWork, i *model.MachineRow) error {
	if err := beginStage(tx, w, string(model.StepEnroll)); err != nil {
		return err
	}

	return finishWork(tx, w, i, "")
}

// finishWork deletes work that has succeeded, and starts the cleanup if the driver needs one. If line is not empty, it
// is written to the host's log. i may be nil.
func finishWork(tx *state.Tx, w *model.MachineWork, i *model.MachineRow, line string) error {
	state.Delete[model.MachineWork](tx, w.MachineID)
	if line != "" {
		if err := notify.Host(tx, model.OtherLogOf, "", w.HostID, "machine: "+line); err != nil {
			return err
		}
	}

	if err := endStage(tx, w, model.StepDone, ""); err != nil || i == nil {
		return err
	}

	if err := putMachine(tx, i); err != nil {
		return err
	}

	return beginCleanUp(tx, i)
}

// beginCleanUp asks the driver to remove an enrolled machine's token from the platform, if the driver has put it there.
func beginCleanUp(tx *state.Tx, i *model.MachineRow) error {
	if !i.Seeded || i.Provisioning {
		return nil
	}

	h, hasHost := state.Get[model.HostRow](tx, i.HostID)
	p, hasPlatform := state.Get[model.PlatformRow](tx, i.PlatformID)
	if !hasHost || !hasPlatform {
		return nil
	}

	return beginWork(tx, h, i, p.Document.Driver.ClassName, model.MachineWork{
		Do:   model.ActionCleanUp,
		Step: model.StepCall,
	})
}

// recordFailure records that a machine's work (its pending operation) had a failed driver call or exceeded a time
// limit. The work is retried after result.RetryAfter, unless result.Final is set. In that case it is marked as failed,
// and users are notified. machine is nil if a destruction has outlived it.
func recordFailure(tx *state.Tx, work *model.MachineWork, machine *model.MachineRow, result DriverResult) error {
	work.Attempts++
	work.Error = plainLines(result.Error)
	work.Failed = result.Final

	// Inputs identifies the settings and templates that the call used, so that the work can be retried when they
	// change.
	work.Inputs = result.Inputs
	work.Next = tx.Now().Add(result.RetryAfter)
	var err error
	if result.Final {
		work.Next = time.Time{}
		work.Console = cmp.Or(consoleTail(result.Console), work.Console)
		err = errors.Join(endStage(tx, work, model.StepFailed, work.Error),
			notify.Host(tx, model.NotificationLogOf, model.NoticeError, work.HostID,
				"machine: "+string(work.Do)+" failed: "+model.PlainText(work.Error)))
	} else {
		err = retryStage(tx, work)
	}

	if err != nil {
		return err
	}

	// A failed cleanup says nothing about the machine, so it does not appear in its row.
	if machine == nil || work.Do == model.ActionCleanUp {
		return state.Put(tx, work)
	}

	machine.Error = work.Error
	machine.Gone = machine.Gone || result.Gone
	switch {
	case !result.Final: // the state stays while the work is retried
		// The machine no longer exists, was never completed, or did not start. After other failures, such as a failed stop,
		// it keeps its state, or takes the one that the driver observed.
	case result.Gone, work.Provisions() && machine.Provisioning, work.Do == model.ActionStart:
		machine.State = model.MachineError
	case result.State != "":
		machine.State = result.State
	}

	return errors.Join(putMachine(tx, machine), state.Put(tx, work))
}

// plainLines joins the lines of an error. Each line is truncated on its own, so that a long one does not hide the next.
func plainLines(text string) string {
	lines := strings.Split(text, "\n")
	for n, line := range lines {
		lines[n] = model.PlainText(line)
	}

	return model.CutText(strings.Join(lines, " "), maxWorkError)
}

// consoleTail returns the end of a machine's console output without control characters. It is short enough to fit a
// commit even after JSON escaping.
func consoleTail(text string) string {
	text = strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && !strconv.IsPrint(r) {
			return -1
		}

		return r
	}, text)

	for size := maxConsole; ; size /= 2 {
		text = strings.ToValidUTF8(text[max(len(text)-size, 0):], "")
		if quoted, _ := json.Marshal(text); len(quoted) <= maxConsole*3/2 { // a string always encodes
			return text
		}
	}
}

// finishImage records that an image was made, and creates its distribution if requested.
func finishImage(tx *state.Tx, w *model.MachineWork, i *model.MachineRow, imageID string) error {
	if w.Image.CreateDistribution {
		settings := slices.DeleteFunc(slices.Clone(w.Image.Settings), func(s model.Setting) bool { return s.Key == "image" })
		value, _ := json.Marshal(imageID) // a string always encodes
		doc := model.Distribution{
			Name:        w.Image.Name,
			Description: "made from the image " + w.Image.Name + " of " + w.Name,
			Settings:    append(settings, model.Setting{Key: "image", Value: value}),
		}

		if _, err := orchestrate.CreateDistribution(tx, w.OrgID, doc, ""); err != nil {
			return recordFailure(tx, w, i, DriverResult{
				Error: "the image was made, the distribution was not: " + err.Error(),
				Final: true,
			})
		}
	}

	return finishWork(tx, w, i, "the image "+w.Image.Name+" was made")
}
