package machines

import (
	"encoding/hex"
	"errors"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// AddsProperties reports whether recording the status would change the properties of a machine.
func (s MachineStatus) AddsProperties(i *model.MachineRow) bool {
	return slices.ContainsFunc(instances.PropertiesFromFacts(s.Properties), func(p model.Property) bool {
		value, _ := i.Property(p.Key)
		return value != p.Value
	})
}

// RecordMachineStatus stores a status that a driver observed while no operation was running on the machine, for example
// because someone stopped the machine on the platform. seen is the machine's row as it was before the driver was asked.
// It returns a Conflict error if the machine's row has changed or work has started in the meantime, because the status
// may then be stale.
func RecordMachineStatus(tx *state.Tx, seen *model.MachineRow, status MachineStatus) error {
	machine, ok := state.Edit[model.MachineRow](tx, seen.HostID)
	if !ok || machine.ID != seen.ID {
		return nil
	}

	work, hasWork := state.Get[model.MachineWork](tx, machine.ID)
	switch {
	// Work (an operation of the driver) blocks unless it has failed or is only a cleanup. So the next two cases concern a
	// failed provisioning and a failed start.
	case machine.Version != seen.Version || (hasWork && work.Blocks()):
		return model.Errorf(model.Conflict, "the instance has changed")
	case hasWork && work.Provisions() && machine.Provisioning && (!status.Gone || work.Since.IsZero()):
		// Keep showing the provisioning error, unless the machine was started (work.Since is set) and has since been deleted.
		// A machine that was never started may be missing simply because it was never created.
		return nil
	case hasWork && work.Do == model.ActionStart && status.State == model.MachineStopped:
		return nil // the row keeps saying why it did not start
	case machine.State == status.State && machine.Gone == status.Gone:
		return delivery.SetProperties(tx, machine.HostID, instances.PropertiesFromFacts(status.Properties))
	}

	machine.State = status.State
	machine.Gone = status.Gone
	machine.Error = ""
	machine.Reason = ""
	text := "the platform reports that the machine is " + string(status.State)
	log := model.OtherLogOf
	notice := model.NoticeExecute
	if status.Gone {
		machine.Error = DeletedOnPlatform
		text = DeletedOnPlatform
		log = model.NotificationLogOf
		notice = model.NoticeError
	} else if status.Reason != "" && status.State != model.MachineRunning {
		machine.Reason = model.PlainText(status.Reason)
		text += ": " + machine.Reason
	}

	return errors.Join(putMachine(tx, machine),
		delivery.SetProperties(tx, machine.HostID, instances.PropertiesFromFacts(status.Properties)),
		notify.MachineNote(tx, machine, "platform", text), notify.Host(tx, log, notice, machine.HostID, text))
}

// AdoptMachine attaches an orphan to a host. An orphan is a machine that Muster created on a platform, but that no host
// has any more. The caller sets the orphan's ID, PlatformID, Handle and State. Unless the host is agentless, it is
// PROVISIONING until the machine's agent enrolls again. It can fail with a NotFound error, or a Conflict error if the
// host or the machine is taken, or their platforms differ.
func AdoptMachine(tx *state.Tx, orgID, hostID string, orphan model.MachineRow) error {
	host, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if _, ok := state.Get[model.MachineRow](tx, hostID); ok {
		return errHasMachine(host)
	}

	if _, p, err := lookup.PlatformOf(tx, orgID, hostID); err != nil || p.ID != orphan.PlatformID {
		return model.Errorf(model.Conflict, "host %q is not on the machine's platform", host.Name)
	}

	// The id comes from a hypervisor that the tenant may control. All organizations share one namespace of machine ids,
	// so make sure that this one is well formed and unused.
	_, hasWork := state.Get[model.MachineWork](tx, orphan.ID)
	taken := hasWork || state.Any[model.MachineRow](tx, model.MachineWithID(orphan.ID))
	if id, err := hex.DecodeString(orphan.ID); err != nil || len(id) != 16 || taken || len(orphan.Handle) > maxHandle {
		return model.Errorf(model.Conflict, "the machine is not an orphan of this organization")
	}

	machine := &orphan
	if machine.Agentless, err = instances.CheckAgentSetting(tx, host); err != nil {
		return err
	}

	machine.OrgID = orgID
	machine.HostID = hostID
	machine.Version = 1
	machine.Created = tx.Now()
	machine.Provisioning = !machine.Agentless
	if err := state.Put(tx, machine); err != nil {
		return err
	}

	if machine.Provisioning {
		if _, err := ensureMachineToken(tx, machine); err != nil {
			return err
		}
	}

	return notify.MachineNote(tx, machine, "adopt", "the machine was adopted"+notify.AskedBy(tx))
}
