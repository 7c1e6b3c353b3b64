package state

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
)

// Restore replaces the whole state with a snapshot and wakes all watchers. Only the goroutine that applies the log may
// call it. Rows that belong on disk are written to a new database whenever they fill the write buffer, so the snapshot
// may be larger than memory.
//
// If Restore fails, the state is unchanged. The error wraps ErrDecode if the snapshot is damaged and ErrStorage if the
// disk failed. An unknown schema is reported as a *SchemaError.
func (s *Store) Restore(r io.Reader) error {
	b := s.newBuilder()
	var pending writes
	l := &loader{
		maxSchema: s.maxSchema,
		row: func(rec *record) error {
			if org := s.ownerOf(rec); org != "" {
				b.stored[org] += rec.size()
			}

			// This row belongs in memory.
			if !b.next.layout.hasRow(rec) {
				b.insert(rec)
				return nil
			}

			pending.add(rec)
			b.next.buffered += rec.cost()
			if b.next.buffered < s.flusher.limit {
				return nil
			}

			pending.sortMembers()
			disk, err := pending.write(s.databases, b.next.disk)
			if err == nil {
				b.next.disk = disk
				b.next.buffered = 0
				pending = writes{}
			}

			return err
		},
	}

	err := l.read(r, snapMagic, l.record)

	// The last rows did not fill the buffer. They stay in the trees until the next flush.
	for _, e := range pending.rows {
		b.insert(e.value)
	}

	if err = b.end(l, err); err != nil {
		return fmt.Errorf("restore: %w", err)
	}

	return nil
}

// builder assembles a new state from a snapshot or a checkpoint, to replace the store's current state.
type builder struct {
	st      *Store
	next    published
	rows    treeChange[*record]
	members *memberLoader
	left    [][]byte // keys of the tombstones in the tree of members
	stored  map[string]int64
}

func (s *Store) newBuilder() *builder {
	return &builder{
		st:      s,
		next:    published{layout: s.layout},
		rows:    newTree[*record]().change(),
		members: newMemberLoader(),
		stored:  map[string]int64{},
	}
}

// insert adds a row to the trees.
func (b *builder) insert(rec *record) {
	b.rows.insert(treeKey(nil, rec.table, rec.key), rec)
	b.members.add(rec)
}

// end finishes a restore. If err is nil, it publishes the rows that b has collected together with the metadata, events
// and change history that l has read, and wakes all watchers. Otherwise it discards the new database and returns err.
// It must always be called, because it stops the memberLoader's goroutine.
func (b *builder) end(l *loader, err error) error {
	s := b.st
	next := b.next
	members := b.members.end()
	if err != nil {
		if next.disk != nil {
			err = errors.Join(err, next.disk.d.close())
		}

		return err
	}

	// These tombstones hide entries on disk for rows that have left a range.
	for _, key := range b.left {
		members.insert(key, "")
	}

	next.index = l.info.Index
	next.term = l.info.Term
	next.epoch = l.info.Epoch
	next.time = l.info.Time.UnixNano()
	next.schema = l.info.Schema
	next.ring = l.ring
	next.restores = s.pub.Load().restores + 1
	next.rows = b.rows.commit()
	next.members = members.commit()

	// A running flush would attach the old database to the new state.
	s.waitForFlush()
	s.historyMu.Lock()
	s.history = l.history
	s.flusher.retryAt = 0
	s.usage.replace(b.stored)
	s.publish(&next)
	s.historyMu.Unlock()
	s.watchers.wakeAll()
	return nil
}

// memberLoader builds the tree of range members in its own goroutine, as this is half of the work of a restore. It
// inserts the keys in sorted batches, because the members of a range share nodes of the tree.
type memberLoader struct {
	batch   []*record
	batches chan []*record
	done    chan treeChange[string]
}

func newMemberLoader() *memberLoader {
	m := &memberLoader{batches: make(chan []*record, 4), done: make(chan treeChange[string], 1)}
	go func() {
		txn := newTree[string]().change()
		for batch := range m.batches {
			members := map[string]string{}
			for _, rec := range batch {
				for _, rng := range rec.ranges {
					members[string(treeKey(nil, rec.table, rng, rec.key))] = rec.key
				}
			}

			for _, k := range slices.Sorted(maps.Keys(members)) {
				txn.insert([]byte(k), members[k])
			}
		}

		m.done <- txn
	}()

	return m
}

func (m *memberLoader) add(rec *record) {
	m.batch = append(m.batch, rec)
	if len(m.batch) == 16<<10 {
		m.batches <- m.batch
		m.batch = nil
	}
}

func (m *memberLoader) end() treeChange[string] {
	m.batches <- m.batch
	close(m.batches)
	return <-m.done
}
