package machines

import (
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// WorkOn returns the open or failed work on a host's present machine.
func WorkOn(r state.Reader, hostID string) (*model.MachineWork, bool) {
	machine, ok := state.Get[model.MachineRow](r, hostID)
	if !ok {
		return nil, false
	}

	return state.Get[model.MachineWork](r, machine.ID)
}

// NeverEnrolled reports whether Muster has created a host's machine, and knows that its agent has never enrolled. It
// can't know that about a machine in a restored backup.
func NeverEnrolled(r state.Reader, hostID string) bool {
	machine, ok := state.Get[model.MachineRow](r, hostID)
	if !ok || !machine.Provisioning || machine.Gone {
		return false
	}

	work, ok := state.Get[model.MachineWork](r, machine.ID)
	return ok && work.Do == model.ActionCreate && work.Class != model.FreeDriver && work.Epoch == r.Epoch()
}

// IsOutdated reports whether a machine that has never enrolled was built from another image or installer than its host
// has now. A retry doesn't help then, because it keeps the disk.
func IsOutdated(r state.Reader, hostID string) bool {
	work, _ := WorkOn(r, hostID)
	return NeverEnrolled(r, hostID) && work.BuiltFrom != "" && work.BuiltFrom != sourceDigest(r, work)
}

// sourceDigest identifies what a new machine's disk would be built from. Most of a host's settings have nothing to do
// with its disk, and may well change while it boots.
func sourceDigest(r state.Reader, work *model.MachineWork) string {
	view := revision.ViewOf(r, work.HostID)
	attachment, distribution, err := lookup.DistributionOf(view, work.OrgID, work.HostID)
	if err != nil {
		return ""
	}

	sources := map[string]string{}
	for _, key := range []string{model.FlavorImage, model.FlavorKernel, model.FlavorInitrd, model.FlavorMirror} {
		setting, _ := resolve.KeyForDriver(view, lookup.OwnerOf(attachment), key)
		sources[key] = string(setting.Value)
	}

	for name, file := range distribution.Files {
		sources["files/"+name] = file.Content
	}

	return state.Digest(model.ToJSON(sources))
}

// FreeHost takes a machine away from its host after Destroy, so that the same transaction can provision the host again.
// The destruction continues without the machine's row, and the new machine waits for it.
func FreeHost(tx *state.Tx, orgID, hostID string) error {
	machine, ok := state.Get[model.MachineRow](tx, hostID)
	if !ok {
		return nil
	}

	work, err := machineWork(tx, orgID, machine.ID)
	if err != nil {
		return err
	}

	// DeleteMachine refuses a machine that is being destroyed.
	state.Delete[model.MachineWork](tx, machine.ID)
	if err := delivery.DeleteMachine(tx, orgID, hostID); err != nil {
		return err
	}

	work.Handle = machine.Handle
	work.Properties = machine.Properties
	if err := beginStage(tx, work, firstStage(work)); err != nil {
		return err
	}

	return state.Put(tx, work)
}

// IsRebuilt reports whether a transaction destroys a host's machine and creates another one.
func IsRebuilt(tx *state.Tx, hostID string) bool {
	old, hadMachine := state.Get[model.MachineRow](tx.Before(), hostID)
	machine, hasMachine := state.Get[model.MachineRow](tx, hostID)
	return hadMachine && hasMachine && old.ID != machine.ID && IsBeingDestroyed(tx, old.ID)
}
