// Package directories manages directories. The id is the absolute path.
package directories

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"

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
	SELinux() *sys.SELinux
	Users() ([]sys.User, error)
	Digest(ctx context.Context, name string) (string, error)
	Mkdir(name string, a sys.Attr) error
	MkdirAll(name string) error
	Remove(name string) error
	IsExposed(name string) bool
	IsMountPoint(name string) bool
	RealPath(name string) string
	Watch(ctx context.Context, names []string, changed func(name string)) error
}

// Options configures New.
type Options struct{}

// Type implements resource.Type and resource.Watcher. It never removes a directory that is not
// empty.
type Type struct {
	sys      System
	packages *dpkg.Database
}

// New returns the resource type for a machine.
func New(s System, _ Options) *Type { return &Type{sys: s, packages: dpkg.New(s)} }

// Name returns "directories".
func (c *Type) Name() string { return "directories" }

// defaultPerm is the mode of a new directory if none is declared.
const defaultPerm = 0o755

func parse(id string, raw json.RawMessage) (resourcetype.Directory, error) {
	var w resourcetype.Directory
	if err := sys.CheckPath(id); err != nil {
		return w, err
	}

	err := resourcetype.Decode(id, raw, &w)
	return w, err
}

func (c *Type) resolve(
	ctx context.Context, id string, raw json.RawMessage,
) (absent bool, declared posix.Declared, err error) {
	w, err := parse(id, raw)
	if err != nil {
		return false, declared, fmt.Errorf("directory %s: %w", id, err)
	}

	if w.Ensure != resource.Absent {
		declared, err = posix.Resolve(ctx, c.sys, w.Owner, w.Group, w.Mode)
		if err != nil {
			return false, declared, fmt.Errorf("directory %s: %w", id, err)
		}
	}

	return w.Ensure == resource.Absent, declared, nil
}

func (c *Type) lstat(id string) (sys.Info, bool, error) {
	i, err := c.sys.Lstat(id)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return i, false, nil
	case err != nil:
		return i, false, fmt.Errorf("directory %s: %w", id, err)
	case i.Type == fs.ModeSymlink:
		return i, true, fmt.Errorf("directory %s: a link is in its place; name the directory that it leads to, or remove it",
			id)
	case i.Type != fs.ModeDir:
		return i, true, fmt.Errorf("directory %s: a file is in its place; remove it or change the path", id)
	}

	return i, true, nil
}

// Read returns owner, group, mode and times.
func (c *Type) Read(_ context.Context, id string) (resource.State, error) {
	if err := sys.CheckPath(id); err != nil {
		return nil, fmt.Errorf("directory: %w", err)
	}

	i, exists, err := c.lstat(id)
	if err != nil {
		return nil, err
	}

	if !exists {
		return resource.State{"present": false, "path": id}, nil
	}

	return posix.Describe(c.sys, id, i), nil
}

// Check compares the declared attributes with the directory.
func (c *Type) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	absent, declared, err := c.resolve(ctx, id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	d, _, err := c.compare(id, absent, declared)
	return d, err
}

func (c *Type) compare(id string, absent bool, declared posix.Declared) (resource.Diff, sys.Info, error) {
	var d resource.Diff
	i, exists, err := c.lstat(id)
	switch {
	case err != nil:
	case absent == exists:
		d.Add("present", !absent, exists)
	case exists:
		declared.Compare(c.sys, i, &d)
	}

	return d, i, err
}

// Apply creates, corrects or removes the directory, and returns what differed. It creates missing parents with mode
// 0755. Removing a directory that is not empty is an error.
func (c *Type) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	absent, declared, err := c.resolve(ctx, id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	diff, info, err := c.compare(id, absent, declared)
	if err != nil || diff.Empty() {
		return diff, err
	}

	if err := ctx.Err(); err != nil {
		return resource.Diff{}, fmt.Errorf("directory %s: %w", id, err)
	}

	// The attribute "present" differs only if the directory has to be created or removed.
	switch {
	case absent:
		err = c.remove(id)
	case diff.Has("present"):
		err = c.create(id, declared)
	default:
		err = declared.Set(c.sys, id, info)
	}

	if err != nil {
		return resource.Diff{}, fmt.Errorf("directory %s: %w", id, err)
	}

	return diff, nil
}

func (c *Type) create(id string, declared posix.Declared) error {
	if err := c.sys.MkdirAll(path.Dir(id)); err != nil {
		return err
	}

	return c.sys.Mkdir(id, declared.Attr(defaultPerm))
}

func (c *Type) remove(id string) error {
	err := c.sys.Remove(id)
	if isNotEmpty(err) {
		return errors.New("it is not empty; remove what is in it first")
	}

	return sys.UnlessMissing(err)
}

// Watch uses inotify on the parent directories.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	return c.sys.Watch(ctx, ids, changed)
}

// IsExposed implements resource.ExposureChecker.
func (c *Type) IsExposed(name string) bool { return c.sys.IsExposed(name) }

// SELinux implements resource.FileOwner.
func (c *Type) SELinux() *sys.SELinux { return c.sys.SELinux() }

// Files implements resource.FileOwner.
func (c *Type) Files(_ context.Context, id string, _ json.RawMessage) ([]string, error) {
	return []string{id}, nil
}
