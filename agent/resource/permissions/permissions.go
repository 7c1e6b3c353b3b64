// Package permissions manages the owner, group and mode of existing files and directories that match a pattern.
// resourcetype.Permissions describes the attributes.
package permissions

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
)

// maxListed is how many paths a difference names.
const maxListed = 5

// System is the part of the machine that the resource type uses.
type System interface {
	posix.System
	posix.Setter
	resource.Watcher
	Lstat(name string) (sys.Info, error)
	ReadDir(name string) ([]string, error)
	Resolve(name string) (string, error)
}

// Type implements resource.Type, Watcher and Restorer.
type Type struct {
	sys     System
	watched resource.Paths
}

// New returns the resource type for a machine.
func New(s System) *Type { return &Type{sys: s} }

// Name returns "permissions".
func (*Type) Name() string { return resourcetype.PermissionsName }

// change is a match and the attributes that it should have.
type change struct {
	match
	target sys.Attr
}

// Read returns the number of paths that match the pattern itself, and the attributes of the first.
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	pattern := strings.TrimSuffix(strings.TrimSuffix(id, "#file"), "#directory")
	if err := sys.CheckPath(pattern); err != nil {
		return nil, err
	}

	found, err := c.search(ctx, resourcetype.Permissions{Path: pattern})
	if err != nil || len(found.matches) == 0 {
		return resource.State{"present": false}, err
	}

	state := posix.Describe(c.sys, found.matches[0].path, found.matches[0].Info)
	state["matches"] = len(found.matches)
	return state, nil
}

// plan returns all matches of a resource with the attributes that they should have. The owner and group only have to
// exist if something matches.
func (c *Type) plan(ctx context.Context, id string, want json.RawMessage) ([]change, error) {
	want, dropped, err := cutRevert(want)
	if err != nil {
		return nil, err
	}

	var w resourcetype.Permissions
	if err := resourcetype.Decode(id, want, &w); err != nil {
		return nil, err
	}

	found, err := c.search(ctx, w)
	if err != nil {
		return nil, err
	}

	c.watched.Set(id, found.watched)
	changes, former, err := c.planRevert(dropped, found.matches)
	if err != nil || len(changes) == 0 {
		return former, err
	}

	declared, err := posix.Resolve(ctx, c.sys, w.Owner, w.Group, "")
	if err != nil {
		return nil, err
	}

	for i, ch := range changes {
		changes[i].target = targetOf(ch.target, ch.Type.IsDir(), declared, w.Mode)
	}

	return append(changes, former...), nil
}

// targetOf returns the attributes attr with the declared owner, group and mode.
func targetOf(attr sys.Attr, isDir bool, declared posix.Declared, mode string) sys.Attr {
	target := attr
	if declared.UID >= 0 {
		target.UID = declared.UID
	}

	if declared.GID >= 0 {
		target.GID = declared.GID
	}

	// As with chown(1), a program that a user has written must not start to run as its new owner or group.
	if target != attr && !isDir {
		target.Perm &^= 0o6000
	}

	target.Perm, _ = resourcetype.ChangeMode(mode, target.Perm, isDir) // Decode has validated it
	return target
}

// differing returns the changes that have something to do.
func (c *Type) differing(changes []change) []change {
	return slicesx.Filter(changes, func(ch change) bool { return posix.AttrOf(c.sys, ch.Info) != ch.target })
}

// describe says what the first changes do.
func (c *Type) describe(changes []change) string {
	var parts []string
	for _, ch := range changes[:min(len(changes), maxListed)] {
		needs := posix.Changes(c.sys, posix.AttrOf(c.sys, ch.Info), ch.target)
		parts = append(parts, fmt.Sprintf("%.300s needs %s", strings.ToValidUTF8(ch.path, "?"), strings.Join(needs, ", ")))
	}

	if more := len(changes) - maxListed; more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}

	return strings.Join(parts, "; ")
}

// compare returns the difference of a resource, and the changes that remove it.
func (c *Type) compare(ctx context.Context, id string, want json.RawMessage) (resource.Diff, []change, error) {
	var d resource.Diff
	all, err := c.plan(ctx, id, want)
	if err != nil {
		return d, nil, fmt.Errorf("permissions of %s: %w", id, err)
	}

	changes := c.differing(all)
	if len(changes) > 0 {
		d.Add(resourcetype.Differs, false, c.describe(changes))
	}

	return d, changes, nil
}

// Check names the matches whose attributes differ.
func (c *Type) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	d, _, err := c.compare(ctx, id, want)
	return d, err
}

// Apply sets the attributes of all matches.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	d, changes, err := c.applyOnce(ctx, id, want)

	// Some changes are safe only after the first pass has taken a directory away from its user.
	if errors.Is(err, sys.ErrUnsafePath) && changes > 0 {
		_, _, err = c.applyOnce(ctx, id, want)
	}

	if err != nil {
		return resource.Diff{}, err
	}

	return d, nil
}

// applyOnce makes one pass over the paths. It also returns how many of them needed a change.
func (c *Type) applyOnce(ctx context.Context, id string, want json.RawMessage) (resource.Diff, int, error) {
	d, changes, err := c.compare(ctx, id, want)
	if err != nil {
		return d, len(changes), err
	}

	return d, len(changes), c.set(changes)
}

// set carries out changes. It continues after a failure, so that one user's file cannot shield the others, and returns
// the first error.
//
// It goes from the last to the first, which visits a directory after its entries. The agent enters only the
// directories of one user below that user's directory, so a new owner at the top would hide the entries.
func (c *Type) set(changes []change) (first error) {
	for _, ch := range slices.Backward(changes) {
		declared := posix.Declared{UID: ch.target.UID, GID: ch.target.GID, Perm: &ch.target.Perm}
		if err := declared.Set(c.sys, ch.path, ch.Info); err != nil && !errors.Is(err, fs.ErrNotExist) && first == nil {
			first = fmt.Errorf("permissions of %s: %w", ch.path, err)
		}
	}

	return first
}

// Watch reports changes of the paths that match the pattern. The agent's timer finds the changes further down.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	return c.watched.Watch(ctx, c.sys, ids, changed)
}
