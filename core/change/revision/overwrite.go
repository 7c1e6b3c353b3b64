package revision

import (
	"bytes"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// OverwrittenBy returns the ID of a later revision that has replaced a value which the revision with an ID wrote. It
// returns "" if all its values are in effect after the later revisions, which are ordered from the oldest. The files,
// resources and parameters of an application count separately.
func OverwrittenBy(r state.Reader, orgID, id string, later []string) string {
	own, ok := storedDiff(r, orgID, id)
	if !ok {
		return ""
	}

	for _, name := range own.Names() {
		overwriter := ""
		for _, laterID := range later {
			switch diff, ok := storedDiff(r, orgID, laterID); {
			case !ok || !diff.Before.Has(name):
			case isKept(r, own, diff, name):
				overwriter = ""
			case overwriter == "":
				overwriter = laterID
			}
		}

		if overwriter != "" {
			return overwriter
		}
	}

	return ""
}

// storedDiff returns the diff of a revision, or false if the revision has expired or has no rows.
func storedDiff(r state.Reader, orgID, id string) (Diff, bool) {
	row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(orgID, id))
	if !ok || row.Before == "" {
		return Diff{}, false
	}

	return PeekDiff(r, row), true
}

// isKept reports whether everything that own has changed in a row is the same after a later diff of that row.
func isKept(r state.Reader, own, later Diff, name state.RowName) bool {
	// Comparing two secrets would let the author of the later one test a guess.
	if isPlainSecret(r, own.row(r, name)) {
		return false
	}

	parts := func(set *state.RowSet) map[string][]byte { return partsOf(r, withLiveParts(r, name, set.Row(r, name))) }
	old := parts(own.Before)
	written := parts(own.After)
	current := parts(later.After)
	for _, part := range model.Union(slices.Collect(maps.Keys(old)), slices.Collect(maps.Keys(written))) {
		if !bytes.Equal(old[part], written[part]) && !bytes.Equal(current[part], written[part]) {
			return false
		}
	}

	return true
}
