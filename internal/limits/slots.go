package limits

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
)

// ErrBusy is returned by Slots.Acquire if too many requests of the party wait already.
var ErrBusy = errors.New("too many requests are waiting: try again later")

// Slots is a fair semaphore. It shares a fixed number of slots among parties, such as organizations. Waiting parties
// receive free slots round-robin, regardless of how many requests each has queued. It is safe for concurrent use.
type Slots struct {
	perParty, maxWaiting int

	mu      sync.Mutex
	free    int
	parties map[string]*party // those with slots or requests
	waiting []string          // parties with requests that may start; the next is the first
}

// party is one user of the slots.
type party struct {
	slots    int             // in use
	requests []chan struct{} // in order of arrival; closed when a slot is granted
}

// NewSlots returns a semaphore with the given number of slots. Each party may use perParty of them at a time, and queue
// up to maxWaiting more requests.
func NewSlots(slots, perParty, maxWaiting int) *Slots {
	return &Slots{free: slots, perParty: perParty, maxWaiting: maxWaiting, parties: map[string]*party{}}
}

// Acquire waits for a slot for the named party, such as an organization or a client address. The caller must call
// release exactly once, when its work is done. Acquire returns ErrBusy if the request would have to wait and the
// party's queue is full, and wraps the context's error if ctx ends first.
func (s *Slots) Acquire(ctx context.Context, name string) (release func(), err error) {
	granted := make(chan struct{})
	s.mu.Lock()
	p := s.parties[name]
	if p == nil {
		p = &party{}
		s.parties[name] = p
	}

	if len(p.requests) >= s.maxWaiting && (s.free == 0 || p.slots >= s.perParty) {
		s.forget(name, p)
		s.mu.Unlock()
		return nil, ErrBusy
	}

	p.requests = append(p.requests, granted)

	// A party appears in s.waiting at most once, and only while it may take another slot. Otherwise grant or release adds
	// it later.
	if len(p.requests) == 1 && p.slots < s.perParty {
		s.waiting = append(s.waiting, name)
	}

	s.grant()
	s.mu.Unlock()
	release = func() { s.release(name) }
	select {
	case <-granted:
		return release, nil
	case <-ctx.Done():
	}

	if !s.cancel(name, granted) {
		release() // the slot was granted meanwhile
	}

	return nil, fmt.Errorf("waiting for a slot: %w", ctx.Err())
}

// HasWaiting reports whether a party is waiting because others have all slots.
func (s *Slots) HasWaiting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.waiting) > 0
}

// IsTakenByOthers reports whether no slot is free although the named party has none.
func (s *Slots) IsTakenByOthers(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	p := s.parties[name]
	return s.free == 0 && (p == nil || p.slots == 0)
}

// grant gives free slots to waiting parties. The caller holds the lock.
func (s *Slots) grant() {
	for s.free > 0 && len(s.waiting) > 0 {
		name := s.waiting[0]
		s.waiting = s.waiting[1:]
		p := s.parties[name]
		close(p.requests[0])
		p.requests = p.requests[1:]
		p.slots++
		s.free--
		if len(p.requests) > 0 && p.slots < s.perParty {
			s.waiting = append(s.waiting, name)
		}
	}
}

func (s *Slots) release(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	p := s.parties[name]
	s.free++
	p.slots--

	// A party that was at its limit is not in s.waiting, so it has to rejoin.
	if len(p.requests) > 0 && p.slots == s.perParty-1 {
		s.waiting = append(s.waiting, name)
	}

	s.forget(name, p)
	s.grant()
}

// cancel withdraws a waiting request. It returns false if the request has already been granted a slot.
func (s *Slots) cancel(name string, request chan struct{}) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	p := s.parties[name]
	if p == nil {
		return false
	}

	i := slices.Index(p.requests, request)
	if i < 0 {
		return false
	}

	p.requests = slices.Delete(p.requests, i, i+1)

	// grant expects every party in s.waiting to have a request.
	if len(p.requests) == 0 {
		s.waiting = slices.DeleteFunc(s.waiting, func(other string) bool { return other == name })
	}

	s.forget(name, p)
	return true
}

// forget removes a party that uses nothing. The caller holds the lock.
func (s *Slots) forget(name string, p *party) {
	if p.slots == 0 && len(p.requests) == 0 {
		delete(s.parties, name)
	}
}

// RoundRobin returns the items of all in round-robin order by party (their owner, such as an organization), keeping the
// order of each party's own items. had, which may be nil, holds the number of items that each party has already had
// served, so that parties with fewer go first.
func RoundRobin[T any](all []T, party func(T) string, had map[string]int) []T {
	type place struct {
		value T
		round int
	}

	round := maps.Clone(had)
	if round == nil {
		round = map[string]int{}
	}

	places := make([]place, len(all))
	for i, v := range all {
		name := party(v)
		places[i] = place{v, round[name]}
		round[name]++
	}

	slices.SortStableFunc(places, func(a, b place) int { return cmp.Compare(a.round, b.round) })
	out := make([]T, len(places))
	for i, p := range places {
		out[i] = p.value
	}

	return out
}
