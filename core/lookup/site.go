package lookup

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SiteOf returns the name of the site that owns the object or setting with the given ID, or "" if no site owns it. In a
// transaction, its reads cause no conflicts.
func SiteOf(r state.Reader, orgID, id string) string {
	if tx, ok := r.(*state.Tx); ok {
		r = tx.Untracked()
	}

	for _, site := range state.List[model.SiteRow](r, model.ObjectsOf(orgID)) {
		if site.Owns(id) {
			return site.Name
		}
	}

	return ""
}
