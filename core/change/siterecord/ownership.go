package siterecord

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxNamed is how many objects a list of warnings names.
const maxNamed = 5

// CheckDestructions returns a Conflict error if a site's writes destroy a machine that no driver can destroy.
func CheckDestructions(tx *state.Tx) error {
	for _, machine := range destroyedMachines(tx) {
		if machine.PlatformID == "" {
			host, _ := state.Get[model.HostRow](tx.Before(), machine.HostID)
			return model.Errorf(model.Conflict, "Muster didn't create the machine of %s, so it can't destroy it; "+
				"nothing was done: run muster host retire %[1]s first", lookup.HostPath(tx.Before(), host))
		}
	}

	return nil
}

// destroyedMachines returns the earlier versions of the machines that a transaction deletes or starts to destroy.
func destroyedMachines(tx *state.Tx) (destroyed []*model.MachineRow) {
	for _, change := range state.Changed[model.MachineRow](tx) {
		if change.New == nil && change.Old != nil {
			destroyed = append(destroyed, change.Old)
		}
	}

	for _, change := range state.Changed[model.MachineWork](tx) {
		if work := change.New; work != nil && work.Do == model.ActionDestroy {
			if machine, ok := state.Get[model.MachineRow](tx.Before(), work.HostID); ok {
				destroyed = append(destroyed, machine)
			}
		}
	}

	return destroyed
}

// title names an object or setting by its path below the organization, such as "roles/web/settings/port".
func title(r state.Reader, row state.Row) string {
	place, _ := lookup.PlaceOf(row, r)
	if _, ok := row.(*model.OrganizationRow); ok {
		return "the organization"
	}

	return place.Path
}

// EditWarnings returns a warning for each of the first few objects and settings that a site owns and that the
// transaction has changed or deleted. It only considers the settings of the owners for which isTarget returns true,
// because other settings change only as a side effect, as a list of hosts does.
func EditWarnings(tx *state.Tx, orgID string, isTarget func(model.Owner) bool) (warnings []string) {
	if !state.Any[model.SiteRow](tx.Untracked(), model.ObjectsOf(orgID)) {
		return nil
	}

	warn := func(id string, row state.Row, undone string) {
		site := lookup.SiteOf(tx, orgID, id)
		if site == "" || len(warnings) == maxNamed {
			return
		}

		warning := fmt.Sprintf("site %s owns %s, and its next apply will undo %s: edit the site instead",
			site, title(tx.Before(), row), undone)
		if !slices.Contains(warnings, warning) {
			warnings = append(warnings, warning)
		}
	}

	// A site describes these types completely.
	for _, row := range slices.Concat(edited[model.ApplicationRow](tx), edited[model.EnvironmentRow](tx),
		edited[model.RoleRow](tx), edited[model.WorkflowRow](tx)) {
		warn(row.Key(), row, "this change")
	}

	for _, row := range slices.Concat(edited[model.OrganizationRow](tx), edited[model.HostRow](tx),
		edited[model.InstallationRow](tx), edited[model.HostgroupRow](tx), edited[model.PlatformRow](tx),
		edited[model.DistributionRow](tx), edited[model.WebhookRow](tx),
		edited[model.NotificationRow](tx)) {
		warn(row.Key(), row, "changes to what the site declares")
	}

	for _, machine := range destroyedMachines(tx) {
		warn(machine.ID, machine, "this change")
	}

	for _, change := range state.Changed[model.SettingRow](tx) {
		if setting := change.Old; setting != nil && isTarget(setting.Owner) && !survivesApply(tx, change.New) {
			warn(setting.ID, setting, "this change")
		}
	}

	return warnings
}

// survivesApply reports whether a setting is a secret that its site declares with generate. An apply generates such a
// secret only once, and keeps any later value. setting is nil if it was deleted.
func survivesApply(tx *state.Tx, setting *model.SettingRow) bool {
	if setting == nil || setting.Link+setting.Property+setting.Hosts+setting.Sealed != "" {
		return false
	}

	r := tx.Untracked()
	return model.ParseSecrecy(setting.Schema).Whole() && slices.ContainsFunc(
		state.List[model.SiteRow](r, model.ObjectsOf(setting.Owner.OrgID)), func(site *model.SiteRow) bool {
			return site.Owns(setting.ID) && slices.Contains(site.Generated, setting.ID)
		})
}

// OwnedHosts returns the hosts that a site owns.
func OwnedHosts(r state.Reader, orgID string, hosts []*model.HostRow) (owned []*model.HostRow) {
	all := state.List[model.SiteRow](r, model.ObjectsOf(orgID))
	for _, host := range hosts {
		if slices.ContainsFunc(all, func(site *model.SiteRow) bool { return site.Owns(host.ID) }) {
			owned = append(owned, host)
		}
	}

	return owned
}

// edited returns the earlier versions of the rows of a table that the transaction has changed or deleted.
func edited[T any, P interface {
	*T
	state.Row
}](tx *state.Tx) (rows []state.Row) {
	for _, change := range state.Changed[T, P](tx) {
		if change.Old != nil {
			rows = append(rows, P(change.Old))
		}
	}

	return rows
}
