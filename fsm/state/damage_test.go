package state_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/disk"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// flushedTwice returns a store with 200 jobs on disk and some in its buffer, and a channel with the error that stops
// it.
func flushedTwice(t testing.TB) (*statetest.DB, state.Options, <-chan error) {
	o := diskOptions(t, 0)
	fatal := make(chan error, 1)
	o.Fatal = func(err error) { fatal <- err }
	db := statetest.NewOptions(t, o)
	for _, first := range []int{0, 100} {
		putJobs(t, db, first, first+100, 100)
		db.Store().FlushForTest()
	}

	putJobs(t, db, 200, 205, 100)
	must(t, db.Inject(func(tx *state.Tx) error {
		state.Delete[job](tx, "000150")
		return nil
	}))

	return db, o, fatal
}

func glob(t testing.TB, pattern ...string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(pattern...))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no file is %v: %v", pattern, err)
	}

	return paths
}

// overwrite changes a file in place, as a failing disk does.
func overwrite(t testing.TB, path string, change func(b []byte) []byte) {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	must(t, os.WriteFile(path, change(b), 0o600))
}

func flipMiddle(b []byte) []byte {
	b[len(b)/2] ^= 1
	return b
}

func mustHaveStopped(t *testing.T, fatal <-chan error) {
	t.Helper()
	if err := <-fatal; !errors.Is(err, state.ErrStorage) { // another goroutine may still be reporting it
		t.Errorf("the node stops with %v", err)
	}
}

func TestDamagedCheckpointIsRefused(t *testing.T) {
	db, o, _ := flushedTwice(t)
	good := saveCheckpoint(t, db.Store())
	o.Dir = filepath.Join(t.TempDir(), "rows")
	o.Fatal = func(err error) { t.Errorf("the node must stop: %v", err) }
	st := openStore(t, o)
	for _, path := range glob(t, good, "*") {
		for how, change := range map[string]func([]byte) []byte{
			"missing": nil,
			"cut":     func(b []byte) []byte { return b[:len(b)-1] },
			"flipped": flipMiddle,
		} {
			if info, err := os.Stat(path); err == nil && info.Size() == 0 && change != nil {
				continue
			}

			dir := filepath.Join(t.TempDir(), "copy")
			name := filepath.Base(path)
			must(t, os.CopyFS(dir, os.DirFS(good)))
			if change == nil {
				must(t, os.Remove(filepath.Join(dir, name)))
			} else {
				overwrite(t, filepath.Join(dir, name), change)
			}

			var b bytes.Buffer
			err := state.WriteCheckpoint(&b, disk.Pebble{}, dir)
			inBlock := how == "flipped" && disk.Pebble{}.IsData(name)
			if unread := inBlock && err == nil && bytes.Equal(b.Bytes(), db.Save(t)); !unread &&
				!errors.Is(err, state.ErrDecode) {
				t.Errorf("%s %s: written as a snapshot: %v", name, how, err)
			}

			if _, refused := state.Inspect(&b, nil); err != nil && refused == nil {
				t.Errorf("%s %s: what was written before the error is a valid snapshot", name, how)
			}

			if inBlock {
				continue
			}

			if err := st.Load(dir); !errors.Is(err, state.ErrDecode) || st.AppliedIndex() != 0 {
				t.Errorf("%s %s: loaded: %v, index %d", name, how, err, st.AppliedIndex())
			}
		}
	}

	must(t, st.Load(good))
	if statetest.Digest(t, st) != statetest.Digest(t, db.Store()) {
		t.Error("the intact checkpoint has another state")
	}
}

func TestFileOfCheckpointIsNoSnapshot(t *testing.T) {
	db, _, _ := flushedTwice(t)
	b, err := os.ReadFile(filepath.Join(saveCheckpoint(t, db.Store()), "rows"))
	must(t, err)
	if err := db.Store().Restore(bytes.NewReader(b)); !errors.Is(err, state.ErrDecode) {
		t.Errorf("restore: %v", err)
	}
}

func TestDamagedRowStopsNodeAndIsNeverAbsent(t *testing.T) {
	for name, read := range map[string]func(*statetest.DB) error{
		"row": func(db *statetest.DB) error {
			err := db.Inject(func(tx *state.Tx) error {
				state.Get[job](tx, "000001")
				return nil
			})

			if me, ok := errors.AsType[*model.Error](err); !ok || me.Code != model.Unavailable {
				t.Errorf("the client is not sent to another node: %v", err)
			}

			return err
		},
		"range": func(db *statetest.DB) error {
			return db.Inject(func(tx *state.Tx) error {
				state.Keys[job](tx, "all")
				return nil
			})
		},
		"snapshot": func(db *statetest.DB) error { return db.Store().Snapshot().Write(io.Discard) },
		"commit": func(db *statetest.DB) error {
			v := db.Local()
			_, err := db.Propose(t.Context(), &state.Commit{
				Base:   v.Index(),
				Epoch:  v.Epoch(),
				Writes: []state.Write{{Table: "jobs", Key: "000001", Delete: true}},
			})

			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			db, o, fatal := flushedTwice(t)
			dir := saveCheckpoint(t, db.Store())
			for _, path := range glob(t, dir, "*.sst") {
				overwrite(t, path, func(b []byte) []byte {
					b[10] ^= 1
					return b
				})
			}

			must(t, db.Store().Load(dir)) // with empty caches
			if err := read(db); !errors.Is(err, state.ErrStorage) {
				t.Errorf("the read: %v", err)
			}

			mustHaveStopped(t, fatal)
			if err := db.Store().Checkpoint().Save(o.Dir + "-later"); !errors.Is(err, state.ErrStorage) {
				t.Errorf("a later checkpoint: %v", err)
			}
		})
	}
}

// Raft deletes its log after a checkpoint, so one that lacks rows must not succeed.
func TestCheckpointOfDamagedDirectoryStopsNode(t *testing.T) {
	for name, damage := range map[string]func(t *testing.T, db *statetest.DB, dir string){
		"the manifest lacks its last record": func(t *testing.T, db *statetest.DB, dir string) {
			path := slices.Max(glob(t, dir, "*", "MANIFEST-*"))
			before, err := os.Stat(path)
			must(t, err)
			db.Store().FlushForTest()
			must(t, os.Truncate(path, before.Size()))
		},
		"the manifest is cut": func(t *testing.T, _ *statetest.DB, dir string) {
			for _, path := range glob(t, dir, "*", "MANIFEST-*") {
				overwrite(t, path, func(b []byte) []byte { return b[:len(b)-1] })
			}
		},
		"the manifest is empty": func(t *testing.T, _ *statetest.DB, dir string) {
			for _, path := range glob(t, dir, "*", "MANIFEST-*") {
				must(t, os.Truncate(path, 0))
			}
		},
		"a file is missing": func(t *testing.T, _ *statetest.DB, dir string) {
			must(t, os.Remove(glob(t, dir, "*", "*.sst")[0]))
		},
		"a file is cut": func(t *testing.T, _ *statetest.DB, dir string) {
			must(t, os.Truncate(glob(t, dir, "*", "*.sst")[1], 100))
		},
	} {
		t.Run(name, func(t *testing.T) {
			db, o, fatal := flushedTwice(t)
			damage(t, db, o.Dir)
			dir := filepath.Join(t.TempDir(), "checkpoint")
			if err := db.Store().Checkpoint().Save(dir); err == nil {
				t.Fatal("it was saved")
			}

			if _, err := os.Stat(dir); err == nil {
				t.Error("its directory remains")
			}

			mustHaveStopped(t, fatal)
		})
	}
}

func TestRowsStayInMemoryWhileTheDiskFails(t *testing.T) {
	const buffer = 200 << 10
	o := diskOptions(t, buffer)
	fatal := make(chan error, 1)
	o.Fatal = func(err error) { fatal <- err }
	db := statetest.NewOptions(t, o)
	must(t, os.WriteFile(o.Dir, nil, 0o600)) // no directory can be created
	putJobs(t, db, 0, 200, 100)
	db.Store().WaitForFlushForTest()
	before := db.Save(t)
	if err := db.Store().Restore(bytes.NewReader(before)); !errors.Is(err, state.ErrStorage) ||
		errors.Is(err, state.ErrDecode) {
		t.Errorf("restore: %v", err)
	}

	if len(fatal) > 0 || db.Store().Buffered() < buffer || !bytes.Equal(db.Save(t), before) {
		t.Fatalf("%d errors stop the node, the buffer has %d bytes", len(fatal), db.Store().Buffered())
	}

	must(t, os.Remove(o.Dir))
	putJobs(t, db, 200, 250, 100)
	db.Store().WaitForFlushForTest()
	if n := len(state.List[job](db.Local(), "all")); n != 250 || db.Store().Buffered() >= buffer {
		t.Fatalf("after the repair there are %d jobs, and the buffer has %d bytes", n, db.Store().Buffered())
	}

	for i := range 2 { // a directory that is not empty cannot be replaced by a file
		must(t, os.MkdirAll(filepath.Join(glob(t, o.Dir, "*")[0], fmt.Sprint("flush-", i), "x"), 0o700))
	}

	for first := 250; len(fatal) == 0 && db.Store().Buffered() < 6*buffer; first += 50 {
		must(t, db.Inject(func(tx *state.Tx) error {
			return state.Put(tx, &job{ID: fmt.Sprint("z", first), Org: "a", Done: true, Text: strings.Repeat("x", 20<<10)})
		}))
		db.Store().WaitForFlushForTest()
	}

	if len(fatal) == 0 {
		t.Fatalf("the node goes on with a buffer of %d bytes", db.Store().Buffered())
	}

	mustHaveStopped(t, fatal)
}

func TestReleasedCheckpointCannotBeSaved(t *testing.T) {
	db, _, _ := flushedTwice(t)
	c := db.Store().Checkpoint()
	c.Release()
	if err := c.Save(filepath.Join(t.TempDir(), "checkpoint")); err == nil {
		t.Error("it was saved")
	}
}

func FuzzLoad(f *testing.F) {
	db, _, _ := flushedTwice(f)
	dir := saveCheckpoint(f, db.Store())
	path := filepath.Join(dir, "rows")
	good, err := os.ReadFile(path)
	must(f, err)
	f.Add(good)
	f.Add(good[:len(good)/2])
	f.Fuzz(func(t *testing.T, data []byte) {
		must(t, os.WriteFile(path, data, 0o600))
		for _, err := range []error{
			openStore(t, state.Options{Engine: disk.Pebble{}}).Load(dir),
			state.WriteCheckpoint(io.Discard, disk.Pebble{}, dir),
		} {
			if err != nil && !errors.Is(err, state.ErrDecode) {
				t.Errorf("the error does not say that the input is damaged: %v", err)
			}
		}
	})
}
