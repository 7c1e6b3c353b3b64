package notify

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// withPagedFiles returns an application's row before and after a change, as JSON for comparison. A large application
// stores its files in pages that the row only references by digest. The result has the files of the pages that differ
// instead, so that the audit record can name the files that changed.
func (a *auditor) withPagedFiles(c state.Change) (before, after []byte) {
	old, had := state.Get[model.ApplicationRow](a.before, c.Key)
	current, has := state.Get[model.ApplicationRow](a.after, c.Key)
	if !had || !has || len(old.Pages)+len(current.Pages) == 0 {
		return c.Old, c.New
	}

	return withOwnPages(*old, current), withOwnPages(*current, old)
}

// withOwnPages returns an application's row as JSON, with only the files from the pages that other does not share.
// Pages with the same digest have the same files, so they cannot contribute to a difference.
func withOwnPages(row model.ApplicationRow, other *model.ApplicationRow) []byte {
	shared := map[string]bool{}
	for _, ref := range other.Pages {
		shared[ref.Digest] = true
	}

	if len(row.Pages) > 0 {
		row.Document.Files = nil
	}

	for _, ref := range row.Pages {
		if !shared[ref.Digest] {
			row.Document.Files = append(row.Document.Files, ref.Page.Files...)
		}
	}

	states := map[string]model.FileState{}
	for _, f := range row.Document.Files {
		states[f.Name] = row.Files[f.Name]
	}

	row.Files = states
	return model.ToJSON(row)
}
