package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// RoleSecret is a secret that the hosts of a role may get.
type RoleSecret struct {
	Owner model.Owner
	What  string // for errors, without the value
}

// RoleSecrets returns the secrets that the settings and applications of a role contain or may read. It leaves out the
// settings of single hosts, which a machine cannot get by joining a role.
func RoleSecrets(r state.Reader, role *model.RoleRow) (all []RoleSecret) {
	org := lookup.OwnerOfOrganizationID(role.OrgID)
	marked := newMarks(r, role.OrgID)
	owners := []model.Owner{lookup.OwnerOf(role)}
	if len(role.AppIDs) > 0 {
		owners = append(owners, org)
		for _, env := range lookup.All[model.EnvironmentRow](r, role.OrgID) {
			owners = append(owners, lookup.OwnerOf(env))
		}
	}

	var apps []*model.ApplicationRow
	for _, id := range role.AppIDs {
		if app, ok := state.Get[model.ApplicationRow](r, id); ok {
			apps = append(apps, app)
			if containsSecret(app) {
				all = append(all, RoleSecret{org, fmt.Sprintf("a secret of the application %q", app.Name)})
			}
		}
	}

	for _, o := range owners {
		secret := map[string]model.Owner{}
		for _, s := range lookup.SettingRows(r, o.ID) {
			if c := (Chain{Owners: []model.Owner{o}}); marked.of(c, s.Name, nil) != nil {
				e, _ := resolveKey(r, c, s.Name, nil)
				secret[s.Name] = cmp.Or(e.Owner, org) // without an owner, a link leads to a default
			}
		}

		for _, key := range slices.Sorted(maps.Keys(secret)) {
			if o.Level == model.LevelRole || slices.ContainsFunc(apps, func(app *model.ApplicationRow) bool {
				return readsAny(r, app, []string{key})
			}) {
				what := fmt.Sprintf("the secret setting %q", key)
				all = append(all, RoleSecret{o, what})
				if o.Level == model.LevelRole && secret[key] != o { // a link
					all = append(all, RoleSecret{secret[key], what})
				}
			}
		}
	}

	return all
}

// containsSecret reports whether an application has a secret parameter, attribute or password. What generate makes
// belongs to one host.
func containsSecret(app *model.ApplicationRow) bool {
	return slices.ContainsFunc(*app.ParameterList(), func(p model.Parameter) bool {
		return p.Generate == 0 && model.ParseSecrecy(p.Schema) != nil
	}) ||
		slices.ContainsFunc(app.Document.Entries, hasSecretAttribute) ||
		slices.ContainsFunc(app.Document.Users, func(u model.UserResource) bool { return u.Password != "" })
}
