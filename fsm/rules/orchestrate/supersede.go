package orchestrate

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// OpenActions returns the active rollouts of actions that write something in the description of their hosts.
func OpenActions(r state.Reader, orgID string) []*model.RolloutRow {
	return slices.DeleteFunc(state.List[model.RolloutRow](r, model.ActiveRolloutsOf(orgID)),
		func(ro *model.RolloutRow) bool {
			return len(ro.Subjects) == 0
		})
}

// Supersede makes those of the rollouts skip a host that wait to write one of the subjects there. by names the later
// write.
func Supersede(tx *state.Tx, rollouts []*model.RolloutRow, hostID string, subjects []string, by string) error {
	for _, ro := range rollouts {
		if !slices.ContainsFunc(ro.Subjects, func(s string) bool { return slices.Contains(subjects, s) }) {
			continue
		}

		row, err := editWaitingHost(tx, ro, hostID)
		switch {
		case err != nil || row == nil:
		case len(row.Changes) > 0:
			row.Follows = true
			err = state.Put(tx, row)
		default:
			err = agents.EndRolloutHost(tx, row, model.RolloutSkipped, by+" wrote the same before its turn")
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// editWaitingHost returns the row of a host that waits for its turn in a rollout, even if it is not listed yet, or nil.
func editWaitingHost(tx *state.Tx, ro *model.RolloutRow, hostID string) (*model.RolloutHostRow, error) {
	row, listed := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(ro.Key(), hostID))
	if listed && row.State == model.RolloutPending {
		return row, nil
	}

	h, exists := state.Get[model.HostRow](tx.Untracked(), hostID)
	if listed || !exists || ro.Unlisted == 0 {
		return nil, nil
	}

	ids, err := state.DecodedContent[[]string](tx, ro.OrgID, ro.Selected)
	if err != nil {
		return nil, fmt.Errorf("read the hosts of rollout %s: %w", ro.ID, err)
	}

	if !slices.Contains(*ids, hostID) {
		return nil, nil
	}

	return NewRolloutHost(ro, h), nil
}

// supersedeActions keeps actions in waves from overwriting what a transaction has written on their waiting hosts.
func supersedeActions(tx *state.Tx, orgID string) error {
	open := OpenActions(tx.Before(), orgID)
	if len(open) == 0 {
		return nil
	}

	written := writtenSubjects(tx)
	for _, hostID := range slices.Sorted(maps.Keys(written)) {
		if err := Supersede(tx, open, hostID, written[hostID], "a later request"); err != nil {
			return err
		}
	}

	return nil
}

// writtenSubjects returns, by host, the subjects of the actions that would have written the same as a transaction.
func writtenSubjects(tx *state.Tx) map[string][]string {
	r := tx.Untracked()
	written := map[string][]string{}
	add := func(hostID string, differs bool, a model.HostAction) {
		if differs {
			written[hostID] = append(written[hostID], a.Subjects()...)
		}
	}

	for _, c := range state.Changed[model.SettingRow](tx) {
		s := cmp.Or(c.New, c.Old)
		add(s.Owner.ID, s.Owner.Level == model.LevelHost, model.HostAction{Action: "set", Key: s.Name})
		if ctx, ok := state.Get[model.ContextRow](r, s.Owner.ID); ok {
			add(ctx.HostID, true, model.HostAction{
				Action:      "set",
				Application: lookup.ApplicationName(r, ctx.AppID),
				Key:         s.Name,
			})
		}
	}

	for _, c := range state.Changed[model.ContextRow](tx) {
		ctx := cmp.Or(c.New, c.Old)
		app := lookup.ApplicationName(r, ctx.AppID)
		whole := c.Old == nil || c.New == nil
		add(ctx.HostID, whole, model.HostAction{Action: "install", Application: app})
		if !whole {
			add(ctx.HostID, true, model.HostAction{
				Action:      "configure",
				Application: app,
				Services:    switchedServices(c.Old, c.New),
			})
		}
	}

	for _, c := range state.Changed[model.HostRow](tx) {
		if c.Old == nil || c.New == nil {
			continue
		}

		add(c.New.ID, c.Old.EnvID() != c.New.EnvID(), model.HostAction{Action: "move"})
		add(c.New.ID, !reflect.DeepEqual(c.Old.Pause, c.New.Pause), model.HostAction{Action: "pause"})
		for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(c.Old.Labels)), maps.Keys(c.New.Labels)) {
			old, had := c.Old.Labels[key]
			is, has := c.New.Labels[key]
			add(c.New.ID, had != has || old != is, model.HostAction{Action: "label", Labels: map[string]*string{key: nil}})
		}
	}

	for _, c := range state.Changed[model.InstanceRow](tx) {
		hostID := cmp.Or(c.New, c.Old).HostID
		whole := c.Old == nil || c.New == nil
		add(hostID, whole || c.Old.ID != c.New.ID, model.HostAction{Action: "destroy"})
		add(hostID, !whole && !reflect.DeepEqual(c.Old.Lock, c.New.Lock), model.HostAction{Action: "lock"})
	}

	for _, c := range state.Changed[model.MachineWork](tx) {
		if c.New != nil {
			add(c.New.HostID, true, model.HostAction{Action: "power", Verb: string(c.New.Do)})
		}
	}

	return written
}

// switchedServices returns the overrides of services that only one of two contexts has.
func switchedServices(a, b *model.ContextRow) []model.ServiceSwitch {
	in := func(ctx *model.ContextRow, s model.ServiceSwitch) bool {
		return slices.ContainsFunc(ctx.Services, func(other model.ServiceSwitch) bool { return reflect.DeepEqual(s, other) })
	}
	return slices.DeleteFunc(slices.Concat(a.Services, b.Services), func(s model.ServiceSwitch) bool {
		return in(a, s) && in(b, s)
	})
}
