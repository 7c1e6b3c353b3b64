// Package virtualenvs manages Python virtual environments. The id is the absolute path.
//
// A virtualenv is never updated, because pip would keep the packages that are no longer required. It can't be built
// elsewhere and then moved either, because its scripts contain its path. So the old directory moves aside, where it
// stays for a rollback until the next build. Each directory contains the record of its build, which moves with it.
package virtualenvs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Type implements resource.Type, Watcher, Previewer, Intrusive, FileOwner and Restorer.
type Type struct {
	sys     *sys.Machine
	watched resource.Paths
}

// New returns the resource type for a machine.
func New(m *sys.Machine) *Type { return &Type{sys: m} }

// Name returns "virtualenvs".
func (*Type) Name() string { return resourcetype.Virtualenvs }

// Read returns the virtualenv's owner, interpreter and installed distributions.
func (c *Type) Read(_ context.Context, id string) (resource.State, error) {
	found, err := c.inspect(id)
	if err != nil || !found.isComplete() {
		return resource.State{"present": false, "path": id}, err
	}

	installed, err := c.listDistributions(id)
	return resource.State{
		"present":       true,
		"path":          id,
		"owner":         c.sys.UserName(found.uid),
		"version":       found.Version,
		"distributions": slicesx.Map(installed, distributionName),
	}, err
}

// change holds a virtualenv's current state, its desired state and their difference.
type change struct {
	found directory
	want  resourcetype.Virtualenv
	diff  resource.Diff
}

func (c *Type) compare(ctx context.Context, id string, want json.RawMessage) (ch change, err error) {
	if err := resourcetype.Decode(id, want, &ch.want); err != nil {
		return ch, err
	}

	if ch.found, err = c.inspect(id); err != nil {
		return ch, err
	}

	switch {
	case ch.want.Ensure == resource.Absent:
		own, err := c.listOwnDirectories(id)
		if len(own) > 0 || ch.found.isForeign {
			ch.diff.Add("present", false, true)
		}

		return ch, err
	case !ch.found.isComplete():
		ch.diff.Add("present", true, false)
		return ch, nil
	}

	reason, err := c.outdatedReason(ctx, ch)
	if reason != "" {
		ch.diff.Add(resourcetype.Differs, false, reason)
	}

	return ch, err
}

// outdatedReason says why a complete virtualenv must be rebuilt, or returns "". It also updates the files to watch.
func (c *Type) outdatedReason(ctx context.Context, ch change) (string, error) {
	b, err := c.newBuild(ctx, ch.want)
	if err != nil {
		return "", err
	}

	id := ch.want.Path
	installed, err := c.listDistributions(id)
	if err != nil {
		return "", err
	}

	paths := slicesx.Map(append(installed, recordName), func(name string) string { return path.Join(id, name) })
	c.watched.Set(id, slices.Concat(b.requirements, paths))
	switch found := ch.found; {
	case found.Attributes != b.record.Attributes:
		return "it was built with other attributes", nil
	case found.Requirements != b.record.Requirements:
		return "its requirements have changed", nil
	case found.Version != b.record.Version:
		return fmt.Sprintf("it was built with %s, but the host has %s", found.Version, b.record.Version), nil
	case found.uid != b.owner.UID:
		return "it belongs to " + c.sys.UserName(found.uid), nil
	}

	return describeDistributions(ch.found.Distributions, installed), nil
}

// describeDistributions names the differences between two sorted results of listDistributions, or returns "".
func describeDistributions(built, installed []string) string {
	var differences []string
	for _, name := range built {
		if _, ok := slices.BinarySearch(installed, name); !ok {
			differences = append(differences, distributionName(name)+" is missing")
		}
	}

	for _, name := range installed {
		if _, ok := slices.BinarySearch(built, name); !ok {
			differences = append(differences, distributionName(name)+" was added")
		}
	}

	return fmt.Sprintf("%.1000s", strings.Join(differences, ", "))
}

// Check compares the virtualenv with the record of its build. It uses no network, and runs nothing from the virtualenv.
func (c *Type) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	ch, err := c.compare(ctx, id, want)
	return ch.diff, err
}

// IsIntrusive implements resource.Intrusive. A check runs the interpreter, and only the system's are trusted.
func (*Type) IsIntrusive(want json.RawMessage) bool {
	var w resourcetype.Virtualenv
	return json.Unmarshal(want, &w) == nil && path.IsAbs(w.Python) &&
		!slices.Contains(strings.Split(sys.SearchPath, ":"), path.Dir(w.Python))
}

// Preview implements resource.Previewer.
func (c *Type) Preview(_ context.Context, id string, _ json.RawMessage) error {
	found, _ := c.inspect(id) // Check reports the error
	return c.refusal(id, found)
}

// refusal returns an error if the path has content that isn't the agent's.
func (c *Type) refusal(id string, found directory) error {
	if !found.isForeign {
		return nil
	}

	if _, err := c.sys.Lstat(path.Join(id, "pyvenv.cfg")); err == nil {
		return fmt.Errorf("%s is a virtualenv that Muster didn't create: delete it, or choose another path", id)
	}

	return fmt.Errorf("%s exists, but isn't a virtualenv: choose another path", id)
}

// Apply builds, rebuilds or deletes the virtualenv. If a build fails, the old directory returns.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	ch, err := c.compare(ctx, id, want)
	if err != nil || ch.diff.Empty() {
		return resource.Diff{}, err
	}

	if err := c.refusal(id, ch.found); err != nil {
		return resource.Diff{}, err
	}

	if ch.want.Ensure == resource.Absent {
		err = c.remove(id)
	} else {
		err = c.rebuild(ctx, ch)
	}

	if err != nil {
		return resource.Diff{}, fmt.Errorf("virtualenv %s: %w", id, err)
	}

	return ch.diff, nil
}

func (c *Type) rebuild(ctx context.Context, ch change) error {
	b, err := c.newBuild(ctx, ch.want)
	if err != nil {
		return err
	}

	id := ch.want.Path
	if err := c.moveAside(id, ch.found); err != nil {
		return err
	}

	if err := b.run(ctx); err != nil {
		return errors.Join(err, c.moveBack(id))
	}

	return nil
}

// Watch uses inotify on the requirements files and on the metadata of the installed distributions.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	return c.watched.Watch(ctx, c.sys, ids, changed)
}

// SELinux implements resource.FileOwner.
func (c *Type) SELinux() *sys.SELinux { return c.sys.SELinux() }

// Files implements resource.FileOwner. It returns up to resource.MaxPaths paths, of which the programs come first.
func (c *Type) Files(_ context.Context, id string, _ json.RawMessage) (names []string, err error) {
	root, err := c.sys.OpenRoot(id)
	if err != nil {
		return nil, err
	}
	defer root.Close()

	err = fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		names = append(names, path.Join(id, name))
		if len(names) == resource.MaxPaths {
			return fs.SkipAll
		}

		return err
	})

	return names, err
}
