// Package files manages regular files. The id is the absolute path.
package files

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/dpkg"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
)

// System is the part of the machine that the collection uses.
type System interface {
	posix.System
	posix.Setter
	dpkg.System
	Readlink(name string) (string, sys.Info, error)
	Symlink(target, name string, a sys.Attr) error
	Digest(ctx context.Context, name string) (string, error)
	WriteFile(name string, content []byte, a sys.Attr) error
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
	// Contents returns a content by its SHA-256, for Want.Digest. Nil: files are described with their content only.
	Contents func(digest string) ([]byte, error)
	// Validate returns an error unless a program accepts a new content of a file. Nil, for simulated machines, accepts
	// all.
	Validate func(ctx context.Context, argv []string, name string, content []byte) error
}

// Collection implements resource.Collection, resource.Watcher and resource.ContentReader.
//
// Files are replaced atomically. Missing parent directories are created with mode 0755. A link at the path is
// replaced by the file; anything else that is not a regular file is an error.
type Collection struct {
	sys         System
	privateDirs []string
	contents    func(digest string) ([]byte, error)
	validate    func(ctx context.Context, argv []string, name string, content []byte) error
	packages    *dpkg.Database
}

// New returns the collection for a machine.
func New(s System, o Options) *Collection {
	return &Collection{s, o.Private, o.Contents, o.Validate, dpkg.New(s)}
}

// Name returns "files".
func (c *Collection) Name() string { return "files" }

// defaultPerm is the mode of a new file if none is stated.
const defaultPerm = 0o644

// Want holds the attributes that an owner may state.
type Want struct {
	// Ensure is "present" or "absent".
	Ensure string `json:"ensure"`
	// Content is the file's text; ContentBase64 is for binary files; Digest is the SHA-256 of a content that the agent
	// has. Only one may be stated.
	Content       *string `json:"content"`
	ContentBase64 *string `json:"contentBase64"`
	Digest        string  `json:"digest"`
	// Owner and Group are names or numbers, Mode is octal; "" is not stated.
	Owner string `json:"owner"`
	Group string `json:"group"`
	Mode  string `json:"mode"`
	// KeepContent limits the content to a file that is missing.
	KeepContent bool `json:"keepContent"`
	// Validate is a program and its arguments that must accept a new content, whose file is %s.
	Validate []string `json:"validate"`
}

type wanted struct {
	absent    bool
	content   []byte // nil: not stated, or to be read by its digest
	digest    string // "": no content is stated
	stated    posix.Stated
	validator []string
}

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
	if (w.Content != nil && w.ContentBase64 != nil) || (w.Digest != "" && (w.Content != nil || w.ContentBase64 != nil)) {
		return w, nil, errors.New("the content is stated twice; state one of content, contentBase64 and digest")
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

	if content == nil {
		content = []byte{}
	}

	return w, content, nil
}

func (c *Collection) resolve(ctx context.Context, id string, raw json.RawMessage) (wanted, error) {
	w, content, err := parse(id, raw)
	if err != nil {
		return wanted{}, fmt.Errorf("file %s: %w", id, err)
	}

	if w.Ensure == resource.Absent {
		return wanted{absent: true}, nil
	}

	stated, err := posix.Resolve(ctx, c.sys, w.Owner, w.Group, w.Mode)
	if err != nil {
		return wanted{}, fmt.Errorf("file %s: %w", id, err)
	}

	if w.KeepContent {
		if _, there, err := c.lstat(id); err != nil || there {
			return wanted{stated: stated}, err
		}
	}

	out := wanted{content: content, digest: w.Digest, stated: stated, validator: w.Validate}
	if content != nil {
		sum := sha256.Sum256(content)
		out.digest = hex.EncodeToString(sum[:])
	}

	return out, nil
}

// lstat reports whether there is a regular file or a link. Other types of files are an error.
func (c *Collection) lstat(id string) (sys.Info, bool, error) {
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

// Read returns owner, group, mode, times and the SHA-256 of the content ("digest").
func (c *Collection) Read(ctx context.Context, id string) (resource.State, error) {
	if err := sys.CheckPath(id); err != nil {
		return nil, fmt.Errorf("file: %w", err)
	}

	i, there, err := c.lstat(id)
	if err != nil {
		return nil, err
	}

	if !there {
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

// Check compares the stated attributes. The Diff shows the SHA-256 of the content, not the content.
func (c *Collection) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, err := c.resolve(ctx, id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	d, _, err := c.compare(ctx, id, w)
	return d, err
}

// maxShown is the size up to which a file of another length than described is read, only to show its SHA-256.
const maxShown = 64 << 20

func (c *Collection) compare(ctx context.Context, id string, w wanted) (resource.Diff, sys.Info, error) {
	var d resource.Diff
	if w.digest != "" { // most files are small and have the right content
		if i, have, err := c.sys.Inspect(ctx, id, 1<<20); err == nil && have == w.digest {
			w.stated.Compare(c.sys, i, &d)
			return d, i, nil
		}
	}

	i, there, err := c.lstat(id)
	if err != nil {
		return d, i, err
	}

	if w.absent || !there {
		if w.absent == there {
			d.Add("present", !w.absent, there)
		}

		return d, i, nil
	}

	if i.Type == fs.ModeSymlink {
		d.Add("type", "file", "link")
		return d, i, nil
	}

	w.stated.Compare(c.sys, i, &d)
	if w.digest != "" {
		have := ""
		if w.content != nil && i.Size != int64(len(w.content)) && i.Size > maxShown {
			have = fmt.Sprintf("(%d bytes)", i.Size) // the content must differ
		} else if have, err = c.sys.Digest(ctx, id); errors.Is(err, sys.ErrTooLarge) {
			have = fmt.Sprintf("(%d bytes)", i.Size)
		} else if err != nil {
			return d, i, fmt.Errorf("file %s: %w", id, err)
		}

		if have != w.digest {
			d.Add("content", "sha256:"+w.digest, "sha256:"+have)
		}
	}

	return d, i, nil
}

// Apply makes the file as wanted. If no content is stated, a new file is empty and an existing one keeps its
// content.
func (c *Collection) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, err := c.resolve(ctx, id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	d, i, err := c.compare(ctx, id, w)
	if err != nil || d.Empty() {
		return d, err
	}

	if err := ctx.Err(); err != nil {
		return resource.Diff{}, fmt.Errorf("file %s: %w", id, err)
	}

	if err := c.change(ctx, id, w, d, i); err != nil {
		return resource.Diff{}, fmt.Errorf("file %s: %w", id, err)
	}

	return d, nil
}

func (c *Collection) change(ctx context.Context, id string, w wanted, d resource.Diff, i sys.Info) error {
	if w.absent {
		if err := c.sys.Remove(id); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}

		return nil
	}

	_, create := d.Expected["present"]
	_, link := d.Expected["type"]
	_, rewrite := d.Expected["content"]
	if w.digest != "" && w.content == nil {
		if c.contents == nil {
			return errors.New("its content is stated by digest only")
		}

		var err error
		if w.content, err = c.contents(w.digest); err != nil {
			return err
		}
	}

	if link && w.content == nil {
		return errors.New("a link is in its place and no content is stated; state the content or remove the link")
	}

	if (create || link || rewrite) && len(w.validator) > 0 && c.validate != nil {
		if err := c.validate(ctx, w.validator, id, w.content); err != nil {
			return fmt.Errorf("it was not changed: %w", err)
		}
	}

	switch {
	case create:
		if err := c.sys.MkdirAll(path.Dir(id)); err != nil {
			return fmt.Errorf("make the directories above: %w", err)
		}

		return c.sys.WriteFile(id, w.content, w.stated.Attr(defaultPerm))
	case link:
		return c.sys.WriteFile(id, w.content, w.stated.Attr(defaultPerm))
	}

	a := c.inherited(id, w.stated, i)

	// A user who loses a file may still have it open, or have given it an access control list.
	if taken := i.UID != 0 && a.UID >= 0 && a.UID != int(i.UID); rewrite || (taken && w.content != nil) {
		return c.sys.WriteFile(id, w.content, a)
	}

	w.stated.Perm = &a.Perm
	err := w.stated.Set(c.sys, id, i)
	if errors.Is(err, sys.ErrUnsafePath) && w.content != nil { // a new file is safe
		return c.sys.WriteFile(id, w.content, a)
	}

	return err
}

// inherited returns the stated attributes, and for the others those of the existing file, unless its user would gain
// something by them.
func (c *Collection) inherited(id string, stated posix.Stated, i sys.Info) sys.Attr {
	a := stated.Attr(i.Perm)
	if c.sys.Unprivileged() {
		return a
	}

	if i.UID != 0 && a.UID != int(i.UID) {
		dir, err := c.sys.Lstat(path.Dir(id) + "/.")
		if err != nil || dir.Perm&0o002 != 0 || (dir.UID != 0 && a.UID == 0) { // the user may have put the file there
			a = stated.Attr(i.Perm & 0o755)
			if a.UID < 0 {
				a.UID = os.Geteuid()
			}

			return a
		}
	}

	if a.UID < 0 {
		a.UID = int(i.UID)
	}

	if a.GID < 0 {
		a.GID = int(i.GID)
	}

	switch {
	case stated.Perm != nil || i.UID == 0:
	case a.UID == 0:
		a.Perm &= 0o755
	case a.UID != int(i.UID) || a.GID != int(i.GID):
		a.Perm &= 0o777
	}

	return a
}

// Watch uses inotify on the directories of the files.
func (c *Collection) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	return c.sys.Watch(ctx, ids, changed)
}

// WatchAccounts implements resource.AccountWatcher.
func (c *Collection) WatchAccounts(ctx context.Context, changed func()) error {
	return c.sys.Watch(ctx, []string{"/etc/passwd", "/etc/group"}, func(string) { changed() })
}
