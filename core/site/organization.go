package site

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
)

// Organization is the state of an organization as one caller may see it.
type Organization struct {
	Row    *model.OrganizationRow
	State  state.Reader
	Grants access.Grants
	// Read returns the document that an operation of the API shows to the caller. All documents come from it, so a site
	// can't reveal more than the API does.
	Read func(op Operation) (any, error)
	// MayCall reports whether the caller has the permission that a route requires, at the organization.
	MayCall func(route string) bool
}

// Export returns everything in the organization that a site can declare. If withSecrets is set, the objects with masks
// also have their unmasked documents.
func (org Organization) Export(withSecrets bool) (export model.SiteExport, err error) {
	l := &loader{Organization: org, unmasks: withSecrets}
	if err := l.load(); err != nil {
		return export, err
	}

	for _, o := range l.tree.Objects {
		spec.DropUnknownFields(reflect.TypeOf(o.Type.New()), o.Doc)
		spec.DropUnknownFields(reflect.TypeOf(o.Type.New()), cmp.Or(o.unmasked, o.Doc))
	}

	export.Objects = l.tree.Encode(l.contents)
	for _, digest := range slices.Sorted(maps.Keys(l.contents)) {
		export.Contents = append(export.Contents, append([]byte{}, l.contents[digest]...))
	}

	// An export that lacks some of a site's settings must not pass for that site, because applying it would delete them.
	hidden := l.hiddenSettings()
	for _, record := range state.List[model.SiteRow](org.State, model.ObjectsOf(org.Row.ID)) {
		if !slices.ContainsFunc(record.Objects, func(id string) bool { return hidden[id] }) {
			export.Applies = append(export.Applies, record.LastApply.ID)
		}
	}

	return export, nil
}

// hiddenSettings returns the IDs of the settings that the loaded documents omit because the caller may not read them.
func (l *loader) hiddenSettings() set {
	hidden := set{}
	for _, o := range l.tree.Objects {
		shown := Items(o.Doc, "settings")
		for _, row := range lookup.SettingRows(l.State, idIn(o.Doc)) {
			hidden[row.ID] = shown[row.Name] == nil
		}
	}

	return hidden
}

// interest is the part of an organization that the comparison with a site needs.
type interest struct {
	hosts    map[string][]string // names of the declared hosts, by the name of their environment
	contents map[TypedName]bool  // the objects whose files are compared
	owners
}

// add adds what a site declares, under both the current and the earlier names.
func (in *interest) add(site *Tree) {
	for _, o := range site.all().Objects {
		if o.Type.Name == "host" {
			in.hosts[o.Owner.Name] = append(in.hosts[o.Owner.Name], o.Name)
			in.hosts[o.Owner.RenamedFrom] = append(in.hosts[o.Owner.RenamedFrom], o.Name)
		}
	}

	for _, o := range site.Objects {
		in.contents[TypedName{o.Type.Name, o.Name}] = true
		in.contents[TypedName{o.Type.Name, o.RenamedFrom}] = true
	}
}

// loader builds the tree of an organization.
type loader struct {
	Organization
	interest *interest // nil for everything
	unmasks  bool      // it sets Object.unmasked

	layout   archive.Layout
	tree     *Tree
	contents Contents
	bytes    int
}

func (l *loader) load() error {
	l.layout = archive.NewSiteLayout()
	l.tree = &Tree{Organization: l.Row.Name, complete: map[string]bool{}}
	l.contents = Contents{}
	return l.add(NewObject(l.layout.Organization(), nil, l.Row.Name))
}

// add reads an object and its descendants, in the order in which they can be created.
func (l *loader) add(o *Object) error {
	if err := l.readDocuments(o); err != nil {
		return WithTitle("read "+o.Title(), err)
	}

	// A role describes the applications that it installs, unless they have settings or services of their own.
	if isByRole(o) && IsEmpty(o.Doc.Get("settings")) && IsEmpty(o.Doc.Get("services")) {
		return nil
	}

	if err := l.readContents(o); err != nil {
		return err
	}

	l.tree.Objects = append(l.tree.Objects, o)
	for _, t := range l.layout.Children(o.Type) {
		l.tree.complete[collection(o, t)] = true
		children, err := l.childNames(o, t)
		if err != nil {
			return err
		}

		for _, name := range children {
			if err := l.add(NewObject(t, o, name)); err != nil {
				return err
			}
		}
	}

	return nil
}

// read returns a document without what is not configuration.
func (l *loader) read(op Operation) (*ordered.Object, error) {
	value, err := l.Read(op)
	if err != nil {
		return nil, err
	}

	doc, err := ordered.DecodeObject(model.ToJSON(value))
	if err != nil {
		return nil, err
	}

	for _, key := range []string{"site", "owner", "access", "failure"} {
		doc.RemoveValueForKey(key)
	}

	// An export needs to know which settings a site owns. See siteSetting.
	if l.interest != nil {
		for _, setting := range Items(doc, "settings") {
			setting.RemoveValueForKey("site")
		}
	}

	return doc, nil
}

func (l *loader) readDocuments(o *Object) (err error) {
	show := o.op(o.Type.Route + ".show")
	if o.Doc, err = l.read(show.withFlag("obfuscate")); err != nil {
		return err
	}

	o.ownerProblem, _ = o.Doc.Get("ownerProblem").(string)
	if l.unmasks && archive.MaskedFields("", o.Doc) != nil {
		if o.unmasked, err = l.read(show); err != nil {
			return err
		}
	}

	if l.interest != nil && o.unmasked != nil {
		l.unmaskEmptyDefaults(o)
	}

	if l.interest != nil && o.Type.Settings && l.Grants.At(o.place()).Has(model.PermEdit) {
		l.addHiddenSecrets(o)
	}

	if _, hasMachine := state.Get[model.MachineRow](l.State, idIn(o.Doc)); hasMachine {
		o.Machine, err = l.read(o.op("host.instance.show"))
	}

	return err
}

// unmaskEmptyDefaults lets the comparison see the secret defaults that are empty, as the library's are. Any other
// default that the caller may not read differs from every value.
func (l *loader) unmaskEmptyDefaults(o *Object) {
	for name, parameter := range Items(o.unmasked, "parameters") {
		stored, _ := document.Parameter(l.State, l.Row.ID, idIn(o.Doc), name, lookup.Show{}) // zero if there is none
		if value, err := ordered.Decode(stored.Value); err == nil && IsEmpty(value) {
			parameter.SetValueForKey("value", value)
		}
	}
}

// addHiddenSecrets adds the sealed secrets and the site's own secrets that a document omits because the caller may not
// read them. They have no value to compare, so every guess differs. Sealing is randomized, so a sealed text can't
// confirm a guess either.
func (l *loader) addHiddenSecrets(o *Object) {
	shown := Items(o.Doc, "settings")
	for _, row := range lookup.SettingRows(l.State, idIn(o.Doc)) {
		if shown[row.Name] != nil || (row.Sealed == "" && !l.interest.recorded[row.ID]) {
			continue
		}

		hidden := model.Setting{UUID: row.ID, Key: row.Name, Schema: model.SecretSchema(nil), Sealed: row.Sealed}
		o.unmasked = withSetting(cmp.Or(o.unmasked, o.Doc), hidden)
		hidden.Value = json.RawMessage(lookup.Mask)
		o.Doc = withSetting(o.Doc, hidden)
	}
}

// withSetting returns a copy of a document with an additional setting.
func withSetting(doc *ordered.Object, setting model.Setting) *ordered.Object {
	item, _ := ordered.DecodeObject(model.ToJSON(setting)) // a struct encodes as an object
	settings, _ := doc.Get("settings").([]any)
	doc = doc.Clone()
	doc.SetValueForKey("settings", append(slices.Clip(settings), item))
	return doc
}

// readContents reads the files, trees and picture of an object. Whoever may view the organization may download them.
func (l *loader) readContents(o *Object) (err error) {
	if !o.Type.Files || (l.interest != nil && !l.interest.contents[TypedName{o.Type.Name, o.Name}]) {
		return nil
	}

	id := idIn(o.Doc)
	if picture, err := orchestrate.Thumb(l.State, l.Row.ID, id); err == nil {
		o.Contents[archive.PictureFile] = picture
		l.contents.add(picture)
	}

	for _, name := range ItemNames(o.Doc, "files") {
		content, err := orchestrate.FileContent(l.State, l.Row.ID, id, name)
		if err != nil {
			return err
		}

		o.Contents[archive.FilesDir+"/"+name] = content
		if err := l.keep(Contents{state.Digest(content): content}); err != nil {
			return err
		}
	}

	for _, name := range o.TreeNames() {
		if o.Trees[name], err = orchestrate.TreeContent(l.State, l.Row.ID, id, name); err != nil {
			return err
		}

		if err := l.keep(o.Trees[name].Contents); err != nil {
			return err
		}
	}

	return nil
}

// keep adds contents to l.contents, and limits their total size.
func (l *loader) keep(contents Contents) error {
	for digest, content := range contents {
		l.contents[digest] = content
		l.bytes += len(content)
	}

	if l.bytes > maxComparedBytes {
		return errTooManyBytes()
	}

	return nil
}

// childNames returns the names of owner's children of type t.
func (l *loader) childNames(owner *Object, t model.Type) ([]string, error) {
	switch {
	case t.Name == "host":
		return l.hostNames(owner), nil
	case t.Owner == "host", t.Name == "environment": // the owner's document names them
		return NamesIn(owner.Doc.Get(t.Path)), nil
	}

	list, err := l.read(owner.op(t.Route + ".list").withFlag("obfuscate"))
	if err != nil {
		return nil, err
	}

	return ItemNames(list, "items"), nil
}

// hostNames returns the names of an environment's hosts that are of interest and that the caller may read.
func (l *loader) hostNames(env *Object) (found []string) {
	envID := idIn(env.Doc)
	for _, id := range l.hostIDs(env) {
		if host, ok := state.Get[model.HostRow](l.State, id); ok && l.Grants.At(envID, id).Has(model.PermView) {
			found = append(found, host.Name)
		}
	}

	return slices.Compact(slices.Sorted(slices.Values(found)))
}

func (l *loader) hostIDs(env *Object) (ids []string) {
	envID := idIn(env.Doc)
	all := state.Keys[model.HostRow](l.State, model.ObjectsOf(envID))
	if l.interest == nil {
		return all
	}

	for _, name := range l.interest.hosts[env.Name] {
		if host, err := lookup.HostByName(l.State, l.Row.ID, envID, name); err == nil {
			ids = append(ids, host.ID)
		}
	}

	// Any host that the site doesn't own keeps the site from deleting the environment, so one of them is enough.
	hasOther := false
	for _, id := range all {
		if _, wasDeclared := l.interest.record.Fields[id]; wasDeclared || l.interest.owned[id] {
			ids = append(ids, id)
		} else if !hasOther && l.Grants.At(envID, id).Has(model.PermView) {
			ids = append(ids, id)
			hasOther = true
		}
	}

	return ids
}
