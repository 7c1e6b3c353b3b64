package state

import (
	"maps"
	"slices"
	"strings"
	"time"
)

type rowName struct{ table, key string }

// txReader reads the view of a transaction together with the transaction's writes.
type txReader struct {
	tx      *Tx
	writes  map[rowName]*pending
	tracked bool // the transaction conflicts with changes of what is read
}

// Untracked returns a reader of the transaction's state whose reads cause no conflicts. Use it to report about a
// transaction, not to decide what it writes.
func (tx *Tx) Untracked() Reader { return &txReader{tx: tx, writes: tx.writes} }

// Snapshot returns a reader of the transaction's current state, which later writes do not change. Its reads can cause
// conflicts.
func (tx *Tx) Snapshot() Reader { return tx.snapshot(true) }

// UntrackedSnapshot is like Snapshot, but its reads cause no conflicts.
func (tx *Tx) UntrackedSnapshot() Reader { return tx.snapshot(false) }

func (tx *Tx) snapshot(tracked bool) Reader {
	s := &txReader{tx: tx, writes: maps.Clone(tx.writes), tracked: tracked}
	for name, p := range s.writes {
		s.writes[name] = new(*p)
	}

	return s
}

// Index returns the raft index of the view that the transaction reads.
func (r *txReader) Index() uint64 { return r.tx.base.Index() }

// Epoch returns the epoch of that view.
func (r *txReader) Epoch() uint64 { return r.tx.base.Epoch() }

// Now returns the leader's time. Transactions must not use another clock.
func (r *txReader) Now() time.Time { return r.tx.base.Now() }

func (r *txReader) store() *Store { return r.tx.base.st }

func (r *txReader) track(kind ReadKind, table, name string) {
	if r.tracked {
		r.tx.reads[Read{Kind: kind, Table: table, Name: name}] = struct{}{}
	}
}

func (r *txReader) peek(table, key string) *record {
	if p := r.writes[rowName{table, key}]; p != nil {
		return p.rec
	}

	return r.tx.base.peek(table, key)
}

func (r *txReader) row(table, key string) *record {
	if r.writes[rowName{table, key}] == nil {
		r.track(ReadRow, table, key)
	}

	return r.peek(table, key)
}

func (r *txReader) exists(table, key string) bool {
	r.track(ReadExists, table, key)
	return r.peek(table, key) != nil
}

func (r *txReader) unique(table, rng string) *record {
	keys := r.keys(table, rng)
	if len(keys) == 0 {
		return nil
	}

	return r.row(table, keys[0])
}

func (r *txReader) keys(table, rng string) []string {
	r.track(ReadMembers, table, rng)
	return withWrites(r.tx.base.keys(table, rng), r.writtenIn(table, rng), rng)
}

// FirstKeys is like RowKeys, but returns only the first n keys. It does not read the others.
func FirstKeys(r Reader, table, rng string, n int) []string { return r.firstKeys(table, rng, n) }

func (r *txReader) firstKeys(table, rng string, n int) []string {
	r.track(ReadMembers, table, rng)
	written := r.writtenIn(table, rng)
	keys := withWrites(r.tx.base.firstKeys(table, rng, n+len(written)), written, rng)
	return keys[:min(len(keys), n)]
}

// withWrites returns the sorted keys of a range after the writes in it.
func withWrites(keys []string, written map[string]*pending, rng string) []string {
	if len(written) == 0 {
		return keys
	}

	keys = slices.DeleteFunc(keys, func(key string) bool { return written[key] != nil })
	for key, p := range written {
		if p.rec.in(rng) {
			keys = append(keys, key)
		}
	}

	slices.Sort(keys)
	return keys
}

func (r *txReader) members(table, rng string) []*record {
	r.track(ReadContent, table, rng)
	recs := r.tx.base.members(table, rng)
	written := r.writtenIn(table, rng)
	if len(written) == 0 {
		return recs
	}

	recs = slices.DeleteFunc(recs, func(rec *record) bool { return written[rec.key] != nil })
	for _, p := range written {
		if p.rec.in(rng) {
			recs = append(recs, p.rec)
		}
	}

	slices.SortFunc(recs, func(a, b *record) int { return strings.Compare(a.key, b.key) })
	return recs
}

// writtenIn returns the pending rows that are in a range, or were before the transaction, by key.
func (r *txReader) writtenIn(table, rng string) map[string]*pending {
	var out map[string]*pending
	for _, key := range r.tx.written[rowName{table, rng}] {
		if p := r.writes[rowName{table, key}]; p != nil && (p.rec.in(rng) || p.old.in(rng)) {
			if out == nil {
				out = map[string]*pending{}
			}

			out[key] = p
		}
	}

	return out
}

func (r *txReader) transaction() *Tx { return r.tx }

func (*txReader) static() *Static { return nil }

func (r *txReader) committed() *View { return r.tx.base }
