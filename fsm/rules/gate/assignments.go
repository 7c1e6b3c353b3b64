package gate

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/revision"
	"github.com/muster-hq/muster/fsm/state"
)

// A request that installs an application or widens a role releases content that the request itself doesn't contain.
// That content doesn't reach the gated hosts yet, so its author could still edit it after the review, in ways that no
// plan shows. An approval therefore covers the content as it was when the request was stored.

// assignedContent returns the sorted digests of the existing applications and role settings that a transaction may
// assign to more hosts.
func assignedContent(tx *state.Tx) (digests []string) {
	for _, row := range state.Created[model.RevisionRow](tx) {
		// A promotion names its revisions, and an action records no rows.
		if row.EditsTrack() || row.Before == "" {
			continue
		}

		head := revision.Head(tx.Before(), row.Track)
		diff := revision.LoadDiff(tx.Untracked(), row.OrgID, row.Before, row.After)
		for _, name := range diff.Names() {
			digests = append(digests, contentOf(head, diff.After.Row(tx.Untracked(), name))...)
		}
	}

	for _, ro := range Rollouts(tx) {
		if ro.Action == nil || ro.Action.Action != "install" {
			continue
		}

		if app, err := lookup.ByName[model.ApplicationRow](tx.Before(), ro.OrgID, ro.Action.Application); err == nil {
			digests = append(digests, revision.DigestOf(tx.Before(), app))
		}
	}

	return model.Union(digests)
}

// contentOf returns the digests of what a role or an installation assigns in r. Other rows assign nothing.
func contentOf(r state.Reader, row state.Row) (digests []string) {
	var appIDs []string
	switch row := row.(type) {
	case *model.ContextRow:
		appIDs = []string{row.AppID}
	case *model.RoleRow:
		appIDs = row.AppIDs
		for _, setting := range lookup.SettingRows(r, row.ID) {
			digests = append(digests, revision.DigestOf(r, setting))
		}
	}

	for _, id := range appIDs {
		if app, ok := state.Get[model.ApplicationRow](r, id); ok {
			digests = append(digests, revision.DigestOf(r, app))
		}
	}

	return digests
}
