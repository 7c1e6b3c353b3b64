package permissions

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxUnchanged is how many matches are recorded although they need no change yet. A later edit may change them.
const maxUnchanged = 1000

// original is a match as the agent found it.
type original struct {
	Path  []byte // may not be valid UTF-8
	IsDir bool   `json:",omitempty"`
	sys.Attr
}

// Record implements resource.Restorer. It needs no owner or group to exist yet, because an earlier step may create it.
func (c *Type) Record(
	ctx context.Context, id string, want json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	var w resourcetype.Permissions
	if err := resourcetype.Decode(id, want, &w); err != nil {
		return resource.Original{}, fmt.Errorf("permissions of %s: %w", id, err)
	}

	found, err := c.search(ctx, w)
	if err != nil || len(found.matches) == 0 {
		return resource.Original{}, err
	}

	declared, unresolved := posix.Resolve(ctx, c.sys, w.Owner, w.Group, "")
	var originals []original
	for i, m := range found.matches {
		attr := posix.AttrOf(c.sys, m.Info)
		if i < maxUnchanged || unresolved != nil || targetOf(attr, m.Type.IsDir(), declared, w.Mode) != attr {
			originals = append(originals, original{[]byte(m.path), m.Type.IsDir(), attr})
		}
	}

	return resource.Found(originals)
}

// MergeOriginals implements resource.Merger.
func (*Type) MergeOriginals(recorded, current resource.Original) (resource.Original, error) {
	var originals, matches []original
	if err := errors.Join(recorded.Decode(&originals), current.Decode(&matches)); err != nil {
		return resource.Original{}, err
	}

	known := map[string]bool{}
	for _, old := range originals {
		known[string(old.Path)] = true
	}

	for _, m := range matches {
		if !known[string(m.Path)] {
			originals = append(originals, m)
		}
	}

	return resource.Found(originals)
}

// Restore implements resource.Restorer. It plans to restore the attributes of the matches that Record has found. Paths
// that appeared later stay as they are.
func (c *Type) Restore(_ context.Context, _ string, r resource.Release) (resource.Plan, error) {
	var originals []original
	if err := r.Decode(&originals); err != nil {
		return resource.Plan{}, err
	}

	all, err := c.restorations(r.Stated, originals)
	if err != nil {
		return resource.Plan{}, err
	}

	changes := c.differing(all)
	if len(changes) == 0 {
		return resource.Plan{Effect: resource.Stays, Detail: "nothing has to be restored"}, nil
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: c.describe(changes),
		Do:     func(context.Context) error { return c.set(changes) },
	}, nil
}

// restorations returns the changes that restore the named attributes of the originals that still exist.
func (c *Type) restorations(names []string, originals []original) ([]change, error) {
	var all []change
	for _, old := range originals {
		info, err := c.sys.Lstat(string(old.Path))
		if isMissing(err) || errors.Is(err, sys.ErrUnsafePath) {
			continue
		} else if err != nil {
			return nil, err
		}

		if (old.IsDir && info.Type.IsDir()) || (!old.IsDir && info.Type.IsRegular()) {
			all = append(all, change{match{string(old.Path), info}, restored(names, old, posix.AttrOf(c.sys, info))})
		}
	}

	return all, nil
}

// restored returns the attributes current with the values of old for the named ones.
func restored(names []string, old original, current sys.Attr) sys.Attr {
	target := current
	if slices.Contains(names, "owner") {
		target.UID = old.UID
	}

	if slices.Contains(names, "group") {
		target.GID = old.GID
	}

	if slices.Contains(names, "mode") {
		target.Perm = old.Perm
	}

	// Another user has owned the file in the meantime, and may have rewritten it. It must not run as the restored owner
	// or group.
	if target.UID != current.UID && current.UID != 0 && !old.IsDir {
		target.Perm &^= 0o6000
	}

	return target
}
