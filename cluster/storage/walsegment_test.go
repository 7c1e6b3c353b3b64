package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// The node stops after a file is full and before the next one is created: with the index of the full file
// written, and with an interrupted write of it, as on a full disk.
func TestLogContinuesAfterFullSegment(t *testing.T) {
	const size = 64 << 10
	for name, c := range map[string]struct {
		cut  bool
		last uint64 // last entry that is still there
	}{"written": {false, 4}, "cut off": {true, 3}} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			open := func() backend {
				t.Helper()
				s, err := openBackend(Options{Dir: dir, Store: WAL, SegmentBytes: size, Logger: hclog.NewNullLogger()})
				if err != nil {
					t.Fatal(err)
				}

				return s
			}

			entry := func(i uint64) *raft.Log {
				return &raft.Log{Index: i, Term: 1, Data: bytes.Repeat([]byte{byte(i)}, 100)}
			}
			s := open()
			for i := range uint64(3) {
				if err := s.StoreLogs([]*raft.Log{entry(i + 1)}); err != nil {
					t.Fatal(err)
				}
			}

			if err := errors.Join(s.DeleteRange(1, 1), s.Close()); err != nil { // as after a snapshot
				t.Fatal(err)
			}

			fillFile(t, filepath.Join(dir, "wal"), size, c.cut)

			s = open()
			if last, err := s.LastIndex(); err != nil || last != c.last {
				t.Fatalf("the log ends at %d, %v; want %d", last, err, c.last)
			}

			for i := c.last + 1; i < c.last+4; i++ {
				if err := s.StoreLogs([]*raft.Log{entry(i)}); err != nil {
					t.Fatalf("entry %d: %v", i, err)
				}
			}

			if err := s.Close(); err != nil {
				t.Fatal(err)
			}

			s = open()
			defer s.Close()
			if first, err := s.FirstIndex(); err != nil || first != 2 {
				t.Errorf("the log begins at %d, %v; want 2", first, err)
			}

			for i := uint64(2); i < c.last+4; i++ {
				if i == 4 && !c.cut {
					continue // written by fillFile
				}

				var e raft.Log
				if err := s.GetLog(i, &e); err != nil || !bytes.Equal(e.Data, entry(i).Data) {
					t.Errorf("entry %d: %v, %d bytes", i, err, len(e.Data))
				}
			}
		})
	}
}

// fillFile writes a fourth entry that fills the log's only file, without the log's knowledge. With cut, the end
// of the file is missing.
func fillFile(t *testing.T, dir string, size uint32, cut bool) {
	t.Helper()
	filer := segment.NewFiler(dir, walfs.New())
	list, err := filer.List()
	if err != nil || len(list) != 1 {
		t.Fatal(list, err)
	}

	var file string
	for id, base := range list {
		file = filepath.Join(dir, segment.FileName(types.SegmentInfo{ID: id, BaseIndex: base}))
		w, err := filer.RecoverTail(types.SegmentInfo{ID: id, BaseIndex: base, MinIndex: base, Codec: 1, SizeLimit: size})
		if err != nil {
			t.Fatal(err)
		}

		if err := w.Append([]types.LogEntry{{Index: 4, Data: make([]byte, size)}}); err != nil {
			t.Fatal(err)
		}

		if sealed, _, err := w.Sealed(); err != nil || !sealed {
			t.Fatalf("the file is not full: %v", err)
		}

		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}

	if !cut {
		return
	}

	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	const frame = 8 // bytes of the one that says that what is before it is whole
	end := (len(bytes.TrimRight(b, "\x00")) + frame - 1) / frame * frame
	if err := os.Truncate(file, int64(end-frame)); err != nil {
		t.Fatal(err)
	}
}
