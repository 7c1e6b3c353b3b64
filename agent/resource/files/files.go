// Package files manages regular files. The id is the absolute path.
package files

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"

	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/dpkg"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// System is the part of the machine that the resource type uses.
type System interface {
	posix.System
	posix.Setter
	dpkg.System
	edits.Opener
	SELinux() *sys.SELinux
	Readlink(name string) (string, sys.Info, error)
	Symlink(target, name string, a sys.Attr) error
	Digest(ctx context.Context, name string) (string, error)
	RestoreFile(name string, content []byte, a sys.Attr) error
	UpdateFile(name string, content []byte, choose func(previous *sys.Info) (sys.Attr, error)) error
	RememberOwner(ctx context.Context, name string) error
	ForgetOwner(name string) error
	MkdirAll(name string) error
	Remove(name string) error
	RealPath(name string) string
	Inspect(ctx context.Context, name string, limit int64) (sys.Info, string, error)
	Watch(ctx context.Context, names []string, changed func(name string)) error
	OpenContent(name string) (f *os.File, real string, err error)
}

// Options configures New.
type Options struct {
	// Private lists directories whose files ReadContent refuses to read: the agent's own state.
	Private []string
	// Contents looks up content by its SHA-256, for Want.Digest. If it is nil, files must be declared with their content.
	Contents func(digest string) ([]byte, error)
	// Validate runs the program argv on the new content of a file, and returns an error if the program rejects it. If it
	// is nil, as on simulated machines, all content is accepted.
	Validate func(ctx context.Context, argv []string, name string, content []byte) error
}

// Type implements resource.Type, resource.Watcher and resource.ContentReader.
//
// Files are replaced atomically. Missing parent directories are created with mode 0755. A link at the path is
// replaced by the file; anything else that is not a regular file is an error.
type Type struct {
	sys         System
	privateDirs []string
	contents    func(digest string) ([]byte, error)
	validate    func(ctx context.Context, argv []string, name string, content []byte) error
	packages    *dpkg.Database
}

// New returns the resource type for a machine.
func New(s System, o Options) *Type {
	return &Type{s, o.Private, o.Contents, o.Validate, dpkg.New(s)}
}

// Name returns "files".
func (c *Type) Name() string { return "files" }

// defaultPerm is the mode of a new file if none is declared.
const defaultPerm = 0o644

// Want holds the attributes that an application can declare.
type Want = resourcetype.FileWant

// wanted is a Want with its content decoded and its accounts looked up.
type wanted struct {
	absent    bool
	content   []byte // nil if it is not declared, or must be loaded by its digest
	digest    string // empty if no content is declared
	declared  posix.Declared
	validator []string
}

// parse validates the path id and decodes the attributes. It also returns the inline content, which is nil if neither
// content nor contentBase64 is set, and empty but not nil for an empty file.
func parse(id string, raw json.RawMessage) (Want, []byte, error) {
	var w Want
	if err := sys.CheckPath(id); err != nil {
		return w, nil, err
	}

	if err := resource.Decode(raw, &w); err != nil {
		return w, nil, err
	}

	ensure, err := resource.Ensure(w.Ensure, resource.Present, resource.Absent)
	if err != nil {
		return w, nil, err
	}

	w.Ensure = ensure
	hasInline := w.Content != nil || w.ContentBase64 != nil
	if (w.Content != nil && w.ContentBase64 != nil) || (w.Digest != "" && hasInline) {
		return w, nil, errors.New("the content is specified twice; set only one of content, contentBase64 and digest")
	}

	if w.Content != nil {
		return w, []byte(*w.Content), nil
	}

	if w.ContentBase64 == nil {
		return w, nil, nil
	}

	content, err := base64.StdEncoding.DecodeString(*w.ContentBase64)
	if err != nil {
		return w, nil, fmt.Errorf("contentBase64 is not base64: %w", err)
	}

	// nil would mean that no content is declared.
	if content == nil {
		content = []byte{}
	}

	return w, content, nil
}

// resolve parses the attributes, looks up the owner and group, and computes the digest of inline content. With
// keepContent it omits the content if the file exists, so that only owner, group and mode are managed.
func (c *Type) resolve(ctx context.Context, id string, raw json.RawMessage) (wanted, error) {
	want, content, err := parse(id, raw)
	if err != nil {
		return wanted{}, fmt.Errorf("file %s: %w", id, err)
	}

	if want.Ensure == resource.Absent {
		return wanted{absent: true}, nil
	}

	declared, err := posix.Resolve(ctx, c.sys, want.Owner, want.Group, want.Mode)
	if err != nil {
		return wanted{}, fmt.Errorf("file %s: %w", id, err)
	}

	if want.KeepContent {
		if _, exists, err := c.lstat(id); err != nil || exists {
			return wanted{declared: declared}, err
		}
	}

	out := wanted{content: content, digest: want.Digest, declared: declared, validator: want.Validate}
	if content != nil {
		out.digest = digestOf(content)
	}

	return out, nil
}

// lstat reports whether there is a regular file or a link. Other types of files are an error.
func (c *Type) lstat(id string) (sys.Info, bool, error) {
	i, err := c.sys.Lstat(id)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return i, false, nil
	case err != nil:
		return i, false, fmt.Errorf("file %s: %w", id, err)
	case i.Type == fs.ModeDir:
		return i, true, fmt.Errorf("file %s: a directory is in its place; remove it or change the path", id)
	case i.Type != 0 && i.Type != fs.ModeSymlink:
		return i, true, fmt.Errorf("file %s: a device, pipe or socket is in its place; remove it or change the path", id)
	}

	return i, true, nil
}

// Read returns a file's owner, group, mode and times, and the SHA-256 of its content as "digest". The digest is omitted
// for a link and for a file that is too large to hash.
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	if err := sys.CheckPath(id); err != nil {
		return nil, fmt.Errorf("file: %w", err)
	}

	i, exists, err := c.lstat(id)
	if err != nil {
		return nil, err
	}

	if !exists {
		return resource.State{"present": false, "path": id}, nil
	}

	state := posix.Describe(c.sys, id, i)
	if i.Type == fs.ModeSymlink {
		state["type"] = "link"
		return state, nil
	}

	digest, err := c.sys.Digest(ctx, id)
	switch {
	case err == nil:
		state["digest"] = digest
	case !errors.Is(err, sys.ErrTooLarge):
		return nil, fmt.Errorf("file %s: %w", id, err)
	}

	return state, nil
}

// Check compares the declared attributes with the file. The Diff shows the SHA-256 of the content, never the content
// itself.
func (c *Type) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, err := c.resolve(ctx, id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	d, _, err := c.compare(ctx, id, w)
	return d, err
}

// maxShown is the largest file that is hashed for a report although its size already proves that it differs.
const maxShown = 64 << 20

// compare returns how the file differs from w, and the file's current metadata. A missing or unwanted file differs only
// in "present", and a link only in "type". Otherwise it compares owner, group, mode and the digest of the content, as
// far as they are declared.
func (c *Type) compare(ctx context.Context, id string, w wanted) (resource.Diff, sys.Info, error) {
	var d resource.Diff

	// Fast path: most files exist and are small.
	if w.digest != "" {
		if info, digest, err := c.sys.Inspect(ctx, id, 1<<20); err == nil {
			w.declared.Compare(c.sys, info, &d)
			w.compareDigest(digest, &d)
			return d, info, nil
		}
	}

	info, exists, err := c.lstat(id)
	switch {
	case err != nil:
		return d, info, err
	// The file exists but should not, or is missing but should exist.
	case w.absent == exists:
		d.Add("present", !w.absent, exists)
		return d, info, nil
	case !exists:
		return d, info, nil
	case info.Type == fs.ModeSymlink:
		d.Add("type", "file", "link")
		return d, info, nil
	}

	w.declared.Compare(c.sys, info, &d)
	if w.digest == "" {
		return d, info, nil
	}

	digest, err := c.observedDigest(ctx, id, w, info.Size)
	if err != nil {
		return d, info, fmt.Errorf("file %s: %w", id, err)
	}

	w.compareDigest(digest, &d)
	return d, info, nil
}

// compareDigest adds the content to d unless digest is the declared digest.
func (w wanted) compareDigest(digest string, d *resource.Diff) {
	if digest != w.digest {
		d.Add("content", "sha256:"+w.digest, "sha256:"+digest)
	}
}

// observedDigest returns the SHA-256 of a file. For a file that is too large to be worth hashing, it returns a note
// with the size instead, which equals no digest.
func (c *Type) observedDigest(ctx context.Context, id string, w wanted, size int64) (string, error) {
	mustDiffer := w.content != nil && size != int64(len(w.content))
	if !mustDiffer || size <= maxShown {
		digest, err := c.sys.Digest(ctx, id)
		if !errors.Is(err, sys.ErrTooLarge) {
			return digest, err
		}
	}

	return fmt.Sprintf("(%d bytes)", size), nil
}

// Apply brings the file into the desired state. If no content is declared, a new file is empty and an existing file
// keeps its content.
func (c *Type) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, err := c.resolve(ctx, id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	diff, info, err := c.compare(ctx, id, w)
	if err != nil {
		return diff, err
	}

	if diff.Empty() {
		return diff, c.Claim(ctx, id, raw)
	}

	if err := ctx.Err(); err != nil {
		return resource.Diff{}, fmt.Errorf("file %s: %w", id, err)
	}

	if err := c.change(ctx, id, w, diff, info); err != nil {
		return resource.Diff{}, fmt.Errorf("file %s: %w", id, err)
	}

	return diff, nil
}

// Claim implements resource.Claimer. It notes the file's owner, in case a user replaces the file later.
func (c *Type) Claim(ctx context.Context, id string, _ json.RawMessage) error {
	return c.sys.RememberOwner(ctx, id)
}

// change removes the difference d, which compare returned together with info. New content must pass the validator
// before anything is written.
func (c *Type) change(ctx context.Context, id string, w wanted, d resource.Diff, info sys.Info) error {
	if w.absent {
		if err := c.saveEdit(ctx, id, nil); err != nil {
			return err
		}

		if err := sys.UnlessMissing(c.sys.Remove(id)); err != nil {
			return err
		}

		return c.sys.ForgetOwner(id)
	}

	if err := c.loadContent(&w); err != nil {
		return err
	}

	// compare reports a missing file under "present", and a link in its place under "type".
	isMissing := d.Has("present")
	isLink := d.Has("type")
	contentDiffers := d.Has("content")
	if isLink && w.content == nil {
		return errors.New("a link is in its place and no content is declared; declare the content or remove the link")
	}

	writesContent := isMissing || isLink || contentDiffers
	if writesContent && len(w.validator) > 0 && c.validate != nil {
		if err := c.validate(ctx, w.validator, id, w.content); err != nil {
			return fmt.Errorf("it was not changed: %w", err)
		}
	}

	switch {
	case isMissing:
		if err := c.sys.MkdirAll(path.Dir(id)); err != nil {
			return fmt.Errorf("make the directories above: %w", err)
		}

		return c.replace(ctx, id, w)
	case isLink:
		return c.replace(ctx, id, w)
	}

	return c.updateExisting(ctx, id, w, info, contentDiffers)
}

// loadContent fills in the content of a file that is declared only by its digest.
func (c *Type) loadContent(w *wanted) (err error) {
	if w.digest == "" || w.content != nil {
		return nil
	}

	if c.contents == nil {
		return errors.New("its content is specified only by a digest, which cannot be looked up here")
	}

	w.content, err = c.contents(w.digest)
	return err
}

// updateExisting corrects an existing regular file. If only its owner, group or mode differ, it changes them in place
// where that is safe.
func (c *Type) updateExisting(ctx context.Context, id string, w wanted, info sys.Info, contentDiffers bool) error {
	attr := w.declared.Inherit(c.sys, id, info)

	// A user who loses a file may still have it open, or may have set an ACL on it, so replace the file.
	takenFromUser := info.UID != 0 && attr.UID >= 0 && attr.UID != int(info.UID)
	if contentDiffers || (takenFromUser && w.content != nil) {
		return c.replace(ctx, id, w)
	}

	// The note comes first, because access that this change adds must not outlast its rollback.
	if err := c.sys.RememberOwner(ctx, id); err != nil {
		return err
	}

	declared := w.declared
	declared.Perm = &attr.Perm
	err := declared.Set(c.sys, id, info)
	if errors.Is(err, sys.ErrUnsafePath) && w.content != nil { // writing a new file is safe even there
		return c.replace(ctx, id, w)
	}

	return err
}

// replace writes a new version of the file.
func (c *Type) replace(ctx context.Context, id string, w wanted) error {
	if err := c.saveEdit(ctx, id, w.content); err != nil {
		return err
	}

	return c.sys.UpdateFile(id, w.content, func(previous *sys.Info) (sys.Attr, error) {
		if previous == nil {
			return w.declared.Attr(defaultPerm), nil
		}

		return w.declared.Inherit(c.sys, id, *previous), nil
	})
}

// Watch uses inotify on the directories of the files.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	return c.sys.Watch(ctx, ids, changed)
}

// WatchAccounts implements resource.AccountWatcher.
func (c *Type) WatchAccounts(ctx context.Context, changed func()) error {
	return c.sys.Watch(ctx, []string{"/etc/passwd", "/etc/group"}, func(string) { changed() })
}

// SELinux implements resource.FileOwner.
func (c *Type) SELinux() *sys.SELinux { return c.sys.SELinux() }

// Files implements resource.FileOwner.
func (c *Type) Files(_ context.Context, id string, _ json.RawMessage) ([]string, error) {
	return []string{id}, nil
}
