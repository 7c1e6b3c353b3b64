package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// endMark is a file that records the index of the last stored entry, to detect a truncated log. Both stores silently
// drop an unreadable tail, because it may be an interrupted write. The mark is written only after an entry is stored,
// so a log that ends before its mark has lost data. The mark isn't synced: after a power failure it may be too low, but
// never too high.
type endMark struct {
	file *os.File

	mu    sync.Mutex
	index uint64
}

func openEndMark(path string) (*endMark, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("opening the mark of the log's end: %w", err)
	}

	text, err := io.ReadAll(f)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("reading the mark of the log's end: %w", err), f.Close())
	}

	return &endMark{file: f, index: decodeMark(text)}, nil
}

func encodeMark(index uint64) []byte { return appendSum(fmt.Appendf(nil, "%020d", index)) }

// decodeMark returns 0 for a mark that was damaged by a power failure.
func decodeMark(text []byte) uint64 {
	text, ok := cutSum(text)
	if !ok {
		return 0
	}

	index, err := strconv.ParseUint(string(text), 10, 64)
	if err != nil {
		return 0
	}

	return index
}

func (m *endMark) set(index uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.index = index
	if _, err := m.file.WriteAt(encodeMark(index), 0); err != nil {
		return fmt.Errorf("marking the log's end: %w", err)
	}

	return nil
}

func (m *endMark) get() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.index
}

// growth is the index of the last written entry. Waiters are notified when it changes.
type growth struct {
	mu      sync.Mutex
	index   uint64
	changed chan struct{} // nil while nobody waits
}

func (e *growth) advance(index uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.index = index
	if e.changed != nil {
		close(e.changed)
		e.changed = nil
	}
}

// WaitBeyond waits until an entry after index is written, and reports whether that happened within the timeout.
func (l *Log) WaitBeyond(index uint64, timeout time.Duration) bool {
	e := &l.growth
	e.mu.Lock()
	if e.index > index {
		e.mu.Unlock()
		return true
	}

	if e.changed == nil {
		e.changed = make(chan struct{})
	}

	moved := e.changed
	e.mu.Unlock()
	select {
	case <-moved:
		return true
	case <-time.After(timeout):
		return false
	}
}

// entryOverhead is approximately how many bytes an entry needs on disk in addition to its data.
const entryOverhead = 64

// Growth returns by how many bytes and entries the log has grown since the last snapshot.
func (l *Log) Growth() (bytes, entries int64) { return l.grownBytes.Load(), l.grownEntries.Load() }

// Compacted reduces the growth by what a snapshot now covers.
func (l *Log) Compacted(bytes, entries int64) {
	l.grownBytes.Add(-bytes)
	l.grownEntries.Add(-entries)
}

// CountGrowth initializes Growth after a start, by adding the entries that follow the newest snapshot.
func (l *Log) CountGrowth(ctx context.Context) error {
	first, err1 := l.store.FirstIndex()
	last, err2 := l.store.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		return fmt.Errorf("reading the raft log: %w", err)
	}

	if p := l.newestSnapshot.Load(); p != nil {
		first = max(first, p.index+1)
	}

	for i := first; i <= last && i > 0 && ctx.Err() == nil; i++ {
		var e raft.Log
		if err := l.store.GetLog(i, &e); err != nil {
			return fmt.Errorf("reading the raft log: %w", err)
		}

		// Negative amounts add to the growth.
		l.Compacted(-int64(len(e.Data)+entryOverhead), -1)
	}

	return nil
}
