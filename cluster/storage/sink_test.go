package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// startCheckpoint returns a sink whose checkpoint is complete.
func startCheckpoint(t *testing.T, s *Snapshots, index uint64) raft.SnapshotSink {
	t.Helper()
	k, err := s.Create(1, index, 3, someConf, 1, nil)
	if err != nil {
		t.Fatal(err)
	}

	dir := k.(*sink).CheckpointDir()
	if err := errors.Join(os.Mkdir(dir, 0o700),
		os.WriteFile(filepath.Join(dir, "rows"), []byte("12345"), 0o600)); err != nil {
		t.Fatal(err)
	}

	return k
}

func writeCheckpoint(t *testing.T, s *Snapshots, index uint64) string {
	t.Helper()
	k := startCheckpoint(t, s, index)
	if err := k.Close(); err != nil {
		t.Fatal(err)
	}

	return k.ID()
}

func TestCheckpointStaysWhileItIsOpen(t *testing.T) {
	dir := t.TempDir()
	s := snapStore(t, dir)
	first := writeCheckpoint(t, s, 1)
	_, r, err := s.Open(first)
	if err != nil {
		t.Fatal(err)
	}

	writeCheckpoint(t, s, 2)
	third := writeCheckpoint(t, s, 3)
	if size, err := DirBytes(r.(*checkpoint).CheckpointDir()); err != nil || size != 5 || s.NewestBytes() != 5 {
		t.Errorf("the open checkpoint has %d bytes, the newest %d: %v", size, s.NewestBytes(), err)
	}

	if err := r.Close(); err != nil {
		t.Fatal(err)
	}

	fourth := writeCheckpoint(t, s, 4)
	if got := dirsIn(t, dir); !slices.Equal(got, []string{third, fourth}) {
		t.Errorf("there are %v", got)
	}
}

func TestCheckpointReplacesStreamOfSameEntry(t *testing.T) {
	dir := t.TempDir()
	s := snapStore(t, dir)
	writeCheckpoint(t, s, 1)
	writeState(t, s, 7, stateOf(10))
	if !s.NewestIsStream() {
		t.Error("the stream is not the newest")
	}

	id := writeCheckpoint(t, s, 7)
	if got := dirsIn(t, dir); !slices.Equal(got, []string{id}) || snapStore(t, dir).NewestIsStream() {
		t.Errorf("there are %v", got)
	}
}

func TestCheckpointThatWasOvertakenIsDiscarded(t *testing.T) {
	dir := t.TempDir()
	s := snapStore(t, dir)
	k := startCheckpoint(t, s, 5)
	id := writeState(t, s, 9, stateOf(10))
	if err := k.Close(); err == nil {
		t.Error("raft would take it for its last snapshot")
	}

	if index, _ := s.Newest(); index != 9 || !slices.Equal(dirsIn(t, dir), []string{id}) {
		t.Errorf("the newest is of entry %d, and there are %v", index, dirsIn(t, dir))
	}
}

func TestSnapshotsOfOneEntryAndMomentHaveTheirOwnDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock stands still
		s := snapStore(t, t.TempDir())
		writeState(t, s, 7, stateOf(10))
		k := startCheckpoint(t, s, 7)
		id := writeState(t, s, 7, stateOf(20))
		if err := k.Close(); err == nil || k.ID() == id {
			t.Errorf("the checkpoint %s was written beside the later stream %s: %v", k.ID(), id, err)
		}

		if _, got, err := readState(s, id); err != nil || !slices.Equal(got, stateOf(20)) {
			t.Errorf("the stream has %d bytes: %v", len(got), err)
		}
	})
}

func TestOlderSnapshotIsListedOnlyIfTheLogContinuesIt(t *testing.T) {
	s, _ := open(t, t.TempDir(), WAL)
	for i := range uint64(8) {
		if err := s.StoreLog(&raft.Log{Index: i + 1, Term: 3}); err != nil {
			t.Fatal(err)
		}
	}

	writeCheckpoint(t, s.Snapshots, 3)
	writeCheckpoint(t, s.Snapshots, 8)
	if list, err := s.Snapshots.List(); err != nil || len(list) != 2 {
		t.Errorf("%d are listed: %v", len(list), err)
	}

	writeState(t, s.Snapshots, 20, stateOf(10))
	if list, err := s.Snapshots.List(); err != nil || len(list) != 1 || list[0].Index != 20 {
		t.Errorf("%d are listed after one was received: %v", len(list), err)
	}
}
