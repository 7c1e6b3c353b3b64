package plan

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// maxParsed is how many templates OtherKeys parses.
const maxParsed = 500

// OtherKeys returns the keys of settings that an organization's templates, parameters, handlers and settings name,
// except a setting of the owner itself. all is false if there may be more, since a template computes names or there are
// too many. Settings that see hides are omitted.
func OtherKeys(r state.Reader, o model.Owner, key string, see See) (keys []string, all bool) {
	org := lookup.OwnerOfOrganizationID(o.OrgID)
	found := map[string]bool{}
	parsed := 0
	all = true
	for _, k := range lookup.TemplatedFor(r, org) {
		for _, p := range *k.ParameterList() {
			found[p.Key] = true
		}

		if app, ok := k.(*model.ApplicationRow); ok {
			uses := entryUses(r, app.Document.Entries...)
			if app.Document.IsTemplate() {
				uses = addUses(uses, compile(r, app).uses)
			}

			maps.Copy(found, uses.Names)
			all = all && !uses.Any
			for _, h := range app.Document.Handlers {
				for _, on := range h.On {
					found[on] = true
				}
			}
		}

		for _, f := range model.TemplatesOf(k) {
			content := storedContent(r, k, f.Name)
			if !isText(content) {
				continue
			}

			var uses freemarker.Uses
			parsed++
			if parsed > maxParsed {
				return nil, false
			}

			if t, err := parseTemplate(f, content); err == nil {
				uses = t.Uses()
			}

			maps.Copy(found, uses.Names)
			all = all && !uses.Any
		}
	}

	owners := []model.Owner{org, o}
	for _, e := range lookup.All[model.EnvironmentRow](r, o.OrgID) {
		owners = append(owners, lookup.OwnerOf(e))
	}

	for _, owner := range owners {
		if !see(owner, false) {
			continue
		}

		for _, s := range state.List[model.SettingRow](r, model.SettingsOf(owner.ID)) {
			if s.Name != key || owner.ID != o.ID {
				found[s.Name] = true
			}
		}
	}

	for _, s := range state.List[model.SettingRow](r, model.LinksOf(o.OrgID)) {
		if to, err := model.ParseLink(s.Link); err == nil && see(s.Owner, false) {
			found[to.Key] = true
		}
	}

	return slices.Sorted(maps.Keys(found)), all
}
