package files

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5" //nolint:gosec // dpkg identifies contents by MD5
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/dpkg"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
)

// maxCopy is the size in bytes of the largest file that the agent takes over.
const maxCopy = 256 << 20

// version describes a file or link.
type version struct {
	sys.Attr
	Extended sys.Xattrs `json:",omitempty"`
	Link     []byte     `json:",omitempty"` // target of a link
	MD5      string     `json:",omitempty"`
	Packaged bool       `json:",omitempty"` // it is an unchanged configuration file of a package
}

// inspect describes a file or link. consume gets the content of a file, and must read all of it.
func (c *Collection) inspect(name string, consume func(io.Reader) error) (version, error) {
	f, err := c.sys.Open(name)
	if errors.Is(err, syscall.ELOOP) {
		target, i, err := c.sys.Readlink(name)
		return version{Attr: posix.AttrOf(c.sys, i), Link: []byte(target)}, err
	} else if err != nil {
		return version{}, err
	}
	defer f.Close()

	i, err := sys.Stat(f) // not by name: a user could exchange the file, and become the owner of somebody else's content
	if err != nil {
		return version{}, err
	}

	v := version{Attr: posix.AttrOf(c.sys, i)}
	sum := md5.New()
	if i.Size > maxCopy {
		return v, sys.ErrTooLarge
	}

	if v.Extended, err = sys.ReadXattrs(f); err != nil {
		return v, err
	}

	err = consume(io.TeeReader(io.LimitReader(f, maxCopy), sum))
	v.MD5 = hex.EncodeToString(sum.Sum(nil))
	return v, err
}

func discard(r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

// Canonical implements resource.Aliaser.
func (c *Collection) Canonical(_ context.Context, id string) string { return c.sys.RealPath(id) }

// Record implements resource.Restorer. It keeps a copy of the content.
func (c *Collection) Record(
	ctx context.Context, id string, want json.RawMessage, copies resource.Copies,
) (resource.Original, error) {
	if err := sys.CheckPath(id); err != nil {
		return resource.Original{}, fmt.Errorf("file %s: %w", id, err)
	}

	if _, there, err := c.lstat(id); err != nil || !there {
		return resource.Original{Dir: path.Dir(id)}, err
	}

	var digest string
	v, err := c.inspect(id, func(r io.Reader) (err error) {
		digest, err = copies.Keep(r)
		return err
	})

	if w, _, _ := parse(id, want); errors.Is(err, sys.ErrTooLarge) && w.KeepContent {
		err = nil // only its attributes change
	} else if errors.Is(err, sys.ErrTooLarge) {
		err = fmt.Errorf("it is larger than %d MiB; move it away or change the path", maxCopy>>20)
	}

	conffile, dpkgErr := c.packages.Conffile(id)
	if err = errors.Join(err, dpkgErr); err != nil {
		return resource.Original{}, fmt.Errorf("file %s: cannot keep a copy of the existing file: %w", id, err)
	}

	v.Packaged = conffile.Conffile && conffile.MD5 == v.MD5
	if f := c.packages.OtherConffile(ctx, id); f.Digest != "" {
		now, err := c.inspect(id, f.Verify)
		v.Packaged = err == nil && now.MD5 == v.MD5
	}

	o, err := resource.Found(v)
	o.Copy = digest
	o.Dir = path.Dir(id)
	return o, err
}

// restoration plans the release of one file.
type restoration struct {
	*Collection
	resource.Release
	id      string
	was, is version
	there   bool
}

// Restore implements resource.Restorer. A file of a package is never deleted: without an original, it gets the
// package's version.
func (c *Collection) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	r := restoration{Collection: c, Release: release, id: id}
	if err := errors.Join(sys.CheckPath(id), r.Decode(&r.was)); err != nil {
		return resource.Plan{}, err
	}

	var err error
	_, r.there, err = c.lstat(id)
	switch {
	case err != nil && r.Exists && !r.Purge:
		return resource.Plan{}, err
	case err != nil && r.there:
		return resource.Plan{Effect: resource.Stays, Detail: "something else than a file is in its place"}, nil
	case err != nil && !errors.Is(err, syscall.ENOTDIR):
		return resource.Plan{}, err
	}

	if applied, content, _ := parse(id, r.Applied); applied.KeepContent && !r.Purge {
		return r.keepingContent(ctx, applied.Digest, content)
	}

	if r.there && !r.Exists && !r.Purge && r.WasAbsent() {
		return resource.Foreign(), nil
	}

	owner, err := c.packages.File(ctx, r.Change, id)
	if err != nil {
		return resource.Plan{}, err
	}

	if owner.Package == "" && (!r.Exists || r.Purge) {
		if !r.there {
			return resource.Plan{Effect: resource.Missing}, nil
		}

		return resource.Plan{
			Effect: resource.Removed,
			Do:     resource.Applying(c, id, resource.State{"ensure": resource.Absent}),
		}, nil
	}

	if r.there {
		if r.is, err = c.inspect(id, discard); err != nil && !errors.Is(err, sys.ErrTooLarge) {
			return resource.Plan{}, err
		}
	}

	switch {
	case owner.Package != "":
		return r.ofPackage(ctx, owner), nil
	case !r.there && (r.Added || r.was.Packaged): // its package was purged
		return resource.Plan{Effect: resource.Missing}, nil
	}

	return r.toOriginal(), nil
}

// keepingContent plans the release of a file whose content belongs to the machine. The agent deletes only what it has
// written itself.
func (r *restoration) keepingContent(ctx context.Context, digest string, content []byte) (resource.Plan, error) {
	i, there, err := r.lstat(r.id)
	if !there {
		return resource.Plan{Effect: resource.Missing}, nil
	}

	if r.Exists {
		changes := posix.Changes(r.sys, posix.AttrOf(r.sys, i), r.was.Attr)
		if len(changes) == 0 || i.Type != 0 || r.was.Link != nil {
			return resource.Unchanged(), err
		}

		return resource.Plan{
			Effect: resource.Restored,
			Detail: strings.Join(changes, ", "),
			Do: func(context.Context) error {
				return posix.Stated{UID: r.was.UID, GID: r.was.GID, Perm: &r.was.Perm}.Set(r.sys, r.id, i)
			},
		}, err
	}

	if have, err := r.sys.Digest(ctx, r.id); err != nil ||
		have != cmp.Or(digest, fmt.Sprintf("%x", sha256.Sum256(content))) {
		return resource.InUse("its content has changed"), nil
	}

	return resource.Plan{
		Effect: resource.Removed,
		Do:     resource.Applying(r.Collection, r.id, resource.State{"ensure": resource.Absent}),
	}, nil
}

// toOriginal plans to put back what the agent found.
func (r *restoration) toOriginal() resource.Plan {
	changes := posix.Changes(r.sys, r.is.Attr, r.was.Attr)
	if r.lostXattrs() {
		changes = append(changes, "extended attributes")
	}

	switch {
	case r.was.Link != nil && string(r.was.Link) != string(r.is.Link):
		changes = []string{"the link to " + string(r.was.Link)}
	case r.was.MD5 != r.is.MD5:
		changes = append([]string{"content"}, changes...)
	case len(changes) == 0:
		return resource.Unchanged()
	}

	return resource.Plan{Effect: resource.Restored, Detail: strings.Join(changes, ", "), Do: r.writeOriginal}
}

// lostXattrs reports whether the file lacks an extended attribute of the original. Values are not compared: an ACL
// changes with the mode.
func (r *restoration) lostXattrs() bool {
	for name := range r.was.Extended {
		if _, ok := r.is.Extended[name]; !ok {
			return true
		}
	}

	return false
}

func (r *restoration) writeOriginal(context.Context) (err error) {
	var content []byte

	// Changing the mode in place keeps hard links and capabilities. A file of another owner is replaced: that user may
	// have it open.
	intact := r.was.MD5 != "" && r.was.MD5 == r.is.MD5 && !r.lostXattrs()
	if i, err := r.sys.Lstat(r.id); err == nil && intact && r.was.UID == posix.AttrOf(r.sys, i).UID {
		err := posix.Stated{UID: r.was.UID, GID: r.was.GID, Perm: &r.was.Perm}.Set(r.sys, r.id, i)
		if !errors.Is(err, sys.ErrUnsafePath) {
			return err
		}
	}

	if r.was.Link == nil {
		if content, err = r.Copies.Copy(r.Copy); err != nil {
			return err
		}
	}

	v := r.was
	v.Xattrs = &v.Extended
	return r.write(v, content)
}

func (r *restoration) write(v version, content []byte) error {
	if err := r.sys.MkdirAll(path.Dir(r.id)); err != nil {
		return err
	}

	if v.Link != nil {
		return r.sys.Symlink(string(v.Link), r.id, v.Attr)
	}

	return r.sys.WriteFile(r.id, content, v.Attr)
}

// ofPackage plans the release of a file that belongs to a package.
func (r *restoration) ofPackage(ctx context.Context, f dpkg.File) resource.Plan {
	if (!f.Conffile || r.Purge || f.Other != nil) && f.Removed(ctx, r.Change) {
		p := resource.Plan{Effect: resource.Removed, Detail: "with package " + f.Package}
		if r.Exists && r.there { // the package's scripts may need the file
			p.Do = r.toOriginal().Do
		}

		return p
	}

	if f.Other != nil {
		f.MD5 = r.findPackaged(*f.Other)
		if f.MD5 == "" && r.Exists {
			return r.toOriginal()
		} else if f.MD5 == "" {
			return resource.Plan{
				Effect: resource.Stays,
				Detail: "it belongs to package " + f.Package + "; reinstall that to get its version",
			}
		}
	}

	packaged := func(v version) bool { return f.MD5 != "" && v.MD5 == f.MD5 }
	upgraded := (f.MD5 != "" && r.was.Packaged) || (!f.Conffile && packaged(r.is))
	p := resource.Plan{Effect: resource.Restored, Detail: "the version of package " + f.Package}
	switch {
	case packaged(r.was):
		p.Do = r.toOriginal().Do
	case r.Exists && !r.Purge && !upgraded:
		return r.toOriginal()
	case !packaged(r.is) || (r.Exists && r.is.Attr != r.was.Attr):
		p.Do = func(ctx context.Context) error { return r.writePackaged(ctx, f) }
	}

	if p.Do == nil {
		return resource.Plan{Effect: resource.Stays, Detail: "it belongs to package " + f.Package}
	}

	return p
}

// beside returns the paths at which package managers leave their version of a changed configuration file.
func (r *restoration) beside() []string {
	return []string{r.id + ".dpkg-dist", r.id + ".rpmnew", r.id + ".pacnew", r.id + ".apk-new"}
}

// findPackaged returns the MD5 of the package's version if the machine has that content, else "".
func (r *restoration) findPackaged(f pkgmgr.File) string {
	if original, err := r.Copies.Copy(r.Copy); err == nil && f.Verify(bytes.NewReader(original)) == nil {
		return r.was.MD5
	}

	for _, name := range append(r.beside(), r.id) {
		if v, err := r.inspect(name, f.Verify); err == nil {
			return v.MD5
		}
	}

	return ""
}

// writePackaged writes the package's version. It may lie beside a changed configuration file; otherwise it comes from
// apt.
func (r *restoration) writePackaged(ctx context.Context, f dpkg.File) error {
	from := func(name string) error {
		var content []byte
		v, err := r.inspect(name, func(in io.Reader) (err error) {
			content, err = io.ReadAll(in)
			return err
		})
		if err != nil {
			return err
		}

		if f.MD5 != "" && v.MD5 != f.MD5 {
			return fs.ErrNotExist
		}

		if r.Copy != "" {
			v.Attr = r.was.Attr
			v.Extended = r.was.Extended.ForOtherContent()
			v.Xattrs = &v.Extended
		}

		return r.write(v, content)
	}

	if f.MD5 != "" && r.is.MD5 == f.MD5 {
		return from(r.id)
	}

	for _, dist := range r.beside() {
		if f.Conffile && from(dist) == nil {
			return r.sys.Remove(dist)
		}
	}

	if err := r.packages.Unpack(ctx, f, from); err != nil {
		return fmt.Errorf("it stays, since the version of package %s cannot be restored; "+
			"make the installed version available to apt, then retry: %w", f.Package, err)
	}

	return nil
}
