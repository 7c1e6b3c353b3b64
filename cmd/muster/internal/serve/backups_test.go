package serve

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/state"
)

func TestPruneByAge(t *testing.T) {
	dir := t.TempDir()
	now := time.Date(2026, 1, 10, 0, 0, 0, 0, time.UTC)
	for _, age := range []time.Duration{0, 24, 48, 72} {
		name := "muster-n1-" + now.Add(-age*time.Hour).Format(backupTimeLayout) + backupSuffix
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	b := &backups{dir: dir, keep: 10, age: 30 * time.Hour, name: "n1"}
	if err := b.prune(now); err != nil || len(b.list()) != 2 {
		t.Errorf("%d are left, %v", len(b.list()), err)
	}

	if err := b.prune(now.Add(1000 * time.Hour)); err != nil || len(b.list()) != 1 {
		t.Errorf("%d are left of which all are old, %v", len(b.list()), err)
	}
}

// emptyState saves snapshots of an empty state.
type emptyState struct{ t *testing.T }

func (e emptyState) SaveSnapshot(_ context.Context, w io.Writer) (state.SnapshotInfo, error) {
	st, err := state.NewStore(state.Options{})
	if err != nil {
		e.t.Fatal(err)
	}

	sn := st.Snapshot()
	return sn.Info(), sn.Write(w)
}

func (e emptyState) SaveCheckpoint(_ context.Context, dir string) (state.SnapshotInfo, error) {
	st, err := state.NewStore(state.Options{})
	if err != nil {
		e.t.Fatal(err)
	}

	c := st.Checkpoint()
	return c.Info(), c.Save(dir)
}

func TestOneSnapshotADayIsAFile(t *testing.T) {
	b := &backups{
		dir:      t.TempDir(),
		interval: time.Hour,
		keep:     2,
		name:     "n1",
		node:     emptyState{t},
		log:      slog.New(slog.DiscardHandler),
		space:    storage.DiskSpace,
		size:     sized(0),
	}

	b.probe = filepath.Join(t.TempDir(), "lock")
	turn := func(want ...string) {
		t.Helper()
		b.runOnce(t.Context())
		var got []string
		for _, f := range b.list() {
			got = append(got, filepath.Ext(f.path))
		}

		if last := b.last.Load(); !slices.Equal(got, want) || last.Error != "" || last.Bytes == 0 {
			t.Fatalf("there are %v, and the status is %+v", got, last)
		}
	}

	turn(backupSuffix)
	turn(backupSuffix, backupSuffix) // no hard link can be made
	if err := os.WriteFile(b.probe, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	turn(backupSuffix, checkpointSuffix)
	turn(backupSuffix, checkpointSuffix, checkpointSuffix)
	turn(backupSuffix, checkpointSuffix, checkpointSuffix)
	yesterday := filepath.Join(b.dir,
		"muster-n1-"+time.Now().UTC().Add(-fileInterval).Format(backupTimeLayout)+backupSuffix)
	if err := os.Rename(b.list()[0].path, yesterday); err != nil {
		t.Fatal(err)
	}

	turn(checkpointSuffix, backupSuffix)
}

// While snapshots are paused the status shows the reason, and the log reports it once.
func TestSnapshotsPauseWhileTheDiskIsNearlyFull(t *testing.T) {
	free := int64(10 << 30)
	log := &bytes.Buffer{}
	b := &backups{
		dir:      filepath.Join(t.TempDir(), "snapshots"),
		interval: time.Hour,
		keep:     5,
		name:     "n1",
		node:     emptyState{t},
		log:      slog.New(slog.NewTextHandler(log, nil)),
		space:    func(string) (int64, int64, error) { return free, 100 << 30, nil },
		size:     sized(100),
	}

	turns := func(want time.Duration, files int) {
		t.Helper()
		if next := b.runOnce(t.Context()); next != want || len(b.list()) != files {
			t.Errorf("the next one comes in %s, and %d are there; the status is %+v", next, len(b.list()), b.last.Load())
		}
	}

	turns(time.Hour, 1)
	first := b.last.Load()
	if first.Error != "" || first.File == "" {
		t.Errorf("the status is %+v", first)
	}

	free = 64<<20 + 10 // not nearly full before the next one is written
	for range 3 {
		turns(time.Minute, 1)
	}

	if last := b.last.Load(); !strings.Contains(last.Error, "make room") || last.File != first.File {
		t.Errorf("the status is %+v", last)
	}

	if n := strings.Count(log.String(), "are paused"); n != 1 {
		t.Errorf("the log says %d times that they are paused:\n%s", n, log)
	}

	free = 10 << 30
	turns(time.Hour, 2)
	if last := b.last.Load(); last.Error != "" || last.File == first.File {
		t.Errorf("the status is %+v", last)
	}
}

// The new snapshot is reported together with the error.
func TestStatusReportsSnapshotsThatCannotBeRemoved(t *testing.T) {
	b := &backups{
		dir:      t.TempDir(),
		interval: time.Hour,
		keep:     1,
		name:     "n1",
		node:     emptyState{t},
		log:      slog.New(slog.DiscardHandler),
		space:    storage.DiskSpace,
		size:     sized(0),
	}

	stuck := filepath.Join(b.dir, "muster-n1-20200101T000000.000Z.backup", "file") // a directory with something in it
	if err := os.MkdirAll(stuck, 0o700); err != nil {
		t.Fatal(err)
	}

	if next := b.runOnce(t.Context()); next != time.Hour {
		t.Errorf("the next one comes in %s", next)
	}

	last := b.last.Load()
	if last == nil || last.File == "" || !strings.Contains(last.Error, "removing old backups") {
		t.Fatalf("the status is %+v", last)
	}

	if _, err := os.Stat(last.File); err != nil {
		t.Error(err)
	}
}

func sized(bytes int64) func() int64 { return func() int64 { return bytes } }

func TestDailyFileLeavesRoomForNewDataAndCheckpointsGoOn(t *testing.T) {
	const size, total = 1 << 30, 100 << 30
	free := storage.Needed(size, total) + size - 1
	b := &backups{
		dir:      t.TempDir(),
		probe:    filepath.Join(t.TempDir(), "lock"),
		interval: time.Hour,
		keep:     5,
		name:     "n1",
		node:     emptyState{t},
		log:      slog.New(slog.DiscardHandler),
		space:    func(string) (int64, int64, error) { return free, total, nil },
		size:     sized(size),
	}

	if err := os.WriteFile(b.probe, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	for range 3 {
		b.runOnce(t.Context())
	}

	all := b.list()
	last := b.last.Load()
	if len(all) != 3 || newestFile(all).path != "" || !strings.Contains(last.Error, "too little for a backup file") {
		t.Errorf("without room for a file there are %v, and the status is %+v", all, last)
	}

	free++
	b.runOnce(t.Context())
	if newestFile(b.list()).path == "" || b.last.Load().Error != "" {
		t.Errorf("with room for a file there are %v, and the status is %+v", b.list(), b.last.Load())
	}

	free = 0
	b.keep = 1
	b.runOnce(t.Context())
	if len(b.list()) != 1 {
		t.Errorf("to keep fewer has no effect on a full disk: %v", b.list())
	}
}

func TestCheckpointsWithDeletedDataAreReplacedWhenTheDiskIsLow(t *testing.T) {
	isLow := false
	b := &backups{
		dir:   t.TempDir(),
		probe: filepath.Join(t.TempDir(), "lock"),
		name:  "n1",
		node:  emptyState{t},
		log:   slog.New(slog.DiscardHandler),
		space: storage.DiskSpace,
		size:  sized(1 << 20),

		isReclaiming: func() bool { return isLow },
		isPaused:     func() bool { return false },
	}

	small, smallErr := b.write(t.Context(), false)
	large, largeErr := b.write(t.Context(), false)
	if err := errors.Join(smallErr, largeErr); err != nil {
		t.Fatal(err)
	}

	err := errors.Join(os.WriteFile(b.probe, nil, 0o600),
		os.WriteFile(filepath.Join(large.File, "deleted.sst"), make([]byte, 2<<20), 0o600))
	if err != nil {
		t.Fatal(err)
	}

	if err := b.reclaim(t.Context()); err != nil || !exists(large.File) {
		t.Fatalf("a checkpoint was deleted although the disk has room: %v", err)
	}

	isLow = true
	if err := errors.Join(b.reclaim(t.Context()), b.reclaim(t.Context())); err != nil {
		t.Fatal(err)
	}

	if exists(large.File) || !exists(small.File) || len(b.list()) != 2 {
		t.Errorf("the small checkpoint and one new checkpoint must remain, but there are %v", b.list())
	}
}
