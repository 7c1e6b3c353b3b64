package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

const entriesInLog = 150

// writeLog returns a raft directory whose log fills several files of WAL.
func writeLog(t *testing.T, store string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "raft")
	s, _ := open(t, dir, store)
	for i := range uint64(entriesInLog) {
		if err := s.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: bytes.Repeat([]byte{'x'}, 1000)}); err != nil {
			t.Fatal(err)
		}
	}

	if err := errors.Join(s.SetUint64([]byte(termKey), 1), s.Close()); err != nil {
		t.Fatal(err)
	}

	return dir
}

// readLog opens a raft directory and reads all entries, as a node does that starts and then serves a new member.
func readLog(t *testing.T, dir, store string) error {
	t.Helper()
	return Guard(dir, func() error {
		s, failed, err := tryOpen(dir, store)
		if err != nil {
			return err
		}

		defer func() { _ = s.Close() }()
		for i := range uint64(entriesInLog) {
			if err := s.GetLog(i+1, new(raft.Log)); err != nil {
				if *failed == nil {
					t.Errorf("the node is not stopped although entry %d cannot be read", i+1)
				}

				return err
			}
		}

		return nil
	})
}

// Each file of the log is removed, cut off or overwritten from various offsets on. Either all entries can still be
// read, or the error says how to repair the node.
func TestDamageToAnyFileOfTheLogIsReported(t *testing.T) {
	bothStores(t, func(t *testing.T, store string) {
		whole := writeLog(t, store)
		files := []string{"log.db"}
		if store == WAL {
			var err error
			if files, err = fs.Glob(os.DirFS(whole), "wal/*"); err != nil || len(files) < 4 {
				t.Fatalf("want the metadata, two full files and the last one: %v, %v", files, err)
			}
		}

		for _, file := range files {
			text, err := os.ReadFile(filepath.Join(whole, file))
			if err != nil {
				t.Fatal(err)
			}

			damaged := map[string][]byte{"removed": nil}
			end := len(bytes.TrimRight(text, "\x00"))
			for _, at := range []int{0, 20, 4096, 10000, end / 2, end - 100} {
				damaged[fmt.Sprint("cut off at ", at)] = text[:at]
				damaged[fmt.Sprint("zeros from ", at)] = append(bytes.Clone(text[:at]), make([]byte, len(text)-at)...)
			}

			for name, content := range damaged {
				dir := filepath.Join(t.TempDir(), "raft")
				path := filepath.Join(dir, file)
				err := errors.Join(os.CopyFS(dir, os.DirFS(whole)), os.Remove(path))
				if content != nil {
					err = errors.Join(err, os.WriteFile(path, content, 0o600))
				}

				if err != nil {
					t.Fatal(err)
				}

				if err := readLog(t, dir, store); err != nil && !strings.Contains(err.Error(), RepairAdvice) {
					t.Errorf("%s, %s: %v", file, name, err)
				}
			}
		}
	})
}

// What bbolt does with a page that is cut off depends on the memory next to the file's mapping, so it must never get to
// see one.
func TestTruncatedBoltFileIsRefusedBeforeItsPagesAreRead(t *testing.T) {
	dir := writeLog(t, Bolt)
	path := filepath.Join(dir, "log.db")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	// The first two pages are the header. Each cut keeps a page's own header, and loses its pointers.
	pageSize := os.Getpagesize()
	for keep := 2*pageSize + 20; keep < len(bytes.TrimRight(text, "\x00")); keep += pageSize {
		if err := os.WriteFile(path, text[:keep], 0o600); err != nil {
			t.Fatal(err)
		}

		if err := readLog(t, dir, Bolt); err == nil || !strings.Contains(err.Error(), "the file is truncated") {
			t.Fatalf("cut off at %d: %v", keep, err)
		}
	}
}

// The first node of a cluster has no --join, and creates a second cluster if its directory is only emptied.
func TestDamagedLogNamesTheFlagsForJoining(t *testing.T) {
	if text := ErrDamaged.Error(); !strings.Contains(text, "--join and --token-file") {
		t.Errorf("the error is %q", text)
	}
}

// ErrDamaged tells the operator to empty the data directory, so a log that is whole must not cause it.
func TestLogThatIsInUseOrClosedIsNotDamaged(t *testing.T) {
	bothStores(t, func(t *testing.T, store string) {
		dir := writeLog(t, store)
		s, failed := open(t, dir, store)
		if store == Bolt { // raft-wal waits for the lock without a limit; Lock prevents that
			if _, _, err := tryOpen(dir, store); err == nil || errors.Is(err, ErrDamaged) {
				t.Errorf("opening a log that is in use: %v", err)
			}
		}

		if err := s.Close(); err != nil {
			t.Fatal(err)
		}

		if err := s.GetLog(1, new(raft.Log)); err == nil || errors.Is(err, ErrDamaged) || *failed != nil {
			t.Errorf("reading a closed log: %v; the node was stopped by %v", err, *failed)
		}
	})
}
