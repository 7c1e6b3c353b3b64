package orchestrate

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/state"
)

// RecordInstallerReport records that the installer on a machine has "started", is "done" or has "failed". A failure fails
// the job, which keeps the end of log; the caller has masked its secrets. Error: Conflict (the machine is not being created).
func RecordInstallerReport(tx *state.Tx, instanceID, report, log string) error {
	w, ok := state.Edit[model.MachineWork](tx, instanceID)
	if !ok || w.Do != model.ActionCreate {
		return model.Errorf(model.Conflict, "the machine is not being installed")
	}
	i, ok := state.Edit[model.InstanceRow](tx, w.HostID)
	if !ok || w.Installer == report {
		return nil
	}
	w.Installer = report
	if err := notify.MachineNote(tx, i, stageInstall, "the installer reports: "+report); err != nil {
		return err
	}
	if report == "failed" {
		return recordFailure(tx, w, i, DriverResult{Error: "the installer has failed", Final: true, Console: log})
	}
	if report == "done" && w.Failed { // after the time limit: the installed system has yet to be started
		return restartWork(tx, w)
	}
	return state.Put(tx, w)
}
