package site

import (
	"cmp"
	"path"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Object is an object of an organization with its document and files.
type Object struct {
	Type     model.Type
	Name     string
	Owner    *Object // nil for the organization
	Doc      *ordered.Object
	Contents map[string][]byte         // by path in the object's directory: "files/nginx.conf", "thumb"
	Trees    map[string]*filetree.Tree // of an application, by name
	Machine  *ordered.Object           // a host's machine, if it has one; never applied

	Source      string // file and line in a site
	RenamedFrom string // the earlier name that a site specifies, or ""
	// Lock is the entry of a library application in the site's lock file, or zero.
	Lock model.LibraryVersion
	// Whole means that Doc is complete, so fields that it omits are cleared on the server.
	Whole bool
	// OnlyNamed means that a site declares none of the object's own fields, although it may declare settings and children.
	OnlyNamed bool
	// WantsMachine means that a site declares a machine for the host, or that an exported host has one.
	WantsMachine bool
	// UsesDefaults means that the server adds its driver's parameters and templates to the platform.
	UsesDefaults bool

	home         string            // path in the layout, from archive.Path
	digests      map[string]string // of the contents that a request names, by their paths in Contents
	unmasked     *ordered.Object   // a server's Doc with the secrets that the caller may see; nil if Doc has no masks
	beforeRename *Object           // for a server's object that a rename affects, the object as the server has it now

	isProvisioned bool // it is a server's host whose machine belongs to a platform
	documentBytes int  // the estimated memory of the documents that were read from the server

	// ownerProblem says why a schedule, webhook or channel on the server has stopped acting, or is "".
	ownerProblem string
}

// NewObject returns an object without a document. owner is nil for the organization.
func NewObject(t model.Type, owner *Object, name string) *Object {
	o := &Object{Type: t, Owner: owner, Name: name, Contents: map[string][]byte{}, Trees: map[string]*filetree.Tree{}}
	above := ""
	if owner != nil {
		above = owner.home
	}

	o.home = archive.Path(t, above, name)
	return o
}

// IsWhole reports whether a site describes the objects of a type completely, so that a field that it omits is cleared.
func IsWhole(t model.Type) bool { return IsWorkflow(t) || IsRenamable(t) }

// fullName returns the object's name after the names of its owners, such as "Dev/web1". It is "" for the organization.
func (o *Object) fullName() string {
	if o.Owner == nil {
		return ""
	}

	return path.Join(o.Owner.fullName(), o.Name)
}

// UnusedParts returns a message and a path for each part of the document that would have no effect.
func (o *Object) UnusedParts() model.Error {
	return model.FindUnusedParts(reflect.TypeOf(o.Type.New()), model.ToJSON(o.Doc))
}

// UnmaskedDoc returns a server's Doc with the secrets that the caller may see.
func (o *Object) UnmaskedDoc() *ordered.Object { return cmp.Or(o.unmasked, o.Doc) }

// within reports whether the object is another one, or belongs to it.
func (o *Object) within(other *Object) bool {
	return o != nil && (o == other || o.Owner.within(other))
}

// Path returns the object's path in the layout, like "environments/Dev/hosts/web1"; "" for the organization.
func (o *Object) Path() string { return o.home }

// Title returns a human-readable name for the object, such as "host Dev/web1".
func (o *Object) Title() string {
	var names []string
	for at := o; at.Owner != nil; at = at.Owner {
		if !at.Type.Single {
			names = append([]string{at.Name}, names...)
		}
	}

	return strings.TrimSpace(o.Type.Title + " " + strings.Join(names, "/"))
}

// collection returns the path of the collection with objects of type t that belong to owner.
func collection(owner *Object, t model.Type) string { return owner.home + "/" + t.Path }

// IsInline reports whether the named file's content is sent inside the object's document instead of being uploaded
// separately. That applies to small text files of a site's applications.
func (o *Object) IsInline(content string) bool {
	const most = 64 << 10
	b := o.Contents[content]
	return o.Whole && !appformat.BehaviorOf(o.Doc).SeparateParts && path.Dir(content) == archive.FilesDir &&
		b != nil && len(b) <= most && utf8.Valid(b)
}

// WithInlineContents returns a copy of a document of the object, with the contents that are sent in it.
func (o *Object) WithInlineContents(doc *ordered.Object) *ordered.Object {
	files, ok := doc.Get("files").([]any)
	if !ok {
		return doc
	}

	doc = doc.Clone()
	files = slices.Clone(files)
	for i, f := range files {
		if name, _ := FieldOf(f, "name").(string); o.IsInline(archive.FilesDir + "/" + name) {
			file := f.(*ordered.Object).Clone()
			file.SetValueForKey("content", string(o.Contents[archive.FilesDir+"/"+name]))
			files[i] = file
		}
	}

	doc.SetValueForKey("files", files)
	return doc
}

// IsWorkflow reports whether t is the type of workflows.
func IsWorkflow(t model.Type) bool { return t.Name == model.WorkflowType().Name }
