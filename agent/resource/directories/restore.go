package directories

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/dpkg"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
)

// Canonical implements resource.Aliaser.
func (c *Collection) Canonical(_ context.Context, id string) string { return c.sys.RealPath(id) }

// Record implements resource.Restorer.
func (c *Collection) Record(
	_ context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (o resource.Original, err error) {
	if err := sys.CheckPath(id); err != nil {
		return o, fmt.Errorf("directory %s: %w", id, err)
	}

	i, there, err := c.lstat(id)
	if err == nil && there {
		o, err = resource.Found(posix.AttrOf(c.sys, i))
	}

	o.Dir = path.Dir(id)
	return o, err
}

// Restore implements resource.Restorer. A directory that contains data stays, also when it is purged.
func (c *Collection) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	if err := sys.CheckPath(id); err != nil {
		return resource.Plan{}, err
	}

	i, there, err := c.lstat(id)
	switch {
	case err != nil && there:
		return resource.Plan{Effect: resource.Stays, Detail: "something else than a directory is in its place"}, nil
	case err != nil && !errors.Is(err, syscall.ENOTDIR):
		return resource.Plan{}, err
	case !there && r.PutsBack():
		return c.planCreation(id, r)
	case !there:
		return resource.Plan{Effect: resource.Missing}, nil
	case !r.Exists && !r.Purge && r.WasAbsent():
		return resource.Foreign(), nil
	}

	p := resource.Unchanged()
	if r.Added || r.Purge {
		if p, err = c.planRemoval(ctx, id, r); err != nil || p.Effect.Gone() {
			return p, err
		}
	}

	if !r.Exists || (r.Added && r.Package == "") { // data that stays keeps its protection
		return p, nil
	}

	var old sys.Attr
	if err := r.Decode(&old); err != nil {
		return p, err
	}

	is := posix.AttrOf(c.sys, i)
	to := is
	all := r.PutsBack() // it came back as the parent of something else
	if all || r.States("owner") {
		to.UID = old.UID
	}

	if all || r.States("group") {
		to.GID = old.GID
	}

	if all || r.States("mode") {
		to.Perm = old.Perm
	}

	if to == is {
		return p, nil
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: strings.Join(posix.Changes(c.sys, is, to), ", "),
		Do: func(context.Context) error {
			return posix.Stated{UID: to.UID, GID: to.GID, Perm: &to.Perm}.Set(c.sys, id, i)
		},
	}, nil
}

// planCreation plans to make a directory again that was removed.
func (c *Collection) planCreation(id string, r resource.Release) (resource.Plan, error) {
	var old sys.Attr
	err := r.Decode(&old)
	return resource.Plan{
		Effect: resource.Restored,
		Detail: "it was removed",
		Do: func(context.Context) error {
			if err := c.sys.MkdirAll(path.Dir(id)); err != nil {
				return err
			}

			return c.sys.Mkdir(id, old)
		},
	}, err
}

// planRemoval plans to remove a directory unless it is needed.
func (c *Collection) planRemoval(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	owners, err := c.packages.Owners(ctx, r.Change, id)
	if err != nil {
		return resource.Plan{}, err
	}

	if r.Package != "" {
		owners = append(slices.Clip(owners), dpkg.File{Package: r.Package})
	}

	for _, o := range owners {
		if !o.Removed(ctx, r.Change) {
			return resource.Plan{Effect: resource.Stays, Detail: "it belongs to package " + o.Package}, nil
		}
	}

	users, err := c.sys.Users()
	if err != nil {
		return resource.Plan{}, err
	}

	for _, u := range users {
		if u.Home == id && !slices.Contains(r.Change.Unwanted("users"), u.Name) {
			return resource.InUse("it is the home of user " + u.Name), nil
		}
	}

	s := search{Collection: c, Release: r, top: id}
	if s.packaged, err = c.packages.RemovedPaths(ctx, r); err != nil {
		return resource.Plan{}, err
	}

	covered := c.sys.IsMountPoint(id) // its own entries cannot be seen yet
	if covered {
		if !r.Change.Effect(ctx, "mounts", id).Gone() {
			return resource.InUse("a file system is mounted on it"), nil
		}
	} else if data, err := s.findData(ctx, ""); err != nil || data != "" {
		return resource.InUse("it contains " + data), err
	}

	return resource.Plan{
		Effect: resource.Removed,
		Do: func(context.Context) error {
			for _, name := range append(s.skeleton, id) {
				// A package that the change removes later takes its directories with it.
				if err := c.sys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) &&
					!(isNotEmpty(err) && (len(owners) > 0 || covered)) {
					return err
				}
			}

			return nil
		},
	}, nil
}

// skeletonDir has the files that a new home directory gets.
const skeletonDir = "/etc/skel"

// search looks for data in a directory that should be removed.
type search struct {
	*Collection
	resource.Release
	top      string
	packaged func(name string) bool // reports whether a path goes away with a package
	skeleton []string               // unchanged copies from skeletonDir, each before its directory
}

// findData returns the first entry below a subdirectory that stays after the change, relative to top, or "".
func (s *search) findData(ctx context.Context, sub string) (string, error) {
	names, err := s.sys.ReadDir(path.Join(s.top, sub))
	if err != nil {
		return "", err
	}

	slices.Sort(names)
	for _, base := range names {
		rel := path.Join(sub, base)
		name := path.Join(s.top, sub, base)
		gone := func(collection string) bool { return s.Change.Effect(ctx, collection, name).Gone() }
		if slices.ContainsFunc([]string{"files", "directories", "links", "git"}, gone) {
			continue
		}

		i, err := s.sys.Lstat(name)
		if err != nil {
			return "", err
		}

		copied := s.fromSkeleton(ctx, rel, i)
		if !copied && !s.packaged(name) {
			return rel, nil
		}

		if i.Type.IsDir() {
			if data, err := s.findData(ctx, rel); err != nil || data != "" {
				return data, err
			}
		}

		if copied {
			s.skeleton = append(s.skeleton, name)
		}
	}

	return "", nil
}

// fromSkeleton reports whether an entry is as useradd copied it, and no other application declares it.
func (s *search) fromSkeleton(ctx context.Context, rel string, i sys.Info) bool {
	name := path.Join(s.top, rel)
	source := path.Join(skeletonDir, rel)
	if from, err := s.sys.Lstat(source); err != nil || from.Type != i.Type || !s.Added || name == source {
		return false
	}

	for _, collection := range []string{"files", "directories"} {
		if slices.Contains(s.Change.Recorded(collection), name) {
			return slices.Contains(s.Change.Unwanted(collection), name) &&
				s.Change.Effect(ctx, collection, name) == resource.Restored
		}
	}

	if i.Type != 0 {
		return i.Type.IsDir()
	}

	is, err := s.sys.Digest(ctx, name)
	old, sourceErr := s.sys.Digest(ctx, source)
	return err == nil && sourceErr == nil && is == old
}
