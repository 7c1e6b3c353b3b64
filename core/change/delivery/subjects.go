package delivery

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// OpenActions returns an organization's active rollouts whose action modifies the desired state of its hosts. An
// action's subjects name what it modifies, such as one setting or one label.
func OpenActions(r state.Reader, orgID string) []*model.RolloutRow {
	return slices.DeleteFunc(state.List[model.RolloutRow](r, model.ActiveRolloutsOf(orgID)),
		func(ro *model.RolloutRow) bool {
			return len(ro.Subjects) == 0
		})
}

// Supersede keeps the given rollouts from overwriting a later write on a host. A subject names something that a write
// modifies, such as one setting or one label. Each rollout that shares one of the subjects, and in which the host is
// still waiting, skips its action there. by describes the later write for the rollout's status.
func Supersede(tx *state.Tx, rollouts []*model.RolloutRow, hostID string, subjects []string, by string) error {
	for _, ro := range rollouts {
		if !slices.ContainsFunc(ro.Subjects, func(s string) bool { return slices.Contains(subjects, s) }) {
			continue
		}

		row, err := editWaitingHost(tx, ro, hostID)
		if err != nil {
			return err
		}

		switch {
		case row == nil: // the host is not waiting in this rollout
			continue
		case len(row.Changes) > 0:
			// The rollout has already queued changes for the host. With Follows set, it delivers those but skips the action.
			row.Follows = true
			err = state.Put(tx, row)
		default:
			err = agents.EndRolloutHost(tx, row, model.RolloutSkipped, by+" changed the same thing first")
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// editWaitingHost returns a modifiable copy of a host's row in a rollout if the host is waiting for its turn, and
// otherwise nil. A large rollout creates its rows gradually, so a selected host that has no row yet gets a new one.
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

// supersedeActions calls Supersede for everything that a transaction has written on any host.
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

// hostSubjects maps host ids to the subjects that a transaction has written on them.
type hostSubjects map[string][]string

// writtenSubjects returns the subjects of a transaction by host: the things that it has written, such as one setting or
// one label. It expresses each write as the action with the same effect, so that the subjects can be compared with the
// subjects of running actions.
func writtenSubjects(tx *state.Tx) hostSubjects {
	r := tx.Untracked()
	written := hostSubjects{}
	for _, c := range state.Changed[model.SettingRow](tx) {
		written.addSetting(r, cmp.Or(c.New, c.Old))
	}

	for _, c := range state.Changed[model.InstallationRow](tx) {
		written.addInstallation(r, c)
	}

	for _, c := range state.Changed[model.HostRow](tx) {
		if c.Old != nil && c.New != nil {
			written.addHost(c.Old, c.New)
		}
	}

	for _, c := range state.Changed[model.MachineRow](tx) {
		written.addMachine(c)
	}

	for _, c := range state.Changed[model.MachineWork](tx) {
		if c.New != nil {
			written.add(c.New.HostID, model.HostAction{Action: "power", Verb: string(c.New.Do)})
		}
	}

	return written
}

func (s hostSubjects) add(hostID string, action model.HostAction) {
	s[hostID] = append(s[hostID], action.Subjects()...)
}

// addSetting records a setting that belongs to a host or to one of its applications, and ignores all others.
func (s hostSubjects) addSetting(r state.Reader, setting *model.SettingRow) {
	if setting.Owner.Level == model.LevelHost {
		s.add(setting.Owner.ID, model.HostAction{Action: "set", Key: setting.Name})
	}

	if installation, ok := state.Get[model.InstallationRow](r, setting.Owner.ID); ok {
		app := lookup.ApplicationName(r, installation.AppID)
		s.add(installation.HostID, model.HostAction{Action: "set", Application: app, Key: setting.Name})
	}
}

// addInstallation records an application that was installed, uninstalled or reconfigured.
func (s hostSubjects) addInstallation(r state.Reader, c state.RowChange[model.InstallationRow]) {
	installation := cmp.Or(c.New, c.Old)
	app := lookup.ApplicationName(r, installation.AppID)
	if c.Old == nil || c.New == nil {
		s.add(installation.HostID, model.HostAction{Action: "install", Application: app})
		return
	}

	for _, service := range switchedServices(c.Old, c.New) {
		s.add(installation.HostID, model.HostAction{Action: "service", Verb: "enable", Application: app, Name: service.Name})
	}
}

// addHost records the differences in a host's environment, pause and labels.
func (s hostSubjects) addHost(old, updated *model.HostRow) {
	if old.EnvID() != updated.EnvID() {
		s.add(updated.ID, model.HostAction{Action: "move"})
	}

	if !reflect.DeepEqual(old.Pause, updated.Pause) {
		s.add(updated.ID, model.HostAction{Action: "pause"})
	}

	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(old.Labels)), maps.Keys(updated.Labels)) {
		oldValue, had := old.Labels[key]
		newValue, has := updated.Labels[key]
		if had != has || oldValue != newValue {
			s.add(updated.ID, model.HostAction{Action: "label", Labels: map[string]*string{key: nil}})
		}
	}
}

// addMachine records a machine that was created, deleted, replaced, locked or unlocked.
func (s hostSubjects) addMachine(c state.RowChange[model.MachineRow]) {
	hostID := cmp.Or(c.New, c.Old).HostID
	createdOrDeleted := c.Old == nil || c.New == nil
	if createdOrDeleted || c.Old.ID != c.New.ID {
		s.add(hostID, model.HostAction{Action: "destroy"})
	}

	if !createdOrDeleted && !reflect.DeepEqual(c.Old.Lock, c.New.Lock) {
		s.add(hostID, model.HostAction{Action: "lock"})
	}
}

// switchedServices returns the overrides of services that only one of two installations has.
func switchedServices(a, b *model.InstallationRow) []model.ServiceSwitch {
	in := func(installation *model.InstallationRow, s model.ServiceSwitch) bool {
		return slices.ContainsFunc(installation.Services, func(other model.ServiceSwitch) bool {
			return reflect.DeepEqual(s, other)
		})
	}
	return slices.DeleteFunc(slices.Concat(a.Services, b.Services), func(s model.ServiceSwitch) bool {
		return in(a, s) && in(b, s)
	})
}
