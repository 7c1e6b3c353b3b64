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

// createInstance creates a running instance for a host whose machine already exists, and queues the installation of the
// host's applications.
func createInstance(tx *state.Tx, h *model.HostRow, props []model.Property) error {
	i := &model.InstanceRow{
		ID:         model.NewID(),
		OrgID:      h.OrgID,
		HostID:     h.ID,
		Version:    1,
		State:      model.InstanceRunning,
		Properties: instances.MergeProperties(nil, props),
		Created:    tx.Now(),
	}

	// Store the instance as provisioning first. Otherwise the new properties and roles would queue changes of their own
	// ahead of the installation.
	waiting := *i
	waiting.Provisioning = true
	if err := WithProperties(tx, h, nil, i.Properties, func() error { return state.Put(tx, &waiting) }); err != nil {
		return err
	}

	if err := PrepareInstallation(tx, h); err != nil {
		return err
	}

	if err := state.Put(tx, i); err != nil {
		return err
	}

	return InstallAll(tx, h.ID)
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
// a change, its unfinished tasks end as interrupted. Errors: NotFound, Conflict (the instance is locked).
func DeleteInstance(tx *state.Tx, orgID, hostID string) error {
	i, err := instances.Edit(tx, orgID, hostID)
	if err != nil {
		return err
	}

	if err := i.Lock.CheckUnlocked("the instance"); err != nil {
		return err
	}

	for _, id := range state.Keys[model.Order](tx, model.OpenOrderOf(hostID)) {
		o, _ := state.Edit[model.Order](tx, id)
		if err := agents.CloseOrder(tx, o,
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

	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	// Other hosts may link to settings that read this machine's properties, so their handlers have to run.
	return WithProperties(tx, h, i.Properties, nil, func() error {
		instances.DeleteRows(tx, hostID)
		return instances.CancelStage(tx, i)
	})
}

// SetProperties merges props into the properties of a host's instance. It runs the handlers of settings that read a
// changed property, and updates roles that select by properties. It writes nothing if no value changes. Error: NotFound
// (the instance).
func SetProperties(tx *state.Tx, hostID string, props []model.Property) error {
	i, ok := state.Edit[model.InstanceRow](tx, hostID)
	if !ok {
		return model.Errorf(model.NotFound, "the host has no instance")
	}

	props = slices.DeleteFunc(slices.Clone(props), func(p model.Property) bool {
		v, known := i.Property(p.Key)
		return known && v == p.Value
	})

	if len(props) == 0 {
		return nil
	}

	h, err := lookup.ByID[model.HostRow](tx, i.OrgID, hostID)
	if err != nil {
		return err
	}

	all := instances.MergeProperties(i.Properties, props)
	err = WithProperties(tx, h, i.Properties, all, func() error {
		i.Properties = all
		i.Version++
		return state.Put(tx, i)
	})
	if err != nil {
		return err
	}

	return followMachine(tx, h)
}
