package machines

import (
	"slices"

	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// stageFirstBoot is the timeline stage in which an agentless machine has yet to report that it is done.
const stageFirstBoot = "first boot"

// checkCanReport returns Conflict if the distribution of an agentless host has no file from which its machine could
// report done.
func checkCanReport(r state.Reader, h *model.HostRow) error {
	_, d, err := lookup.DistributionOf(r, h.OrgID, h.ID)
	if err != nil {
		return err
	}

	fromImage := instances.DistributionSetting(r, h, model.FlavorImage) != nil
	if slices.ContainsFunc(*d.FileList(), func(f model.File) bool { return !fromImage || f.Name == "user-data" }) {
		return nil
	}

	return model.Errorf(model.Conflict,
		"a machine without an agent is ready when it reports done, but distribution %q has no file that does so: "+
			"create it with a flavor, such as cloud-init or windows, or add a file named user-data", d.Name)
}

// finishWithoutAgent ends the provisioning of an agentless machine, which runs and has reported done.
func finishWithoutAgent(tx *state.Tx, w *model.MachineWork, i *model.MachineRow) error {
	if err := markProvisioned(tx, i); err != nil {
		return err
	}

	if err := notify.Host(tx, model.OtherLogOf, model.NoticeProvisioned, i.HostID,
		"provisioned: the machine runs, without an agent"); err != nil {
		return err
	}

	return finishWork(tx, w, i, "")
}
