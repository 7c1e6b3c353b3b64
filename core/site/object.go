package site

import (
	"cmp"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Object is an object of an organization with its document and files.
type Object struct {
	Type     model.Type
	Doc      *ordered.Object
	Contents map[string][]byte // by path in the object's directory: "files/nginx.conf", "thumb"
	Machine  *ordered.Object   // a host's machine, if it has one; never applied

	trees    map[string]*filetree.Tree // of an application, by name
	name     string
	home     string // path in the layout, from archive.Path
	owner    *Object
	digests  map[string]string // of the contents that a request names, by their paths in Contents
	unmasked *ordered.Object   // a server's Doc with the secrets that the caller may see; nil if Doc has no masks
	source   string            // file and line in a site
	// lock is the entry of a library application in the site's lock file, or zero.
	lock model.LibraryVersion
	// whole means that Doc is complete, so fields that it omits are cleared on the server.
	whole bool
	// onlyNamed means that a site declares none of the object's own fields, although it may declare settings and children.
	onlyNamed bool
	// wantsMachine means that a site declares a machine for the host, or that an exported host has one.
	wantsMachine bool
	// usesDefaults means that the server adds its driver's parameters and templates to the platform.
	usesDefaults bool

	// ownerProblem says why a schedule, webhook or channel on the server has stopped acting, or is "".
	ownerProblem string

	renamedFrom  string  // the earlier name that a site specifies, or ""
	beforeRename *Object // for a server's object that a rename affects, the object as the server has it now
}

// newObject returns an object without a document. owner is nil for the organization.
func newObject(t model.Type, owner *Object, name string) *Object {
	o := &Object{Type: t, owner: owner, name: name, Contents: map[string][]byte{}, trees: map[string]*filetree.Tree{}}
	above := ""
	if owner != nil {
		above = owner.home
	}

	o.home = archive.Path(t, above, name)
	return o
}

// isWhole reports whether a site describes the objects of a type completely, so that a field that it omits is cleared.
func isWhole(t model.Type) bool { return isWorkflow(t) || isRenamable(t) }

// fullName returns the object's name after the names of its owners, such as "Dev/web1". It is "" for the organization.
func (o *Object) fullName() string {
	if o.owner == nil {
		return ""
	}

	return path.Join(o.owner.fullName(), o.name)
}

// unusedParts returns a message for each part of the document that would have no effect.
func (o *Object) unusedParts() []string {
	return model.UnusedParts(reflect.TypeOf(o.Type.New()), model.ToJSON(o.Doc))
}

// within reports whether the object is another one, or belongs to it.
func (o *Object) within(other *Object) bool {
	return o != nil && (o == other || o.owner.within(other))
}

// Path returns the object's path in the layout, like "environments/Dev/hosts/web1"; "" for the organization.
func (o *Object) Path() string { return o.home }

// Title returns a human-readable name for the object, such as "host Dev/web1".
func (o *Object) Title() string {
	var names []string
	for at := o; at.owner != nil; at = at.owner {
		if !at.Type.Single {
			names = append([]string{at.name}, names...)
		}
	}

	return strings.TrimSpace(o.Type.Title + " " + strings.Join(names, "/"))
}

// collection returns the path of the collection with objects of type t that belong to owner.
func collection(owner *Object, t model.Type) string { return owner.home + "/" + t.Path }

// Tree is an organization or a part of one.
type Tree struct {
	Organization string
	Site         string          // name of the site that it is from, or ""
	Dir          string          // directory of that site
	Lock         Lock            // of that site
	Objects      []*Object       // in the order of creation
	Declarations []Declaration   // of a site, with each owner before its objects
	secrets      secretFiles     // nil unless it is an export with secrets
	ignored      []string        // files in the directory that describe nothing
	warnings     []string        // about the password files in its trees
	vaults       []*vaultSetting // the settings with !vault
	hasUnread    bool            // it has masks because it was read without its secrets
	whole        *Tree           // the tree that Only selected this one from, or nil
	complete     map[string]bool // the collections of which the tree has all objects
}

// all returns the full tree, including the objects that Only filtered out.
func (t *Tree) all() *Tree { return cmp.Or(t.whole, t) }

// byPath returns the objects by path.
func (t *Tree) byPath() map[string]*Object {
	all := make(map[string]*Object, len(t.Objects))
	for _, o := range t.Objects {
		all[o.home] = o
	}

	return all
}

// Only returns a tree with just the objects at or below the given paths, or t itself if there are no paths. Collections
// outside the paths no longer count as complete, so nothing in them is deleted.
func (t *Tree) Only(paths ...string) *Tree {
	if len(paths) == 0 {
		return t
	}

	isSelected := func(path string) bool {
		return slices.ContainsFunc(paths, func(p string) bool {
			return strings.HasPrefix(path+"/", strings.Trim(p, "/")+"/")
		})
	}

	out := &Tree{
		Organization: t.Organization,
		Site:         t.Site,
		Dir:          t.Dir,
		Lock:         t.Lock,
		whole:        t.all(),
		complete:     maps.Clone(t.complete),
	}

	for _, file := range t.ignored {
		if isSelected(file) {
			out.ignored = append(out.ignored, file)
		}
	}

	for _, o := range t.Objects {
		if isSelected(o.home) {
			out.Objects = append(out.Objects, o)
		}
	}

	maps.DeleteFunc(out.complete, func(path string, _ bool) bool { return !isSelected(strings.Trim(path, "/")) })
	return out
}

// HasCollection reports whether the tree has all objects of some collection, even if there are none.
func (t *Tree) HasCollection() bool {
	return slices.Contains(slices.Collect(maps.Values(t.complete)), true)
}

// Rename changes the organization's name, also in links.
func (t *Tree) Rename(org string) {
	for _, o := range t.Objects {
		archive.RenameOrganization(o.Doc, t.Organization, org)
		if o.owner == nil {
			o.Doc.SetValueForKey("name", org)
		}
	}

	t.Organization = org
}

// Masked returns the paths of the masked secrets, like "environments/Dev settings/password".
func (t *Tree) Masked() []string {
	var out []string
	for _, o := range t.Objects {
		for _, name := range archive.MaskedFields("", o.Doc) {
			out = append(out, strings.TrimSpace(o.home+" "+name))
		}
	}

	return out
}
