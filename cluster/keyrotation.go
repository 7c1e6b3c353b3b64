package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

// KeyRotator replaces the cluster key, the data keys, the gossip key and the CAs. Its exported methods request a
// rotation on any node, and its duties carry the rotation out on the leader. All progress is stored in rows, so the
// next leader can continue. It is safe for concurrent use.
type KeyRotator struct {
	node *Node
}

// KeyRotator returns the rotator that acts through this node.
func (n *Node) KeyRotator() KeyRotator { return KeyRotator{node: n} }

// rotateKeys is a duty that creates the first cluster key, performs rotations, and wraps all data keys with the
// active key.
func (kr KeyRotator) rotateKeys(ctx context.Context, lead *Lead) error {
	return kr.node.watch(ctx, func(v *state.View) (time.Duration, error) {
		done, err := kr.stepKeys(ctx, lead, v)
		if done {
			return kr.node.cfg.Timing.Reconcile, err
		}

		return min(kr.node.cfg.Timing.Reconcile, 100*time.Millisecond), err
	})
}

// stepKeys performs the next step of a cluster key rotation, judging by the state in v. The steps are: create a key and
// register it as Next, wait until the members have fetched it, make it Active, and rewrap all data keys with it. A new
// cluster gets its first key the same way. done is true if no key is pending.
//
// The cluster key encrypts ("wraps") the data keys, which encrypt the rows. It is kept in a file on each member, and
// the state holds only its ID.
func (kr KeyRotator) stepKeys(ctx context.Context, lead *Lead, v *state.View) (done bool, err error) {
	keys := state.ClusterKeysOf(v)
	switch {
	case keys.Next != "" && kr.node.keys.ring.Has(keys.Next):
		if !kr.allHaveKey(ctx, keys.Next) {
			return false, nil
		}

		kr.node.log.Info("all members have the new cluster key; it is now active", "key", keys.Next, "was", keys.Active)
		return false, lead.Update(ctx, func(tx *state.Tx) error {
			current := state.ClusterKeysOf(tx)

			// Another key was registered after v was read, and the members haven't confirmed that one.
			if current.Next != keys.Next {
				return nil
			}

			// Round counts rotations, and a new cluster's first key isn't one.
			if current.Active != "" {
				current.Round++
			}

			current.Active = keys.Next
			current.Next = ""
			current.Since = tx.Now()
			return state.PutClusterKeys(tx, current)
		})
	// An earlier leader created the next key, and we have just fetched it from another member.
	case keys.Next != "" && kr.node.fetchKeys(ctx, []string{keys.Next}) == nil && kr.node.keys.ring.Has(keys.Next):
		return false, nil
	case keys.Next != "" || keys.Active == "" || keys.Asked:
		// A key is needed, or the next key was lost with its creator. Replacing that key is safe, because nothing is wrapped
		// with it yet.
		return false, kr.nextKey(ctx, lead, keys)
	}

	return true, kr.rewrap(ctx, lead, v, keys.Active)
}

// nextKey creates a key and registers it as the next one.
func (kr KeyRotator) nextKey(ctx context.Context, lead *Lead, old state.ClusterKeys) error {
	key := seal.NewKey()
	if err := kr.node.keys.add(key); err != nil {
		return err
	}

	kr.node.log.Info("created a cluster key; distributing it to the members", "key", key)
	return lead.Update(ctx, func(tx *state.Tx) error {
		current := state.ClusterKeysOf(tx)
		if current != old {
			return nil
		}

		current.Next = key.ID()
		current.Asked = false
		return state.PutClusterKeys(tx, current)
	})
}

// rewrapBatch is how many domains one commit rewraps.
const rewrapBatch = 64

// isWrappedBy reports whether all keys of a domain are wrapped with that cluster key.
func isWrappedBy(d *state.DataKeys, id string) bool {
	all := true
	_ = d.Each(func(w seal.Wrapped, _ string) error {
		all = all && w.By == id
		return nil
	})

	return all
}

// rewrap encrypts every data key that an older cluster key still protects with the active cluster key. The rows
// themselves don't change. It commits rewrapBatch domains at a time, to keep the commits small. A domain is a set of
// rows that share a data key, such as an organization.
func (kr KeyRotator) rewrap(ctx context.Context, lead *Lead, v *state.View, active string) error {
	var domains []string
	for _, d := range state.AllDataKeys(v) {
		if !isWrappedBy(d, active) {
			domains = append(domains, d.Domain)
		}
	}

	for batch := range slices.Chunk(domains, rewrapBatch) {
		err := lead.Update(ctx, func(tx *state.Tx) error {
			for _, domain := range batch {
				// This reads the domain's keys and the active key again, so v may be out of date.
				if _, err := state.RewrapDataKeys(tx, domain); err != nil {
					return err
				}
			}

			return nil
		})
		if err != nil {
			return fmt.Errorf("wrapping keys with the cluster key in use: %w", err)
		}
	}

	if len(domains) > 0 {
		kr.node.log.Info("wrapped keys with the cluster key in use", "number", len(domains), "key", active)
	}

	return nil
}

// allHaveKey reports whether a majority of the members responds, and every member that responds has the cluster key
// with the given ID.
func (kr KeyRotator) allHaveKey(ctx context.Context, id string) bool {
	have := 0
	lack := 0
	members := kr.node.Members()
	kr.node.fetchInfos(ctx, members, func(_ *Member, in info, err error) {
		switch {
		case err != nil:
		case slices.Contains(in.ClusterKeys, id):
			have++
		default:
			lack++
		}
	})

	return lack == 0 && have > len(members)/2 && ctx.Err() == nil
}

// RotateClusterKey starts a rotation of the cluster key, or joins the one in progress, and waits until all data keys
// are wrapped with the new key. If ctx ends first, it returns Unavailable, and the rotation continues in the
// background.
func (kr KeyRotator) RotateClusterKey(ctx context.Context) error {
	ctx, cancel := kr.node.deadline(ctx)
	defer cancel()

	round := 0
	err := kr.node.Update(ctx, func(tx *state.Tx) error {
		k := state.ClusterKeysOf(tx)
		if k.Active == "" {
			return model.Errorf(model.Conflict, "the cluster has no key yet: it is still starting")
		}

		// Round counts the rotations, so the wait below ends when it has grown.
		round = k.Round
		if k.Asked || k.Next != "" {
			return nil // wait for the rotation that is in progress
		}

		// The leader's rotateKeys task sees this flag and does the work.
		k.Asked = true
		return state.PutClusterKeys(tx, k)
	})
	if err != nil {
		return err
	}

	return kr.node.waitFor(ctx, "the cluster key is not yet rotated on all members; "+
		"the rotation continues in the background, and muster cluster status shows its progress", func(v *state.View) bool {
		return state.ClusterKeysOf(v).Round > round && !keyStatusOf(v).Rotating
	})
}

// sealPause is the interval of sealRows during a rotation.
const sealPause = 200 * time.Millisecond

// sealRows is the duty that completes data key rotations. It re-encrypts a domain's rows with the new data key, and
// then deletes the old key.
func (kr KeyRotator) sealRows(ctx context.Context, lead *Lead) error {
	return kr.node.watch(ctx, func(v *state.View) (time.Duration, error) {
		if !slices.ContainsFunc(state.AllDataKeys(v), func(d *state.DataKeys) bool { return len(d.Versions) > 1 }) {
			return 0, nil
		}

		return sealPause, kr.sealOnce(ctx, lead)
	})
}

// sealOnce makes one pass of a data key rotation: it re-encrypts every row that still uses an old data key. The old
// keys are deleted only by a pass that finds no such row.
//
// "Sealed" means encrypted. Each organization has its own data key, and during a rotation it has several versions of
// it.
func (kr KeyRotator) sealOnce(ctx context.Context, lead *Lead) error {
	v, err := lead.View(ctx)
	if err != nil {
		return err
	}

	resealed := 0
	err = state.FindRowsToReseal(ctx, v, func(rows []state.RowName) error {
		if resealed == 0 {
			kr.node.log.Info("encrypting rows with a new data key")
		}

		resealed += len(rows)

		// Reseal may handle only some of the rows in one commit.
		for done := 0; len(rows) > 0; rows = rows[done:] {
			if err := lead.Update(ctx, func(tx *state.Tx) (err error) {
				done, err = state.Reseal(tx, rows)
				return err
			}); err != nil {
				return err
			}
		}

		return nil
	})
	if err != nil {
		return fmt.Errorf("encrypting rows with a new data key: %w", err)
	}

	// The caller runs another pass, which deletes the old keys if it finds nothing left.
	if resealed > 0 {
		return nil
	}

	return kr.dropOldKeys(ctx, lead, v)
}

// dropOldKeys deletes the earlier versions of each data key. No row in v may still be encrypted with one of them.
func (kr KeyRotator) dropOldKeys(ctx context.Context, lead *Lead, v *state.View) error {
	for _, d := range state.AllDataKeys(v) {
		if len(d.Versions) == 1 {
			continue
		}

		if err := lead.Update(ctx, func(tx *state.Tx) error { return state.DeleteOldDataKeys(tx, v, d.Domain) }); err != nil {
			return fmt.Errorf("dropping the old keys of %s: %w", d.Domain, err)
		}

		kr.node.log.Info("all rows are encrypted with the new data key; deleted the old one", "domain", d.Domain)
	}

	return nil
}

// KeyStatus describes the active cluster key and the progress of a rotation.
type KeyStatus struct {
	Active   string    `json:"active,omitempty"` // id; "" if there is none yet
	Since    time.Time `json:"since,omitzero"`
	Next     string    `json:"next,omitempty"` // id of the key that is being distributed
	Rotating bool      `json:"rotating"`
	Keys     int       `json:"keys"`      // data keys of organizations and of the cluster
	Behind   int       `json:"behind"`    // data keys not yet wrapped with the active key
	Resealed int       `json:"resealing"` // data keys whose rows are being re-encrypted
	Replaced bool      `json:"replaced"`  // there are earlier cluster keys, so an export may be too old
	Exported bool      `json:"exported"`  // a member that answers knows of an export of the active key; see MarkExported
}

func keyStatusOf(r state.Reader) KeyStatus {
	k := state.ClusterKeysOf(r)
	s := KeyStatus{Active: k.Active, Since: k.Since, Next: k.Next}
	for _, d := range state.AllDataKeys(r) {
		s.Keys++
		if !isWrappedBy(d, k.Active) {
			s.Behind++
		}

		if len(d.Versions) > 1 {
			s.Resealed++
		}
	}

	s.Rotating = k.Asked || k.Next != "" || s.Behind > 0
	return s
}
