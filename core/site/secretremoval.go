package site

import (
	"cmp"
	"maps"
	"path"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// planSecretRemovals finds the secrets that the differences delete or replace, and that the site could not supply
// again. It notes them for Record, or sets c.Refusal.
func (c *Comparison) planSecretRemovals(local, server *Tree) {
	deleted := map[*Object]bool{}
	for _, d := range c.differences {
		if d.Action == Delete || d.replacesObject() {
			deleted[d.server] = true
		}
	}

	inSite := local.byPath()
	changed := c.changedSettings()
	for _, o := range server.Objects {
		deleted[o] = deleted[o] || deleted[o.Owner] // an owner precedes its children
		switch {
		case o.Type.Name == "webhook" && (deleted[o] || declaresSigningSecret(inSite[o.home])):
			c.keepSigningSecret(o)
		case !o.Type.Settings:
		case deleted[o]:
			c.keepSecretsOfDeleted(o)
			c.refuseUndeclaredSecrets(o)
		default:
			c.keepReplacedSecrets(o, cmp.Or(inSite[o.home], o.withoutContent()), changed)
		}
	}
}

// replacesObject reports whether a host switches to another platform or distribution, which has new settings.
func (d *Difference) replacesObject() bool {
	return d.Action == Update && d.local.Name != d.server.Name
}

// changedSettings returns the settings that the updates among the differences write or delete.
func (c *Comparison) changedSettings() map[unit]bool {
	changed := map[unit]bool{}
	for _, d := range c.differences {
		for _, f := range d.Fields {
			if f.list == "settings" {
				changed[unit{d.Path, f.item}] = true
			}
		}
	}

	return changed
}

// keepSecretsOfDeleted keeps the generated secrets of a server's object. It also keeps the sealed ones, because a
// sealed text opens only for the ID that the object has now.
func (c *Comparison) keepSecretsOfDeleted(o *Object) {
	for _, row := range lookup.SettingRows(c.org.State, idIn(o.Doc)) {
		if c.secrets.generated[row.ID] || c.isUndeclared(row) || (row.Sealed != "" && c.owned[row.ID]) {
			c.keepSecret(o, row)
		}
	}
}

// isUndeclared reports whether a secret goes and returns with its owner, although the site doesn't declare it. Muster
// has generated it for an application on a host, or someone has set it on a role or a host group.
func (c *Comparison) isUndeclared(row *model.SettingRow) bool {
	isOfGroup := row.Owner.Level == model.LevelRole || row.Owner.Level == model.LevelHostgroup
	return row.AppID != "" || (isOfGroup && !c.owned[row.ID])
}

// keepReplacedSecrets keeps the generated secrets of an object that the site deletes, or declares with another value.
func (c *Comparison) keepReplacedSecrets(server, local *Object, changed map[unit]bool) {
	removed := set{}
	declared := Items(local.Doc, "settings")
	for key, setting := range Items(server.Doc, "settings") {
		switch id := idIn(setting); {
		case !c.secrets.generated[id]:
		case declared[key] == nil && changed[unit{server.home, key}]:
			removed[id] = true // it still counts as generated, because muster revert can bring it back
		case declared[key] != nil && !isGenerated(declared[key]) && !isUnknownSecret(declared[key]):
			removed[id] = true
			delete(c.secrets.generated, id)
		}
	}

	if len(removed) == 0 {
		return
	}

	for _, row := range lookup.SettingRows(c.org.State, idIn(server.Doc)) {
		if removed[row.ID] {
			c.keepSecret(server, row)
		}
	}
}

// keepSecret notes a setting of a server's object for Record, unless someone has replaced its secret with a plain
// value, a link or a reference.
func (c *Comparison) keepSecret(o *Object, row *model.SettingRow) {
	if row.Kind() != model.SettingSimple || row.IsComposed() || !isSecretRow(c.org.State, row) {
		return
	}

	// The revert of this apply also undoes its renames.
	former := &model.FormerSecretRow{
		Site:       c.request.Site,
		OwnerPath:  cmp.Or(o.beforeRename, o).secretsPath(),
		Setting:    *row,
		Undeclared: c.isUndeclared(row),
		SharedWith: sharedWith(c.org.State, row.Owner.ID, row.Name),
	}

	former.EnvID, former.HostID = o.place()
	c.secrets.removed = append(c.secrets.removed, former)
}

// secretsPath returns the object's FormerSecretRow.OwnerPath.
func (o *Object) secretsPath() string {
	if o.Type.Single { // the path doesn't say which platform or distribution the host has
		return path.Join(o.home, o.Name)
	}

	return o.home
}

// sharedWith returns the IDs of the recipients of a secret's shares.
func sharedWith(r state.Reader, ownerID, key string) (ids []string) {
	for _, share := range state.List[model.ShareRow](r, model.SharesFrom(ownerID)) {
		if share.Secret.Key == key {
			ids = append(ids, share.With.ID)
		}
	}

	return ids
}

// refuseUndeclaredSecrets sets c.Refusal if deleting a server's object would lose a secret that is neither in the site
// nor in a revision.
func (c *Comparison) refuseUndeclaredSecrets(o *Object) {
	lacksRevisions := slices.Contains([]string{"environment", "host", "platform", "distribution"}, o.Type.Name)
	if c.Refusal != nil || (!lacksRevisions && !o.Type.Single) {
		return
	}

	for _, row := range settingsWithin(c.org.State, idIn(o.Doc)) {
		hasValue := len(row.Value) > 0 && string(row.Value) != `""`
		_, isMasked := slices.BinarySearch(c.record.Masked, row.ID)
		canReturn := (c.owned[row.ID] && !isMasked) || row.AppID != ""
		if canReturn || !hasValue || !isSecretRow(c.org.State, row) {
			continue
		}

		secret := "a secret"
		if place, _ := lookup.PlaceOf(row, c.org.State); c.mayName(c.org.State, row) {
			secret = "the secret " + place.Path
		}

		c.Refusal = model.Errorf(model.Conflict, "%s is no longer in the site, but has %s, whose value is not in "+
			"the site, so no revert could restore it; nothing was done: %s", o.Title(), secret, o.deletionAdvice())
		return
	}
}

// maskedSettings returns the value of SiteRow.Masked after the apply.
func (c *Comparison) maskedSettings(local, server *Tree) []string {
	masked := newSet(c.record.Masked)
	stored := server.settings()
	for at, setting := range local.settings() {
		switch {
		case stored[at] == nil:
		case isUnknownSecret(setting):
			masked[idIn(stored[at])] = true
		default:
			delete(masked, idIn(stored[at]))
		}
	}

	return slices.Sorted(maps.Keys(masked))
}

// settingsWithin returns the settings of an object. For a host, that includes the settings of its applications, even if
// it has left their roles, and of its platform and distribution.
func settingsWithin(r state.Reader, id string) (rows []*model.SettingRow) {
	ownerIDs := append(state.Keys[model.InstallationRow](r, model.DormantInstallationsOf(id)), id)
	for _, t := range model.TypesOf("host") {
		ownerIDs = append(ownerIDs, state.RowKeys(r, t.Name, model.ObjectsOf(id))...)
	}

	for _, ownerID := range ownerIDs {
		rows = append(rows, lookup.SettingRows(r, ownerID)...)
	}

	return rows
}

// deletionAdvice says how to delete a server's object that has undeclared secrets.
func (o *Object) deletionAdvice() string {
	name := cmp.Or(o.beforeRename, o).shellName()
	switch {
	case o.Type.Name == "environment":
		return "to rename the environment, add \"" + KeyRenamedFrom + ": " + o.Name + "\" to the new one; " +
			"to delete it with its secrets, run muster env delete " + name
	case o.Type.Single:
		return "delete the secret first with muster secret delete KEY --host " + o.Owner.shellName() +
			" --" + o.Type.Path + " " + model.ShellWord(o.Name)
	case o.Machine != nil:
		return "delete the secret first with muster secret delete KEY --host " + name
	}

	return "to delete it with its secrets, run muster " + o.Type.Name + " delete " + name
}

// shellName returns the full name of an object below the organization as an argument for a command.
func (o *Object) shellName() string {
	if o.Owner == nil {
		return ""
	}

	return path.Join(o.Owner.shellName(), model.ShellWord(o.Name))
}
