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

// ErrBusy is returned by Turns.Acquire if too many requests of the party wait already.
var ErrBusy = errors.New("too many requests are waiting: try again later")

// Turns shares slots between parties, such as organizations. Waiting parties get free slots in turns, however many
// requests each of them has. It is safe for concurrent use.
type Turns struct {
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

// NewTurns returns slots of which a party may use perParty at once, while maxWaiting more of its requests wait.
func NewTurns(slots, perParty, maxWaiting int) *Turns {
	return &Turns{free: slots, perParty: perParty, maxWaiting: maxWaiting, parties: map[string]*party{}}
}

// Acquire waits for a slot. The caller must call release once, when its work is done. Errors: ErrBusy, or that of ctx.
func (t *Turns) Acquire(ctx context.Context, name string) (release func(), err error) {
	granted := make(chan struct{})
	t.mu.Lock()
	p := t.parties[name]
	if p == nil {
		p = &party{}
		t.parties[name] = p
	}

	if len(p.requests) >= t.maxWaiting && (t.free == 0 || p.slots >= t.perParty) {
		t.forget(name, p)
		t.mu.Unlock()
		return nil, ErrBusy
	}

	p.requests = append(p.requests, granted)
	if len(p.requests) == 1 && p.slots < t.perParty {
		t.waiting = append(t.waiting, name)
	}

	t.grant()
	t.mu.Unlock()
	release = func() { t.release(name) }
	select {
	case <-granted:
		return release, nil
	case <-ctx.Done():
	}

	if !t.cancel(name, granted) {
		release() // the slot was granted meanwhile
	}

	return nil, fmt.Errorf("waiting for a turn: %w", ctx.Err())
}

// grant gives free slots to waiting parties. The caller holds the lock.
func (t *Turns) grant() {
	for t.free > 0 && len(t.waiting) > 0 {
		name := t.waiting[0]
		t.waiting = t.waiting[1:]
		p := t.parties[name]
		close(p.requests[0])
		p.requests = p.requests[1:]
		p.slots++
		t.free--
		if len(p.requests) > 0 && p.slots < t.perParty {
			t.waiting = append(t.waiting, name)
		}
	}
}

func (t *Turns) release(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	p := t.parties[name]
	t.free++
	p.slots--
	if len(p.requests) > 0 && p.slots == t.perParty-1 {
		t.waiting = append(t.waiting, name)
	}

	t.forget(name, p)
	t.grant()
}

// cancel removes a request. It returns false if its slot was granted.
func (t *Turns) cancel(name string, request chan struct{}) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	p := t.parties[name]
	if p == nil {
		return false
	}

	for i, r := range p.requests {
		if r != request {
			continue
		}

		p.requests = append(p.requests[:i:i], p.requests[i+1:]...)
		if len(p.requests) == 0 {
			for j, w := range t.waiting {
				if w == name {
					t.waiting = append(t.waiting[:j:j], t.waiting[j+1:]...)
					break
				}
			}
		}

		t.forget(name, p)
		return true
	}

	return false
}

// forget removes a party that uses nothing. The caller holds the lock.
func (t *Turns) forget(name string, p *party) {
	if p.slots == 0 && len(p.requests) == 0 {
		delete(t.parties, name)
	}
}

// InTurns sorts what several parties want so that they take turns; what one party wants stays in order. had is how much
// each party has already; nil is nothing.
func InTurns[T any](all []T, party func(T) string, had map[string]int) []T {
	type place struct {
		value T
		turn  int
	}

	turn := maps.Clone(had)
	if turn == nil {
		turn = map[string]int{}
	}

	places := make([]place, len(all))
	for i, v := range all {
		name := party(v)
		places[i] = place{v, turn[name]}
		turn[name]++
	}

	slices.SortStableFunc(places, func(a, b place) int { return cmp.Compare(a.turn, b.turn) })
	out := make([]T, len(places))
	for i, p := range places {
		out[i] = p.value
	}

	return out
}
