package machines

import (
	"errors"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// RecordInstallerReport records that a machine's installer reports "started", "done" or "failed". A failure fails the
// provisioning and stores the end of log, in which the caller must have masked secrets. Repeated reports are ignored.
// It returns a Conflict error if the machine is not being created.
func RecordInstallerReport(tx *state.Tx, machineID, report, log string) error {
	work, machine, err := installation(tx, machineID)

	if err != nil {
		return err
	}

	// work.Installer is the last report, and work.Boots is empty unless the machine boots from the network. Such a machine
	// is served the installer until it is done, so ignore a "started" that arrives after "done". Otherwise its next boot
	// would run the installer again.
	delayed := work.Installer == "done" && report == "started" && len(work.Boots) > 0
	if work.Installer == report || delayed {
		return nil
	}

	work.Installer = report
	stage := stageInstall
	who := "the installer"

	// A machine without an agent uses the same reports to say that it is ready. Once the driver has finished creating it
	// (StepCall is over), they come from its first boot.
	if machine.Agentless && work.Step != model.StepCall {
		stage = stageFirstBoot
		who = "the first boot"
	}

	if err := notify.MachineNote(tx, machine, stage, who+" reports: "+report); err != nil {
		return err
	}

	// Any report means that the installer is no longer waiting for an answer to a question.
	wasAsking := endQuestion(work)
	if report == "failed" {
		return recordFailure(tx, work, machine, DriverResult{Error: who + " has failed", Final: true, Console: log})
	}

	// The work may have timed out while the installer kept going. Resume it, so that the installed system is started.
	if work.Failed && (wasAsking || report == "done") {
		return restartWork(tx, work)
	}

	// The work is at its last step, which normally waits for the agent. Without an agent, this report ends the wait.
	if report == "done" && machine.Agentless && work.Step == model.StepEnroll {
		return finishWithoutAgent(tx, work, machine)
	}

	return state.Put(tx, work)
}

// RecordInstallerDownload records that a machine's installer has reached the node and downloaded a file.
func RecordInstallerDownload(tx *state.Tx, machineID string) error {
	work, ok := state.Edit[model.MachineWork](tx, machineID)
	if !ok || work.Fetched {
		return nil
	}

	work.Fetched = true
	return state.Put(tx, work)
}

// RecordInstallerStep adds the installer's current step to the timeline. Progress means that any open question was
// answered, so work that failed because of the question is resumed. It returns a Conflict error if the machine is not
// being created.
func RecordInstallerStep(tx *state.Tx, machineID, step string) error {
	w, i, err := installation(tx, machineID)
	if err != nil {
		return err
	}

	if err := notify.MachineNote(tx, i, stageInstall, "the installer is at step "+model.PlainText(step)); err != nil ||
		!endQuestion(w) {
		return err
	}

	if w.Failed {
		return restartWork(tx, w)
	}

	return state.Put(tx, w)
}

// RecordInstallerQuestion records that an installer waits for an answer, with the end of its log. The caller has masked
// the secrets of both. It returns a Conflict error if the machine is not being created.
func RecordInstallerQuestion(tx *state.Tx, machineID, question, log string) error {
	w, i, err := installation(tx, machineID)
	question = model.PlainText(question)
	if err != nil || (w.Failed && w.Question == "") || w.Question == question {
		return err
	}

	w.Question = question
	w.Asked = tx.Now()
	w.Console = consoleTail(log)
	warning := model.MachineEntry{
		MachineID: i.ID,
		Step:      stageInstall,
		Result:    model.StepWarning,
		Text:      model.WaitsAtQuestion + question,
	}

	return errors.Join(notify.MachineEntry(tx, i.HostID, warning), state.Put(tx, w))
}

// endQuestion clears the installer's open question, and reports whether there was one. The caller stores w.
func endQuestion(w *model.MachineWork) bool {
	if w.Question == "" {
		return false
	}

	w.Question = ""
	w.Asked = time.Time{}
	w.Console = ""
	return true
}

// installation returns modifiable copies of a machine and of the work that creates it. It returns a Conflict error if
// the machine is not being created.
func installation(tx *state.Tx, machineID string) (*model.MachineWork, *model.MachineRow, error) {
	if w, ok := state.Edit[model.MachineWork](tx, machineID); ok && w.Do == model.ActionCreate {
		if i, ok := state.Edit[model.MachineRow](tx, w.HostID); ok {
			return w, i, nil
		}
	}

	return nil, nil, model.Errorf(model.Conflict, "the machine is not being installed")
}
