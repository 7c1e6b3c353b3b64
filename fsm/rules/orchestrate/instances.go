package orchestrate

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// createInstance creates the running instance of a host and queues the installation of its applications.
func createInstance(tx *state.Tx, h *model.HostRow, props []model.Property) error {
	i := &model.InstanceRow{
		ID:         model.NewID(),
		OrgID:      h.OrgID,
		HostID:     h.ID,
		Version:    1,
		State:      model.InstanceRunning,
		Properties: sortedProperties(nil, props),
		Created:    tx.Now(),
	}

	waiting := *i
	waiting.Provisioning = true // so that nothing is queued before the installation
	if err := withProperties(tx, h, nil, i.Properties, func() error { return state.Put(tx, &waiting) }); err != nil {
		return err
	}

	if err := prepareInstallation(tx, h); err != nil {
		return err
	}

	if err := state.Put(tx, i); err != nil {
		return err
	}

	return installAll(tx, h.ID)
}

// prepareInstallation gives a host whose machine gets no changes yet its roles, and records that no earlier write
// concerns it.
func prepareInstallation(tx *state.Tx, h *model.HostRow) error {
	if err := CatchUp(tx, h.ID); err != nil {
		return err
	}

	return followMachine(tx, h)
}

// installAll queues the installation of all applications of a host.
func installAll(tx *state.Tx, hostID string) error {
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

// sortedProperties merges two lists by key; more takes precedence.
func sortedProperties(props, more []model.Property) []model.Property {
	out := slices.Clone(props)
	for _, p := range more {
		if i := slices.IndexFunc(out, func(o model.Property) bool { return o.Key == p.Key }); i >= 0 {
			out[i] = p
		} else {
			out = append(out, p)
		}
	}

	slices.SortFunc(out, func(a, b model.Property) int { return cmp.Compare(a.Key, b.Key) })
	return out
}

// instanceFor returns an instance for a change. Error: NotFound (the host, the instance).
func instanceFor(tx *state.Tx, orgID, hostID string) (*model.InstanceRow, error) {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	i, ok := state.Edit[model.InstanceRow](tx, hostID)
	if !ok {
		return nil, document.NoInstance(model.NotFound, h)
	}

	return i, nil
}

// LockInstance locks an instance against deletion, or unlocks it. Error: NotFound.
func LockInstance(tx *state.Tx, orgID, hostID string, locked bool) error {
	i, err := instanceFor(tx, orgID, hostID)
	if err != nil {
		return err
	}

	i.Lock = model.NewLock(locked, tx.Actor(), tx.Now())
	i.Version++
	return state.Put(tx, i)
}

// DeleteInstance deletes the instance of a host with its agent, the changes that were not begun and the compliance
// errors, but not the machine. The host is DEFINED again. Processed changes stay readable. If the agent had a change,
// its unfinished tasks end as interrupted. Errors: NotFound, Conflict (it is locked).
func DeleteInstance(tx *state.Tx, orgID, hostID string) error {
	i, err := instanceFor(tx, orgID, hostID)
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

	return withProperties(tx, h, i.Properties, nil, func() error {
		deleteInstanceRows(tx, hostID)
		return cancelStage(tx, i)
	})
}

// deleteInstanceRows deletes the instance of a host and everything that belongs to it.
func deleteInstanceRows(tx *state.Tx, hostID string) {
	deleteAgent(tx, hostID)
	deleteMachineWork(tx, hostID)
	agents.DeleteApplied(tx, hostID)
	for _, k := range state.Keys[model.ComplianceRow](tx, model.ComplianceOf(hostID)) {
		state.Delete[model.ComplianceRow](tx, k)
	}

	for _, k := range state.Keys[model.DocumentRow](tx, model.ObjectsOf(hostID)) {
		state.Delete[model.DocumentRow](tx, k)
	}

	state.Delete[model.InstanceRow](tx, hostID)
}

// SetProperties merges facts into the properties of a machine; handlers run for property settings whose value changes.
// It writes nothing if all are known already. Error: NotFound (the instance).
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

	all := sortedProperties(i.Properties, props)
	err = withProperties(tx, h, i.Properties, all, func() error {
		i.Properties = all
		i.Version++
		return state.Put(tx, i)
	})
	if err != nil {
		return err
	}

	return followMachine(tx, h)
}
