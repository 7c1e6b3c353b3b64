package machines

import (
	"encoding/hex"
	"errors"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// AddsProperties reports whether recording the status would change the properties of an instance.
func (s MachineStatus) AddsProperties(i *model.InstanceRow) bool {
	return slices.ContainsFunc(instances.PropertiesFromFacts(s.Properties), func(p model.Property) bool {
		value, _ := i.Property(p.Key)
		return value != p.Value
	})
}

// RecordMachineStatus stores a status that a driver observed outside of any work, for example because someone stopped
// the machine on the platform. seen is the instance as it was before the driver was asked. Error: Conflict (the
// instance has changed or work has started since then, so the status may be stale).
func RecordMachineStatus(tx *state.Tx, seen *model.InstanceRow, s MachineStatus) error {
	i, ok := state.Edit[model.InstanceRow](tx, seen.HostID)
	if !ok || i.ID != seen.ID {
		return nil
	}

	w, hasWork := state.Get[model.MachineWork](tx, i.ID)
	switch {
	case i.Version != seen.Version || (hasWork && w.Blocks()):
		return model.Errorf(model.Conflict, "the instance has changed")
	case hasWork && w.Provisions() && i.Provisioning && (!s.Gone || w.Since.IsZero()):
		return nil // the failure stays, and a machine that was never started was not deleted
	case hasWork && w.Do == model.ActionStart && s.State == model.InstanceStopped:
		return nil // the instance keeps saying why it did not start
	case i.State == s.State && i.Gone == s.Gone:
		return orchestrate.SetProperties(tx, i.HostID, instances.PropertiesFromFacts(s.Properties))
	}

	i.State = s.State
	i.Gone = s.Gone
	i.Error = ""
	i.Reason = ""
	text := "the platform reports that the machine is " + string(s.State)
	log := model.OtherLogOf
	notice := model.NoticeExecute
	if s.Gone {
		i.Error = DeletedOnPlatform
		text = DeletedOnPlatform
		log = model.NotificationLogOf
		notice = model.NoticeError
	} else if s.Reason != "" && s.State != model.InstanceRunning {
		i.Reason = model.PlainText(s.Reason)
		text += ": " + i.Reason
	}

	return errors.Join(putInstance(tx, i),
		orchestrate.SetProperties(tx, i.HostID, instances.PropertiesFromFacts(s.Properties)),
		notify.MachineNote(tx, i, "platform", text), notify.Host(tx, log, notice, i.HostID, text))
}

// AdoptMachine attaches an orphan to a host. An orphan is a machine that Muster created on a platform, but that no host
// has any more. The caller sets its ID, PlatformID, Handle and State. Unless the host is agentless, it is PROVISIONING
// until the machine's agent enrolls again. Errors: NotFound, Conflict (the host or the machine is taken, or their
// platforms differ).
func AdoptMachine(tx *state.Tx, orgID, hostID string, orphan model.InstanceRow) error {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if _, ok := state.Get[model.InstanceRow](tx, hostID); ok {
		return errHasInstance(h)
	}

	if _, p, err := lookup.PlatformOf(tx, orgID, hostID); err != nil || p.ID != orphan.PlatformID {
		return model.Errorf(model.Conflict, "host %q is not on the machine's platform", h.Name)
	}

	// The id comes from a hypervisor that the tenant may control. All organizations share one namespace of instance ids,
	// so make sure that this one is well formed and unused.
	_, hasWork := state.Get[model.MachineWork](tx, orphan.ID)
	taken := hasWork || len(state.Keys[model.InstanceRow](tx, model.InstanceWithID(orphan.ID))) > 0
	if id, err := hex.DecodeString(orphan.ID); err != nil || len(id) != 16 || taken || len(orphan.Handle) > maxHandle {
		return model.Errorf(model.Conflict, "the machine is not an orphan of this organization")
	}

	i := &orphan
	if i.Agentless, err = instances.CheckAgentSetting(tx, h); err != nil {
		return err
	}

	i.OrgID = orgID
	i.HostID = hostID
	i.Version = 1
	i.Created = tx.Now()
	i.Provisioning = !i.Agentless
	if err := state.Put(tx, i); err != nil {
		return err
	}

	if i.Provisioning {
		if _, err := ensureMachineToken(tx, i); err != nil {
			return err
		}
	}

	return notify.MachineNote(tx, i, "adopt", "the machine was adopted"+orchestrate.AskedBy(tx))
}
