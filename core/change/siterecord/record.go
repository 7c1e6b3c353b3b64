// Package siterecord records what each site owns and which version of it was applied last. A site is a directory of
// YAML files, which core/site compares and applies. This package changes no desired state.
package siterecord

import (
	"cmp"
	"crypto/rand"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of sites.
const (
	maxSites   = 100  // of an organization
	maxAuthor  = 200  // bytes
	maxMessage = 1000 // bytes
)

// CheckRequest validates the description of an apply, and compares its base with the site's last apply. It returns an
// Invalid error, or a Conflict error if the site has been applied since the client read its record.
//
// Record writes the row that CheckRequest reads. The slower of two concurrent transactions therefore runs again
// and fails here.
func CheckRequest(tx *state.Tx, orgID string, doc model.SiteRequest) error {
	if err := validate(doc); err != nil {
		return err
	}

	last := load(tx, orgID, doc.Site).LastApply
	if doc.Base == "" || doc.Base == cmp.Or(last.ID, model.NoSiteApply) {
		return nil
	}

	return model.Errorf(model.Conflict,
		"%s applied site %s in the meantime; nothing was done: get their changes, and apply again",
		cmp.Or(last.Actor, "someone"), doc.Site)
}

func validate(doc model.SiteRequest) error {
	if err := model.CheckName("site", doc.Site); err != nil {
		return err
	}

	// Clients pass the commit to git, and write the ID to a file.
	switch {
	case !regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})?$`).MatchString(doc.Commit):
		return model.Errorf(model.Invalid, "commit: specify the full hash of a Git commit, in lowercase")
	case !regexp.MustCompile(`^([0-9A-Za-z]{8,64})?$`).MatchString(doc.ID):
		return model.Errorf(model.Invalid, "id: specify 8 to 64 letters and digits")
	case len(doc.Author) > maxAuthor:
		return model.Errorf(model.Invalid, "author: specify at most %d bytes", maxAuthor)
	case len(doc.Message) > maxMessage:
		return model.Errorf(model.Invalid, "message: specify at most %d bytes", maxMessage)
	}

	return nil
}

// load returns a copy of a site's row, or a new row if the site has never been applied.
func load(tx *state.Tx, orgID, name string) *model.SiteRow {
	row := &model.SiteRow{OrgID: orgID, Site: model.Site{Name: name}, Epoch: tx.Epoch()}
	if stored, ok := state.Edit[model.SiteRow](tx, row.Key()); ok {
		return stored
	}

	return row
}

// Get returns the record of a site, which is empty if the site has never been applied.
func Get(tx *state.Tx, orgID, name string) model.Site {
	site := load(tx, orgID, name).Site
	site.Objects = append([]string{}, site.Objects...)
	return site
}

// Ownership is what an apply changes in a site's record.
type Ownership struct {
	Gained []string // IDs of the objects and settings whose only owner the site becomes
	Lost   []string // IDs that the site no longer owns

	// These replace the fields of model.SiteRow.
	Versions    map[string][]string
	Generated   []string
	Masked      []string
	FormerNames map[string][]string
	Fields      map[string]model.OwnedFields
}

// Record stores what a site owns after an apply. If isLast is set, that apply becomes the site's last one. Record
// returns a Conflict error if the organization has too many sites.
func Record(tx *state.Tx, orgID string, doc model.SiteRequest, owned Ownership, isLast bool) (model.Site, error) {
	row := load(tx, orgID, doc.Site)
	if _, exists := state.Get[model.SiteRow](tx, row.Key()); !exists {
		if err := makeRoom(tx, orgID); err != nil {
			return model.Site{}, err
		}
	}

	if err := takeFromOthers(tx, row, owned.Gained); err != nil {
		return model.Site{}, err
	}

	row.Objects = without(slices.Concat(row.Objects, owned.Gained), owned.Lost)
	slices.Sort(row.Objects)
	row.Objects = slices.Compact(row.Objects)
	row.Versions = owned.Versions
	row.Generated = slices.DeleteFunc(slices.Clone(owned.Generated), func(id string) bool { return !row.Owns(id) })
	row.Masked = slices.DeleteFunc(slices.Clone(owned.Masked), func(id string) bool { return !row.Owns(id) })
	row.FormerNames = maps.Clone(owned.FormerNames)
	maps.DeleteFunc(row.FormerNames, func(id string, _ []string) bool { return !row.Owns(id) })
	replaceFields(tx, row, owned.Fields)
	if isLast && len(doc.Only) == 0 {
		row.Epoch = tx.Epoch()
	}

	if isLast {
		row.LastApply = model.SiteApply{
			ID:         cmp.Or(doc.ID, strings.ToLower(rand.Text())),
			Time:       model.FormatTime(tx.Now()),
			Actor:      tx.Actor(),
			SiteSource: doc.SiteSource,
		}
	}

	return row.Site, state.Put(tx, row)
}

// Current returns a copy of a site's row in which the site again owns the fields that its undone revisions had cleared.
// FormerFields keeps only the revisions that can still be undone.
func Current(r state.Reader, stored *model.SiteRow) model.SiteRow {
	row := *stored
	row.Fields = map[string]model.OwnedFields{}
	maps.Copy(row.Fields, stored.Fields)

	row.FormerFields = map[string]map[string]model.OwnedFields{}
	for _, revisionID := range slices.Sorted(maps.Keys(stored.FormerFields)) {
		former := stored.FormerFields[revisionID]
		switch revision, ok := state.Get[model.RevisionRow](r, model.RevisionKey(row.OrgID, revisionID)); {
		case ok && (revision.Canceled || revision.RevertedBy != ""):
			for id, fields := range former {
				merged := model.OwnedFields{}
				maps.Copy(merged, fields)
				maps.Copy(merged, row.Fields[id])
				row.Fields[id] = merged
			}
		case ok:
			row.FormerFields[revisionID] = former
		}
	}

	return row
}

// replaceFields sets the fields that a site owns, and remembers the earlier ones for the transaction's revisions.
func replaceFields(tx *state.Tx, row *model.SiteRow, fields map[string]model.OwnedFields) {
	*row = Current(tx.Before(), row)
	former := row.Fields
	maps.DeleteFunc(former, func(id string, old model.OwnedFields) bool {
		kept, ok := fields[id]
		return ok && len(without(slices.Collect(maps.Keys(old)), slices.Collect(maps.Keys(kept)))) == 0
	})

	row.Fields = fields
	for _, revision := range state.Created[model.RevisionRow](tx) {
		if len(former) > 0 {
			row.FormerFields[revision.ID] = former
		}
	}
}

// makeRoom ensures that an organization can have one more site. A site that owns nothing keeps its record, which still
// protects it from an old checkout, until its place is needed.
func makeRoom(tx *state.Tx, orgID string) error {
	all := state.List[model.SiteRow](tx, model.ObjectsOf(orgID))
	if len(all) < maxSites {
		return nil
	}

	i := slices.IndexFunc(all, func(site *model.SiteRow) bool { return len(site.Objects) == 0 })
	if i < 0 {
		return model.Errorf(model.Conflict,
			"this organization has %d sites, which is the maximum: remove all objects of one", maxSites)
	}

	state.Delete[model.SiteRow](tx, all[i].Key())
	return nil
}

// takeFromOthers removes IDs from the records of all sites except owner.
func takeFromOthers(tx *state.Tx, owner *model.SiteRow, ids []string) error {
	for _, other := range state.List[model.SiteRow](tx, model.ObjectsOf(owner.OrgID)) {
		if other.Name == owner.Name || !slices.ContainsFunc(ids, other.Owns) {
			continue
		}

		updated := *other
		updated.Objects = without(other.Objects, ids)
		if err := state.Put(tx, &updated); err != nil {
			return err
		}
	}

	return nil
}

// without returns a copy of ids, which is never nil, without the IDs in removed.
func without(ids, removed []string) []string {
	removed = slices.Sorted(slices.Values(removed))
	return slices.DeleteFunc(append([]string{}, ids...), func(id string) bool {
		_, found := slices.BinarySearch(removed, id)
		return found
	})
}
