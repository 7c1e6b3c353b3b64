package site

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
)

// secretPlan is what an apply does with the secrets whose values only the server has.
type secretPlan struct {
	generated set                      // IDs of the settings that the site has last declared with generate
	declared  []declaredSetting        // what it declares with generate now
	removed   []*model.FormerSecretRow // the values to keep
	deleted   []string                 // paths of all secrets that Run has deleted
	placeIDs  map[string]string        // of the server's objects before the apply, by path; Only doesn't limit them
	// restored has the values that return, by the paths of their owners and by their keys.
	restored map[string]map[string]*model.FormerSecretRow
}

// declaredSetting is a setting of one of a site's objects.
type declaredSetting struct {
	owner *Object
	key   string
}

// isGenerated reports whether a site declares a setting with generate.
func isGenerated(setting *ordered.Object) bool { return !IsEmpty(setting.Get("generate")) }

// generatedSettings returns the settings that a site declares with generate.
func (t *Tree) generatedSettings() (all []declaredSetting) {
	for _, o := range t.Objects {
		settings := Items(o.Doc, "settings")
		for _, key := range ItemNames(o.Doc, "settings") {
			if isGenerated(settings[key]) {
				all = append(all, declaredSetting{o, key})
			}
		}
	}

	return all
}

// settings returns the documents of all settings in the tree.
func (t *Tree) settings() map[unit]*ordered.Object {
	all := map[unit]*ordered.Object{}
	for _, o := range t.Objects {
		for key, setting := range Items(o.Doc, "settings") {
			all[unit{o.home, key}] = setting
		}
	}

	return all
}

// planSecrets completes the differences with the secrets that they remove and restore. base is empty unless the request
// is a hotfix.
func (c *Comparison) planSecrets(local, base, server *Tree) {
	c.secrets = secretPlan{
		generated: newSet(c.record.Generated),
		declared:  local.generatedSettings(),
		restored:  map[string]map[string]*model.FormerSecretRow{},
		placeIDs:  map[string]string{},
	}

	for _, o := range server.all().Objects {
		c.secrets.placeIDs[o.home] = idIn(o.Doc)
	}

	// The site's record describes the latest state, and not the version that a hotfix edits.
	stored := server.settings()
	for at, setting := range base.settings() {
		if stored[at] != nil {
			c.secrets.generated[idIn(stored[at])] = isGenerated(setting)
		}
	}

	c.planSecretRemovals(local, server)
	c.result.HasWrites = c.result.HasWrites || len(c.secrets.removed) > 0

	// To the comparison, any secret satisfies generate, even one that the site itself has put in its place.
	changed := c.changedSettings()
	onServer := server.byPath()
	for _, s := range c.secrets.declared {
		at := unit{s.owner.home, s.key}
		if stored[at] == nil || changed[at] || c.secrets.generated[idIn(stored[at])] || !c.recorded[idIn(stored[at])] {
			continue
		}

		c.result.HasWrites = true
		if c.formerSecret(s, "") != nil {
			c.addSettingUpdate(s, onServer[at.path])
		}
	}

	changed = c.changedSettings()
	for _, d := range c.differences {
		if d.Action != Delete && d.local.Type.Settings {
			c.restoreSecrets(d, changed)
		}
	}
}

// addSettingUpdate adds the difference that replaces a secret of a server's object with a generated one.
func (c *Comparison) addSettingUpdate(s declaredSetting, server *Object) {
	d := c.updateOf(s.owner, server)
	field := Field{Name: "settings/" + s.key, Server: archive.Mask, Folder: TagGenerate, list: "settings", item: s.key}
	d.Fields = append(d.Fields, field)
}

// updateOf returns the update of a server's object among the differences. If there is none, it adds an empty one after
// the creations, which a setting may depend on.
func (c *Comparison) updateOf(local, server *Object) *Difference {
	end := 0
	for i, d := range c.differences {
		if d.Action == Update && d.Path == server.home {
			return &c.differences[i]
		}

		if d.Action != Delete && d.machine() == nil {
			end = i + 1
		}
	}

	update := Difference{Action: Update, Path: server.home, local: local, server: server}
	c.differences = slices.Insert(c.differences, end, update)
	return &c.differences[end]
}

// restoreSecrets finds the earlier values of the secrets that a creation or an update writes.
func (c *Comparison) restoreSecrets(d Difference, changed map[unit]bool) {
	o := d.local
	declared := Items(o.Doc, "settings")
	for _, key := range ItemNames(o.Doc, "settings") {
		sealed, _ := declared[key].Get("sealed").(string)
		isWritten := d.Action == Create || d.replacesObject() || changed[unit{d.Path, key}]
		if isWritten && (isGenerated(declared[key]) || sealed != "") {
			c.restoreSecret(declaredSetting{o, key}, sealed)
		}
	}

	if d.Action != Create {
		return
	}

	ofOwner := model.FormerSecretsAt(c.org.Row.ID, c.request.Site, o.secretsPath())
	for _, former := range state.List[model.FormerSecretRow](c.org.State, ofOwner) {
		if former.Undeclared && declared[former.Setting.Name] == nil {
			c.restoreSecret(declaredSetting{o, former.Setting.Name}, former.Setting.Sealed)
		}
	}
}

// restoreSecret plans the return of a setting's earlier value if there is one, or sets c.Refusal if it must not return.
// Generating another value instead would lock the hosts out of their data.
func (c *Comparison) restoreSecret(s declaredSetting, sealed string) {
	former := c.formerSecret(s, sealed)
	if former == nil {
		return
	}

	// Under its old owner, a sealed text opens by itself.
	o := s.owner
	if sealed != "" && former.Setting.Owner.ID == c.ids[o.home] {
		return
	}

	if !c.allowReturn(o, former) {
		return
	}

	if sealed == "" || former.Undeclared {
		restored := model.RestoredSecret{Path: path.Join(o.home, "settings", s.key), Rotate: s.rotationCommand()}
		c.result.RestoredSecrets = append(c.result.RestoredSecrets, restored)
	}
}

// allowReturn makes a former secret available to the writes of an object. If that could expose the secret, it sets
// c.Refusal and returns false.
func (c *Comparison) allowReturn(o *Object, former *model.FormerSecretRow) bool {
	key := former.Setting.Name
	if reason := c.exposureReason(o, former); reason != "" {
		if c.Refusal == nil {
			c.Refusal = model.Errorf(model.Conflict, "the secret %s would get its earlier value back, but %s; "+
				"to get a new value instead, use another name", path.Join(o.home, "settings", key), reason)
		}

		return false
	}

	if c.secrets.restored[o.home] == nil {
		c.secrets.restored[o.home] = map[string]*model.FormerSecretRow{}
	}

	c.secrets.restored[o.home][key] = former
	return true
}

// formerKey returns the key of the FormerSecretRow for a setting. sealed is empty for a generated secret.
func (c *Comparison) formerKey(s declaredSetting, sealed string) string {
	setting := model.SettingRow{Owner: model.Owner{OrgID: c.org.Row.ID}, Name: s.key, Sealed: sealed}
	return (&model.FormerSecretRow{Site: c.request.Site, OwnerPath: s.owner.secretsPath(), Setting: setting}).Key()
}

// formerSecret returns a copy of the value that the site has removed from a setting, or nil.
func (c *Comparison) formerSecret(s declaredSetting, sealed string) *model.FormerSecretRow {
	stored, ok := state.Get[model.FormerSecretRow](c.org.State, c.formerKey(s, sealed))

	// The owner may have had another name when it lost the secret.
	ofOwner := model.FormerSecretsNamed(c.secrets.placeIDs[s.owner.home], s.key)
	for _, row := range state.List[model.FormerSecretRow](c.org.State, ofOwner) {
		isSame := row.Site == c.request.Site && row.Setting.Sealed == sealed && !s.owner.Type.Single
		if isSame && (!ok || row.Removed.After(stored.Removed)) {
			stored = row
			ok = true
		}
	}

	if !ok {
		return nil
	}

	// If the secret's environment or host still exists under another name, the path now means another place.
	for _, place := range c.replacedPlaces(s.owner, stored) {
		if _, exists := state.GetRow(c.org.State, place.current.Type.Name, place.formerID); exists {
			return nil
		}
	}

	former := *stored
	return &former
}

// replacedPlace is a site's environment or host whose name another one had when a secret was removed.
type replacedPlace struct {
	current  *Object
	formerID string
}

// replacedPlaces returns the environment and the host of a site's object, unless they are the ones that had the secret.
func (c *Comparison) replacedPlaces(o *Object, former *model.FormerSecretRow) (places []replacedPlace) {
	formerIDs := map[string]string{"environment": former.EnvID, "host": former.HostID}
	for at := o; at != nil; at = at.Owner {
		if id := formerIDs[at.Type.Name]; id != "" && id != c.secrets.placeIDs[at.home] {
			places = append(places, replacedPlace{at, id})
		}
	}

	return places
}

// exposureReason says why a former secret could reach new people or hosts as a setting of a site's object, and what to
// do about it. It returns "" if the secret stays in its scope, or if the caller may widen that scope.
func (c *Comparison) exposureReason(o *Object, former *model.FormerSecretRow) string {
	for _, place := range c.replacedPlaces(o, former) {
		title := place.current.Title()
		envID := ""
		if place.current.Type.Name == "host" {
			envID = c.secrets.placeIDs[place.current.Owner.home]
		}

		if access.WasRestricted(c.org.State, place.formerID, envID) && !c.org.Grants.At("", "").Has(model.PermAdmin) {
			return "the groups that restricted " + title + " were deleted with it; nothing was done: " +
				"ask an administrator to restore them and to apply the site"
		}

		// Unless this apply creates the place, it may have members and machines of its own.
		exists := c.secrets.placeIDs[place.current.home] != ""
		if exists && !c.org.Grants.At(former.EnvID, former.HostID).Has(model.PermSecrets) {
			return title + " has been replaced since; nothing was done: " +
				"ask someone with the secrets permission in the organization to apply the site"
		}
	}

	for _, id := range sharedWith(c.org.State, cmp.Or(c.ids[o.home], former.Setting.Owner.ID), former.Setting.Name) {
		if !slices.Contains(former.SharedWith, id) {
			return "its key has been shared since; nothing was done: revoke the new share with muster secret share --revoke"
		}
	}

	return ""
}

// rotationCommand returns the command that gives the setting a new random value.
func (s declaredSetting) rotationCommand() string {
	command := "muster secret set " + model.ShellWord(s.key) + " --generate"
	name := model.ShellWord(s.owner.Name)
	switch o := s.owner; o.Type.Name {
	case "organization":
		return command
	case "environment":
		return command + " --env " + name
	case "role", "host", "platform", "distribution":
		return command + " --" + o.Type.Name + " " + o.shellName()
	case "context":
		return command + " --app " + name + " --host " + o.Owner.shellName()
	case "platformcontext", "distributioncontext":
		return command + " --" + o.Type.Path + " " + name + " --host " + o.Owner.shellName()
	}

	// The command has no flag for host groups.
	route := path.Join("organizations/{org}", s.owner.home, "settings", s.key)
	return `echo '{"generate": 32}' | muster api PUT ` + model.ShellWord(route) + " -f -"
}

// addRestorations passes the returning values to the operations that write their settings.
func (c *Comparison) addRestorations(ops []Operation) {
	for i, op := range ops {
		if op.generatesSigningSecret() {
			ops[i] = c.withSigningSecret(op)
		} else if op.creates || strings.HasSuffix(op.Route, "settings.bulk") {
			ops[i].restores = c.secrets.restored[op.object.home]
		}
	}
}

// finishRestoration follows an operation that has written the settings of an object. It adds the returning secrets that
// the site doesn't declare, and notes the IDs of all of them.
func (c *Comparison) finishRestoration(tx *state.Tx, op Operation) error {
	if op.generatesSigningSecret() { // no revision covers it, so nothing can take it back
		state.Delete[model.FormerSecretRow](tx, c.signingSecretRow(op.object).Key())
	}

	for _, key := range slices.Sorted(maps.Keys(op.restores)) {
		former := op.restores[key]
		row := former.Setting
		row.Owner.ID = c.ids[op.object.home]
		if written, ok := state.Get[model.SettingRow](tx, row.Key()); ok {
			former.Setting.ID = written.ID
		} else if err := orchestrate.RestoreSetting(tx, &row); err != nil {
			return err
		}
	}

	return nil
}

// recordFormerSecrets stores the values that the apply has removed. The restored ones stay too, because the apply can
// still be canceled or reverted.
func (c *Comparison) recordFormerSecrets(tx *state.Tx) error {
	var rows []*model.FormerSecretRow
	for _, restored := range c.secrets.restored {
		rows = slices.AppendSeq(rows, maps.Values(restored))
	}

	for _, former := range c.secrets.removed {
		// A hotfix's environment may not have the latest value.
		if _, exists := state.Get[model.FormerSecretRow](tx, former.Key()); !exists || c.request.Hotfix == "" {
			former.Removed = tx.Now()
			rows = append(rows, former)
		}
	}

	for _, row := range rows {
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// recordGenerated sets c.next.Generated. If the site adopts a secret that someone else has set, that value is the
// latest, so the site forgets its earlier one.
func (c *Comparison) recordGenerated(tx *state.Tx) {
	gained := newSet(c.next.Gained)
	for _, s := range c.secrets.declared {
		row, ok := state.Get[model.SettingRow](tx.Untracked(), model.SettingKey(c.ids[s.owner.home], s.key))
		if !ok {
			continue
		}

		c.secrets.generated[row.ID] = true
		isAdopted := gained[row.ID] && c.secrets.restored[s.owner.home][s.key] == nil
		if former := c.formerSecret(s, ""); isAdopted && former != nil {
			state.Delete[model.FormerSecretRow](tx, former.Key())
		}
	}

	c.next.Generated = slices.Sorted(maps.Keys(c.secrets.generated))
}
