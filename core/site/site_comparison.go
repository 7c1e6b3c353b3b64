package site

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// SiteComparison is a site compared with a server.
type SiteComparison struct {
	Differences []Difference
	// Warnings describes what exists only on the server and would survive --prune.
	Warnings []string
	// Added holds the IDs of the settings in Warnings that are not secret and that no site owns.
	Added []string
	// Claims lists what the site declares and the server has, but does not record as the site's yet.
	Claims []model.SiteClaim
	// Refusal is the reason why the site must not be applied, or nil.
	Refusal error
	// HasPostponed is true if some deletions are missing from Differences, because they must wait for the destruction
	// of a machine.
	HasPostponed bool

	// unfinished holds the site's machines that are still being created.
	unfinished []MachineWait
	// forget holds the IDs of things that the site owns and that no longer exist.
	forget []string
	// released holds the IDs of the hosts with machines that the site no longer declares. Pruning only gives them up.
	released []string
	// byRole holds the applications that roles have installed on hosts, as far as they have settings or services.
	byRole []*Object
	// generated holds the paths of the settings that the site declares with generate.
	generated []string
	site      string
}

// Owners says which objects and settings the sites of an organization own, by ID.
type Owners struct {
	Site   []string // what the compared site owns
	Others []string // what all other sites own
	// Exported is what the directory declared when it was exported. It counts as the site's unless another site owns it.
	Exported []string
}

// CompareSite is like Compare for a site, a directory of YAML files that may describe only part of an organization. It
// only deletes what the site owns. Even among those objects, it spares hosts with machines that it does not own, and
// objects that contain something that must stay. server is nil if the organization does not exist, and should come from
// WithRenames.
func CompareSite(local, server *Tree, owners Owners) SiteComparison {
	c := SiteComparison{site: local.Site, generated: local.all().generatedSettings()}
	if server == nil {
		c.Differences = Compare(local, nil)
		c.addMachines(local, nil, nil, nil)
		return c
	}

	recorded := newOwnership(owners.Site)
	foreign := newOwnership(owners.Others)
	owned := newOwnership(slices.Concat(owners.Site, slices.DeleteFunc(slices.Clone(owners.Exported), foreign.hasID)))

	// The server can drop these ids from its record of the site.
	c.forget = recorded.missingIn(server.all())

	// Applications that roles installed follow from those roles, so they are not compared.
	current := *server
	current.Objects = slices.DeleteFunc(slices.Clone(server.Objects), isByRole)
	c.byRole = slices.DeleteFunc(slices.Clone(server.Objects), func(o *Object) bool { return !isByRole(o) })

	desired := &Tree{complete: server.complete}
	onServer := current.byPath()
	for _, o := range local.Objects {
		desired.Objects = append(desired.Objects, o.desiredFor(onServer[o.home], foreign))
	}

	inSite := local.byPath()
	for _, o := range current.Objects {
		c.claim(o, inSite[o.home], owned, recorded, foreign)
	}

	// Compare deletes every object that desired lacks, so add a placeholder for each one that must stay.
	unwanted := unwantedMachines(&current, inSite, owned)
	protected := owned.protectedObjects(current.Objects, unwanted, foreign)
	for _, o := range current.Objects {
		if inSite[o.home] != nil || protected[o] == nil {
			continue
		}

		desired.Objects = append(desired.Objects, o.withoutContent())
		if owned.has(o) {
			c.spare(o, protected)
		}
	}

	for _, d := range withRenameFields(Compare(desired, &current), desired, onServer) {
		// Drop the deletions of settings, files and parameters that the site does not own, with a warning if the site
		// describes their object. That can leave an update with nothing to do.
		c.spareForeignItems(&d, owned, foreign, inSite[d.Path] != nil)
		if d.Action != Update || len(d.Fields) > 0 {
			c.Differences = append(c.Differences, d)
		}
	}

	c.addMachines(local, onServer, unwanted, recorded)
	c.refuseStaleName(local.all(), server.all(), owned, foreign)
	return c
}

// generatedSettings returns the paths of the settings that a site declares with generate.
func (t *Tree) generatedSettings() (paths []string) {
	for _, o := range t.Objects {
		settings := items(o.Doc, "settings")
		for _, key := range itemNames(o.Doc, "settings") {
			if !isEmpty(settings[key].Get("generate")) {
				paths = append(paths, path.Join(o.home, "settings", key))
			}
		}
	}

	return paths
}

// refuseStaleName sets c.Refusal if the site seems to name an object that another site has renamed. The site would
// create an empty object with the earlier name and use that instead, so hosts would lose applications or settings.
func (c *SiteComparison) refuseStaleName(local, server *Tree, owned, foreign ownership) {
	used := map[typedName]bool{}
	for _, o := range server.Objects {
		if owned.has(o) || owned.hasSettingOf(o) {
			for _, name := range slices.Concat(o.usedNames(), o.applicationNames()) {
				used[name] = true
			}
		}
	}

	inSite := local.byPath()
	for _, o := range server.Objects {
		if !isRenamable(o.Type) || inSite[o.home] != nil || !foreign.has(o) || !used[typedName{o.Type.Name, o.name}] {
			continue
		}

		for _, d := range c.Differences {
			if d.Action == Create && d.local.onlyNamed && d.local.Type.Name == o.Type.Name {
				c.Refusal = model.Errorf(model.Conflict, "%s does not exist, and the site would use it instead of %s, "+
					"which another site owns; nothing was done: if that site has renamed it, use the new name; "+
					"to create a new %s, declare a field such as description", d.Title(), o.Title(), o.Type.Title)
			}
		}
	}
}

// applicationNames returns the applications that a role assigns, or the one that an installation is of.
func (o *Object) applicationNames() (used []typedName) {
	switch o.Type.Name {
	case "context":
		used = append(used, typedName{"application", o.name})
	case "role":
		for _, name := range names(o.Doc.Get("applications")) {
			used = append(used, typedName{"application", name})
		}
	}

	return used
}

// desiredFor returns the site's object o in the form in which it is compared with the server's object, which may be
// nil. foreign is what other sites own.
func (o *Object) desiredFor(server *Object, foreign ownership) *Object {
	if !o.refersTo(server, foreign) {
		// If the site describes an object completely, make its omitted fields explicitly empty, so that they are cleared on
		// the server.
		return o.withEmptyFields(server)
	}

	reference := o.withoutContent()
	reference.source = o.source
	if o.Type.Settings {
		reference.Doc.SetValueForKey("settings", o.Doc.Get("settings"))
	}

	return reference
}

// refersTo reports whether the site's object o only names an object that another site owns. A site must name the
// environments of its hosts and the applications of its roles, so two sites could not share any without this rule.
func (o *Object) refersTo(server *Object, foreign ownership) bool {
	return server != nil && o.onlyNamed && o.renamedFrom == "" && foreign.has(server)
}

// claim adds claims for a server's object and for its settings, as far as the site declares or owns them and the server
// has not recorded that. local is the site's version of the object, or nil.
func (c *SiteComparison) claim(server, local *Object, owned, recorded, foreign ownership) {
	if server.Type.Embedded {
		return
	}

	// Every site names the organization, which makes none of them its owner.
	declared := local != nil && !local.refersTo(server, foreign) && (local.owner != nil || !local.onlyNamed)
	object := model.SiteClaim{Type: server.Type.Name, ID: idIn(server.Doc)}
	if (declared || owned.has(server)) && !recorded.has(server) {
		c.Claims = append(c.Claims, object)
	}

	var declaredSettings map[string]*ordered.Object
	if local != nil {
		declaredSettings = items(local.Doc, "settings")
	}

	settings := items(server.Doc, "settings")
	for _, key := range itemNames(server.Doc, "settings") {
		if id := idIn(settings[key]); (declaredSettings[key] != nil || owned[id]) && !recorded[id] {
			c.Claims = append(c.Claims, model.SiteClaim{Type: object.Type, ID: object.ID, Setting: key})
		}
	}
}

// spare records why an object that the site owns and no longer declares is not pruned. protected is the result of
// protectedObjects.
func (c *SiteComparison) spare(o *Object, protected map[*Object]*Object) {
	cause := protected[o]
	if o.Type.Name == "environment" && cause != o {
		// The hosts would lose the environment's settings, and the roles that select them by its name.
		c.Refusal = model.Errorf(model.Conflict, "%s is no longer in the site, but %s; nothing was done: "+
			"to rename the environment, add \"%s: %s\" to the new one; to remove it, move or delete its hosts first",
			o.Title(), protectedReason(cause), keyRenamedFrom, o.name)
		return
	}

	if o.Machine != nil || (o.Type.Single && cause == o.owner) {
		c.released = append(c.released, idIn(o.Doc))
	}

	c.Warnings = append(c.Warnings,
		fmt.Sprintf("%s is no longer in the site, but is not pruned: %s", o.Title(), protectedReason(cause)))
}

// spareForeignItems removes from d the deletions of settings, files and parameters that the site does not own. If
// warn is set, it adds a warning for each, except for settings that the server generated or that another site owns.
func (c *SiteComparison) spareForeignItems(d *Difference, own, foreign ownership, warn bool) {
	d.Fields = slices.DeleteFunc(d.Fields, func(f Field) bool {
		if !f.extra {
			return false
		}

		// Ownership is tracked for each setting. Files and parameters belong to the owner of their object.
		item := items(d.server.Doc, f.list)[f.item]
		isSetting := f.list == "settings"
		if !isSetting && d.local.usesDefaults {
			return true // the driver has added it
		}

		if (isSetting && own[idIn(item)]) || (!isSetting && own.has(d.server)) {
			return false
		}

		isGenerated := isSetting && item.Get("generated") == true
		if warn && !isGenerated && !foreign[idIn(item)] {
			c.Warnings = append(c.Warnings,
				fmt.Sprintf("%s of %s is not in the site, which does not own it, so it stays", f.Name, d.Title()))
			if isSetting && !holdsSecret(item) {
				c.Added = append(c.Added, idIn(item))
			}
		}

		return true
	})
}

// isByRole reports whether an object is an application that a host has only because of its roles.
func isByRole(o *Object) bool { return o.Doc.Get("byRole") == true }

// ownership has the ids of the objects and settings that one or more sites own.
type ownership map[string]bool

func newOwnership(ids []string) ownership {
	own := ownership{}
	for _, id := range ids {
		own[id] = true
	}

	return own
}

func (own ownership) hasID(id string) bool { return own[id] }

// hasSettingOf reports whether any setting of an object is owned.
func (own ownership) hasSettingOf(o *Object) bool {
	for _, setting := range items(o.Doc, "settings") {
		if own[idIn(setting)] {
			return true
		}
	}

	return false
}

func idIn(doc *ordered.Object) string {
	id, _ := doc.Get("uuid").(string)
	return id
}

func (own ownership) has(o *Object) bool {
	if o.Type.Embedded {
		return own.has(o.owner)
	}

	return own[idIn(o.Doc)]
}

// missingIn returns the ids that nothing in a tree has.
func (own ownership) missingIn(t *Tree) []string {
	left := maps.Clone(own)
	for _, o := range t.Objects {
		delete(left, idIn(o.Doc))
		if o.Machine != nil {
			delete(left, idIn(o.Machine))
		}

		for _, s := range items(o.Doc, "settings") {
			delete(left, idIn(s))
		}
	}

	return slices.Sorted(maps.Keys(left))
}

// protectedObjects returns the objects that must not be deleted: hosts with machines, objects that the site does not
// own or in which another site has settings, and the ancestors of these. Each maps to the object that is the reason,
// which for an environment is one of its hosts if possible. foreign is what other sites own.
//
// A host in unwanted, whose machine the site destroys, only protects its ancestors.
func (own ownership) protectedObjects(objects, unwanted []*Object, foreign ownership) map[*Object]*Object {
	kept := map[*Object]*Object{}
	for _, o := range objects {
		// A machine keeps its platform and distribution.
		if o.Type.Single && o.owner.Machine != nil && !slices.Contains(unwanted, o.owner) {
			kept[o] = o.owner
		}

		isOwn := own.has(o) && !foreign.hasSettingOf(o)
		if o.Machine == nil && isOwn {
			continue
		}

		first := o
		if isOwn && slices.Contains(unwanted, o) {
			first = o.owner
		}

		for at := first; at != nil; at = at.owner {
			if kept[at] == nil || (kept[at] == at && at.Type.Name == "environment") {
				kept[at] = o
			}
		}
	}

	return kept
}

func protectedReason(cause *Object) string {
	if cause.Machine != nil {
		return cause.Title() + " has a machine"
	}

	return "the site does not own " + cause.Title() + " or one of its settings"
}

// withoutContent returns a placeholder for o that has only its name and an empty list of settings.
func (o *Object) withoutContent() *Object {
	out := newObject(o.Type, o.owner, o.name)
	out.onlyNamed = true
	out.Doc = ordered.New()
	out.Doc.SetValueForKey(o.Type.NameField, o.name)
	if o.Type.Settings {
		out.Doc.SetValueForKey("settings", []any{})
	}

	return out
}

// withEmptyFields returns a copy of o with an explicit empty value for each field that is set on the server but omitted
// locally, so that applying it clears the field. It returns o itself unless o is a complete description and server is
// not nil.
func (o *Object) withEmptyFields(server *Object) *Object {
	if !o.whole || server == nil {
		return o
	}

	out := *o
	empty := spec.EmptyFields(reflect.TypeOf(o.Type.New()).Elem())
	out.Doc = o.Doc.Clone()
	if o.Type.Files {
		empty["files"] = []byte("[]")
		empty["parameters"] = []byte("[]")
	}

	for _, key := range server.Doc.Keys() {
		if value, err := ordered.Decode(empty[key]); err == nil && !o.Doc.Has(key) && !isEmpty(server.Doc.Get(key)) {
			out.Doc.SetValueForKey(key, value)
		}
	}

	return &out
}

// Select reduces c.Differences to the ones to apply: unless prune is set, it drops all deletions. It returns the names
// of the secrets that the remaining differences would destroy.
func (c *SiteComparison) Select(prune bool) (secrets []string) {
	var out []Difference
	for _, d := range c.Differences {
		if d.Extra() && !prune {
			continue
		}

		d.Fields = slices.DeleteFunc(slices.Clone(d.Fields), func(f Field) bool { return f.extra && !prune })
		for _, f := range d.Fields {
			if f.extra && holdsSecret(items(d.server.Doc, f.list)[f.item]) {
				secrets = append(secrets, f.Name+" of "+d.Title())
			}
		}

		for _, o := range slices.Concat(d.lostObjects(), c.lostInstallations(d)) {
			if name := d.lostSecret(o); name != "" {
				secrets = append(secrets, name+" of "+o.Title())
			}
		}

		out = append(out, d)
	}

	c.Differences = out
	if !prune {
		c.released = nil
	}

	return secrets
}

// lostInstallations returns the installations by roles that disappear, with their settings, because d deletes their
// application.
func (c *SiteComparison) lostInstallations(d Difference) []*Object {
	if d.Action != Delete || d.server.Type.Name != "application" {
		return nil
	}

	return slices.DeleteFunc(slices.Clone(c.byRole), func(o *Object) bool { return o.name != d.server.name })
}

// Leftovers returns what the site owns and no longer declares, which only pruning deletes. Call it before Select.
func (c *SiteComparison) Leftovers() (leftovers []Leftover) {
	for _, d := range c.Differences {
		if d.Action == Delete {
			leftovers = append(leftovers, Leftover(d.server.description()))
		}

		for _, f := range d.Fields {
			if f.extra {
				item := strings.TrimSuffix(f.list, "s") + " " + f.item
				leftovers = append(leftovers, Leftover(strings.TrimSuffix(item+" of "+d.server.description(), " of ")))
			}
		}
	}

	return leftovers
}

// Leftover names an object or setting as a revision does, such as "setting port of environment Prod".
type Leftover string

// Includes reports whether an object in a revision is the leftover, or belongs to it.
func (l Leftover) Includes(object model.RevisionObject) bool {
	name := object.Name
	if group, ok := strings.CutPrefix(name, "host group "); ok {
		name = "hostgroup " + group
	}

	return name == string(l) || strings.HasSuffix(name, " of "+string(l))
}

// description names an object of the server with its owners, such as "host web1 of environment Prod". It is empty for
// the organization.
func (o *Object) description() string {
	if o.Type.Name == model.MachineClaim {
		return "the machine of " + o.owner.description()
	}

	var parts []string
	for at := cmp.Or(o.beforeRename, o); at.owner != nil; at = at.owner {
		parts = append(parts, strings.TrimSuffix(at.Type.Path, "s")+" "+at.name)
	}

	return strings.Join(parts, " of ")
}

// ChangesOwnership reports whether applying the site would change what it owns, even if nothing differs.
func (c *SiteComparison) ChangesOwnership() bool { return len(c.Claims)+len(c.released) > 0 }

// Writes returns the request that applies all differences as one transaction. It writes nothing. The organization must
// exist. It returns a Conflict error if an object has changed since the comparison.
func (c *SiteComparison) Writes(ctx context.Context, cl *client.Client, org string) (model.SiteWrites, error) {
	out := model.SiteWrites{Site: c.site, Claims: c.Claims, Forget: slices.Concat(c.forget, c.released)}
	out.Generated = c.generated
	all := slices.Clone(c.Differences)

	// Renames come first, because all other requests use the new names.
	for i := range all {
		a := applier{c: cl, org: org, d: &all[i], writes: &out.Writes}
		if err := a.rename(ctx); err != nil {
			return out, fmt.Errorf("%s: %w", a.d.Title(), err)
		}
	}

	all = withoutRenameFields(all)

	// Write applications first, so that settings are checked against their new parameters.
	rank := func(d Difference) int {
		if d.Action != Delete && d.local.Type.Name == "application" {
			return 0
		}

		return 1
	}

	slices.SortStableFunc(all, func(a, b Difference) int { return rank(a) - rank(b) })
	for i := range all {
		a := applier{c: cl, org: org, d: &all[i], writes: &out.Writes}
		if err := a.apply(ctx); err != nil {
			return out, fmt.Errorf("%s: %w", a.d.Title(), err)
		}
	}

	return out, nil
}

// record appends a request to a.writes.
func (a *applier) record(op client.Op, content []byte) (err error) {
	a.tag = ""
	w := model.SiteWrite{Title: a.d.Title(), IfMatch: op.IfMatch, Content: content}
	if o := cmp.Or(a.d.local, a.d.server); o.source != "" {
		w.Title = o.source + ": " + w.Title
	}

	if op.Body != nil {
		w.Body = model.ToJSON(op.Body)
	}

	w.Method, w.Path, err = op.Target()
	*a.writes = append(*a.writes, w)
	return err
}

// replaceApplication writes the whole document of an application, and then the contents that are not in it.
func (a *applier) replaceApplication() error {
	o := a.d.local
	op := o.op(o.Type.Route+".update", a.org)
	op.IfMatch = a.tag
	op.Query = url.Values{"parts": {"true"}}
	if err := a.call(op, o.withInlineContents(o.Doc)); err != nil {
		return err
	}

	for _, f := range a.d.Fields {
		if f.list != contentPart {
			continue
		}

		if err := a.upload(o, f.item); err != nil {
			return err
		}
	}

	return a.uploadTrees()
}
