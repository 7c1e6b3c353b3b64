package orchestrate

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// An organization's applications may take 1/memoryFraction of its byte quota in memory, and at least minMemory, or
// minUserMemory in a user organization. Their other versions may take the same again.
const (
	memoryFraction = 64
	minMemory      = 128 << 20
	minUserMemory  = 16 << 20
)

// maxUntrackedGrowth is how much memory a transaction may add without conflicting with edits of other applications.
const maxUntrackedGrowth = 1 << 20

// checkApplicationMemory returns Forbidden if a transaction lets an organization's applications grow beyond their
// memory limit. Stored bytes say little about that: trees and pages of files are compressed and shared on disk, but
// every node expands them for each application.
func checkApplicationMemory(tx *state.Tx) error {
	growthByOrg := map[string]int{}
	for _, change := range state.Changed[model.ApplicationRow](tx) {
		orgID := cmp.Or(change.New, change.Old).OrgID
		growthByOrg[orgID] += plan.ApplicationMemory(tx, change.New) - plan.ApplicationMemory(tx, change.Old)
	}

	for orgID, growth := range growthByOrg {
		if growth <= 0 || revertsLatestEdit(tx, orgID) {
			continue
		}

		// Large concurrent writes must conflict, or together they could take several times the limit.
		var r state.Reader = tx
		if growth <= maxUntrackedGrowth {
			r = tx.Untracked()
		}

		total := 0
		for _, app := range state.List[model.ApplicationRow](r, model.ObjectsOf(orgID)) {
			total += plan.ApplicationMemory(tx, app)
		}

		if limit := memoryLimit(tx, orgID); total > limit {
			return model.Errorf(model.Forbidden, "the organization's applications would take more than %d MiB of memory: "+
				"remove applications or files, or ask a cluster administrator to raise the quota for bytes to %d GiB",
				limit>>20, (total*memoryFraction)>>30+1)
		}
	}

	return nil
}

// checkVersionMemory returns Forbidden if a transaction adds a version of an application, and the versions in tracks
// and unreleased revisions then exceed their memory limit. Planning any host reads all of them. A promotion always
// passes, because it only copies versions, and is the way to get rid of the old ones.
func checkVersionMemory(tx *state.Tx) error {
	for _, row := range state.Created[model.RevisionRow](tx) {
		mayAddVersion := row.Edit.Applications || row.EditsTrack()
		if !mayAddVersion || row.Kind == model.RevisionPromotion || revertsLatestEdit(tx, row.OrgID) {
			continue
		}

		total := 0
		for app := range revision.OtherApplications(tx.Untracked(), row.OrgID) {
			total += plan.ApplicationMemory(tx, app)
		}

		if limit := memoryLimit(tx, row.OrgID); total > limit {
			return model.Errorf(model.Forbidden, "the versions of applications that environments and rollouts still have "+
				"would take more than %d MiB of memory: promote the waiting revisions, finish or revert rollouts, "+
				"or ask a cluster administrator to raise the quota for bytes to %d GiB",
				limit>>20, (total*memoryFraction)>>30+1)
		}
	}

	return nil
}

func memoryLimit(tx *state.Tx, orgID string) int {
	least := minMemory
	if lookup.IsUserOrganization(tx.Untracked(), orgID) {
		least = minUserMemory
	}

	return max(lookup.QuotaOf(tx.Before(), orgID).Bytes/memoryFraction, least)
}

// revertsLatestEdit reports whether a transaction reverts an organization's newest revision and nothing else, unless
// that is a revert itself. It restores what the nodes have just held, so it is allowed even after a quota was lowered.
func revertsLatestEdit(tx *state.Tx, orgID string) bool {
	created := state.Created[model.RevisionRow](tx)
	if len(created) != 1 || len(created[0].Undoes) == 0 {
		return false
	}

	for _, newest := range revision.Newest(tx.Before(), orgID, 0) {
		return len(newest.Undoes) == 0 && slices.Equal(created[0].Undoes, []string{newest.ID})
	}

	return false
}
