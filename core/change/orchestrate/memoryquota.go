package orchestrate

import (
	"cmp"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// An organization's applications may take 1/memoryFraction of its byte quota in memory, and at least minMemory.
const (
	memoryFraction = 64
	minMemory      = 128 << 20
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
		if growth <= 0 {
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

		limit := max(lookup.QuotaOf(tx.Before(), orgID).Bytes/memoryFraction, minMemory)
		if total > limit {
			return model.Errorf(model.Forbidden, "the organization's applications would take more than %d MiB of memory: "+
				"remove applications or files, or ask a cluster administrator to raise the quota for bytes to %d GiB",
				limit>>20, (total*memoryFraction)>>30+1)
		}
	}

	return nil
}
