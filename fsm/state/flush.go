package state

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync/atomic"
)

// DefaultBufferBytes is the default of Options.BufferBytes.
const DefaultBufferBytes = 32 << 20

// The write buffer is the part of the trees that belongs on disk: rows, their entries in ranges, and tombstones. At
// these multiples of Options.BufferBytes, a batch waits for the running flush, and a failed flush stops the node.
const (
	bufferWait = 2
	bufferFail = 4
)

// flusher is the state of the flushes of a store. Store.historyMu guards it.
type flusher struct {
	limit   int64
	running chan struct{} // closed when the flush ends; nil if none runs
	retryAt int64         // size of the buffer at which a failed flush is repeated
	closed  bool
	holds   atomic.Int64 // checkpoints that have not linked their files yet
}

// DiskBytes returns the size of the files with the rows on disk.
func (s *Store) DiskBytes() (n int64) {
	if v := s.pub.Load().disk; v != nil {
		_ = v.d.use(func() error {
			n = v.d.db.Size()
			return nil
		}) // 0 if it is closed
	}

	return n
}

// BufferedBytes returns the memory of the rows that wait to be written to disk.
func (s *Store) BufferedBytes() int64 { return s.pub.Load().buffered }

// Close deletes the directory of the store. After it, views fail to read rows that were on disk. It may be called more
// than once.
func (s *Store) Close() error {
	s.historyMu.Lock()
	again := s.flusher.closed
	s.flusher.closed = true
	s.historyMu.Unlock()
	s.waitForFlush()
	err := s.databases.close()
	if s.databases.dir != "" && !again {
		err = errors.Join(err, os.RemoveAll(s.databases.dir))
	}

	if err != nil {
		return fmt.Errorf("close the store: %w", err)
	}

	return nil
}

// startFlush starts a flush if the buffer is full. It returns whether the writer must wait for the flush. The caller
// holds historyMu.
//
// A writer never waits for a checkpoint: raft may need the writer to make progress before it saves one.
func (s *Store) startFlush() (wait bool) {
	f := &s.flusher
	p := s.pub.Load()
	hasDisk := s.databases.dir != "" && !f.closed
	isFull := p.buffered >= max(f.limit, f.retryAt)
	if f.running == nil && hasDisk && isFull && f.holds.Load() == 0 {
		f.running = make(chan struct{})
		go s.flush(p)
	}

	return f.running != nil && p.buffered >= bufferWait*f.limit
}

func (s *Store) waitForFlush() {
	s.historyMu.RLock()
	running := s.flusher.running
	s.historyMu.RUnlock()
	if running != nil {
		<-running
	}
}

// flush moves the write buffer of the state p (the rows that belong on disk but are still in memory) to disk. It runs
// in the background while new batches are applied, so afterward it evicts only the entries that have not changed in the
// meantime. A restore waits for the flush, so the current state always descends from p.
//
// If the write fails, the rows stay in memory and the flush is retried once the buffer has grown further. The node
// stops if the buffer has reached bufferFail times its limit.
func (s *Store) flush(p *published) {
	w := p.writeBuffer()
	retryAt := int64(0)
	disk, err := w.write(s.databases, p.disk)
	if err == nil {
		s.evict(w, disk)
		s.amend(func(next *published) { next.buffered -= p.buffered })
		if err := w.reclaim(disk, p.buffered); err != nil {
			s.databases.log.Warn("deleted contents still use the disk", "error", err)
		}
	} else {
		retryAt = p.buffered + s.flusher.limit/4
		if p.buffered >= bufferFail*s.flusher.limit {
			// fail stops the node, so its result is not needed.
			_ = s.databases.fail(err)
		} else {
			s.databases.log.Warn("rows could not be written to disk and stay in memory", "bytes", p.buffered, "error", err)
		}
	}

	// Wake everyone who waits for this flush, and allow the next one.
	s.historyMu.Lock()
	defer s.historyMu.Unlock()

	close(s.flusher.running)
	s.flusher.running = nil
	s.flusher.retryAt = retryAt
}

// amend replaces the current state with a modified copy, without waking anyone. The change must not affect what readers
// see.
func (s *Store) amend(change func(next *published)) {
	s.historyMu.Lock()
	defer s.historyMu.Unlock()

	next := *s.pub.Load()
	change(&next)
	s.pub.Store(&next)
}

// evictStep is the number of entries that evict removes from a tree in one step. Batches have to wait meanwhile, which
// takes about a millisecond.
const evictStep = 512

// evict switches the current state to the new disk view, and then removes the flushed entries from the trees. It works
// in small steps because each step blocks the batches that apply the log.
func (s *Store) evict(w *writes, disk *diskView) {
	s.amend(func(next *published) { next.disk = disk })
	for some := range slices.Chunk(w.members, evictStep) {
		s.amend(func(next *published) { next.members = next.members.without(some) })
	}

	for some := range slices.Chunk(w.rows, evictStep) {
		s.amend(func(next *published) { next.rows = next.rows.without(some) })
	}
}

// writes are entries of the trees that go to disk together, sorted by key.
type writes struct {
	members []entry[string]
	rows    []entry[*record]
}

// writeBuffer returns the entries of the trees that belong on disk, including tombstones.
func (p *published) writeBuffer() *writes {
	w := &writes{}
	for _, table := range p.layout.tables() {
		prefix := []byte(table + sep)
		for e := range p.members.entries(prefix) {
			if e.value == "" || !p.staysInMemory(table, e.value) {
				w.members = append(w.members, e)
			}
		}

		for e := range p.rows.entries(prefix) {
			if e.value == nil || p.layout.hasRow(e.value) {
				w.rows = append(w.rows, e)
			}
		}
	}

	return w
}

// staysInMemory reports whether a row is in the trees and must not be flushed, because it is in an open range.
func (p *published) staysInMemory(table, key string) bool {
	rec, _ := p.rows.get(table, key)
	return rec != nil && !p.layout.hasRow(rec)
}

// add adds a row with its entries in ranges. Rows must be added in order, and sortMembers called after the last.
func (w *writes) add(rec *record) {
	w.rows = append(w.rows, entry[*record]{treeKey(nil, rec.table, rec.key), rec})
	for _, rng := range rec.ranges {
		w.members = append(w.members, entry[string]{treeKey(nil, rec.table, rng, rec.key), rec.key})
	}
}

func (w *writes) sortMembers() {
	slices.SortFunc(w.members, func(a, b entry[string]) int { return bytes.Compare(a.key, b.key) })
}

// write stores the entries in the database that the view target belongs to, and returns a view that includes them. If
// target is nil, it creates the database, and deletes it again if the write fails.
func (w *writes) write(all *databases, target *diskView) (next *diskView, err error) {
	created := target == nil
	if created {
		if target, err = all.create(nil); err != nil {
			return nil, err
		}
	}

	defer runtime.KeepAlive(target) // without a view, the database closes itself

	// Each write stores its own sequence number, so that verifyWrites can detect a database that lost a write.
	entries := func(yield func(key, value []byte) bool) {
		if yield([]byte{diskMember}, binary.AppendUvarint(nil, target.writes+1)) {
			w.onDisk(yield)
		}
	}

	err = target.d.use(func() error {
		if err := target.d.db.Write(entries); err != nil {
			return fmt.Errorf("%w: %w", ErrStorage, err)
		}

		next = target.d.view()
		next.writes = target.writes + 1
		return nil
	})
	if err != nil && created {
		err = errors.Join(err, target.d.close())
	}

	return next, err
}

// reclaimRatio is how many bytes reclaim may rewrite to free one.
const reclaimRatio = 4

// reclaim compacts the part of the database that held deleted contents, if that is cheap compared with the space it
// frees. Otherwise the space would only be freed by later writes, which a node with a full disk does not receive.
// buffered is the size of the buffer that w was made from.
func (w *writes) reclaim(disk *diskView, buffered int64) error {
	var first, last []byte
	for _, e := range w.rows {
		if e.value != nil {
			buffered -= e.value.cost()
		} else if bytes.HasPrefix(e.key, []byte(tableChunks+sep)) {
			last = append([]byte{diskRow}, e.key...)
			if first == nil {
				first = last
			}
		}
	}

	if first == nil {
		return nil
	}

	return disk.d.use(func() error { return disk.d.db.Compact(first, last, reclaimRatio*buffered) })
}

// onDisk yields the entries as database keys and values, in ascending key order. A nil value deletes its key, so an
// entry that says that a row is in a range gets an empty value that is not nil. The slices are reused and are valid
// only until yield returns.
func (w *writes) onDisk(yield func(key, value []byte) bool) {
	// The first byte of a key separates range entries from rows. In memory, "" and nil mark deletions.
	key := []byte{}
	buf := []byte{}
	for _, e := range w.members {
		var value []byte
		key = append(append(key[:0], diskMember), e.key...)
		if e.value != "" {
			value = buf
		}

		if !yield(key, value) {
			return
		}
	}

	for _, e := range w.rows {
		var value []byte
		key = append(append(key[:0], diskRow), e.key...)
		if e.value != nil {
			buf = e.value.encode(buf[:0])
			value = buf
		}

		if !yield(key, value) {
			return
		}
	}
}
