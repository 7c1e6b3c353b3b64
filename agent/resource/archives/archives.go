// Package archives unpacks tar and zip archives and keeps their members (the files, directories and links in them)
// unchanged. The id is DIRECTORY#NAME.
package archives

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Type implements resource.Type, Watcher and Restorer.
type Type struct {
	sys *sys.Machine
	// dir holds one store for each archive.
	dir      string
	watched  resource.Paths
	changing sync.Mutex // archives may share directories
}

// New returns the resource type for a machine. It keeps manifests and archives below the agent's state directory.
func New(m *sys.Machine, state string) *Type {
	absolute, _ := filepath.Abs(state) // programs have another working directory
	return &Type{sys: m, dir: filepath.Join(cmp.Or(absolute, state), "archives")}
}

// Name returns "archives".
func (c *Type) Name() string { return "archives" }

// Read returns the checksum of the unpacked archive, and its members that differ.
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	have, err := c.storeOf(id).load()
	if err != nil || !have.Complete {
		return resource.State{"present": false}, err
	}

	edits, err := c.listEdits(ctx, have)
	return resource.State{
		"present":  true,
		"path":     have.Stated.Path,
		"checksum": have.Checksum,
		"strip":    have.Stated.Strip,
		"edits":    edits,
	}, err
}

// Check compares the attributes with the manifest, and the manifest with the machine. It needs no network.
func (c *Type) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	var a resourcetype.Archive
	if err := resourcetype.Decode(id, want, &a); err != nil {
		return resource.Diff{}, err
	}

	return c.compare(ctx, id, a)
}

// compare returns how the archive differs from a. It compares the attributes with the manifest, which records what was
// last unpacked, and the manifest's members with the files on the machine. An unfinished unpacking counts as not
// present. It also updates the list of files to watch.
func (c *Type) compare(ctx context.Context, id string, a resourcetype.Archive) (d resource.Diff, err error) {
	have, err := c.storeOf(id).load()
	if err != nil {
		return d, err
	}

	c.watch(id, have)
	edits, err := c.listEdits(ctx, have)
	if err != nil {
		return d, err
	}

	if have.Complete && len(edits) > 0 {
		d.Loss = "discards local changes: " + strings.Join(edits, ", ")
	}

	switch absent := a.Ensure == resource.Absent; {
	// A manifest without an ID means that nothing was ever unpacked.
	case absent && have.ID == "":
		return d, nil
	case absent || !have.Complete:
		d.Add("present", !absent, absent)
		return d, nil
	}

	switch checksum, _, err := c.identify(ctx, a, have); {
	case errors.Is(err, fs.ErrNotExist): // an earlier step may bring it
		d.Add("source", a.Source, have.Stated.Source)
	case err != nil:
		return d, err
	case checksum != have.Checksum:
		d.Add("checksum", checksum, have.Checksum)
	}

	// The manifest has the attributes that were declared when the archive was unpacked.
	if a.File != have.Stated.File {
		d.Add("file", a.File, have.Stated.File)
	}

	if a.Mode != have.Stated.Mode {
		d.Add("mode", a.Mode, have.Stated.Mode)
	}

	if a.Strip != have.Stated.Strip {
		d.Add("strip", a.Strip, have.Stated.Strip)
	}

	if !slices.Equal(a.Exclude, have.Stated.Exclude) {
		d.Add("exclude", a.Exclude, have.Stated.Exclude)
	}

	if a.Owner != "" && a.Owner != have.Stated.Owner {
		d.Add("owner", a.Owner, have.Stated.Owner)
	}

	if a.Group != "" && a.Group != have.Stated.Group {
		d.Add("group", a.Group, have.Stated.Group)
	}

	if len(edits) > 0 {
		d.Add("edits", []string{}, edits)
	}

	return d, nil
}

// listEdits returns the first members that differ, such as "bin/run (missing)".
func (c *Type) listEdits(ctx context.Context, have *manifest) ([]string, error) {
	var edits []string
	for _, name := range paths(have.Members) {
		how, err := c.differenceOf(ctx, name, have.Members[name])
		if err != nil {
			return nil, err
		}

		if how != "" {
			relative := strings.TrimPrefix(name, have.Stated.Path+"/")
			edits = append(edits, fmt.Sprintf("%.200s (%s)", printableName(relative), how))
		}
	}

	return posix.Abbreviate(edits), nil
}

// isMissing reports whether an error says that nothing is at a path.
func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// differenceOf returns how the file at name differs from the member m: "missing", "replaced", "content", "owner" or
// "mode". If nothing differs, it returns "" and updates m.Stamp. A file is hashed only if its timestamps differ from
// that stamp.
func (c *Type) differenceOf(ctx context.Context, name string, m *member) (how string, err error) {
	info, err := c.sys.Lstat(name)
	digest := m.Digest
	target := m.Target
	switch {
	case isMissing(err), errors.Is(err, sys.ErrUnsafePath):
		return "missing", nil
	case err != nil:
		return "", err
	// The archive does not own a shared directory, so its owner and mode do not matter, and a link may stand in for it.
	case m.Shared && (info.Type.IsDir() || info.Type == fs.ModeSymlink):
		return "", nil
	case info.Type != m.Type:
		return "replaced", nil
	case info.Type == fs.ModeSymlink:
		target, _, err = c.sys.Readlink(name)
	case info.Type.IsRegular() && info.Size != m.Size:
		return "content", nil
	case info.Type.IsRegular() && stampOf(info) != m.Stamp:
		_, digest, err = c.sys.Inspect(ctx, name, m.Size)
	}

	switch {
	case err != nil:
		return "", err
	case digest != m.Digest || target != m.Target:
		return "content", nil
	// A negative UID or GID means that any is accepted.
	case (m.UID >= 0 && m.UID != int(info.UID)) || (m.GID >= 0 && m.GID != int(info.GID)):
		return "owner", nil
	case info.Perm != m.Perm:
		return "mode", nil
	}

	m.Stamp = stampOf(info)
	return "", nil
}

// Apply validates the whole archive, and then writes the members that differ.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	var a resourcetype.Archive
	if err := resourcetype.Decode(id, want, &a); err != nil {
		return resource.Diff{}, err
	}

	d, err := c.compare(ctx, id, a)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("archive %s: %w", id, err)
	}

	if !d.Empty() {
		if err := c.apply(ctx, id, a); err != nil {
			return resource.Diff{}, fmt.Errorf("archive %s: %w", id, err)
		}
	}

	return d, nil
}

// apply unpacks the archive or removes its members. Whatever the outcome, it then updates the watched files and prunes
// the store.
func (c *Type) apply(ctx context.Context, id string, a resourcetype.Archive) (err error) {
	c.changing.Lock()
	defer c.changing.Unlock()

	ch := &change{Type: c, store: c.storeOf(id), want: a}
	defer ch.store.prune()

	if ch.have, err = ch.store.load(); err != nil {
		return err
	}

	ch.have.ID = id
	defer c.watch(id, ch.have)

	if a.Ensure == resource.Absent {
		return ch.remove(ctx)
	}

	if err := ch.plan(ctx); err != nil {
		return err
	}

	return ch.unpack(ctx)
}

// watch sets the files to watch for an archive: its members, and its source if no checksum is declared.
func (c *Type) watch(id string, have *manifest) {
	names := paths(have.Members)
	if len(names) > 0 && have.Stated.Checksum == "" {
		names = slices.Insert(names, 0, have.Stated.Source)
	}

	c.watched.Set(id, names)
}

// Watch uses inotify on the members, and on a source without a checksum.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	return c.watched.Watch(ctx, c.sys, ids, changed)
}

// original is the archive that was unpacked when the resource was recorded.
type original struct {
	resourcetype.Archive
	Edits []string `json:"edits,omitempty"` // their contents are not kept
}

// Record implements resource.Restorer. It records only which archive is unpacked. The files that a new archive replaces
// are not known until it is read, so Apply records those in the manifest.
func (c *Type) Record(
	ctx context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	have, err := c.storeOf(id).load()
	if err != nil || have.ID == "" {
		dir, _, _ := strings.Cut(id, "#") // it may outlast the archive that made it
		return resource.Original{Dir: dir}, err
	}

	have.Stated.Checksum = have.Checksum
	edits, err := c.listEdits(ctx, have)
	if err != nil {
		return resource.Original{}, err
	}

	return resource.Found(original{have.Stated, edits})
}

// Restore implements resource.Restorer. It plans to unpack the archive that was there before, or to remove the members
// if there was none or the release is a purge. If the store no longer has the earlier archive, the current one stays.
// Manual edits of members cannot be restored, which an undo reports in Plan.Lost.
// A release means that no application declares the archive any more.
func (c *Type) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	// old is the state to return to. It says "absent" unless an earlier archive was recorded.
	old := original{Archive: resourcetype.Archive{Ensure: resource.Absent}}
	plan := resource.Plan{Effect: resource.Removed, Detail: "its members"}
	unchanged := resource.Plan{Effect: resource.Missing}
	if r.Exists && !r.Purge {
		old.Ensure = ""
		if err := r.Decode(&old); err != nil {
			return plan, err
		}

		if _, err := os.Stat(c.storeOf(id).path(old.Checksum)); errors.Is(err, fs.ErrNotExist) {
			return resource.InUse("the archive that was there before is no longer kept"), nil
		}

		plan = resource.Plan{Effect: resource.Restored, Detail: "the earlier archive"}
		unchanged = resource.Unchanged()
	}

	diff, err := c.compare(ctx, id, old.Archive)

	// Only the names of the manually edited members were recorded, so an undo cannot bring their content back.
	if err == nil && r.Undo && len(old.Edits) > 0 {
		if edits, _ := diff.Observed["edits"].([]string); len(diff.Observed) == 1 && slices.Equal(edits, old.Edits) {
			return unchanged, nil // the step failed before it wrote anything
		}

		plan.Lost = "edits by hand are lost: " + strings.Join(old.Edits, ", ")
		unchanged.Lost = plan.Lost
	}

	if err != nil || diff.Empty() {
		return unchanged, err
	}

	plan.Detail = strings.TrimSuffix(plan.Detail+"; "+diff.Loss, "; ")
	plan.Do = func(ctx context.Context) error { return c.apply(ctx, id, old.Archive) }
	have, err := c.storeOf(id).load()
	if err == nil && plan.Effect == resource.Removed {
		plan.Files = c.listRemovable(have)
	}

	return plan, err
}

// listRemovable returns the members that disappear when the archive is removed. That excludes members that replaced an
// earlier file, and directories that hold other data.
func (c *Type) listRemovable(have *manifest) []string {
	gone := map[string]*member{}
	for _, name := range slices.Backward(paths(have.Members)) {
		if m := have.Members[name]; c.isRemovable(name, m, gone) {
			gone[name] = m
		}
	}

	return paths(gone)
}

// isRemovable reports whether the archive has created a member, and it contains nothing but the members in gone.
func (c *Type) isRemovable(name string, m *member, gone map[string]*member) bool {
	i, err := c.sys.Lstat(name)
	if err != nil || m.Original != nil || i.Type != m.Type {
		return false
	}

	if !i.Type.IsDir() {
		return true
	}

	entries, err := c.sys.ReadDir(name)
	stays := func(base string) bool { return gone[name+"/"+base] == nil }
	return err == nil && !slices.ContainsFunc(entries, stays)
}

// SELinux implements resource.FileOwner.
func (c *Type) SELinux() *sys.SELinux { return c.sys.SELinux() }

// Files implements resource.FileOwner. It returns the members.
func (c *Type) Files(_ context.Context, id string, _ json.RawMessage) ([]string, error) {
	have, err := c.storeOf(id).load()
	if err != nil {
		return nil, err
	}

	return paths(have.Members), nil
}
