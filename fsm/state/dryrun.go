package state

import (
	"errors"
	"slices"
	"strings"
)

// DryRun starts a transaction that reads the view v and can never be committed.
func DryRun(v *View, actor string) *Tx {
	tx := newTx(v, TxOptions{Actor: actor})
	tx.dryRun = true
	return tx
}

var (
	errDryRun    = errors.New("a dry run cannot be committed")
	errNotDryRun = errors.New("this transaction is not a dry run")
)

// IsDryRun reports whether the transaction is a dry run.
func (tx *Tx) IsDryRun() bool { return tx.dryRun }

// InDryRun reports whether a reader belongs to a dry run.
func InDryRun(r Reader) bool {
	tx := r.transaction()
	return tx != nil && tx.dryRun
}

// Try runs fn in a dry run. Like Store.Attempt, it returns an error if a stored row cannot be read or fn panics.
func (tx *Tx) Try(fn func(*Tx) error) (err error) {
	defer tx.base.Guard().Catch(&err)
	defer CatchUnreadable(&err)

	if !tx.dryRun {
		return errNotDryRun
	}

	return fn(tx)
}

// Before returns the view that the transaction started from, without its writes.
func (tx *Tx) Before() *View { return tx.base }

// KindCount is the number of events of one kind.
type KindCount struct {
	Kind  string // kind of event, such as "host.created" or "setting.updated"
	Count int
}

// WritesByKind counts the events that the transaction would cause, sorted by kind.
func (tx *Tx) WritesByKind() []KindCount {
	counts := map[string]int{}
	for _, p := range tx.writes {
		if p.event != nil && p.changed() {
			w := p.write()
			counts[w.Table+w.verb()]++
		}
	}

	var out []KindCount
	for kind, n := range counts {
		out = append(out, KindCount{Kind: kind, Count: n})
	}

	slices.SortFunc(out, func(a, b KindCount) int { return strings.Compare(a.Kind, b.Kind) })
	return out
}

// CheckSize returns model.TooLarge if the dry run would not fit into one commit. Contents do not count, because they
// are stored in commits of their own.
func (tx *Tx) CheckSize() error {
	_, err := tx.assemble()
	return err
}

// Created returns the rows of T's table that the transaction creates, sorted by key. Do not change them.
func Created[T any, P rowPtr[T]](tx *Tx) []*T {
	var out []*T
	for _, p := range tx.changedIn(P(nil).Table()) {
		if p.old == nil {
			out = append(out, shared[T](tx, p.rec))
		}
	}

	return out
}

// RowChange is a row before and after a transaction. Old is nil for a new row, New for a deleted one. Do not change
// them.
type RowChange[T any] struct{ Old, New *T }

// Changed returns the rows of T's table that the transaction puts or deletes, sorted by key.
func Changed[T any, P rowPtr[T]](tx *Tx) []RowChange[T] {
	var out []RowChange[T]
	for _, p := range tx.changedIn(P(nil).Table()) {
		var e RowChange[T]
		if p.old != nil {
			e.Old = shared[T](tx, p.old)
		}

		if p.rec != nil {
			e.New = shared[T](tx, p.rec)
		}

		out = append(out, e)
	}

	return out
}
