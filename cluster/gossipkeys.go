package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"github.com/muster-hq/muster/cluster/gossip"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// gossipRing is the row that holds the gossip keys. A rotation has three steps: add the next key on every node, encrypt
// with it, and delete the old key. Each step waits until every reachable member has completed the previous one. Members
// that were offline receive the keys with the rest of the state, over the cluster port.
type gossipRing struct {
	Keys  [][]byte  `json:"keys"`           // all decrypt, the first also encrypts
	Next  []byte    `json:"next,omitempty"` // already decrypts
	Since time.Time `json:"since"`          // when the first key started to encrypt
	Round int       `json:"round"`          // rotations so far
	Asked bool      `json:"asked,omitempty"`
}

const gossipRingKey = "gossip"

func (*gossipRing) Table() string            { return "gossipring" }
func (*gossipRing) Key() string              { return gossipRingKey }
func (*gossipRing) Ranges() []string         { return nil }
func (*gossipRing) Parent() (string, string) { return "", "" }

// allKeys returns all keys that decrypt, the one that encrypts first.
func (r *gossipRing) allKeys() [][]byte {
	keys := slices.Clone(r.Keys)
	if r.Next != nil {
		keys = append(keys, r.Next)
	}

	return keys
}

func (r *gossipRing) isRotating() bool { return r.Next != nil || len(r.Keys) > 1 }

// keyIDs returns a short hash of each key, which nodes can compare without revealing the keys.
func keyIDs(keys [][]byte) []string {
	var ids []string
	for _, k := range keys {
		sum := sha256.Sum256(k)
		ids = append(ids, hex.EncodeToString(sum[:6]))
	}

	return ids
}

// applyGossipKeys configures this node's gossip with the keys in the state.
func (n *Node) applyGossipKeys(v *state.View) (time.Duration, error) {
	if len(n.keys.missingKeyIDs(v)) > 0 { // the row cannot be decrypted yet
		return 500 * time.Millisecond, nil
	}

	if r, ok := state.Get[gossipRing](v, gossipRingKey); ok {
		if err := n.useGossipKeys(r.allKeys()); err != nil {
			n.log.Error("the gossip keys could not be changed", "error", err)
		}
	}

	return 0, nil
}

// useGossipKeys switches gossip to keys, of which the first encrypts. It also saves that key to disk, because gossip
// starts before the state is loaded.
func (n *Node) useGossipKeys(keys [][]byte) error {
	if n.gossip != nil {
		if err := n.gossip.SetKeys(keys); err != nil {
			return err
		}
	}

	if old, err := n.gossipKey(); err != nil || !bytes.Equal(old, keys[0]) {
		if err := n.cfg.keyDir().Write(gossipKeyFile, keys[0]); err != nil {
			return err
		}
	}

	n.gossipKeys.Store(new(keyIDs(keys)))
	return nil
}

// rotateGossipKeys is a duty that starts a rotation when it is due or requested, and performs its steps.
func (kr KeyRotator) rotateGossipKeys(ctx context.Context, lead *Lead) error {
	return kr.node.watch(ctx, func(v *state.View) (time.Duration, error) {
		r, ok := state.Get[gossipRing](v, gossipRingKey)
		switch {
		case !ok: // storeSecrets writes it
		case r.isRotating():
			if kr.allUseGossipKeys(ctx, r) {
				return 0, lead.Update(ctx, func(tx *state.Tx) error { return stepGossipKeys(tx, r) })
			}

			return min(kr.node.cfg.Timing.Reconcile, 200*time.Millisecond), nil
		case r.Asked || kr.node.now().Sub(r.Since) >= kr.node.cfg.GossipKeyLife:
			kr.node.log.Info("rotating the gossip key", "since", r.Since)
			return 0, lead.Update(ctx, func(tx *state.Tx) error { return stepGossipKeys(tx, r) })
		}

		return kr.node.cfg.Timing.Reconcile, nil
	})
}

// stepGossipKeys advances a gossip key rotation by one step, or starts one. It does nothing if the row has moved on
// since from was read.
//
// Each call must wait until the members use the keys of the previous step, so that no node sends a packet that another
// can't decrypt. rotateGossipKeys ensures that.
func stepGossipKeys(tx *state.Tx, from *gossipRing) error {
	current, ok := state.Get[gossipRing](tx, gossipRingKey)
	if !ok || current.Round != from.Round || len(current.Keys) != len(from.Keys) || !bytes.Equal(current.Next, from.Next) {
		return nil
	}

	next := *current
	switch {
	case current.Next != nil:
		// Step 2: everyone knows the next key, so encrypt with it.
		next.Keys = [][]byte{current.Next, current.Keys[0]}
		next.Next = nil
		next.Since = tx.Now()
	case len(current.Keys) > 1:
		// Step 3: nobody encrypts with the old key anymore, so drop it.
		next.Keys = current.Keys[:1]
		next.Round = current.Round + 1
	default:
		// Step 1: create the next key.
		next.Next = make([]byte, 32)
		next.Asked = false
		_, _ = rand.Read(next.Next) // never fails
	}

	return state.Put(tx, &next)
}

// allUseGossipKeys reports whether every member that answers uses these keys.
func (kr KeyRotator) allUseGossipKeys(ctx context.Context, r *gossipRing) bool {
	want := keyIDs(r.allKeys())
	all := true
	kr.node.fetchInfos(ctx, kr.node.Members(), func(_ *Member, in info, err error) {
		all = all && (err != nil || slices.Equal(in.GossipKeys, want))
	})
	return all && ctx.Err() == nil
}

// RotateGossipKey starts a rotation of the gossip key and waits until it is complete.
func (kr KeyRotator) RotateGossipKey(ctx context.Context) error {
	ctx, cancel := kr.node.deadline(ctx)
	defer cancel()

	round := 0
	err := kr.node.Update(ctx, func(tx *state.Tx) error {
		r, ok := state.Get[gossipRing](tx, gossipRingKey)
		if !ok {
			return model.Errorf(model.Conflict, "the gossip key cannot be rotated yet: the cluster is still starting")
		}

		// Round counts the completed rotations, so the wait below ends when it has grown.
		round = r.Round
		return requestGossipRotation(tx)
	})
	if err != nil {
		return err
	}

	return kr.node.waitFor(ctx,
		"the gossip key is not yet rotated on all members; the rotation continues in the background",
		func(v *state.View) bool {
			r, ok := state.Get[gossipRing](v, gossipRingKey)
			return ok && r.Round > round && !r.isRotating() && !r.Asked
		})
}

// requestGossipRotation asks the leader to rotate the gossip key, after any rotation that is in progress. The
// gossipRing row must exist.
func requestGossipRotation(tx *state.Tx) error {
	r, _ := state.Get[gossipRing](tx, gossipRingKey)
	next := *r
	next.Asked = true
	return state.Put(tx, &next)
}

// AliveNodes returns the names of the nodes that gossip considers alive, including this one. It returns nil if
// gossip is disabled.
func (n *Node) AliveNodes() []string {
	if n.gossip == nil {
		return nil
	}

	return slicesx.Map(n.gossip.Members(), func(m gossip.Member) string { return m.Name })
}
