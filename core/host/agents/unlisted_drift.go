package agents

import (
	"crypto/sha256"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Unlisted drift is drift without a drift record, because the record was dismissed or the host has too many. It is
// stored as a set of short hashes, split into parts. The set has room for 16,384 resources, and fits in a third of a
// commit.
const (
	unlistedParts = 64
	hashesPerPart = 256
	hashLen       = 4
)

// slot is the position of a resource in the set of unlisted drift.
type slot struct {
	part int
	hash string
}

// slotOf returns the slot for a result of resourceID.
func slotOf(resource string) slot {
	sum := sha256.Sum256([]byte(resource))
	return slot{int(sum[hashLen]) % unlistedParts, string(sum[:hashLen])}
}

// setUnlisted adds a resource to the unlisted drift of a host, or removes it.
func setUnlisted(tx *state.Tx, hostID, resource string, drifted bool) error {
	at := slotOf(resource)
	u := &model.UnlistedDrift{HostID: hostID, Part: at.part}
	if old, ok := state.Get[model.UnlistedDrift](tx, u.Key()); ok {
		u = old
	}

	hashes := filterHashes(u, func(s slot) bool { return s != at })
	if drifted && len(hashes) < hashesPerPart*hashLen {
		hashes = append(hashes, at.hash...)
	}

	return putHashes(tx, u, hashes)
}

func filterHashes(u *model.UnlistedDrift, keep func(slot) bool) (hashes []byte) {
	for hash := range slices.Chunk(u.Hashes, hashLen) {
		if keep(slot{u.Part, string(hash)}) {
			hashes = append(hashes, hash...)
		}
	}

	return hashes
}

// putHashes stores one part of the set if it has grown or shrunk.
func putHashes(tx *state.Tx, old *model.UnlistedDrift, hashes []byte) error {
	switch len(hashes) {
	case len(old.Hashes):
		return nil
	case 0:
		state.Delete[model.UnlistedDrift](tx, old.Key())
		return nil
	}

	return state.Put(tx, &model.UnlistedDrift{HostID: old.HostID, Part: old.Part, Hashes: hashes})
}

// Dismiss deletes drift records. That does not repair the machine, so the host is not in sync until the resources are
// applied, released, or reported again.
func Dismiss(tx *state.Tx, errs ...*model.DriftRow) error {
	for _, c := range errs {
		state.Delete[model.DriftRow](tx, c.Key())
		if err := setUnlisted(tx, c.HostID, c.Resource, c.Resource != ""); err != nil {
			return err
		}
	}

	return nil
}

// endRepairedDrift removes the resources that change c has applied, and the ones that the machine no longer has, from
// the host's unlisted drift.
func endRepairedDrift(tx *state.Tx, a *model.AppliedRow, c *model.Change) error {
	parts := state.List[model.UnlistedDrift](tx, model.UnlistedDriftOf(a.HostID))
	if len(parts) == 0 {
		return nil
	}

	untouched := map[slot]bool{}
	for _, t := range plan.AppliedTasks(tx, a) {
		untouched[slotOf(resourceID(t.Type, t.Resource))] = true
	}

	for _, t := range c.Tasks {
		if t.ManagesResource() && t.Status() == model.TaskOK {
			delete(untouched, slotOf(resourceID(t.Type, t.Resource)))
		}
	}

	for _, u := range parts {
		if err := putHashes(tx, u, filterHashes(u, func(s slot) bool { return untouched[s] })); err != nil {
			return err
		}
	}

	return nil
}
