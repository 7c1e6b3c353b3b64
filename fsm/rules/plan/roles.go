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

// RoleSecrets returns the secrets that a machine could obtain by joining a role: secrets in the role's applications and
// settings, and secret settings of the organization or any environment that those applications may read. Settings of
// individual hosts are omitted, because joining a role does not expose them.
func RoleSecrets(r state.Reader, role *model.RoleRow) (all []RoleSecret) {
	org := lookup.OwnerOfOrganizationID(role.OrgID)
	var apps []*model.ApplicationRow
	for _, id := range role.AppIDs {
		app, ok := state.Get[model.ApplicationRow](r, id)
		if !ok {
			continue
		}

		apps = append(apps, app)
		if containsSecret(app) {
			all = append(all, RoleSecret{org, fmt.Sprintf("a secret of the application %q", app.Name)})
		}
	}

	// Shared settings reach a machine only through an application that reads them.
	owners := []model.Owner{lookup.OwnerOf(role)}
	if len(role.AppIDs) > 0 {
		owners = append(owners, org)
		for _, env := range lookup.All[model.EnvironmentRow](r, role.OrgID) {
			owners = append(owners, lookup.OwnerOf(env))
		}
	}

	marked := newMarks(r, role.OrgID)
	for _, o := range owners {
		all = append(all, exposedSettings(r, marked, org, o, apps)...)
	}

	return all
}

// exposedSettings returns the secret settings of owner that a member of a role with the applications apps could obtain.
// If owner is the role itself, that is all of them, and the targets of its links too. Otherwise it is the ones that the
// applications may read.
func exposedSettings(
	r state.Reader, marked marks, org, owner model.Owner, apps []*model.ApplicationRow,
) (all []RoleSecret) {
	chain := Chain{Owners: []model.Owner{owner}}
	valueOwners := map[string]model.Owner{} // by key
	for _, setting := range lookup.SettingRows(r, owner.ID) {
		if marked.of(chain, setting.Name, nil) != nil {
			e, _ := resolveKey(r, chain, setting.Name, nil)
			valueOwners[setting.Name] = cmp.Or(e.Owner, org) // a link to a parameter's default has no owner
		}
	}

	isRole := owner.Level == model.LevelRole
	for _, key := range slices.Sorted(maps.Keys(valueOwners)) {
		readsKey := func(app *model.ApplicationRow) bool { return readsAny(r, app, []string{key}) }
		if !isRole && !slices.ContainsFunc(apps, readsKey) {
			continue
		}

		what := fmt.Sprintf("the secret setting %q", key)
		all = append(all, RoleSecret{owner, what})
		if isRole && valueOwners[key] != owner {
			all = append(all, RoleSecret{valueOwners[key], what})
		}
	}

	return all
}

// containsSecret reports whether an application has a secret parameter, attribute or password. Generated secrets do not
// count, because each host gets its own.
func containsSecret(app *model.ApplicationRow) bool {
	return slices.ContainsFunc(*app.ParameterList(), func(p model.Parameter) bool {
		return p.Generate == 0 && model.ParseSecrecy(p.Schema) != nil
	}) ||
		slices.ContainsFunc(app.Document.Entries, hasSecretAttribute) ||
		slices.ContainsFunc(app.Document.Users, func(u model.UserResource) bool { return u.Password != "" })
}
