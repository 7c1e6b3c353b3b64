package site

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
)

// Organization is the state of an organization as one caller may see it.
type Organization struct {
	Row    *model.OrganizationRow
	State  state.Reader
	Latest state.Reader // differs from State only for a hotfix, where State is its environment's version
	Grants access.Grants
	// Read returns the document that an operation of the API shows to the caller. All documents come from it, so a site
	// can't reveal more than the API does.
	Read func(op Operation) (any, error)
	// MayCall reports whether the caller has the permission that a route requires, at the organization.
	MayCall func(route string) bool
	// Driver looks up a platform's driver by its class name.
	Driver func(class string) (machines.DriverInfo, bool)
	// BodyBytes is the size of the request's body, which counts toward the memory of a comparison.
	BodyBytes int
}

// interest is the part of an organization that the comparison with a site needs.
type interest struct {
	hosts    map[string][]string // names of the declared hosts, by the name of their environment
	contents map[TypedName]bool  // the objects whose files are compared
	settings map[unit]bool       // the settings that are declared with more than a mask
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

// addSettings adds the settings that a site may write.
func (in *interest) addSettings(site *Tree) {
	in.settings = map[unit]bool{}
	for at, setting := range site.settings() {
		in.settings[at] = !isUnknownSecret(setting)
	}
}

// loader builds the tree of an organization.
type loader struct {
	Organization
	interest *interest // nil for everything
	unmasks  bool      // it sets Object.unmasked
	budget   *budget
	// loaded is called for each object after its descendants. It must pay for the object's documents, or drop them.
	loaded func(o *Object) error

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
		return withTitle("read "+o.Title(), err)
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

	return l.loaded(o)
}

// read returns a document without what is not configuration.
func (l *loader) read(op Operation) (*ordered.Object, error) {
	value, err := l.Read(op)
	if err != nil {
		return nil, err
	}

	if err := l.budget.checkEncoding(value); err != nil {
		return nil, err
	}

	text := model.ToJSON(value)
	op.object.documentBytes += documentBytes(text)
	if err := l.budget.check(op.object.documentBytes); err != nil {
		return nil, err
	}

	doc, err := ordered.DecodeObject(text)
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

	if machine, hasMachine := state.Get[model.MachineRow](l.State, idIn(o.Doc)); hasMachine {
		o.isProvisioned = machine.PlatformID != ""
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

// addHiddenSecrets adds secrets that a document omits because the caller may not read them: the sealed ones, the ones
// that any site owns, and the ones that this site would overwrite or generate again. They have no value to compare, so
// every guess differs. Sealing is randomized, so a sealed text can't confirm a guess either.
func (l *loader) addHiddenSecrets(o *Object) {
	shown := Items(o.Doc, "settings")
	for _, row := range lookup.SettingRows(l.State, idIn(o.Doc)) {
		isOwned := l.interest.recorded[row.ID] || l.interest.foreign[row.ID]
		isNeeded := row.Sealed != "" || isOwned || l.interest.settings[unit{o.home, row.Name}]
		if shown[row.Name] != nil || !isNeeded {
			continue
		}

		hidden := model.Setting{UUID: row.ID, Key: row.Name, Schema: model.SecretSchema(nil), Sealed: row.Sealed}
		hidden.Add = lookup.SettingDoc(row).Add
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
		if o.Contents[archive.PictureFile], err = l.keep(state.Digest(picture), picture); err != nil {
			return err
		}
	}

	for _, name := range ItemNames(o.Doc, "files") {
		content, err := orchestrate.FileContent(l.State, l.Row.ID, id, name)
		if err != nil {
			return err
		}

		if o.Contents[archive.FilesDir+"/"+name], err = l.keep(state.Digest(content), content); err != nil {
			return err
		}
	}

	for _, name := range o.TreeNames() {
		if o.Trees[name], err = l.readTree(id, name); err != nil {
			return err
		}
	}

	return nil
}

func (l *loader) readTree(appID, name string) (*filetree.Tree, error) {
	tree, err := orchestrate.TreeContent(l.State, l.Row.ID, appID, name)
	if err != nil {
		return nil, err
	}

	for digest, content := range tree.Contents {
		if tree.Contents[digest], err = l.keep(digest, content); err != nil {
			return nil, err
		}
	}

	return tree, l.budget.spendOnTree(name, tree)
}

// keep adds a content to l.contents, and returns the copy that all its uses share. Every use counts toward
// maxComparedBytes, because reading it takes time.
func (l *loader) keep(digest string, content []byte) ([]byte, error) {
	l.bytes += len(content)
	if l.bytes > maxComparedBytes {
		return nil, errTooManyBytes()
	}

	if shared := l.contents[digest]; len(shared) > 0 {
		return shared, nil
	}

	l.contents[digest] = content
	return content, l.budget.spend(len(content))
}

// childNames returns the names of owner's children of type t.
func (l *loader) childNames(owner *Object, t model.Type) ([]string, error) {
	switch {
	case t.Name == "host":
		return l.hostNames(owner), nil
	case t.Owner == "host", t.Name == "environment": // the owner's document names them
		return NamesIn(owner.Doc.Get(t.Path)), nil
	}

	value, err := l.Read(owner.op(t.Route + ".list").withFlag("obfuscate"))
	if err != nil {
		return nil, err
	}

	if err := l.budget.checkEncoding(value); err != nil {
		return nil, err
	}

	// The list has the documents of all children, so decode only their names.
	list, err := model.Decode[spec.List[struct {
		Name string `json:"name"`
	}]](model.ToJSON(value))

	var names []string
	for _, item := range list.Items {
		names = append(names, item.Name)
	}

	return names, err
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
