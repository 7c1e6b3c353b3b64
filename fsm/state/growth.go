package state

import "github.com/muster-hq/muster/fsm/model"

// While a disk is low on space, each organization has a share of a reserve, so that the organization that has filled
// the disk doesn't stop the others from working. A write may take only a fraction of what is left of the share. Large
// writes are therefore refused first, then medium-sized ones, and small ones last.
const (
	maxReserveWrite = 256 << 10
	reserveFraction = 16
)

// growthLimit is the limit on growth while a disk is low on space. It is immutable.
type growthLimit struct {
	share int64            // bytes that each organization may add to its base
	base  map[string]int64 // by organization: the fewest bytes that it has stored since the limit began
}

// LimitGrowth lets each organization add only share more bytes, in small writes. Repeated calls don't renew the share.
// The limit only sets the results of GrowthRoom and CheckGrowth, and doesn't affect which commits are applied.
// LimitGrowth and AllowGrowth must not be called concurrently.
func (s *Store) LimitGrowth(share int64) {
	base := s.usage.clone()
	if old := s.growthLimit.Load(); old != nil {
		// Lower the base after a deletion, or the organization could refill everything that it has freed.
		for org, stored := range base {
			base[org] = min(stored, old.base[org])
		}
	}

	s.growthLimit.Store(&growthLimit{share: share, base: base})
}

// AllowGrowth ends the limit of LimitGrowth.
func (s *Store) AllowGrowth() { s.growthLimit.Store(nil) }

// GrowthRoom returns how many bytes one write may add to an organization. isLimited is false if the disks have room.
func GrowthRoom(r Reader, org string) (room int64, isLimited bool) {
	limit := r.store().growthLimit.Load()
	if limit == nil {
		return 0, false
	}

	used := max(StoredBytes(r, org)-limit.base[org], 0)
	left := max(limit.share-used, 0)
	return min(left/reserveFraction, maxReserveWrite), true
}

// CheckGrowth returns Forbidden if the disks have no room for a write that adds this many bytes to an organization.
func CheckGrowth(r Reader, org string, bytes int64) error {
	room, isLimited := GrowthRoom(r, org)
	if !isLimited || bytes <= room {
		return nil
	}

	// The sizes are not reported, because the length of a rendered file may depend on a secret.
	return model.Errorf(model.Forbidden, "a node's disk is nearly full, and has no room for a change of this size: "+
		"delete something, or ask a cluster administrator to make room; `muster cluster status` names the node")
}
