// Package links manages symbolic and hard links. The id is the absolute path of the link.
package links

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"

	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Type implements resource.Type, Watcher, Previewer and Restorer.
type Type struct {
	sys     *sys.Machine
	targets resource.Paths
}

// New returns the resource type for a machine.
func New(m *sys.Machine) *Type { return &Type{sys: m} }

// Name returns "links".
func (c *Type) Name() string { return "links" }

// entry is what is at a path.
type entry struct {
	sys.Info
	exists bool
	target string // of a symbolic link
}

// hasData reports whether the entry exists and is not a symbolic link.
func (e entry) hasData() bool { return e.exists && e.target == "" }

func (c *Type) inspect(name string) (e entry, err error) {
	if err := sys.CheckPath(name); err != nil {
		return e, err
	}

	e, err = c.readEntry(name)
	if errors.Is(err, fs.ErrNotExist) {
		return entry{}, nil
	}

	e.exists = true
	return e, err
}

func (c *Type) readEntry(name string) (e entry, err error) {
	e.Info, err = c.sys.Lstat(name)
	if err != nil || e.Type != fs.ModeSymlink {
		return e, err
	}

	e.target, e.Info, err = c.sys.Readlink(name)
	return e, err
}

// Read returns the type, and the target of a symbolic link.
func (c *Type) Read(_ context.Context, id string) (resource.State, error) {
	switch e, err := c.inspect(id); {
	case err != nil:
		return nil, err
	case e.target != "":
		return resource.State{
			"present": true,
			"path":    id,
			"type":    "symbolic",
			"target":  e.target,
			"owner":   c.sys.UserName(int(e.UID)),
			"group":   c.sys.GroupName(int(e.GID)),
		}, nil
	case e.Type.IsRegular() && e.Linked:
		return resource.State{"present": true, "path": id, "type": "hard"}, nil
	}

	return resource.State{"present": false, "path": id}, nil
}

// change holds a link's desired state, what is at its path, and their difference.
type change struct {
	resourcetype.Link
	owner     posix.Declared
	found     entry
	linkable  bool // the target of a hard link is a regular file
	displaces bool // a file or directory is in the way
	loops     bool // the target of a symbolic link leads back to it
	diff      resource.Diff
}

// compare decodes the attributes and compares them with what is at the path id. Besides the difference, the result says
// whether a file is in the way and whether the link would form a loop.
func (c *Type) compare(ctx context.Context, id string, want json.RawMessage) (ch change, err error) {
	if err := resourcetype.Decode(id, want, &ch.Link); err != nil {
		return ch, err
	}

	if ch.found, err = c.inspect(id); err != nil {
		return ch, err
	}

	// Only a symbolic link has a target.
	present := ch.found.target != ""
	if ch.Hard() {
		if present, err = c.compareHardLink(id, &ch); err != nil {
			return ch, err
		}
	}

	if ch.Ensure == resource.Absent {
		if present {
			ch.diff.Add("present", false, true)
		}

		return ch, nil
	}

	ch.displaces = !present && ch.found.hasData()
	if ch.displaces {
		ch.diff.Loss = "replaces the file or directory at its path"
	}

	if ch.owner, err = posix.Resolve(ctx, c.sys, ch.Owner, ch.Group, ""); err != nil {
		return ch, err
	}

	targetDiffers := !ch.Hard() && ch.Target != ch.found.target
	switch {
	case !present:
		ch.diff.Add("present", true, false)
	case !ch.Hard():
		if targetDiffers {
			ch.diff.Add("target", ch.Target, ch.found.target)
		}

		ch.owner.Compare(c.sys, ch.found.Info, &ch.diff)
	}

	ch.loops = targetDiffers && c.leadsBack(id, ch.Target)
	return ch, nil
}

// compareHardLink reports whether id and the target are the same file, and sets ch.linkable. It also adds the target to
// the watched files, because replacing the target breaks a hard link.
func (c *Type) compareHardLink(id string, ch *change) (present bool, err error) {
	c.targets.Set(id, []string{ch.Target})
	target, err := c.inspect(ch.Target)
	if err != nil {
		return false, err
	}

	if c.sys.RealPath(ch.Target) == c.sys.RealPath(id) {
		return false, errors.New("target leads to the link itself: change one of the paths")
	}

	ch.linkable = target.exists && target.Type.IsRegular()
	return ch.linkable && target.Inode == ch.found.Inode, nil
}

// maxLinks is the number of symbolic links that the kernel follows.
const maxLinks = 40

// leadsBack reports whether a symbolic link at name would be part of the path to its own target. For example, a link
// from /bin/sh to /usr/bin/sh is a loop if /bin is a link to /usr/bin.
func (c *Type) leadsBack(name, target string) bool {
	self := c.sys.RealPath(name)
	link := self // the link whose target is being resolved
	for n := 0; target != "" && n < maxLinks; n++ {
		if !path.IsAbs(target) {
			target = path.Join(path.Dir(link), target)
		}

		// Check the target and each of its parents. The innermost one that is a link is followed in the next round.
		next := ""
		for part := path.Clean(target); part != "/"; part = path.Dir(part) {
			resolved := c.sys.RealPath(part)
			if resolved == self {
				return true
			}

			if e, err := c.inspect(resolved); err == nil && e.target != "" && next == "" {
				link = resolved
				next = e.target
			}
		}

		target = next
	}

	return false
}

// refusal returns why the change must not be made, or nil.
func (ch change) refusal() error {
	if ch.loops {
		return fmt.Errorf("the target %s leads to the link %s itself on this machine: change one of the paths",
			ch.Target, ch.Path)
	}

	if ch.displaces && !ch.Force {
		return fmt.Errorf(`a file or directory is in the place of the link %s: move it away, or set "force": true`, ch.Path)
	}

	return nil
}

// Check compares the declared attributes with the link.
func (c *Type) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	ch, err := c.compare(ctx, id, want)
	return ch.diff, err
}

// Preview implements resource.Previewer.
func (c *Type) Preview(ctx context.Context, id string, want json.RawMessage) error {
	ch, _ := c.compare(ctx, id, want) // an earlier step may create the owner
	return ch.refusal()
}

// Apply makes the link as wanted. It creates missing parents, and replaces another symbolic link atomically.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	ch, err := c.compare(ctx, id, want)
	if err != nil || ch.diff.Empty() {
		return resource.Diff{}, err
	}

	if ch.Ensure == resource.Absent {
		err = c.sys.Remove(id)
	} else {
		err = c.create(ctx, ch)
	}

	if err != nil {
		return resource.Diff{}, err
	}

	return ch.diff, nil
}

// create makes the link and its missing parent directories. With force, a file or directory in the way is moved aside
// first, and moved back if the link cannot be made.
func (c *Type) create(ctx context.Context, ch change) error {
	if err := ch.refusal(); err != nil {
		return err
	}

	if ch.Hard() && !ch.linkable {
		return fmt.Errorf("the target %s of a hard link must be a regular file: create it first, or make the link symbolic",
			ch.Target)
	}

	if err := c.sys.MkdirAll(path.Dir(ch.Path)); err != nil {
		return err
	}

	aside, err := c.moveAside(ch)
	if err != nil {
		return err
	}

	if ch.displaces && aside == "" {
		if err := edits.From(ctx).Save(c.sys, ch.Path); err != nil {
			return err
		}
	}

	if ch.Hard() {
		err = c.sys.Link(ch.Target, ch.Path)
	} else {
		// A symbolic link has no mode of its own, so only the owner and group matter.
		err = c.sys.Symlink(ch.Target, ch.Path, ch.owner.Attr(0))
	}

	if err != nil && aside != "" {
		err = errors.Join(err, c.moveBack(aside, ch.Path))
	}

	return err
}

// originalOf returns where a file or directory that a link has displaced is kept.
//
// It stays next to the link, because the state directory may be on another file system. It goes into a hidden
// directory, because programs such as logrotate load hidden files but do not enter subdirectories. Its name looks like
// a backup, so programs that search a whole tree skip it.
func originalOf(id string) string { return posix.HiddenPath(id, "original") + "/original~" }

// moveAside renames the file or directory that is in the way of a link, and returns its new path, or "" if it moved
// nothing. Only the first original is kept at originalOf. After that, a file is left to be overwritten, and a directory
// is moved to a random name.
func (c *Type) moveAside(ch change) (string, error) {
	if !ch.displaces {
		return "", nil
	}

	aside := originalOf(ch.Path)
	earlier, err := c.inspect(aside)
	if err != nil || (earlier.exists && !ch.found.Type.IsDir()) {
		return "", err
	}

	if earlier.exists {
		aside = posix.HiddenPath(ch.Path, rand.Text()[:8]) + "/" + path.Base(aside)
	}

	if err := c.sys.Mkdir(path.Dir(aside), sys.Attr{Perm: 0o700, UID: -1, GID: -1}); err != nil &&
		!errors.Is(err, fs.ErrExist) {
		return "", err
	}

	if err := c.sys.Rename(ch.Path, aside); err != nil {
		_ = c.sys.Remove(path.Dir(aside)) // it stays if the rename has happened
		return "", err
	}

	return aside, nil
}

// moveBack undoes moveAside.
func (c *Type) moveBack(aside, name string) error {
	if err := c.sys.Rename(aside, name); err != nil {
		return err
	}

	return c.sys.Remove(path.Dir(aside))
}

// Watch uses inotify, also on the targets of hard links.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	return c.targets.Watch(ctx, c.sys, ids, changed)
}

// SELinux implements resource.FileOwner.
func (c *Type) SELinux() *sys.SELinux { return c.sys.SELinux() }

// Files implements resource.FileOwner. A hard link is omitted, because it shares the label of its target.
func (c *Type) Files(_ context.Context, id string, want json.RawMessage) ([]string, error) {
	var link resourcetype.Link
	if err := resourcetype.Decode(id, want, &link); err != nil || link.Hard() {
		return nil, err
	}

	return []string{id}, nil
}
