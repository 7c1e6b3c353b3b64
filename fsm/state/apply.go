package state

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"unique"
)

// Batch applies log entries to a store. Readers see its changes only after Publish. Only the goroutine that applies the
// log may use it, and only one batch may be open at a time.
type Batch struct {
	st      *Store
	next    published
	trees   trees
	pos     uint32 // position of the next write in the current entry
	changed []changeKey
	growth  map[string]int64 // bytes by which the storage of organizations grew
}

// Batch starts a batch. End it with Publish, or with Abort after an error.
func (s *Store) Batch() *Batch {
	s.historyMu.Lock()
	p := s.pub.Load()
	return &Batch{st: s, next: *p, trees: p.change(), growth: map[string]int64{}}
}

// Entry starts a log entry with its raft index and the leader's time in Unix nanoseconds. The store's time never moves
// backward, so an earlier time is ignored.
func (b *Batch) Entry(index uint64, time int64) {
	b.endEntry()
	b.next.index = max(b.next.index, index)
	b.next.time = max(b.next.time, time)
	b.pos = 0
}

// Skip records the index of a log entry that does not change the state, such as a raft configuration.
func (b *Batch) Skip(index uint64) { b.Entry(index, b.next.time) }

func (b *Batch) endEntry() { b.st.history.endEntry(b.next.index) }

// OpenTerm records that the leader of a term has started to serve. It ignores a term that is not later than the open
// one.
func (b *Batch) OpenTerm(term uint64) Result {
	b.next.term = max(b.next.term, term)
	return Result{Outcome: Applied, Index: b.next.index}
}

// SetEpoch starts the epoch with the given number, or the next one if the number is not above the current epoch.
func (b *Batch) SetEpoch(value uint64) Result {
	// As after a restore, events start over. Their readers would take the old ones for events of the new epoch.
	if b.next.epoch != 0 {
		b.next.ring = ring{limit: b.next.ring.limit, floor: Version{Index: b.next.index, Pos: math.MaxUint32}}
	}

	b.next.epoch = max(value, b.next.epoch+1)
	return Result{Outcome: Applied, Index: b.next.index}
}

// Commit verifies an optimistic transaction and applies it to the batch. The commit is valid if nothing that it read or
// writes has changed since c.Base, the index of the view that the transaction read. A refused commit changes nothing,
// and the Result says why it was refused. Every node runs this code for the same log entries, so the outcome must
// depend on replicated state only.
//
// After an error the node must stop: the batch is half applied, the disk has failed, or the commit raises the schema to
// a version that this node does not know.
func (b *Batch) Commit(c *Commit) (Result, error) {
	history := b.st.history

	// A proposer that lost its leader sends the same commit again. Report the first application instead of a conflict with
	// the commit's own writes.
	if first, ok := history.appliedAt(c.ID, c.Base); ok {
		return Result{Outcome: Applied, Index: first.Index, Pos: first.Pos}, nil
	}

	if res, refused := b.refusal(c); refused {
		return res, nil
	}

	// Load and check all old rows before the first write, because writes cannot be rolled back.
	malformed := Result{Outcome: Malformed, Index: b.next.index}
	old := make([]*record, len(c.Writes))
	for i := range c.Writes {
		// The proposer has searched the disk for new content, and nobody has created it since, or the commit would have
		// been refused. Searching again on every node would gain nothing: contents are in no range, and their keys derive
		// from their bytes.
		if c.Writes[i].Create && c.Writes[i].Table == tableContents {
			continue
		}

		var err error
		if old[i], err = b.row(c.Writes[i].Table, c.Writes[i].Key); err != nil {
			return Result{}, fmt.Errorf("apply commit %s at index %d: %w", c.ID, b.next.index, err)
		}

		// Nothing has changed since the base, so a proposer that is wrong about whether the row exists has a bug.
		if (old[i] == nil) != c.Writes[i].Create {
			return malformed, nil
		}
	}

	// The schema is the version of the storage format. Most commits leave it alone.
	if ok, err := b.raiseSchema(c); !ok || err != nil {
		return malformed, err
	}

	res := Result{Outcome: Applied, Index: b.next.index, Pos: b.pos}
	for i := range c.Writes {
		b.write(&c.Writes[i], old[i])
	}

	b.addEvents(c, res.Pos)
	for i := range c.Appends {
		if err := b.appendLog(&c.Appends[i]); err != nil {
			return Result{}, fmt.Errorf("apply commit %s at index %d: %w", c.ID, b.next.index, err)
		}
	}

	// Remember the commit's ID for the check at the top.
	history.newest().applied[c.ID] = Version{Index: res.Index, Pos: res.Pos}
	return res, nil
}

// refusal runs the checks that need no rows. If one of them refuses the commit, it returns the result and true.
func (b *Batch) refusal(c *Commit) (Result, bool) {
	switch {
	case c.Epoch != b.next.epoch || c.Base < b.st.history.floor():
		return Result{Outcome: TooOld, Index: b.next.index}, true
	case c.Base >= b.next.index || c.Schema > b.next.schema || !wellFormed(c):
		return Result{Outcome: Malformed, Index: b.next.index}, true
	case c.Term != 0 && c.Term < b.next.term:
		return Result{Outcome: Fenced, Index: b.next.index}, true
	}

	if key, ok := b.conflict(c); ok {
		return Result{Outcome: Conflict, Index: b.next.index, ConflictKey: key}, true
	}

	return Result{}, false
}

// row returns a row that is about to be written, as this batch has left it so far, or nil if there is none.
func (b *Batch) row(table, key string) (*record, error) {
	rec, ok := b.trees.rows.get(table, key)
	if ok || b.next.disk == nil || !b.next.layout.hasTable(table) {
		return rec, nil
	}

	return b.next.disk.rowToReplace(table, key)
}

// raiseSchema applies a write that raises the schema. It returns false if the write is invalid, and a *SchemaError if
// this node does not know the new schema.
func (b *Batch) raiseSchema(c *Commit) (bool, error) {
	for i := range c.Writes {
		to, version, ok, err := c.Writes[i].raisedSchema(b.next.schema)
		switch {
		case !ok:
			continue
		case err != nil:
			return false, nil //nolint:nilerr // A bug in the proposer refuses the commit. An error would stop every node.
		case to > b.st.maxSchema:
			return false, &SchemaError{What: "the cluster", Schema: to, MaxSchema: b.st.maxSchema, Version: version}
		}

		b.next.schema = to
	}

	return true, nil
}

// wellFormed reports whether a commit has the structure that Tx.Commit produces. Its writes must be valid and sorted by
// table and key without duplicates. Its events must refer to distinct writes in ascending order, and its log appends
// must be valid. The state machine refuses any other commit as Malformed.
func wellFormed(c *Commit) bool {
	for i := range c.Writes {
		if !c.Writes[i].wellFormed() {
			return false
		}

		if i > 0 && !c.Writes[i-1].isBefore(&c.Writes[i]) {
			return false
		}
	}

	previous := -1
	for i := range c.Events {
		write := c.Events[i].Write
		if write <= previous || write >= len(c.Writes) {
			return false
		}

		previous = write
	}

	for i := range c.Appends {
		if !c.Appends[i].wellFormed() {
			return false
		}
	}

	return true
}

// wellFormed reports whether the write has valid names and sorted ranges, and whether its flags are consistent.
func (w *Write) wellFormed() bool {
	if w.Delete && (w.Create || len(w.Ranges) > 0) {
		return false
	}

	return checkNames(w.Table, w.Key, w.Ranges) == nil && isAscending(w.Ranges)
}

// isBefore reports whether w sorts strictly before next, by table and then by key.
func (w *Write) isBefore(next *Write) bool {
	if w.Table != next.Table {
		return w.Table < next.Table
	}

	return w.Key < next.Key
}

func isAscending(list []string) bool {
	for i := 1; i < len(list); i++ {
		if list[i-1] >= list[i] {
			return false
		}
	}

	return true
}

// conflict returns the first row or range that the commit read or writes and that has changed since the commit's base
// index, formatted by conflictKey. It returns false if there is none. The kind of a read determines which changes
// count: a transaction that only listed the keys of a range, for example, is not affected by edits to the rows in it.
func (b *Batch) conflict(c *Commit) (string, bool) {
	h := b.st.history
	changed := func(kind byte, table, name string) bool {
		return h.changedAfter(changeKeyOf(kind, table, name), c.Base)
	}
	for i := range c.Reads {
		r := &c.Reads[i]
		var conflicts bool
		switch r.Kind {
		case ReadRow:
			conflicts = changed(changeRow, r.Table, r.Name) || changed(changeExists, r.Table, r.Name)
		case ReadExists:
			conflicts = changed(changeExists, r.Table, r.Name)
		case ReadMembers:
			conflicts = changed(changeMembers, r.Table, r.Name)
		case ReadContent:
			conflicts = changed(changeMembers, r.Table, r.Name) || changed(changeContent, r.Table, r.Name)
		}

		if conflicts {
			return conflictKey(r.Table, r.Name), true
		}
	}

	for i := range c.Writes {
		w := &c.Writes[i]
		if changed(changeRow, w.Table, w.Key) || changed(changeExists, w.Table, w.Key) {
			return conflictKey(w.Table, w.Key), true
		}
	}

	return "", false
}

// recordChange remembers a change, to verify later commits and to wake watchers.
func (b *Batch) recordChange(kind byte, table, name string) {
	k := changeKeyOf(kind, table, name)
	b.st.history.newest().changes[k] = b.next.index
	b.changed = append(b.changed, k)
}

// write applies one write of a commit. It copies the names of a new row: they are substrings of the whole decoded
// commit and would keep it in memory.
func (b *Batch) write(w *Write, old *record) {
	var rec *record
	if !w.Delete {
		rec = &record{value: w.Value, version: Version{Index: b.next.index, Pos: b.pos}}
		if old != nil {
			rec.table = old.table
			rec.key = old.key
			rec.ranges = old.ranges
		} else {
			rec.table = intern(w.Table)
			rec.key = strings.Clone(w.Key)
		}

		if !slices.Equal(rec.ranges, w.Ranges) {
			rec.ranges = cloneStrings(w.Ranges)
		}
	}

	b.pos++
	b.replace(old, rec)
}

// replace replaces the row old with rec. A nil old creates the row, and a nil rec deletes it. Besides updating the
// trees, replace adjusts the organization's stored bytes and records the changes to the row and to each of its ranges,
// which later commits are verified against and which wake watchers.
func (b *Batch) replace(old, rec *record) {
	row := cmp.Or(rec, old)
	if old == nil || rec == nil {
		b.recordChange(changeExists, row.table, row.key)
	} else {
		b.recordChange(changeRow, row.table, row.key)
	}

	if old != nil {
		for _, rng := range old.ranges {
			// A row that stays in a range changes the range's content. A row that leaves changes its members.
			if rec.in(rng) {
				b.recordChange(changeContent, old.table, rng)
			} else {
				b.recordChange(changeMembers, old.table, rng)
			}
		}

		b.addUsage(old, -1)
	}

	if rec != nil {
		for _, rng := range rec.ranges {
			if !old.in(rng) {
				b.recordChange(changeMembers, rec.table, rng)
			}
		}

		b.addUsage(rec, 1)
	}

	// buffered counts the bytes that are waiting to be flushed to disk.
	b.next.buffered += b.trees.replace(old, rec)
}

// addUsage adds the size of a row, times sign, to the storage of its organization.
func (b *Batch) addUsage(rec *record, sign int64) {
	if org := b.st.ownerOf(rec); org != "" {
		b.growth[org] += sign * rec.size()
	}
}

// Publish ends the batch. It makes the new state visible to readers and wakes the watchers of what has changed. It
// blocks if rows arrive faster than they can be flushed to disk.
func (b *Batch) Publish() {
	b.endEntry()
	b.st.usage.add(b.growth)
	next := b.next
	next.rows = b.trees.rows.commit()
	next.members = b.trees.members.commit()
	b.st.publish(&next)
	wait := b.st.startFlush()
	b.st.historyMu.Unlock()
	b.st.watchers.wake(b.changed)
	if wait {
		b.st.waitForFlush()
	}
}

// Abort ends the batch after an error. It does not roll back the change history, so the store may still be read but
// must not be written again.
func (b *Batch) Abort() { b.st.historyMu.Unlock() }

// intern returns a shared copy of a string that many rows or events contain.
func intern(s string) string { return unique.Make(s).Value() }

func cloneStrings(list []string) []string {
	out := make([]string, len(list))
	for i, s := range list {
		out[i] = strings.Clone(s)
	}

	return out
}
