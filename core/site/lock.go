package site

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/library"
)

// LockFile records the versions of a site's library applications, so that they don't depend on the program that
// applies the site.
const LockFile = "muster.lock"

// Lock is the content of LockFile: the versions by the names of their applications.
type Lock map[string]model.LibraryVersion

func parseLock(text []byte) (lock Lock, err error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&lock); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}

	for name, version := range lock {
		if version.Digest == "" {
			return nil, fmt.Errorf("%.80q has no digest", name)
		}
	}

	return lock, nil
}

// readLock reads the site's LockFile, which is optional.
func (r *siteReader) readLock() error {
	text, err := r.file(LockFile, maxDocument)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if r.tree.Lock, err = parseLock(text); err != nil {
		return r.errorf(LockFile, "%v: restore the file, or upgrade muster if a newer version wrote it", err)
	}

	return nil
}

// Encode returns the content of a LockFile.
func (l Lock) Encode() []byte {
	const heading = "# The versions of the site's library applications. To change one, run muster library upgrade NAME.\n"
	text, _ := yaml.Marshal(l) // it has only strings
	return append([]byte(heading), text...)
}

// With returns a copy of the lock with the version that app is a copy of. program is the version of the running
// program, which is recorded if its library has that version of the application.
func (l Lock) With(app *model.Application, program string) Lock {
	_, digest, _ := strings.Cut(app.CopyOf, "@")
	version := model.LibraryVersion{Digest: digest}
	if _, differs, err := library.Origin(app); err == nil && !differs {
		version.Muster = program
	}

	out := Lock{}
	maps.Copy(out, l)
	out[app.Name] = version
	return out
}

// HasSameDigests reports whether both locks select the same versions.
func (l Lock) HasSameDigests(other Lock) bool {
	return maps.EqualFunc(l, other, func(a, b model.LibraryVersion) bool { return a.Digest == b.Digest })
}

// CommittedLock returns the lock of the checked-out commit. It returns false if any other file has uncommitted changes.
func (c *Checkout) CommittedLock(ctx context.Context) (Lock, bool) {
	if changes, err := c.changes(ctx, ":!"+LockFile); err != nil || changes != "" {
		return nil, false
	}

	text, _ := c.git(ctx, "cat-file", "blob", "HEAD:./"+LockFile) // the commit may have none
	lock, err := parseLock([]byte(text))
	return lock, err == nil
}

// LibraryApplications returns the names of the applications that a site takes from the library.
func (t *Tree) LibraryApplications() (names []string) {
	for _, o := range t.all().Objects {
		if o.isFromLibrary() {
			names = append(names, o.name)
		}
	}

	return names
}

// isFromLibrary reports whether a site's object is a library application, as the client's library has it.
func (o *Object) isFromLibrary() bool { return o.onlyNamed && o.Doc.Has("copyOf") }

// keepLockedCopies replaces a site's library applications with the server's copies, wherever the client's library
// doesn't have the locked version. An application without an entry is locked to the server's copy, if there is one. It
// returns a Conflict error if neither side has a locked version.
func (c *Comparison) keepLockedCopies(site, server *Tree) error {
	onServer := server.byPath()
	for _, o := range site.Objects {
		if !o.isFromLibrary() {
			continue
		}

		current := onServer[o.home]
		locked := cmp.Or(o.lock.Digest, current.copiedDigest(), o.copiedDigest())
		switch {
		case o.refersTo(current, c.foreign):
			if locked != current.copiedDigest() {
				c.warn("another site owns %s, so the version in %s has no effect", o.Title(), LockFile)
			}
		case locked == o.copiedDigest():
		case locked == current.copiedDigest() && !c.isEdited(current):
			// Any author can make an application look like another version from the library.
			if o.lock.Digest == "" {
				c.warn("%s has no entry in %s, so it keeps the server's version, which is not this program's: "+
					"review it with muster library upgrade %s --dry-run", o.Title(), LockFile, o.name)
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
	if digest, ok := strings.CutPrefix(copyOf, o.name+"@"); ok {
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
	if o.lock.Muster != "" {
		program = "Muster " + o.lock.Muster
	}

	return model.Errorf(model.Conflict, "the site needs version %.40s of %s, which is not in this program's library, and "+
		"the server has no unedited copy of it; nothing was done: use %.80s, or run muster library upgrade %s in the site",
		digest, o.Title(), program, o.name)
}
