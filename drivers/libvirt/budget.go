package libvirt

import (
	"sync"

	"github.com/muster-hq/muster/internal/limits"
)

// budget tracks how many bytes one connection has reserved from its organization's share of the node's memory. A nil
// budget has no limit.
type budget struct {
	shares *limits.Shares
	orgID  string

	mu      sync.Mutex
	taken   int
	ended   bool
	refused bool // the share was used up
}

func (b *budget) reserve(n int) bool {
	if b == nil {
		return true
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	if b.ended || !b.shares.Take(n, b.orgID) {
		b.refused = !b.ended
		return false
	}

	b.taken += n
	return true
}

func (b *budget) release(n int) {
	if b == nil {
		return
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.ended {
		b.shares.Add(-n, b.orgID)
		b.taken -= n
	}
}

// end releases all reserved bytes, and makes later reservations fail.
func (b *budget) end() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.shares.Add(-b.taken, b.orgID)
	b.taken = 0
	b.ended = true
}

// wasRefused reports whether the connection has ended because the share was used up.
func (b *budget) wasRefused() bool {
	if b == nil {
		return false
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	return b.refused
}
