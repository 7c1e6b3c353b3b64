package delivery

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateMachine records a host's existing machine as running, and queues the installation of the host's applications.
func CreateMachine(tx *state.Tx, host *model.HostRow, props []model.Property) error {
	machine := &model.MachineRow{
		ID:         model.NewID(),
		OrgID:      host.OrgID,
		HostID:     host.ID,
		Version:    1,
		State:      model.MachineRunning,
		Properties: instances.MergeProperties(nil, props),
		Created:    tx.Now(),
	}

	// Store the machine as provisioning first, because a machine in that state receives no changes. Otherwise the new
	// properties and roles would queue changes of their own ahead of the installation.
	waiting := *machine
	waiting.Provisioning = true
	if err := PutProperties(tx, &waiting); err != nil {
		return err
	}

	if err := PrepareInstallation(tx, host); err != nil {
		return err
	}

	if err := state.Put(tx, machine); err != nil {
		return err
	}

	return InstallAll(tx, host.ID)
}

// PrepareInstallation brings a host up to date before InstallAll: it skips past all deferred plans, and assigns the
// roles that depend on the machine. Call it while the machine is still provisioning, so that it queues no changes.
func PrepareInstallation(tx *state.Tx, h *model.HostRow) error {
	if err := ResetPosition(tx, h); err != nil {
		return err
	}

	// The new machine's report replaces the accepted one. CheckFirstReport decides whether it may.
	state.Delete[model.FactsRow](tx, h.ID)
	return followMachine(tx, h.ID)
}

// ResetPosition puts a host whose machine receives no changes back on the released state. A new machine must not
// inherit the unreleased or canceled revisions that the host's previous machine had.
func ResetPosition(tx *state.Tx, h *model.HostRow) error {
	was, err := CurrentView(tx, h.ID)
	if _, isAhead := state.Get[model.PositionRow](tx, h.ID); err != nil || !isAhead {
		return err
	}

	state.Delete[model.PositionRow](tx, h.ID)
	_, err = derive(tx, h, &model.Delta{Roles: true}, was, revision.ViewOf(tx, h.ID))
	return err
}

// PutProperties stores a machine whose properties have changed, and plans the hosts that read them. It is a delivery of
// its own, because what a machine reports must never remove a resource.
func PutProperties(tx *state.Tx, machine *model.MachineRow) error {
	if err := Deliver(tx); err != nil {
		return err
	}

	if err := state.Put(tx, machine); err != nil {
		return err
	}

	return Deliver(tx)
}

// InstallAll forgets what was applied to a host before, and queues the installation of all its applications.
func InstallAll(tx *state.Tx, hostID string) error {
	agents.DeleteApplied(tx, hostID)
	agents.DeleteWaivers(tx, hostID, func(*model.HostResource) bool { return true })
	view, err := CurrentView(tx, hostID)
	if err != nil {
		return err
	}

	if err := generateSecrets(tx, view, &state.RowSet{}); err != nil {
		return err
	}

	// The installation supersedes whatever was planned for an earlier machine. That includes the new secrets, so they are
	// delivered to the hosts that link to them first.
	if err := Deliver(tx); err != nil {
		return err
	}

	for _, change := range unsentConfiguration(tx, hostID) {
		if err := deleteUnsent(tx, change); err != nil {
			return err
		}
	}

	host, ok := state.Get[model.HostRow](tx, hostID)
	if !ok || !HasMachine(tx, hostID) {
		return nil
	}

	return queueInstallation(tx, host)
}

// DeleteMachine makes a host forget its machine, without destroying it. It deletes the machine's row, the agent, unsent
// changes and drift records, so the host is DEFINED again. Processed changes remain. If the agent was working on a
// change, its unfinished tasks end as interrupted. It can fail with a NotFound error, or a Conflict error if the
// machine is locked or a driver is destroying it.
func DeleteMachine(tx *state.Tx, orgID, hostID string) error {
	machine, err := instances.Edit(tx, orgID, hostID)
	if err != nil {
		return err
	}

	if err := machine.Lock.CheckUnlocked("the instance"); err != nil {
		return err
	}

	// Whoever forgets a machine expects it to keep running, and whoever waits for its destruction expects it to be gone.
	if work, ok := state.Get[model.MachineWork](tx, machine.ID); ok && work.Do == model.ActionDestroy && !work.Failed {
		return model.Errorf(model.Conflict, "the machine of %s is being destroyed: wait for that, or call it off first "+
			"with muster machine forget --operation %s", work.Name, machine.ID)
	}

	if err := markLost(tx, orgID, hostID); err != nil {
		return err
	}

	for _, id := range state.Keys[model.Order](tx, model.OpenOrderOf(hostID)) {
		order, _ := state.Edit[model.Order](tx, id)
		if err := agents.CloseOrder(tx, order, model.OutcomeInterrupted,
			"interrupted: the machine was forgotten while the agent had this; whether it took effect is not known"); err != nil {
			return err
		}
	}

	for _, c := range state.List[model.Change](tx, model.OpenChangesOf(hostID)) {
		if err := deleteUnsent(tx, c); err != nil {
			return err
		}
	}

	if err := notify.AddHistory(tx, model.HistoryRecord{HostID: hostID, Kind: model.HistoryRetired}); err != nil {
		return err
	}

	counter := agents.EditCounter(tx, orgID, hostID)
	counter.Target = ""
	if err := state.Put(tx, counter); err != nil {
		return err
	}

	instances.DeleteRows(tx, hostID)
	return instances.CancelStage(tx, machine)
}

// markLost sets Lost in the turns during which a host has gone silent, before its machine is deleted. A host that has
// already failed in a rollout is not merely silent.
func markLost(tx *state.Tx, orgID, hostID string) error {
	r := tx.Untracked()
	if presence, known := lookup.PresenceOf(r, hostID); !known || presence.Up {
		return nil
	}

	for _, ro := range state.List[model.RolloutRow](r, model.ActiveRolloutsOf(orgID)) {
		if ro.Action != nil || !ro.InWaves() {
			continue
		}

		row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(ro.Key(), hostID))
		if !ok || row.State != model.RolloutRunning || len(row.FailedWith) > 0 {
			continue
		}

		row.Lost = true
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// SetProperties merges props into the properties of a host's machine, which are values that describe it, such as IP
// addresses. Delivery plans the settings that read a changed property. SetProperties also updates the roles that select
// by properties. It writes nothing if no value changes. It returns a NotFound error if the machine does not exist.
func SetProperties(tx *state.Tx, hostID string, props []model.Property) error {
	machine, ok := state.Edit[model.MachineRow](tx, hostID)
	if !ok {
		return model.Errorf(model.NotFound, "the host has no instance")
	}

	// Keep only the properties that are new or have a new value.
	props = slices.DeleteFunc(slices.Clone(props), func(p model.Property) bool {
		v, known := machine.Property(p.Key)
		return known && v == p.Value
	})

	if len(props) == 0 {
		return nil
	}

	machine.Properties = instances.MergeProperties(machine.Properties, props)
	machine.Version++
	accept := func() error {
		if err := PutProperties(tx, machine); err != nil {
			return err
		}

		return followMachine(tx, hostID)
	}

	if machine.Provisioning {
		return accept()
	}

	// Platforms learn some properties from the machine, such as its addresses, so they are no better than facts.
	return checkProperties(tx, machine, accept)
}
