package site

import (
	"encoding/json"
	"path"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
)

// adoptionPlan is what an apply does with the objects, machines and settings that someone has made by hand. A site
// adopts one by declaring it, and gives it up if that commit is reverted.
type adoptionPlan struct {
	version  string // of the whole site
	previous string // the last applied version that differs from it, or noVersion
	adopted  set    // IDs
	givenUp  set    // IDs
}

// giveUpAdopted ends the ownership of what the site has adopted since it last had this version. It must precede the
// comparison, which then deletes none of that.
func (c *Comparison) giveUpAdopted(local, server *Tree) {
	c.adoption = adoptionPlan{version: local.all().version(), adopted: set{}, givenUp: set{}}
	for _, version := range c.record.Versions[keyWholeSite] {
		if version != c.adoption.version {
			c.adoption.previous = version
		}
	}

	var titles []string
	declared := newSet(server.DeclaredIDs(local))
	giveUp := func(doc *ordered.Object, title string) {
		id := idIn(doc)
		if c.recorded[id] && !declared[id] && slices.Contains(c.record.Versions[adoptedPrefix+id], c.adoption.version) {
			delete(c.owned, id)
			c.adoption.givenUp[id] = true
			c.next.Lost = append(c.next.Lost, id)
			titles = append(titles, title)
		}
	}

	inSite := local.byPath()
	for _, o := range server.Objects {
		// A host with a machine stays anyway, and the site needs it to destroy a machine that it has created.
		if o.Machine == nil {
			giveUp(o.Doc, o.home)
		} else if inSite[o.home] == nil || !inSite[o.home].WantsMachine {
			giveUp(o.Machine, machineOf(o).home)
		}

		// Only the fields of a host have earlier values. Any others would be cleared.
		if c.adoption.givenUp.has(o) && o.Type.Name != "host" {
			delete(c.record.Fields, idIn(o.Doc))
			c.warn("%s keeps its current fields: if the site has changed any, change them back by hand", o.Title())
		}

		settings := Items(o.Doc, "settings")
		for _, key := range ItemNames(o.Doc, "settings") {
			giveUp(settings[key], path.Join(o.home, "settings", key))
		}
	}

	if len(titles) > 0 {
		c.warn("the site gives up %s: reverting the edit that declared a hand-made object or setting doesn't delete it",
			model.SomeNames(titles))
	}
}

// noteAdoptions finds what was made by hand among the site's new claims. A first apply has no version to return to.
func (c *Comparison) noteAdoptions(server *Tree) {
	if c.adoption.previous == noVersion {
		return
	}

	for _, id := range c.next.Gained {
		if !c.owned[id] && !c.foreign[id] {
			c.adoption.adopted[id] = true
		}
	}

	// These stay anyway when they leave the site.
	for _, o := range server.Objects {
		if o.Owner == nil || o.Machine != nil || isByRole(o) {
			delete(c.adoption.adopted, idIn(o.Doc))
		}
	}

	for id := range c.adoption.adopted {
		c.next.Versions[adoptedPrefix+id] = []string{c.adoption.previous}
	}
}

// refuseOverwrites sets c.Refusal if the site adopts an object and changes more than a revert restores, which is
// settings and the fields of hosts.
func (c *Comparison) refuseOverwrites() {
	var titles []string
	for _, d := range c.differences {
		isAdopted := d.Action == Update && c.adoption.adopted.has(d.server)
		changesContent := slices.ContainsFunc(d.Fields, func(f Field) bool {
			// Environments usually exist before a site gives them waves or promoteFrom, and that loses nothing.
			fillsEnvironment := isAdopted && d.server.Type.Name == "environment" && IsEmpty(f.Server) && f.Diff == ""
			isRename := f.list == renamePart // renamedFrom names the object, so the edit is deliberate
			return f.list != "settings" && !fillsEnvironment && !isRename
		})

		if isAdopted && changesContent && d.server.Type.Name != "host" {
			titles = append(titles, d.Title())
		}
	}

	if len(titles) > 0 && !c.request.TakeOver && c.Refusal == nil {
		c.Refusal = model.Errorf(model.Conflict, "the site would overwrite %s, which no site has declared, so no revert "+
			"could undo that; nothing was done: use another name, first declare what muster export shows, or pass --take-over",
			model.SomeNames(titles))
	}
}

// adoptedRow returns the row that keeps a setting as it was before its adoption. It is filed under the setting's ID and
// under no site, so that it never returns as a generated secret.
func adoptedRow(setting *model.SettingRow) *model.FormerSecretRow {
	return &model.FormerSecretRow{OwnerPath: adoptedPrefix + setting.ID, Setting: *setting}
}

// planAdoptedSettings keeps the settings that the site adopts, and restores the ones that it gives up.
func (c *Comparison) planAdoptedSettings(server *Tree) {
	if len(c.adoption.adopted)+len(c.adoption.givenUp) == 0 {
		return
	}

	for _, o := range server.Objects {
		for _, row := range lookup.SettingRows(c.org.State, idIn(o.Doc)) {
			switch {
			case c.adoption.adopted[row.ID]:
				c.keepAdoptedSetting(o, row)
			case c.adoption.givenUp[row.ID] && !slices.Contains(c.record.Masked, row.ID): // a mask has replaced nothing
				c.restoreAdoptedSetting(o, row)
			}
		}
	}
}

func (c *Comparison) keepAdoptedSetting(server *Object, row *model.SettingRow) {
	former := adoptedRow(row)
	former.EnvID, former.HostID = server.place()
	former.SharedWith = sharedWith(c.org.State, row.Owner.ID, row.Name)

	// The parameter that makes it secret may be gone when it returns.
	if c.hasSecretValue(row) {
		former.Setting.Schema = model.SecretSchema(row.Schema)
	}

	c.secrets.removed = append(c.secrets.removed, former)
}

// hasSecretValue reports whether a setting stores a secret, which may be the default of a link.
func (c *Comparison) hasSecretValue(row *model.SettingRow) bool {
	return len(row.Value) > 0 && row.Hosts == "" && isSecretRow(c.org.State, row)
}

// restoreAdoptedSetting adds the difference that returns a setting to its value from before the adoption.
func (c *Comparison) restoreAdoptedSetting(server *Object, current *model.SettingRow) {
	key := current.Name

	// The key of the row depends on the earlier value's sealed text.
	place := model.FormerSecretsAt(c.org.Row.ID, "", adoptedRow(current).OwnerPath)
	kept := state.List[model.FormerSecretRow](c.org.State, place)
	if len(kept) == 0 {
		c.warn("settings/%s of %s keeps its value, because the earlier one has expired or was rotated", key, server.Title())
		return
	}

	stored := slices.MaxFunc(kept, func(a, b *model.FormerSecretRow) int { return a.Removed.Compare(b.Removed) })
	if stored.Setting.Version == current.Version {
		return
	}

	former := *stored
	setting := lookup.SettingDoc(&former.Setting)
	setting.Version = 0
	if len(setting.Schema) == 0 {
		setting.Schema = json.RawMessage("null") // an omitted schema would stay
	}

	if setting.Hosts != "" {
		setting.Value = nil
	}

	isSecret := c.hasSecretValue(&former.Setting)
	if isSecret && !c.allowReturn(server, &former) {
		return
	}

	// A secret stays out of the operation's body. It takes the place of a value that would be unsealed or generated.
	if isSecret && former.Setting.Kind() == model.SettingSimple {
		setting.Value = nil
		if setting.Sealed == "" {
			setting.Generate = 32
		}
	}

	d := c.updateOf(server.withoutContent(), server)
	local := *d.local
	local.Doc = withSetting(local.Doc, setting)
	d.local = &local

	before := Items(server.Doc, "settings")[key]
	after := Items(local.Doc, "settings")[key]
	field := Field{Name: "settings/" + key, list: "settings", item: key}
	field = newField(field, displayedBeside(before, after), displayedBeside(after, before))
	if setting.Generate > 0 {
		field.Folder = "its earlier secret"
	}

	d.Fields = append(d.Fields, field)
}
