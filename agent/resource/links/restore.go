package links

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"

	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxCopy is the size in bytes of the largest file of which Record keeps a copy.
const maxCopy = 8 << 20

// original is what was at the path of a link. A file or directory has no target.
type original struct {
	sys.Attr
	Symbolic []byte `json:",omitempty"` // target of a symbolic link
	Hard     string `json:",omitempty"` // target of a hard link that the application removes
	Later    bool   `json:",omitempty"` // a file or directory that is not the one at originalOf
}

// Canonical implements resource.Aliaser.
func (c *Type) Canonical(_ context.Context, id string) string { return c.sys.RealPath(id) }

// Record implements resource.Restorer. It rarely needs to copy anything, because Apply moves the original aside instead
// of deleting it. Only a file that appears after an original was moved aside gets overwritten, so Record copies such a
// file if it is small enough.
func (c *Type) Record(
	_ context.Context, id string, want json.RawMessage, copies resource.Copies,
) (resource.Original, error) {
	current, err := c.inspect(id)
	aside, asideErr := c.inspect(originalOf(id))
	if err = errors.Join(err, asideErr); err != nil || !current.exists {
		return resource.Original{Dir: path.Dir(id)}, err
	}

	old := original{Attr: posix.AttrOf(c.sys, current.Info), Symbolic: []byte(current.target)}
	digest := ""
	var l resourcetype.Link

	// A hard link does not reveal its target, so take that from the declaration.
	if resourcetype.Decode(id, want, &l) == nil && l.Hard() && current.Linked {
		old.Hard = l.Target
	}

	// Later marks a file or directory that appeared after the original was moved aside.
	old.Later = current.hasData() && aside.exists && !(current.Type.IsRegular() && current.Linked)
	if old.Later && current.Type.IsRegular() && current.Size <= maxCopy {
		if digest, old.Attr, err = c.keep(id, copies); err != nil {
			return resource.Original{}, err
		}
	}

	recorded, err := resource.Found(old)
	recorded.Dir = path.Dir(id)
	recorded.Copy = digest
	return recorded, err
}

// keep stores a copy of a file, and returns its digest and attributes.
func (c *Type) keep(name string, copies resource.Copies) (string, sys.Attr, error) {
	f, err := c.sys.Open(name)
	if err != nil {
		return "", sys.Attr{}, err
	}
	defer f.Close()

	i, err := sys.Stat(f) // not by name: a user could exchange the file
	if err != nil {
		return "", sys.Attr{}, err
	}

	digest, err := copies.Keep(io.LimitReader(f, maxCopy))
	return digest, posix.AttrOf(c.sys, i), err
}

// Restore implements resource.Restorer. It plans to remove a link that the agent added, and to bring back the link,
// file or directory that was at the path before. It never deletes a directory or the last name of a file that is at the
// path now.
//
// A file or directory that the link displaced was moved aside to originalOf(id). In an undo, which rolls back a risky
// change, the record is from just before that change.
func (c *Type) Restore(_ context.Context, id string, release resource.Release) (resource.Plan, error) {
	var old original
	current, err := c.inspect(id)
	aside, asideErr := c.inspect(originalOf(id))
	if err := errors.Join(err, asideErr, release.Decode(&old)); err != nil {
		return resource.Plan{}, err
	}

	// The original was a file or directory, and is still where Apply moved it.
	displaced := release.Exists && old.Symbolic == nil && aside.exists
	plan := resource.Plan{Effect: resource.Restored}
	switch {
	// The path now holds neither a symbolic link nor a file with a second name, so deleting it would lose data.
	case current.hasData() && !(current.Type.IsRegular() && current.Linked):
		return resource.Plan{Effect: resource.Stays, Detail: "something else than a link is in its place"}, nil
	// Only the first file that a link displaces is moved aside. old.Later means that this link replaced a later one, which
	// can only be brought back from the copy that Record made.
	case release.Undo && old.Later && release.Copy == "":
		return resource.InUse("what the link has replaced was a directory, or too large for a copy"), nil
	case release.Undo && old.Later:
		data, err := release.Copies.Copy(release.Copy)
		plan.Do = func(context.Context) error { return c.sys.WriteFile(id, data, old.Attr) }
		return plan, err
	case displaced:
		plan.Detail = "what the link had replaced"
		plan.Do = func(context.Context) error { return c.restoreOriginal(id, current.exists && aside.Type.IsDir()) }
		return plan, nil
	// Nothing was there originally, or a purge discards what was.
	case !current.exists && (!release.Exists || release.Purge):
		plan.Effect = resource.Missing
	case !release.Exists || release.Purge:
		plan.Effect = resource.Removed
		plan.Do = func(context.Context) error { return c.sys.Remove(id) }
		// The original was itself a link, symbolic or hard, so make it again.
	case old.Symbolic != nil && (current.target != string(old.Symbolic) || posix.AttrOf(c.sys, current.Info) != old.Attr):
		plan.Detail = "the link to " + string(old.Symbolic)
		plan.Do = func(context.Context) error { return c.sys.Symlink(string(old.Symbolic), id, old.Attr) }
	case old.Hard != "" && !current.exists:
		plan.Detail = "the link to " + old.Hard
		plan.Do = func(context.Context) error { return c.sys.Link(old.Hard, id) }
	default:
		return resource.Unchanged(), nil
	}

	// A kept file that is not the original was moved aside when drift was corrected with force. Delete it too.
	if restore := plan.Do; restore != nil && aside.exists && !aside.Type.IsDir() && !release.Undo {
		plan.Do = func(ctx context.Context) error {
			if err := edits.From(ctx).Save(c.sys, originalOf(id)); err != nil {
				return err
			}

			return errors.Join(c.sys.Remove(originalOf(id)), c.sys.Remove(path.Dir(originalOf(id))), restore(ctx))
		}
	}

	return plan, nil
}

// restoreOriginal moves the displaced original back to id. A directory cannot be renamed over a link, so removeLink
// deletes the link first.
func (c *Type) restoreOriginal(id string, removeLink bool) error {
	if removeLink {
		if err := c.sys.Remove(id); err != nil {
			return err
		}
	}

	return c.moveBack(originalOf(id), id)
}
