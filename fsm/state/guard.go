package state

import "github.com/muster-hq/muster/internal/panics"

// SetGuard makes a panic in a transaction or dry run its error. Applying the log never uses the guard, because a node
// that skipped an entry would differ from the others.
func (s *Store) SetGuard(g *panics.Guard) { s.guard.Store(g) }

// Guard returns the store's guard, for work that reads the view outside a transaction. It may be nil.
func (v *View) Guard() *panics.Guard { return v.st.guard.Load() }

// CatchBug turns a panic in a computation that only reads r into panics.ErrRecovered in *err, so that its transaction
// can record the failure. The panics that Unreadable handles continue, because they must end the transaction. CatchBug
// works only if it is deferred directly.
func CatchBug(r Reader, err *error) {
	p := recover()
	if p == nil {
		return
	}

	if _, ok := Unreadable(p); ok || r.static() != nil {
		panic(p)
	}

	*err = r.store().guard.Load().Recovered(p)
}
