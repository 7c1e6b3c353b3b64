package state

import (
	"context"
	"math"
	"time"
)

// View is a consistent state at one raft index. It is safe for concurrent use and need not be closed.
type View struct {
	st  *Store
	pub *published
	now time.Time
	ws  *WatchSet

	admission Admission // nil means that Admit never waits
	lifetime  *lifetime // nil unless the view comes from Until
	attached  any       // see Tx.Attach
}

// Index returns the raft index of the view.
func (v *View) Index() uint64 { return v.pub.index }

// Epoch returns the epoch of the view.
func (v *View) Epoch() uint64 { return v.pub.epoch }

// Term returns the highest term that was opened.
func (v *View) Term() uint64 { return v.pub.term }

// Now returns the leader's time of the last log entry, or a later time given to WithTime.
func (v *View) Now() time.Time { return v.now }

// WithTime returns a copy of the view with a later time. It ignores an earlier one.
func (v *View) WithTime(now time.Time) *View {
	c := *v
	if now.After(c.now) {
		c.now = now
	}

	return &c
}

// Watched returns a copy of the view that records its reads in ws.
func (v *View) Watched(ws *WatchSet) *View {
	c := *v
	c.ws = ws
	return &c
}

// Await returns a view that holds log entry index: v itself, or the latest view as soon as the entry is applied. It
// fails only with the context's error.
func (v *View) Await(ctx context.Context, index uint64) (*View, error) {
	if v.pub.index >= index {
		return v, nil
	}

	if err := v.st.WaitIndex(ctx, index); err != nil {
		return nil, err
	}

	later := v.st.View().WithTime(v.now)
	later.ws = v.ws
	later.admission = v.admission
	later.lifetime = v.lifetime
	return later, nil
}

func (v *View) store() *Store { return v.st }

func (v *View) peek(table, key string) *record {
	v.stopIfDone()
	v.st.noteRead(table, key, 1)
	return v.pub.row(table, key)
}

func (v *View) row(table, key string) *record {
	if v.ws != nil {
		v.ws.add(v, changeRow, table, key)
		v.ws.add(v, changeExists, table, key)
	}

	return v.peek(table, key)
}

func (v *View) unique(table, rng string) *record {
	keys := v.firstKeys(table, rng, 1)
	if len(keys) == 0 {
		return nil
	}

	return v.row(table, keys[0])
}

func (v *View) members(table, rng string) []*record {
	if v.ws != nil {
		v.ws.add(v, changeMembers, table, rng)
		v.ws.add(v, changeContent, table, rng)
	}

	v.stopIfDone()
	recs := v.pub.list(table, rng)
	v.st.noteRead(table, rng, max(len(recs), 1))
	return recs
}

func (v *View) keys(table, rng string) []string { return v.firstKeys(table, rng, math.MaxInt) }

func (v *View) firstKeys(table, rng string, n int) []string {
	if v.ws != nil {
		v.ws.add(v, changeMembers, table, rng)
	}

	v.stopIfDone()
	keys := v.pub.keys(table, rng, n)
	v.st.noteRead(table+KeysSuffix, rng, max(len(keys), 1))
	return keys
}

func (*View) transaction() *Tx { return nil }

func (*View) static() *Static { return nil }

func (v *View) committed() *View { return v }
