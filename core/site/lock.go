package site

import (
	"cmp"
	"strings"

	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/library"
)

// LockFile records the versions of a site's library applications, so that they don't depend on the program that
// applies the site.
const LockFile = "muster.lock"

// LibraryApplications returns the names of the applications that a site takes from the library.
func (t *Tree) LibraryApplications() (names []string) {
	for _, o := range t.all().Objects {
		if o.IsFromLibrary() {
			names = append(names, o.Name)
		}
	}

	return names
}

// IsFromLibrary reports whether a site's object is a library application, as the client's library has it.
func (o *Object) IsFromLibrary() bool { return o.OnlyNamed && o.Doc.Has("copyOf") }

// keepLockedCopies replaces a site's library applications with the server's copies, wherever the client's library
// doesn't have the locked version. An application without an entry is locked to the server's copy, if there is one. It
// returns a Conflict error if neither side has a locked version.
func (c *Comparison) keepLockedCopies(site, server *Tree) error {
	onServer := server.byPath()
	for _, o := range site.Objects {
		if !o.IsFromLibrary() {
			continue
		}

		current := onServer[o.home]
		locked := cmp.Or(o.Lock.Digest, current.copiedDigest(), o.copiedDigest())
		switch {
		case o.refersTo(current, c.foreign):
			if locked != current.copiedDigest() {
				c.warn("another site owns %s, so the version in %s has no effect", o.Title(), LockFile)
			}
		case locked == o.copiedDigest():
		case locked == current.copiedDigest() && !c.isEdited(current):
			// Any author can make an application look like another version from the library.
			if o.Lock.Digest == "" {
				c.warn("%s has no entry in %s, so it keeps the server's version, which is not this program's: "+
					"review it with muster library upgrade %s --dry-run", o.Title(), LockFile, o.Name)
			}

			o.Contents = current.Contents
			o.Doc = current.Doc.Clone()

			// These are not part of a version, and the site resets them as usual.
			for _, key := range []string{"drift", "driftAttempts", "driftWait"} {
				o.Doc.RemoveValueForKey(key)
			}
		default:
			return errLockedVersionMissing(o, locked)
		}
	}

	return nil
}

// copiedDigest returns the digest of the library application of the same name that o is a copy of, or "". o may be nil.
func (o *Object) copiedDigest() string {
	if o == nil {
		return ""
	}

	copyOf, _ := o.Doc.Get("copyOf").(string)
	if digest, ok := strings.CutPrefix(copyOf, o.Name+"@"); ok {
		return digest
	}

	return ""
}

// isEdited reports whether the server's copy of a library application differs from the version that it was copied from.
func (c *Comparison) isEdited(o *Object) bool {
	row, _ := state.Get[model.ApplicationRow](c.org.State, idIn(o.Doc)) // o was read from this state
	doc := row.Document
	document.AddContents(c.org.State, row, &doc)
	return library.IsEdited(&doc)
}

func errLockedVersionMissing(o *Object, digest string) error {
	program := "the version of Muster that has it"
	if o.Lock.Muster != "" {
		program = "Muster " + o.Lock.Muster
	}

	return model.Errorf(model.Conflict, "the site needs version %.40s of %s, which is not in this program's library, and "+
		"the server has no unedited copy of it; nothing was done: use %.80s, or run muster library upgrade %s in the site",
		digest, o.Title(), program, o.Name)
}
