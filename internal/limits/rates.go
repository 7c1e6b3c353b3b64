package limits

import (
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/time/rate"
)

// maxParties is how many parties a Rates remembers. The ones that were idle longest are forgotten first.
const maxParties = 20_000

// Rates limits how much each party uses per second: messages, bytes or attempts. It is safe for concurrent use.
type Rates struct {
	perSecond float64
	burst     int

	mu       sync.Mutex
	limiters *simplelru.LRU[string, *rate.Limiter]
}

// NewRates returns an allowance for each party that refills by perSecond, up to burst.
func NewRates(perSecond float64, burst int) *Rates {
	limiters, _ := simplelru.NewLRU[string, *rate.Limiter](maxParties, nil) // fails only for a size below 1
	return &Rates{perSecond: perSecond, burst: burst, limiters: limiters}
}

// Take takes n from the allowance of a party. If less is left, it takes nothing and returns how long to wait for it. An
// n above the burst counts as the burst.
func (r *Rates) Take(name string, n int) (wait time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()

	l, ok := r.limiters.Get(name)
	if !ok {
		l = rate.NewLimiter(rate.Limit(r.perSecond), r.burst)
		r.limiters.Add(name, l)
	}

	now := time.Now()
	taken := l.ReserveN(now, min(n, r.burst))
	wait = taken.DelayFrom(now)
	if wait > 0 {
		taken.CancelAt(now)
	}

	return wait
}
