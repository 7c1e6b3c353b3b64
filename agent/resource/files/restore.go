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

// inspect returns the attributes and the MD5 of a file, or the target of a link. It passes a file's content to consume,
// which must read all of it for the MD5 to be right. For a file larger than maxCopy it returns the attributes together
// with sys.ErrTooLarge.
func (c *Type) inspect(name string, consume func(io.Reader) error) (version, error) {
	f, err := c.sys.Open(name)

	// Open does not follow a link, and reports one as ELOOP.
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
func (c *Type) Canonical(_ context.Context, id string) string { return c.sys.RealPath(id) }

// Record implements resource.Restorer. It stores a copy of the existing file, and notes whether that is an unmodified
// configuration file of a package. A file that is too large to copy is an error, unless keepContent guarantees that its
// content stays untouched.
func (c *Type) Record(
	ctx context.Context, id string, want json.RawMessage, copies resource.Copies,
) (resource.Original, error) {
	if err := sys.CheckPath(id); err != nil {
		return resource.Original{}, fmt.Errorf("file %s: %w", id, err)
	}

	// There is nothing to copy. Dir lets the agent record the parent directories that Apply will create.
	if _, present, err := c.lstat(id); err != nil || !present {
		return resource.Original{Dir: path.Dir(id)}, err
	}

	var digest string
	existing, err := c.inspect(id, func(r io.Reader) (err error) {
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

	// Packaged lets Restore prefer the package's newer version if the package is upgraded in the meantime.
	existing.Packaged = conffile.Conffile && conffile.MD5 == existing.MD5

	// rpm, pacman and apk use other digests, so read the file again. The MD5 proves that it is still the content that was
	// copied.
	if f := c.packages.OtherConffile(ctx, id); f.Digest != "" {
		now, err := c.inspect(id, f.Verify)
		existing.Packaged = err == nil && now.MD5 == existing.MD5
	}

	original, err := resource.Found(existing)
	original.Copy = digest
	original.Dir = path.Dir(id)
	return original, err
}

// restoration plans the release of one file. It holds the file as it was recorded and as it is now.
type restoration struct {
	*Type
	resource.Release
	id                string
	recorded, current version
	present           bool
}

// Restore implements resource.Restorer. It plans to delete a file that the agent created, and to restore a file that
// existed before. A file that belongs to an installed package is never deleted. If there is no original to restore, it
// gets the package's version.
//
// The agent calls it to release a file, that is, when no application declares it any more. A purge also deletes a file
// that existed before.
func (c *Type) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	plan, err := c.planRelease(ctx, id, release)
	if !release.Undo {
		plan.Forget = func() error { return c.sys.ForgetOwner(id) }
	}

	return plan, err
}

func (c *Type) planRelease(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	r := restoration{Type: c, Release: release, id: id}
	if err := errors.Join(sys.CheckPath(id), r.Decode(&r.recorded)); err != nil {
		return resource.Plan{}, err
	}

	var err error
	_, r.present, err = c.lstat(id)
	switch {
	case err == nil:
	case r.Exists && !r.Purge: // the original cannot be restored
		return resource.Plan{}, err
	case r.present:
		return resource.Plan{Effect: resource.Stays, Detail: "something else than a file is in its place"}, nil
	case !errors.Is(err, syscall.ENOTDIR): // ENOTDIR just means that the file is missing
		return resource.Plan{}, err
	}

	// Attributes that cannot be parsed are treated as not having keepContent.
	if applied, content, _ := parse(id, r.Applied); (applied.KeepContent || r.mayHoldData()) && !r.Purge {
		return r.planKeepContent(ctx, applied.Digest, content)
	}

	// The file did not exist originally and was declared absent, so somebody else has created it.
	if r.present && !r.Exists && !r.Purge && r.WasAbsent() {
		return resource.Foreign(), nil
	}

	return r.plan(ctx)
}

// mayHoldData reports whether the content of a file may belong to the machine, although no applied attributes say so.
// They are gone after a rollback, and after an earlier release that has failed or has left the file behind.
func (r *restoration) mayHoldData() bool {
	return r.Applied == nil && !r.Undo && (r.LeftBehind || r.Declares("keepContent"))
}

// plan plans the release of a file whose content the agent has managed. A file that belongs to no package is deleted if
// the agent created it or the release is a purge, and otherwise returns to the recorded original. planPackageFile
// handles the files of packages.
//
// Releasing means that no application declares the file any more. r.Exists says whether the file existed before the
// agent managed it, and r.present whether it exists now.
func (r *restoration) plan(ctx context.Context) (resource.Plan, error) {
	owner, err := r.packages.File(ctx, r.Change, r.id)
	if err != nil {
		return resource.Plan{}, err
	}

	if owner.Package == "" && (!r.Exists || r.Purge) {
		if !r.present {
			return resource.Plan{Effect: resource.Missing}, nil
		}

		return resource.Plan{Effect: resource.Removed, Do: r.remove}, nil
	}

	// A file that is too large to hash gets no MD5, so it counts as modified.
	if r.present {
		r.current, err = r.inspect(r.id, discard)
		if err != nil && !errors.Is(err, sys.ErrTooLarge) {
			return resource.Plan{}, err
		}
	}

	switch {
	case owner.Package != "":
		return r.planPackageFile(ctx, owner), nil
	case !r.present && (r.Added || r.recorded.Packaged):
		// The recorded original came with a package, but now the file is gone and no package lists it. The package was
		// purged, so its file must not come back.
		return resource.Plan{Effect: resource.Missing}, nil
	}

	return r.planOriginal(), nil
}

// planKeepContent plans the release of a file that was declared with keepContent, whose content belongs to the machine.
// A file that existed before only gets its owner, group and mode back. A file that the agent created is deleted only if
// it still has the declared content, which the caller passes as digest or as content.
func (r *restoration) planKeepContent(ctx context.Context, digest string, content []byte) (resource.Plan, error) {
	info, present, err := r.lstat(r.id)
	if !present {
		return resource.Plan{Effect: resource.Missing}, nil
	}

	if r.Exists {
		changes := posix.Changes(r.sys, posix.AttrOf(r.sys, info), r.recorded.Attr)

		// Attributes are restored only if the path held a regular file then and holds one now.
		if len(changes) == 0 || info.Type != 0 || r.recorded.Link != nil {
			return resource.Unchanged(), err
		}

		return resource.Plan{
			Effect: resource.Restored,
			Detail: strings.Join(changes, ", "),
			Do: func(context.Context) error {
				return posix.Declared{UID: r.recorded.UID, GID: r.recorded.GID, Perm: &r.recorded.Perm}.Set(r.sys, r.id, info)
			},
		}, err
	}

	if have, err := r.sys.Digest(ctx, r.id); err != nil ||
		have != cmp.Or(digest, fmt.Sprintf("%x", sha256.Sum256(content))) {
		return resource.InUse("its content has changed"), nil //nolint:nilerr // keep a file that cannot be verified
	}

	return resource.Plan{Effect: resource.Removed, Do: r.remove}, nil
}

func (r *restoration) remove(ctx context.Context) error {
	if err := r.saveEdit(ctx, r.id, nil); err != nil {
		return err
	}

	return sys.UnlessMissing(r.sys.Remove(r.id))
}

// planOriginal plans to restore the recorded file or link. The plan does nothing if the file is unchanged.
func (r *restoration) planOriginal() resource.Plan {
	changes := posix.Changes(r.sys, r.current.Attr, r.recorded.Attr)
	if r.lostXattrs() {
		changes = append(changes, "extended attributes")
	}

	switch {
	case r.recorded.Link != nil && string(r.recorded.Link) != string(r.current.Link):
		changes = []string{"the link to " + string(r.recorded.Link)}
	case r.recorded.MD5 != r.current.MD5:
		changes = append([]string{"content"}, changes...)
	case len(changes) == 0:
		return resource.Unchanged()
	}

	return resource.Plan{Effect: resource.Restored, Detail: strings.Join(changes, ", "), Do: r.writeOriginal}
}

// lostXattrs reports whether the file lacks an extended attribute of the original. Values are not compared: an ACL
// changes with the mode.
func (r *restoration) lostXattrs() bool {
	for name := range r.recorded.Extended {
		if _, ok := r.current.Extended[name]; !ok {
			return true
		}
	}

	return false
}

// writeOriginal restores the recorded file or link, in place if only its group or mode have changed.
func (r *restoration) writeOriginal(ctx context.Context) (err error) {
	var content []byte

	// Changing the mode in place keeps hard links and capabilities. A file of another owner is replaced: that user may
	// have it open.
	intact := r.recorded.MD5 != "" && r.recorded.MD5 == r.current.MD5 && !r.lostXattrs()
	if i, err := r.sys.Lstat(r.id); err == nil && intact && r.recorded.UID == posix.AttrOf(r.sys, i).UID {
		err := posix.Declared{UID: r.recorded.UID, GID: r.recorded.GID, Perm: &r.recorded.Perm}.Set(r.sys, r.id, i)
		if !errors.Is(err, sys.ErrUnsafePath) {
			return err
		}
	}

	if r.recorded.Link == nil {
		if content, err = r.Copies.Copy(r.Copy); err != nil {
			return err
		}
	}

	v := r.recorded
	v.Xattrs = &v.Extended
	return r.write(ctx, v, content)
}

func (r *restoration) write(ctx context.Context, v version, content []byte) error {
	if err := r.saveEdit(ctx, r.id, content); err != nil {
		return err
	}

	if err := r.sys.MkdirAll(path.Dir(r.id)); err != nil {
		return err
	}

	if v.Link != nil {
		return r.sys.Symlink(string(v.Link), r.id, v.Attr)
	}

	return r.sys.RestoreFile(r.id, content, v.Attr)
}

// planPackageFile plans the release of a file that belongs to the package f.Package. If the change removes the package,
// the file goes with it. Otherwise the file returns to the recorded original or to the package's version, and stays as
// it is if neither is available.
func (r *restoration) planPackageFile(ctx context.Context, f dpkg.File) resource.Plan {
	// dpkg keeps the configuration files of a removed package until it is purged.
	goesWithPackage := !f.Conffile || r.Purge || f.Other != nil
	if goesWithPackage && f.Removed(ctx, r.Change) {
		p := resource.Plan{Effect: resource.Removed, Detail: "with package " + f.Package}

		// The package manager deletes the file later. Put the original back first, because the package's removal scripts may
		// need it.
		if r.Exists && r.present {
			p.Do = r.planOriginal().Do
		} else if r.present {
			p.Do = func(ctx context.Context) error { return r.saveEdit(ctx, r.id, nil) }
		}

		return p
	}

	// Other is nil for a file of dpkg, and set for rpm, pacman and apk.
	if f.Other == nil {
		return r.planPackageVersion(f)
	}

	// Only apt can download a package again. With other managers, a copy of the package's version must still be on the
	// machine. findPackaged returns the MD5 of that copy, or "" if there is none.
	f.MD5 = r.findPackaged(*f.Other)
	switch {
	case f.MD5 != "":
		return r.planPackageVersion(f)
	case r.Exists:
		return r.planOriginal()
	}

	return resource.Plan{
		Effect: resource.Stays,
		Detail: "it belongs to package " + f.Package + "; reinstall that to get its version",
	}
}

// planPackageVersion plans the release of a file whose package stays. It restores the recorded original, unless there
// is none, the release is a purge, or an upgrade has made the original obsolete. In those cases it restores the
// package's version.
func (r *restoration) planPackageVersion(f dpkg.File) resource.Plan {
	isPackaged := func(v version) bool { return f.MD5 != "" && v.MD5 == f.MD5 }
	upgraded := (f.MD5 != "" && r.recorded.Packaged) || (!f.Conffile && isPackaged(r.current))
	p := resource.Plan{Effect: resource.Restored, Detail: "the version of package " + f.Package}
	switch {
	case isPackaged(r.recorded):
		p.Do = r.planOriginal().Do
	case r.Exists && !r.Purge && !upgraded:
		return r.planOriginal()
	case !isPackaged(r.current) || (r.Exists && r.current.Attr != r.recorded.Attr):
		p.Do = func(ctx context.Context) error { return r.writePackaged(ctx, f) }
	}

	if p.Do == nil {
		return resource.Plan{Effect: resource.Stays, Detail: "it belongs to package " + f.Package}
	}

	return p
}

// distPaths returns the paths at which package managers leave their version of a changed configuration file.
func (r *restoration) distPaths() []string {
	return []string{r.id + ".dpkg-dist", r.id + ".rpmnew", r.id + ".pacnew", r.id + ".apk-new"}
}

// findPackaged returns the MD5 of the package's version if the machine has that content, else "".
func (r *restoration) findPackaged(f pkgmgr.File) string {
	if original, err := r.Copies.Copy(r.Copy); err == nil && f.Verify(bytes.NewReader(original)) == nil {
		return r.recorded.MD5
	}

	for _, name := range append(r.distPaths(), r.id) {
		if v, err := r.inspect(name, f.Verify); err == nil {
			return v.MD5
		}
	}

	return ""
}

// writePackaged replaces the file with the package's version, and restores the recorded attributes if there are any. It
// takes the content from the first source whose MD5 matches: the file itself, a copy that the package manager left next
// to it (such as NAME.dpkg-dist), or the package, which apt downloads.
func (r *restoration) writePackaged(ctx context.Context, f dpkg.File) error {
	restoreFrom := func(name string) error {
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

		// r.Copy is set if the agent recorded an original file.
		if r.Copy != "" {
			v.Attr = r.recorded.Attr
			v.Extended = r.recorded.Extended.ForOtherContent()
			v.Xattrs = &v.Extended
		}

		return r.write(ctx, v, content)
	}

	if f.MD5 != "" && r.current.MD5 == f.MD5 {
		return restoreFrom(r.id)
	}

	for _, dist := range r.distPaths() {
		if f.Conffile && restoreFrom(dist) == nil {
			return r.sys.Remove(dist)
		}
	}

	if err := r.packages.Unpack(ctx, f, restoreFrom); err != nil {
		return fmt.Errorf("it stays, because the version of package %s cannot be restored; "+
			"make the installed version available to apt, then retry: %w", f.Package, err)
	}

	return nil
}
