package ownership

import (
	"context"
	"encoding/json"
	"path"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
)

// Snapshot records the current state of a resource and its missing parent directories, unless the ledger already has
// the resource, and reports whether the resource existed. It is meant for a separate ledger that serves to revert one
// change. want has the attributes that may change. Call Sync before changing them.
func (l *Ledger) Snapshot(
	ctx context.Context, types resource.Set, resourceType, id string, want json.RawMessage,
) (exists bool, err error) {
	c := l.Change(types, nil, "", nil)
	r, known := l.get(keyOf(resourceType, id))
	if !known {
		if r.Original, err = c.observe(ctx, r.key, want); err != nil {
			return false, err
		}
	}

	r.Added = !r.Exists
	r.Undeclared = false
	r.Stated = withAttributeNames(r.Stated, want)
	l.put(r)
	c.recordParents(ctx, r.Dir)
	return r.Exists, nil
}

// KeepParents makes Undo leave the directories that were created for a resource. It changes nothing on disk.
func (l *Ledger) KeepParents(resourceType, id string) {
	r, _ := l.get(keyOf(resourceType, id))
	for dir := r.Dir; len(dir) > 1; dir = path.Dir(dir) {
		if parent, _ := l.get(key{directories, dir}); parent.Undeclared {
			l.delete(parent.key)
		}
	}
}

// Undo returns a Change whose steps restore resources to their snapshots. applied returns the desired state that the
// change being reverted had applied to a resource.
func (l *Ledger) Undo(types resource.Set, applied Watched, steps []*wire.Step) *Change {
	c := l.Change(types, applied, "", steps)
	c.undo = true
	return c
}
