package plan

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// maxParsed is how many templates OtherKeys parses.
const maxParsed = 500

// OtherKeys returns the sorted setting keys that an organization already uses in its parameters, templates, handlers,
// settings and links. The setting key at the owner o does not count as a use, and neither do settings that the
// permission check see hides.
//
// all is false if the list may be incomplete, because a template computes names or there are too many templates to
// parse.
func OtherKeys(r state.Reader, o model.Owner, key string, see resolve.See) (keys []string, all bool) {
	used, ok := keysInTemplates(r, lookup.OwnerOfOrganizationID(o.OrgID))
	if !ok {
		return nil, false
	}

	// Muster itself reads these settings when it provisions a machine.
	used.Names[model.ProvisionTimeout] = true
	used.Names[model.ProvisionAgent] = true

	addSettingKeys(used.Names, r, o, key, see)
	return slices.Sorted(maps.Keys(used.Names)), !used.Any
}

// keysInTemplates returns the keys that an organization's applications, platforms and distributions mention in
// parameters, handlers and templates. It returns false if they have more than maxParsed text files.
func keysInTemplates(r state.Reader, org model.Owner) (freemarker.Uses, bool) {
	used := freemarker.Uses{Names: map[string]bool{}}
	parsed := 0
	for _, k := range lookup.TemplatedFor(r, org) {
		used = addDocumentKeys(used, r, k)
		for _, f := range model.TemplatesOf(k) {
			content := storedContent(r, k, f.Name)
			if !IsText(content) {
				continue
			}

			parsed++
			if parsed > maxParsed {
				return used, false
			}

			used = addUses(used, parseContent(r, org.OrgID, f, content).uses)
		}
	}

	return used, true
}

// addDocumentKeys adds the keys that the document of k mentions, apart from the contents of its files, to used.
func addDocumentKeys(used freemarker.Uses, r state.Reader, k model.TemplatedRow) freemarker.Uses {
	for _, p := range *k.ParameterList() {
		used.Names[p.Key] = true
	}

	app, ok := k.(*model.ApplicationRow)
	if !ok {
		return used
	}

	used = addUses(used, entryUses(r, app.OrgID, app.Document.Entries...))
	used = addUses(used, compile(r, app).uses)
	for _, h := range app.Document.Handlers {
		for _, on := range h.On {
			used.Names[on] = true
		}
	}

	return used
}

// addSettingKeys adds to found the keys of the visible settings of o, its organization and all environments, and the
// keys that visible links and references point to. It skips the setting exceptKey of o itself.
func addSettingKeys(found map[string]bool, r state.Reader, o model.Owner, exceptKey string, see resolve.See) {
	owners := []model.Owner{lookup.OwnerOfOrganizationID(o.OrgID), o}
	for _, e := range lookup.All[model.EnvironmentRow](r, o.OrgID) {
		owners = append(owners, lookup.OwnerOf(e))
	}

	for _, owner := range owners {
		if !see(owner, false) {
			continue
		}

		for _, s := range state.List[model.SettingRow](r, model.SettingsOf(owner.ID)) {
			if s.Name != exceptKey || owner.ID != o.ID {
				found[s.Name] = true
			}
		}
	}

	for _, s := range state.List[model.SettingRow](r, model.LinksOf(o.OrgID)) {
		if to, err := model.ParseLink(s.Link); err == nil && see(s.Owner, false) {
			found[to.Key] = true
		}
	}

	for _, s := range state.List[model.SettingRow](r, model.ReferencesOf(o.OrgID)) {
		for _, key := range s.References {
			if see(s.Owner, false) {
				found[key] = true
			}
		}
	}
}
