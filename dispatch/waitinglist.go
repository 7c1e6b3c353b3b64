package dispatch

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// Limits of the waiting list.
const (
	maxPending           = 20_000 // an organization may use as many as are left
	maxPendingPerEnv     = 1000
	maxPendingPerAddress = 50              // in an environment
	pendingSilence       = 5 * time.Minute // after which a machine is dropped
	pendingSweep         = time.Second     // least time between the sweeps that new requests cause
)

// waitingList holds the machines that have asked to join through discovery and are neither accepted nor rejected yet.
// It is only kept in memory, because the machines keep asking. It is safe for concurrent use.
type waitingList struct {
	mu     sync.Mutex
	byOrg  map[string]map[string]map[string]enrollment.Candidate // by organization, environment and code
	places *limits.Shares                                        // by organization
	swept  time.Time
}

func newWaitingList() *waitingList {
	return &waitingList{
		byOrg:  map[string]map[string]map[string]enrollment.Candidate{},
		places: limits.NewShares(maxPending),
	}
}

// network returns the range that counts as one address for the limits: a single IPv4 address, or an IPv6 /64, because
// one machine can use all of that.
func network(a netip.Addr) netip.Prefix {
	p, _ := a.Prefix(min(a.BitLen(), 64)) // zero for no address
	return p
}

// put adds a machine that asks to join an environment to the list, or renews its entry, so that a user can accept it.
// It returns the reason if the machine cannot be listed, and "" otherwise. Anybody can ask to join, so entries are
// limited per address, per environment and per organization.
//
// put also sets c.Shared if another waiting machine has the same name or code (a short digest of its key), which keeps
// discovery rules from accepting the machine.
func (w *waitingList) put(r state.Reader, orgID string, c *enrollment.Candidate) (refusal string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.sweep(r, c.Seen, orgID, c.EnvID)

	inEnv := w.byOrg[orgID][c.EnvID]
	neighbors := 0
	ownNetwork := network(c.Address)
	for code, other := range inEnv {
		if code == c.Code {
			continue
		}

		c.Shared = c.Shared || (other.Name == c.Name && other.Pending(r))
		if ownNetwork.Contains(other.Address) {
			neighbors++
		}
	}

	old, known := inEnv[c.Code]
	switch {
	case known && old.AgentID != c.AgentID:
		c.Shared = true // so that no rule accepts it
		return "another machine has the same code"
	case neighbors >= maxPendingPerAddress:
		return "too many machines with this address are pending"
	// A renewal needs no new place, and keeps the time of the first request.
	case known:
		c.Since = old.Since
	case len(inEnv) >= maxPendingPerEnv || !w.places.Take(1, orgID):
		return "the waiting list is full"
	}

	if w.byOrg[orgID] == nil {
		w.byOrg[orgID] = map[string]map[string]enrollment.Candidate{}
	}

	if inEnv == nil {
		w.byOrg[orgID][c.EnvID] = map[string]enrollment.Candidate{}
	}

	w.byOrg[orgID][c.EnvID][c.Code] = *c
	return ""
}

// sweep drops all machines that have stopped asking, and the machines of one environment that are no longer pending. It
// runs at most once per pendingSweep. The caller holds mu.
func (w *waitingList) sweep(r state.Reader, now time.Time, orgID, envID string) {
	if now.Sub(w.swept) < pendingSweep {
		return
	}

	w.swept = now
	for id := range w.byOrg {
		w.drop(id, func(c enrollment.Candidate) bool { return now.Sub(c.Seen) > pendingSilence })
	}

	w.drop(orgID, func(c enrollment.Candidate) bool { return c.EnvID == envID && !c.Pending(r) })
}

// drop deletes the machines of an organization for which gone returns true. The caller holds mu.
func (w *waitingList) drop(orgID string, gone func(enrollment.Candidate) bool) {
	for envID, all := range w.byOrg[orgID] {
		before := len(all)
		maps.DeleteFunc(all, func(_ string, c enrollment.Candidate) bool { return gone(c) })
		if len(all) < before {
			w.places.Add(len(all)-before, orgID)
		}

		if len(all) == 0 {
			delete(w.byOrg[orgID], envID)
		}
	}

	if len(w.byOrg[orgID]) == 0 {
		delete(w.byOrg, orgID)
	}
}

// list returns the machines that wait to join an environment and have one of the codes (short digests of their keys).
// If codes is nil, it returns all of them without their inventories, which can be large. It first drops machines that
// have stopped asking or are no longer pending, and sets Shared on machines that have the same name as another, because
// one of them may be an impostor.
func (w *waitingList) list(
	r state.Reader, now time.Time, orgID, envID string, codes []string,
) (out []enrollment.Candidate) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.drop(orgID, func(c enrollment.Candidate) bool {
		return c.EnvID == envID && (now.Sub(c.Seen) > pendingSilence || !c.Pending(r))
	})
	all := w.byOrg[orgID][envID]
	names := map[string]int{}
	for _, c := range all {
		names[c.Name]++
	}

	for _, c := range all {
		// c is a copy, so these changes only affect the result.
		c.Shared = names[c.Name] > 1
		if codes == nil {
			c.Inventory = nil
		}

		if codes == nil || slices.Contains(codes, c.Code) {
			out = append(out, c)
		}
	}

	return out
}

// Pending returns the machines with these codes that wait to join an environment, in no order. If codes is nil it
// returns all, without their inventories.
func (d *Dispatcher) Pending(orgID, envID string, codes []string) []enrollment.Candidate {
	return d.waiting.list(d.cfg.Store.Local(), time.Now(), orgID, envID, codes)
}
