package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxSites is how many sites an organization may have.
const maxSites = 100

// ApplySite runs the writes of a site. Checks that depend on several objects wait until after the last write, because
// only the final state matters.
func ApplySite(tx *state.Tx, orgID string, writes func() error) error {
	tx.AllowLarge()
	tx.Note(applyingSite(true))
	if err := writes(); err != nil {
		return err
	}

	if err := resolveHostLists(tx, orgID); err != nil {
		return err
	}

	tx.Note(applyingSite(false))
	return nil
}

// applyingSite is the note with which ApplySite marks the start and the end of a site's writes.
type applyingSite bool

func isApplyingSite(tx *state.Tx) bool {
	notes := state.Notes[applyingSite](tx)
	return len(notes) > 0 && bool(notes[len(notes)-1])
}

// RecordSite records the ids of what the writes of a site have created, and forgets others. Errors: Invalid (the name),
// Conflict (the organization has too many sites).
func RecordSite(tx *state.Tx, orgID, name string, created, forget []string) (model.Site, error) {
	if err := model.CheckName("site", name); err != nil {
		return model.Site{}, err
	}

	row := &model.SiteRow{OrgID: orgID, Site: model.Site{Name: name}}
	if old, ok := state.Get[model.SiteRow](tx, row.Key()); ok {
		created = slices.Concat(created, old.Objects)
	} else if len(created) > 0 && len(state.Keys[model.SiteRow](tx, model.ObjectsOf(orgID))) >= maxSites {
		return row.Site, model.Errorf(model.Conflict,
			"this organization has %d sites, which is the maximum: prune all objects of one", maxSites)
	}

	slices.Sort(forget)
	row.Objects = slices.DeleteFunc(append([]string{}, slices.Compact(slices.Sorted(slices.Values(created)))...),
		func(id string) bool {
			_, gone := slices.BinarySearch(forget, id)
			return gone
		})

	if len(row.Objects) == 0 {
		state.Delete[model.SiteRow](tx, row.Key())
		return row.Site, nil
	}

	return row.Site, state.Put(tx, row)
}
