package resolve

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// byPriority sorts roles that are sorted by name so that the highest priority comes first, and returns them.
func byPriority(roles []*model.RoleRow) []*model.RoleRow {
	slices.SortStableFunc(roles, func(a, b *model.RoleRow) int { return cmp.Compare(b.Priority, a.Priority) })
	return roles
}

// SharedChain returns the chain that an application inherits on the hosts with the same host groups, roles and
// environment. owners lists those, nearest first, with the roles sorted by name. app may be nil.
func SharedChain(r state.Reader, owners []model.Owner, app model.TemplatedRow) Chain {
	chain := Chain{Owners: slices.Clone(owners), Templated: app}
	var roles []*model.RoleRow
	var positions []int
	for i, owner := range owners {
		if owner.Level != model.LevelRole {
			continue
		}

		if role, ok := state.Get[model.RoleRow](r, owner.ID); ok {
			roles = append(roles, role)
			positions = append(positions, i)
		}
	}

	for i, role := range byPriority(roles) {
		chain.Owners[positions[i]].ID = role.ID
	}

	chain.roles = roles
	chain.dropUnusedRoles(r)
	return chain
}

// dropUnusedRoles clears c.roles unless they can have settings for the chain's application, so that an organization
// without such settings pays for no additional lookups.
func (c *Chain) dropUnusedRoles(r state.Reader) {
	hasRoles := len(c.roles) > 0 && c.Application() != nil
	if !hasRoles || !state.Any[model.SettingRow](r, model.ApplicationSettingsOf(c.roles[0].OrgID)) {
		c.roles = nil
	}
}

// Application returns the application of a chain, or nil.
func (c Chain) Application() *model.ApplicationRow {
	app, _ := c.Templated.(*model.ApplicationRow)
	return app
}

// setting returns one setting of an owner in the chain, or nil.
func (c Chain) setting(r state.Reader, ownerID, key string) *model.SettingRow {
	if c.Listed != nil {
		return c.Listed[model.SettingKey(ownerID, key)]
	}

	row, _ := state.Get[model.SettingRow](r, model.SettingKey(ownerID, key))
	return row
}

// ActiveSetting returns the setting that applies: the nearest one, unless one farther away is final. Without any, it
// returns the secret that was generated for the chain's application, or nil. If the result is an addition, it has only
// a part of the value, and Chain.Stack has the others.
func ActiveSetting(r state.Reader, c Chain, key string) *model.SettingRow {
	if c.Recorded != nil {
		return c.Recorded.activeSetting(r, key)
	}

	var found *model.SettingRow
	c.eachSetting(r, key, func(row *model.SettingRow) bool {
		found = row
		return !row.Add && !IsFinal(r, row, c.Templated)
	})

	if found == nil {
		return c.generatedSetting(r, key)
	}

	if found.Add {
		return c.Stack(r, key).nearest()
	}

	return found
}

// eachSetting calls visit for the settings that users have set for a key, from the lowest precedence to the highest,
// until it returns false.
func (c Chain) eachSetting(r state.Reader, key string, visit func(*model.SettingRow) bool) {
	for _, owner := range slices.Backward(c.Owners) {
		if row := c.setting(r, owner.ID, key); row != nil && !visit(row) {
			return
		}

		// Among roles with the same priority, a setting for the application beats all general ones.
		for _, role := range slices.Backward(c.tierStartingAt(owner)) {
			row := c.setting(r, role.ID, model.QualifiedKey(c.Application().Name, key))
			if row != nil && !visit(row) {
				return
			}
		}
	}
}

// tierStartingAt returns the chain's roles with one priority, if owner is the first of them.
func (c Chain) tierStartingAt(owner model.Owner) []*model.RoleRow {
	start := slices.IndexFunc(c.roles, func(role *model.RoleRow) bool { return role.ID == owner.ID })
	if start < 0 || (start > 0 && c.roles[start-1].Priority == c.roles[start].Priority) {
		return nil
	}

	end := start + 1
	for end < len(c.roles) && c.roles[end].Priority == c.roles[start].Priority {
		end++
	}

	return c.roles[start:end]
}

// generatedSetting returns the secret that was generated on the chain's host for a parameter of its application, or
// nil.
func (c Chain) generatedSetting(r state.Reader, key string) *model.SettingRow {
	app := c.Template()
	if app == nil || c.HostID == "" {
		return nil
	}

	if param := model.ParameterFor(app, key); param == nil || param.Generate == 0 {
		return nil
	}

	named := c.setting(r, c.HostID, model.QualifiedKey(app.Name, key))
	if named != nil && named.AppID == app.ID {
		return named
	}

	// The secret keeps its key when the application is renamed.
	if c.Listed == nil {
		for _, row := range state.List[model.SettingRow](r, model.SettingsOf(c.HostID)) {
			c.noteGenerated(row)
		}
	}

	if row := c.generated[parameterID{app.ID, key}]; row != nil {
		return row
	}

	if named == nil {
		return nil
	}

	// An application that was deleted and created again finds its data on the host, and needs the same password.
	if _, isTaken := state.Get[model.ApplicationRow](r, named.AppID); isTaken {
		return nil
	}

	return named
}

// parameterID identifies a parameter, whatever the name of its application is.
type parameterID struct{ appID, key string }

// noteGenerated adds a setting to c.generated if it is the host's first generated secret for a parameter.
func (c *Chain) noteGenerated(row *model.SettingRow) {
	if row.AppID == "" || row.Owner.ID != c.HostID {
		return
	}

	if c.generated == nil {
		c.generated = map[parameterID]*model.SettingRow{}
	}

	_, key := model.SplitKey(row.Name)
	id := parameterID{row.AppID, key}
	c.generated[id] = cmp.Or(c.generated[id], row)
}

// GeneratedKey returns the key under which a host stores a new secret for a parameter of an application.
func GeneratedKey(r state.Reader, installed *model.InstallationRow, parameter string) string {
	app, _ := state.Get[model.ApplicationRow](r, installed.AppID)
	key := model.QualifiedKey(app.Name, parameter)

	// Another application may have had this name when it got its secret.
	if _, isTaken := state.Get[model.SettingRow](r, model.SettingKey(installed.HostID, key)); isTaken {
		return model.QualifiedKey(app.ID, parameter)
	}

	return key
}

// variableOf returns the key under which the chain's templates read a setting of one of its owners. It returns false if
// the setting is for another application, or if a parameter provides the key.
func (c Chain) variableOf(row *model.SettingRow) (string, bool) {
	if !row.IsForOneApplication() {
		return row.Name, row.AppID == ""
	}

	name, key := model.SplitKey(row.Name)
	return key, c.roles != nil && c.Application().Name == name
}

// Template returns the application of a chain if it is expanded for each host, or nil.
func (c Chain) Template() *model.ApplicationRow {
	if app, ok := c.Templated.(*model.ApplicationRow); ok && app.Document.IsTemplate() {
		return app
	}

	return nil
}

// IsComputed reports whether the value of a key is a default that is a template.
func (c Chain) IsComputed(r state.Reader, key string) bool {
	app := c.Template()
	if app == nil {
		return false
	}

	param := model.ParameterFor(app, key)
	if param == nil || len(param.Value) == 0 {
		return false
	}

	// A pointer to the parameter would keep all parameters of this version in memory.
	type defaultKey struct{ value *byte }
	isTemplate := state.CachedBySize(r, defaultKey{&param.Value[0]}, func() (bool, int) {
		return len(model.TemplatesIn(param.Value)) > 0, cap(param.Value)
	})
	return isTemplate && ActiveSetting(r, c, key) == nil
}

// AssumeGenerated adds a masked placeholder for each secret that installing the chain's application would generate. The
// chain must come from ListedChain.
func (c Chain) AssumeGenerated(r state.Reader, host *model.HostRow) {
	for _, p := range *c.Templated.ParameterList() {
		if p.Generate != 0 && ActiveSetting(r, c, p.Key) == nil {
			row := &model.SettingRow{
				Owner:  lookup.OwnerOf(host),
				Name:   p.Key,
				Value:  []byte(lookup.Mask),
				Schema: model.SecretSchema(nil),
			}

			c.Listed[row.Key()] = row
		}
	}
}
