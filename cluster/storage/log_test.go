package storage

import (
	"bytes"
	"errors"
	"path/filepath"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// open opens a raft directory. failed receives the error that would stop the node.
func open(t *testing.T, dir, store string) (s *Storage, failed *error) {
	t.Helper()
	s, failed, err := tryOpen(dir, store)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = s.Close() })
	return s, failed
}

func tryOpen(dir, store string) (*Storage, *error, error) {
	failed := new(error)
	s, err := Open(Options{
		Dir:          dir,
		Store:        store,
		SegmentBytes: 64 << 10,
		SlowWrite:    time.Hour,
		Failed:       func(err error) { *failed = err },
		Logger:       hclog.NewNullLogger(),
	})

	return s, failed, err
}

func bothStores(t *testing.T, f func(t *testing.T, store string)) {
	for _, store := range []string{Bolt, WAL} {
		t.Run(store, func(t *testing.T) { f(t, store) })
	}
}

func TestLogRoundTrip(t *testing.T) {
	bothStores(t, func(t *testing.T, store string) {
		dir := filepath.Join(t.TempDir(), "raft")
		s, _ := open(t, dir, store)
		data := []byte("what was written")
		if err := s.StoreLogs([]*raft.Log{{Index: 1, Term: 1, Data: data}, {Index: 2, Term: 1}}); err != nil {
			t.Fatal(err)
		}

		if string(data) != "what was written" || cap(data) != len(data) {
			t.Error("the caller's entry was changed")
		}

		if bytes, entries := s.Growth(); entries != 2 || bytes < 2*entryOverhead {
			t.Errorf("the log has grown by %d bytes and %d entries", bytes, entries)
		}

		if err := errors.Join(s.SetUint64([]byte(termKey), 1), s.Close()); err != nil {
			t.Fatal(err)
		}

		s, _ = open(t, dir, store)
		for i, want := range []string{"what was written", ""} {
			var e raft.Log
			if err := s.GetLog(uint64(i+1), &e); err != nil || string(e.Data) != want {
				t.Errorf("entry %d: %q, %v", i+1, e.Data, err)
			}
		}

		var e raft.Log
		if err := s.GetLog(9, &e); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("an entry that does not exist: %v", err)
		}

		if err := s.CountGrowth(t.Context()); err != nil {
			t.Fatal(err)
		}

		if _, entries := s.Growth(); entries != 2 {
			t.Errorf("%d entries are counted after a restart", entries)
		}
	})
}

// The checksum covers the position, term and type of an entry.
func TestEntryAtWrongPositionIsDamaged(t *testing.T) {
	for name, damage := range map[string]func(*raft.Log){
		"nothing":             nil,
		"another term":        func(l *raft.Log) { l.Term ^= 1 },
		"another type":        func(l *raft.Log) { l.Type = raft.LogBarrier },
		"other extensions":    func(l *raft.Log) { l.Extensions = []byte("x") },
		"other data":          func(l *raft.Log) { l.Data[0] ^= 1 },
		"less data":           func(l *raft.Log) { l.Data = l.Data[1:] },
		"no data at all":      func(l *raft.Log) { l.Data = nil },
		"says another index":  func(l *raft.Log) { l.Index = 8 },
		"of another position": func(l *raft.Log) { l.Index = 6 },
		"another checksum":    func(l *raft.Log) { l.Extensions = []byte{1, 2, 3, 4} },
		"no checksum":         func(l *raft.Log) { l.Extensions = nil },
	} {
		t.Run(name, func(t *testing.T) {
			s, failed := open(t, filepath.Join(t.TempDir(), "raft"), Bolt)
			if err := s.StoreLog(&raft.Log{
				Index: 7,
				Term:  3,
				Type:  raft.LogCommand,
				Data:  []byte("what was written"),
			}); err != nil {
				t.Fatal(err)
			}

			under := &oneEntry{}
			if err := s.store.GetLog(7, &under.entry); err != nil {
				t.Fatal(err)
			}

			if damage != nil {
				damage(&under.entry)
			}

			at := uint64(7)
			if name == "of another position" {
				at = under.entry.Index // as if a page of the file had been written to the wrong place
			}

			under.backend = s.store
			s.store = under
			var l raft.Log
			if err := s.GetLog(at, &l); errors.Is(err, ErrDamaged) != (damage != nil) ||
				errors.Is(*failed, ErrDamaged) != (damage != nil) {
				t.Errorf("entry %d: %v; the node was ended by %v", at, err, *failed)
			}
		})
	}
}

// oneEntry returns the same entry for every index.
type oneEntry struct {
	backend
	entry raft.Log
}

func (o *oneEntry) GetLog(_ uint64, l *raft.Log) error {
	*l = o.entry
	l.Data = bytes.Clone(l.Data)
	return nil
}

func TestLogThatEndsBeforeItsMarkIsDamaged(t *testing.T) {
	bothStores(t, func(t *testing.T, store string) {
		dir := filepath.Join(t.TempDir(), "raft")
		s, _ := open(t, dir, store)
		for i := range uint64(5) {
			if err := s.StoreLog(&raft.Log{Index: i + 1}); err != nil {
				t.Fatal(err)
			}
		}

		if err := s.DeleteRange(4, 5); err != nil || s.mark.get() != 3 {
			t.Fatalf("after the end was deleted, the mark is at %d: %v", s.mark.get(), err)
		}

		if err := errors.Join(s.store.DeleteRange(3, 3), s.Close()); err != nil {
			t.Fatal(err)
		}

		if _, _, err := tryOpen(dir, store); !errors.Is(err, ErrDamaged) {
			t.Errorf("opened without the last entry: %v", err)
		}
	})
}

func FuzzMark(f *testing.F) {
	f.Add(encodeMark(7))
	f.Add([]byte("00000000000000000000\n00000000\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if i := decodeMark(b); i > 0 && !bytes.Equal(encodeMark(i), b) {
			t.Errorf("mark %q", b)
		}
	})
}

func TestCacheKeepsNoLargeEntryInMemory(t *testing.T) {
	bothStores(t, func(t *testing.T, store string) {
		s, _ := open(t, filepath.Join(t.TempDir(), "raft"), store)
		for i, size := range []int{cachedEntryBytes, cachedEntryBytes + 1} {
			e := &raft.Log{Index: uint64(i + 1), Term: 1, Data: make([]byte, size)}
			entry := weak.Make(e)
			if err := s.Cached.StoreLog(e); err != nil {
				t.Fatal(err)
			}

			runtime.GC()
			if kept := entry.Value() != nil; kept != (size <= cachedEntryBytes) {
				t.Errorf("an entry of %d bytes is in memory: %t", size, kept)
			}

			var read raft.Log
			if err := s.Cached.GetLog(uint64(i+1), &read); err != nil || len(read.Data) != size {
				t.Errorf("an entry of %d bytes is read with %d: %v", size, len(read.Data), err)
			}
		}
	})
}
