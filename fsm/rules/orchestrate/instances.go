package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// createInstance creates a running instance (the record of a machine) for a host whose machine already exists, and
// queues the installation of the host's applications.
func createInstance(tx *state.Tx, host *model.HostRow, props []model.Property) error {
	instance := &model.InstanceRow{
		ID:         model.NewID(),
		OrgID:      host.OrgID,
		HostID:     host.ID,
		Version:    1,
		State:      model.InstanceRunning,
		Properties: instances.MergeProperties(nil, props),
		Created:    tx.Now(),
	}

	// Store the instance as provisioning first, because a machine in that state receives no changes. Otherwise the new
	// properties and roles would queue changes of their own ahead of the installation. WithProperties runs the write, and
	// then updates whatever reads the properties, which go from none (nil) to instance.Properties.
	waiting := *instance
	waiting.Provisioning = true
	if err := WithProperties(tx, host, nil, instance.Properties, func() error {
		return state.Put(tx, &waiting)
	}); err != nil {
		return err
	}

	if err := PrepareInstallation(tx, host); err != nil {
		return err
	}

	if err := state.Put(tx, instance); err != nil {
		return err
	}

	return InstallAll(tx, host.ID)
}

// PrepareInstallation brings a host up to date before InstallAll: it skips past all deferred plans, and assigns the
// roles that depend on the machine. Call it while the instance is still provisioning, so that it queues no changes.
func PrepareInstallation(tx *state.Tx, h *model.HostRow) error {
	if err := CatchUp(tx, h.ID); err != nil {
		return err
	}

	return followMachine(tx, h)
}

// InstallAll forgets what was applied to a host before, and queues the installation of all its applications.
func InstallAll(tx *state.Tx, hostID string) error {
	agents.DeleteApplied(tx, hostID)
	agents.DeleteAnswers(tx, hostID, func(*model.HostResource) bool { return true })
	contexts := plan.ContextsByPosition(tx, hostID)
	return withGenerated(tx, contexts, func() error {
		for _, ctx := range contexts {
			if _, err := QueueChange(tx, hostID, plan.Install(tx, ctx)); err != nil {
				return err
			}
		}

		return nil
	})
}

// DeleteInstance makes a host forget its machine, without destroying the machine. It deletes the instance, the agent,
// unsent changes and drift records, so the host is DEFINED again. Processed changes remain. If the agent was working on
// a change, its unfinished tasks end as interrupted. It can fail with a NotFound error, or a Conflict error if the
// instance is locked.
func DeleteInstance(tx *state.Tx, orgID, hostID string) error {
	instance, err := instances.Edit(tx, orgID, hostID)
	if err != nil {
		return err
	}

	if err := instance.Lock.CheckUnlocked("the instance"); err != nil {
		return err
	}

	// An order is a change on its way to the agent. Passing true marks its unfinished tasks as interrupted.
	for _, id := range state.Keys[model.Order](tx, model.OpenOrderOf(hostID)) {
		order, _ := state.Edit[model.Order](tx, id)
		if err := agents.CloseOrder(tx, order,
			"interrupted: the instance was forgotten while the agent had this; whether it took effect is not known",
			true); err != nil {
			return err
		}
	}

	for _, c := range state.List[model.Change](tx, model.OpenChangesOf(hostID)) {
		if err := deleteUnsent(tx, c); err != nil {
			return err
		}
	}

	host, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	// Other hosts may link to settings that read this machine's properties, so their handlers have to run.
	return WithProperties(tx, host, instance.Properties, nil, func() error {
		instances.DeleteRows(tx, hostID)
		return instances.CancelStage(tx, instance)
	})
}

// SetProperties merges props into the properties of a host's instance, which are values that describe its machine, such
// as IP addresses. It runs the handlers of settings that read a changed property, and updates roles that select by
// properties. It writes nothing if no value changes. It returns a NotFound error if the instance does not exist.
func SetProperties(tx *state.Tx, hostID string, props []model.Property) error {
	instance, ok := state.Edit[model.InstanceRow](tx, hostID)
	if !ok {
		return model.Errorf(model.NotFound, "the host has no instance")
	}

	// Keep only the properties that are new or have a new value.
	props = slices.DeleteFunc(slices.Clone(props), func(p model.Property) bool {
		v, known := instance.Property(p.Key)
		return known && v == p.Value
	})

	if len(props) == 0 {
		return nil
	}

	host, err := lookup.ByID[model.HostRow](tx, instance.OrgID, hostID)
	if err != nil {
		return err
	}

	merged := instances.MergeProperties(instance.Properties, props)
	err = WithProperties(tx, host, instance.Properties, merged, func() error {
		instance.Properties = merged
		instance.Version++
		return state.Put(tx, instance)
	})
	if err != nil {
		return err
	}

	return followMachine(tx, host)
}
