package sites

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxNamed is how many objects an error or a list of warnings names.
const maxNamed = 5

// ResolveClaims returns the IDs of the objects and settings in claims, skipping those that don't exist. Unless
// doc.TakeOver is set, it returns a Conflict error if another site owns any of them. Call it before the site's writes.
func ResolveClaims(tx *state.Tx, orgID string, doc model.SiteWrites, claims []model.SiteClaim) ([]string, error) {
	var ids, conflicts []string
	all := state.List[model.SiteRow](tx, model.ObjectsOf(orgID))
	for _, claim := range claims {
		id, row, ok := claimedRow(tx.Untracked(), orgID, claim)
		if !ok {
			continue
		}

		ids = append(ids, id)
		i := slices.IndexFunc(all, func(site *model.SiteRow) bool { return site.Owns(id) })
		if i >= 0 && all[i].Name != doc.Site && !doc.TakeOver {
			conflicts = append(conflicts, fmt.Sprintf("site %s owns %s", all[i].Name, title(tx.Untracked(), row)))
		}
	}

	if len(conflicts) > maxNamed {
		conflicts = append(conflicts[:maxNamed], fmt.Sprintf("and %d more", len(conflicts)-maxNamed))
	}

	if len(conflicts) > 0 {
		return nil, model.Errorf(model.Conflict,
			"%s; nothing was done: remove these from site %s, or pass --take-over to make it their owner",
			strings.Join(conflicts, ", "), doc.Site)
	}

	return ids, nil
}

// CheckDestructions returns a Conflict error if a site's writes destroy a machine that the site neither owns nor has
// just claimed, or that no driver can destroy. Call it after the writes, and before Record.
func CheckDestructions(tx *state.Tx, orgID, site string, claimed []string) error {
	for _, machine := range destroyedMachines(tx) {
		host, _ := state.Get[model.HostRow](tx.Before(), machine.HostID)
		name := lookup.HostPath(tx.Before(), host)
		switch {
		case lookup.SiteOf(tx.Before(), orgID, machine.ID) != site && !slices.Contains(claimed, machine.ID):
			return model.Errorf(model.Conflict, "site %s does not own the machine of %s; nothing was done: "+
				"see muster plan, and apply again", site, name)
		case machine.PlatformID == "":
			return model.Errorf(model.Conflict, "Muster didn't create the machine of %s, so it can't destroy it; "+
				"nothing was done: run muster host retire %[1]s first", name)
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

// NewClaim returns the place of what a claim names. isNew is false if that doesn't exist, or if the site owns it
// already.
func NewClaim(r state.Reader, orgID, site string, claim model.SiteClaim) (place lookup.Place, isNew bool) {
	id, row, ok := claimedRow(r, orgID, claim)
	if !ok || lookup.SiteOf(r, orgID, id) == site {
		return place, false
	}

	place, _ = lookup.PlaceOf(row, r)
	return place, true
}

// claimedRow returns the ID and the row of what a claim names. ok is false if the organization has no such row.
func claimedRow(r state.Reader, orgID string, claim model.SiteClaim) (id string, row state.Row, ok bool) {
	if claim.Setting != "" {
		setting, ok := state.Get[model.SettingRow](r, model.SettingKey(claim.ID, claim.Setting))
		if !ok || setting.Owner.OrgID != orgID {
			return "", nil, false
		}

		return setting.ID, setting, true
	}

	if claim.Type == model.MachineClaim {
		machine, ok := state.Get[model.MachineRow](r, claim.ID)
		if !ok || machine.OrgID != orgID {
			return "", nil, false
		}

		return machine.ID, machine, true
	}

	tables := []string{claim.Type}
	if claim.Type == model.WorkflowType().Name {
		tables = []string{"orchestration", "pipeline", "job"}
	}

	for _, table := range tables {
		if row, ok = state.GetRow(r, table, claim.ID); ok {
			break
		}
	}

	if !ok {
		return "", nil, false
	}

	place, _ := lookup.PlaceOf(row, r)
	return claim.ID, row, claim.ID == orgID || place.OrgID == orgID
}

// title names an object or setting by its path below the organization, such as "roles/web/settings/port".
func title(r state.Reader, row state.Row) string {
	place, _ := lookup.PlaceOf(row, r)
	switch row.(type) {
	case *model.OrganizationRow:
		return "the organization"
	case *model.OrchestrationRow, *model.PipelineRow, *model.JobRow:
		return "workflows/" + path.Base(place.Path)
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
		edited[model.RoleRow](tx), edited[model.OrchestrationRow](tx), edited[model.PipelineRow](tx),
		edited[model.JobRow](tx)) {
		warn(row.Key(), row, "this change")
	}

	// A site owns a workflow's schedule through the orchestration or pipeline with the same name.
	for _, change := range state.Changed[model.JobRow](tx) {
		job := cmp.Or(change.Old, change.New)
		if !job.Document.RunsProcedure() {
			continue
		}

		if row, err := lookup.ByName[model.OrchestrationRow](tx.Untracked(), orgID, job.Name); err == nil {
			warn(row.ID, job, "this change")
		} else if row, err := lookup.ByName[model.PipelineRow](tx.Untracked(), orgID, job.Name); err == nil {
			warn(row.ID, job, "this change")
		}
	}

	for _, row := range slices.Concat(edited[model.OrganizationRow](tx), edited[model.HostRow](tx),
		edited[model.ContextRow](tx), edited[model.HostgroupRow](tx), edited[model.PlatformRow](tx),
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
			return site.Owns(setting.ID) && slices.Contains(site.Generated, title(r, setting))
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
