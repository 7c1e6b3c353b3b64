package gate

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A request that installs an application or widens a role releases content that the request itself doesn't contain.
// That content doesn't reach the gated hosts yet, so its author could still edit it after the review, in ways that no
// plan shows. An approval therefore covers the content as it was when the request was stored.

// assignment is an existing application or role setting that a transaction may assign to more hosts.
type assignment struct {
	row  state.Row
	from state.Reader // the version of the state that the row belongs to
}

// assignedContent returns the sorted digests of a transaction's assignments.
func assignedContent(tx *state.Tx) (digests []string) {
	for _, assigned := range assignmentsOf(tx) {
		digests = append(digests, revision.DigestOf(assigned.from, assigned.row))
	}

	return model.Union(digests)
}

// IntroducedApplications returns the existing applications that a transaction assigns to more hosts, and that one of
// some environments doesn't have yet. Nobody there has reviewed their source.
func IntroducedApplications(tx *state.Tx, envIDs []string) (apps []*model.ApplicationRow) {
	seen := map[string]bool{}
	for _, assigned := range assignmentsOf(tx) {
		app, ok := assigned.row.(*model.ApplicationRow)
		if !ok || seen[app.ID] {
			continue
		}

		seen[app.ID] = true
		installedIn := map[string]bool{}
		for _, installed := range state.List[model.InstallationRow](tx.Before(), model.InstallationsOfApplication(app.ID)) {
			if host, ok := state.Get[model.HostRow](tx.Before(), installed.HostID); ok {
				installedIn[host.EnvID()] = true
			}
		}

		if slices.ContainsFunc(envIDs, func(id string) bool { return !installedIn[id] }) {
			apps = append(apps, app)
		}
	}

	return apps
}

func assignmentsOf(tx *state.Tx) (all []assignment) {
	for _, row := range state.Created[model.RevisionRow](tx) {
		// A promotion names its revisions, and an action records no rows.
		if row.EditsTrack() || row.Before == "" {
			continue
		}

		head := revision.Head(tx.Before(), row.Track)
		diff := revision.LoadDiff(tx.Untracked(), row.OrgID, row.Before, row.After)
		for _, name := range diff.Names() {
			all = append(all, assignedBy(head, diff.After.Row(tx.Untracked(), name))...)
		}
	}

	for _, ro := range Rollouts(tx) {
		if ro.Action == nil || ro.Action.Action != "install" {
			continue
		}

		if app, err := lookup.ByName[model.ApplicationRow](tx.Before(), ro.OrgID, ro.Action.Application); err == nil {
			all = append(all, assignment{app, tx.Before()})
		}
	}

	return all
}

// assignedBy returns what a role or an installation assigns in r. Other rows assign nothing.
func assignedBy(r state.Reader, row state.Row) (all []assignment) {
	var appIDs []string
	switch row := row.(type) {
	case *model.InstallationRow:
		appIDs = []string{row.AppID}
	case *model.RoleRow:
		appIDs = row.AppIDs
		for _, setting := range lookup.SettingRows(r, row.ID) {
			all = append(all, assignment{setting, r})
		}
	}

	for _, id := range appIDs {
		if app, ok := state.Get[model.ApplicationRow](r, id); ok {
			all = append(all, assignment{app, r})
		}
	}

	return all
}
