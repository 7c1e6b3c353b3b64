package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

var someConf = raft.Configuration{Servers: []raft.Server{
	{Suffrage: raft.Voter, ID: "node-0", Address: "10.0.0.1:7000"},
	{Suffrage: raft.Nonvoter, ID: "node-1", Address: "10.0.0.2:7000"},
}}

func snapStore(t *testing.T, dir string) *Snapshots {
	t.Helper()
	s, err := OpenSnapshots(dir)
	if err != nil {
		t.Fatal(err)
	}

	return s
}

// writeState writes a snapshot in small and large parts.
func writeState(t *testing.T, s raft.SnapshotStore, index uint64, data []byte) string {
	t.Helper()
	_, trans := raft.NewInmemTransport("")
	sink, err := s.Create(1, index, 3, someConf, index-1, trans)
	if err != nil {
		t.Fatal(err)
	}

	for n := 1; len(data) > 0; n *= 3 {
		part := data[:min(n, len(data))]
		if _, err := sink.Write(part); err != nil {
			t.Fatal(err)
		}

		data = data[len(part):]
	}

	if err := errors.Join(sink.Close(), sink.Close(), sink.Cancel()); err != nil {
		t.Fatal(err)
	}

	return sink.ID()
}

func readState(s raft.SnapshotStore, id string) (*raft.SnapshotMeta, []byte, error) {
	meta, r, err := s.Open(id)
	if err != nil {
		return nil, nil, err
	}

	data, err := io.ReadAll(r)
	return meta, data, errors.Join(err, r.Close())
}

func stateOf(n int) []byte {
	b := []byte("a state ")
	for i := range n {
		b = append(b, byte(i*i>>3))
	}

	return b
}

func TestSnapshotRoundTrip(t *testing.T) {
	dir := t.TempDir()
	want := stateOf(300 << 10)
	id := writeState(t, snapStore(t, dir), 10, want)
	meta, got, err := readState(snapStore(t, dir), id)
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%d bytes of %d, %v", len(got), len(want), err)
	}

	if meta.Index != 10 || meta.Term != 3 || meta.ConfigurationIndex != 9 ||
		!reflect.DeepEqual(meta.Configuration, someConf) || meta.Size != int64(len(want)) {
		t.Errorf("%+v", meta)
	}

	if err := VerifySnapshot(filepath.Join(dir, "snapshots", id)); err != nil {
		t.Error(err)
	}

	if index, written := snapStore(t, dir).Newest(); index != 10 || time.Since(written) > time.Minute {
		t.Errorf("the newest is of entry %d and %s", index, written)
	}
}

// Unfinished and older snapshots are removed.
func TestTwoSnapshotsAreKept(t *testing.T) {
	dir := t.TempDir()
	s := snapStore(t, dir)
	var ids []string
	for _, index := range []uint64{5, 9, 10, 100} {
		ids = append(ids, writeState(t, s, index, stateOf(10)))
	}

	sink, err := s.Create(1, 200, 3, someConf, 1, nil)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := sink.Write([]byte("half")); err != nil {
		t.Fatal(err)
	}

	given, err := s.Create(1, 201, 3, someConf, 1, nil)
	if err != nil {
		t.Fatal(err)
	}

	if err := errors.Join(given.Cancel(), given.Close()); err != nil {
		t.Fatal(err)
	}

	if list := dirsIn(t, dir); len(list) != 3 {
		t.Errorf("beside one that is being written, there are %v", list)
	}

	list, err := snapStore(t, dir).List()
	if err != nil || len(list) != 2 || list[0].ID != ids[3] || list[1].ID != ids[2] {
		t.Errorf("listed: %v, %v", list, err)
	}

	if list := dirsIn(t, dir); len(list) != 2 {
		t.Errorf("after a start there are %v", list)
	}

	if _, err := s.Create(2, 300, 3, someConf, 1, nil); err == nil {
		t.Error("an unknown version of raft was accepted")
	}
}

func dirsIn(t *testing.T, dir string) (names []string) {
	t.Helper()
	all, err := os.ReadDir(filepath.Join(dir, "snapshots"))
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range all {
		names = append(names, f.Name())
	}

	return names
}

func TestAnyFlippedBitInSnapshotIsDetected(t *testing.T) {
	dir := t.TempDir()
	id := writeState(t, snapStore(t, dir), 7, stateOf(50))
	for _, name := range []string{metaFile, stateFile} {
		path := filepath.Join(dir, "snapshots", id, name)
		good, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		for bit := range len(good) * 8 {
			bad := bytes.Clone(good)
			bad[bit/8] ^= 1 << (bit % 8)
			if err := os.WriteFile(path, bad, 0o600); err != nil {
				t.Fatal(err)
			}

			s, err := OpenSnapshots(dir)
			if err == nil {
				_, _, err = readState(s, id)
			}

			if err == nil {
				t.Errorf("%s: bit %d of byte %d was not found", name, bit%8, bit/8)
			}
		}

		if err := os.WriteFile(path, good, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// The state is truncated or too long.
func TestSnapshotWithWrongLengthIsDamaged(t *testing.T) {
	dir := t.TempDir()
	s := snapStore(t, dir)
	id := writeState(t, s, 7, stateOf(50))
	path := filepath.Join(dir, "snapshots", id, "state.bin")
	for _, size := range []int64{57, 59, 0} {
		if err := os.Truncate(path, size); err != nil {
			t.Fatal(err)
		}

		if _, _, err := readState(s, id); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%d bytes", size)) {
			t.Errorf("of %d bytes: %v", size, err)
		}

		if err := VerifySnapshot(filepath.Dir(path)); err == nil {
			t.Errorf("no error for %d bytes", size)
		}
	}
}

func FuzzSnapshotMeta(f *testing.F) {
	good, err := (&snapshotMeta{
		SnapshotMeta: raft.SnapshotMeta{Version: 1, ID: "3-7-1", Index: 7, Term: 3, Configuration: someConf, Size: 5},
		Sum:          9,
	}).encode()
	if err != nil {
		f.Fatal(err)
	}

	for _, text := range [][]byte{
		good, good[:len(good)-1], append(good[:len(good):len(good)], ' '), appendSum([]byte("{}")), nil,
	} {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		meta, err := decodeMeta(text)
		if err != nil {
			return
		}

		again, err := meta.encode()
		if err != nil {
			t.Fatal(err)
		}

		if back, err := decodeMeta(again); err != nil || !reflect.DeepEqual(back, meta) {
			t.Errorf("%s became %s, %v", text, again, err)
		}
	})
}
