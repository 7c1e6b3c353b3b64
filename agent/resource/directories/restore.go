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
func (c *Type) Canonical(_ context.Context, id string) string { return c.sys.RealPath(id) }

// Record implements resource.Restorer.
func (c *Type) Record(
	_ context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (o resource.Original, err error) {
	if err := sys.CheckPath(id); err != nil {
		return o, fmt.Errorf("directory %s: %w", id, err)
	}

	i, exists, err := c.lstat(id)
	if err != nil || !exists {
		return resource.Original{Dir: path.Dir(id)}, err
	}

	o, err = resource.Found(posix.AttrOf(c.sys, i))
	o.Dir = path.Dir(id)
	return o, err
}

// Restore implements resource.Restorer. It plans to remove a directory that the agent added, to recreate one that the
// agent removed, or to restore the owner, group and mode of one that existed before. A directory that contains data
// stays, even in a purge.
//
// The agent calls it to release a directory, that is, when no application declares it any more.
func (c *Type) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	if err := sys.CheckPath(id); err != nil {
		return resource.Plan{}, err
	}

	info, exists, err := c.lstat(id)
	switch {
	// lstat returns both if a file or link is at the path.
	case err != nil && exists:
		return resource.Plan{Effect: resource.Stays, Detail: "something else than a directory is in its place"}, nil
	// ENOTDIR means that a parent is not a directory, so the directory is simply missing.
	case err != nil && !errors.Is(err, syscall.ENOTDIR):
		return resource.Plan{}, err
	// The directory existed originally, and the agent removed it because it was declared absent or was released.
	case !exists && (release.ShouldRecreate() || release.UndoesRemoval()):
		return c.planCreation(id, release)
	case !exists:
		return resource.Plan{Effect: resource.Missing}, nil
	// The directory did not exist originally and was declared absent, so somebody else has created it.
	case !release.Exists && !release.Purge && release.WasAbsent():
		return resource.Foreign(), nil
	}

	plan := resource.Unchanged()
	if release.Added || release.Purge {
		if plan, err = c.planRemoval(ctx, id, release); err != nil || plan.Effect.Gone() {
			return plan, err
		}
	}

	return c.planAttributes(id, release, info, plan)
}

// planAttributes plans to restore the owner, group and mode of a directory that stays, as far as applications have
// declared them. It returns unchanged if there is nothing to restore.
//
// r describes the directory as the agent first found it, and which attributes applications have declared since.
func (c *Type) planAttributes(
	id string, r resource.Release, info sys.Info, unchanged resource.Plan,
) (resource.Plan, error) {
	// The application made this directory, and its permissions still protect the data in it.
	if !r.Exists || (r.Added && len(r.Packages) == 0) {
		return unchanged, nil
	}

	var old sys.Attr
	if err := r.Decode(&old); err != nil {
		return unchanged, err
	}

	current := posix.AttrOf(c.sys, info)
	target := current

	// A directory that the agent removed may have come back as the parent of something else, with default attributes.
	restoreAll := r.ShouldRecreate()
	if restoreAll || r.Declares("owner") {
		target.UID = old.UID
	}

	if restoreAll || r.Declares("group") {
		target.GID = old.GID
	}

	if restoreAll || r.Declares("mode") {
		target.Perm = old.Perm
	}

	if target == current {
		return unchanged, nil
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: strings.Join(posix.Changes(c.sys, current, target), ", "),
		Do: func(context.Context) error {
			return posix.Declared{UID: target.UID, GID: target.GID, Perm: &target.Perm}.Set(c.sys, id, info)
		},
	}, nil
}

// planCreation plans to recreate a directory that the agent removed.
func (c *Type) planCreation(id string, r resource.Release) (resource.Plan, error) {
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

// planRemoval plans to remove a directory, unless it is still needed after the change: it belongs to a package or is
// the home of a user that stays, a file system stays mounted on it, or it contains data.
func (c *Type) planRemoval(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	owners, err := c.packages.Owners(ctx, r.Change, id)
	if err != nil {
		return resource.Plan{}, err
	}

	// A package's script may have created the directory, which no file list shows.
	if len(owners) == 0 {
		for _, id := range r.Packages {
			owners = append(owners, dpkg.File{Package: id})
		}
	}

	if i := slices.IndexFunc(owners, func(o dpkg.File) bool { return !o.Removed(ctx, r.Change) }); i >= 0 {
		return resource.Plan{Effect: resource.Stays, Detail: "it belongs to package " + owners[i].Package}, nil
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

	finder := search{Type: c, Release: r, top: id}
	if finder.packaged, err = c.packages.RemovedPaths(ctx, r); err != nil {
		return resource.Plan{}, err
	}

	// A mount hides the directory's own entries, so they cannot be searched yet.
	isMountPoint := c.sys.IsMountPoint(id)
	if isMountPoint && !r.Change.Effect(ctx, "mounts", id).Gone() {
		return resource.InUse("a file system is mounted on it"), nil
	}

	if !isMountPoint {
		if data, err := finder.findData(ctx, ""); err != nil || data != "" {
			return resource.InUse("it contains " + data), err
		}
	}

	// A package that the change removes later takes its directories with it.
	mayHaveEntries := len(owners) > 0 || isMountPoint
	return resource.Plan{
		Effect: resource.Removed,
		Do:     func(context.Context) error { return c.removeEach(append(finder.skeleton, id), mayHaveEntries) },
	}, nil
}

// removeEach removes files and empty directories in order, and skips those that are already gone. With skipNonEmpty it
// also skips directories that have entries.
func (c *Type) removeEach(names []string, skipNonEmpty bool) error {
	for _, name := range names {
		err := c.sys.Remove(name)
		if errors.Is(err, fs.ErrNotExist) || (skipNonEmpty && isNotEmpty(err)) {
			continue
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// skeletonDir has the files that a new home directory gets.
const skeletonDir = "/etc/skel"

// search looks for data in a directory that should be removed.
type search struct {
	*Type
	resource.Release
	top      string
	packaged func(name string) bool // reports whether a path goes away with a package
	skeleton []string               // unchanged copies from skeletonDir, each before its directory
}

// findData searches the subdirectory sub for an entry that will still exist after the change. It returns the first one
// as a path relative to top, or "" if there is none. Along the way it collects unchanged copies from /etc/skel in
// s.skeleton.
func (s *search) findData(ctx context.Context, sub string) (string, error) {
	names, err := s.sys.ReadDir(path.Join(s.top, sub))
	if err != nil {
		return "", err
	}

	slices.Sort(names)
	for _, base := range names {
		if data, err := s.findDataAt(ctx, path.Join(sub, base)); err != nil || data != "" {
			return data, err
		}
	}

	return "", nil
}

// findDataAt returns rel, or the first entry below it, if that will still exist after the change, and otherwise "". An
// entry goes away if the change removes it as a resource or with a package, or if it is an unchanged copy from
// /etc/skel. Such copies are added to s.skeleton for removal.
func (s *search) findDataAt(ctx context.Context, rel string) (string, error) {
	name := path.Join(s.top, rel)
	isRemovedBy := func(resourceType string) bool { return s.Change.Effect(ctx, resourceType, name).Gone() }
	if slices.ContainsFunc([]string{"files", "directories", "links", "git"}, isRemovedBy) {
		return "", nil
	}

	info, err := s.sys.Lstat(name)
	if err != nil {
		return "", err
	}

	copied := s.isSkeletonCopy(ctx, rel, info)
	if !copied && !s.packaged(name) {
		return rel, nil
	}

	if info.Type.IsDir() {
		if data, err := s.findData(ctx, rel); err != nil || data != "" {
			return data, err
		}
	}

	// A directory is listed after its entries, so that it is empty when its turn comes.
	if copied {
		s.skeleton = append(s.skeleton, name)
	}

	return "", nil
}

// isSkeletonCopy reports whether an entry is an unchanged copy from /etc/skel, as useradd made it, which no remaining
// application declares.
func (s *search) isSkeletonCopy(ctx context.Context, rel string, i sys.Info) bool {
	name := path.Join(s.top, rel)
	source := path.Join(skeletonDir, rel)
	if from, err := s.sys.Lstat(source); err != nil || from.Type != i.Type || !s.Added || name == source {
		return false
	}

	for _, resourceType := range []string{"files", "directories"} {
		if slices.Contains(s.Change.Recorded(resourceType), name) {
			return slices.Contains(s.Change.Unwanted(resourceType), name) &&
				s.Change.Effect(ctx, resourceType, name) == resource.Restored
		}
	}

	// Only regular files have content to compare.
	if i.Type != 0 {
		return i.Type.IsDir()
	}

	digest, err := s.sys.Digest(ctx, name)
	old, sourceErr := s.sys.Digest(ctx, source)
	return err == nil && sourceErr == nil && digest == old
}
