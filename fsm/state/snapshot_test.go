package state_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// fillBlocks fills a state whose snapshot has many blocks, and rows that are longer than one.
func fillBlocks(t *testing.T, db *statetest.DB) {
	t.Helper()
	r := rand.New(rand.NewPCG(1, 2))
	for i, size := range []int{
		0, 1, 100, 64 << 10, 128 << 10, 129 << 10, 200 << 10, 5, 180 << 10, 90 << 10, 90 << 10, 200 << 10,
	} {
		text := make([]byte, size)
		for n := range text {
			text[n] = 'a' + byte(r.UintN(26))
		}

		put(t, db, &item{ID: fmt.Sprint(i), Env: "e", Name: fmt.Sprint(i), Log: []string{string(text)}})
	}
}

func TestRestoreFromSlowReaders(t *testing.T) {
	db := newDB(t)
	fillBlocks(t, db)
	data := snapshotOf(t, db).Bytes()
	for name, r := range map[string]io.Reader{
		"at once":       bytes.NewReader(data),
		"byte by byte":  iotest.OneByteReader(bytes.NewReader(data)),
		"end with data": iotest.DataErrReader(bytes.NewReader(data)),
	} {
		st, err := state.NewStore(state.Options{Tables: tables(t)})
		if err != nil {
			t.Fatal(err)
		}

		if err := st.Restore(r); err != nil || statetest.Digest(t, st) != statetest.Digest(t, db.Store()) {
			t.Errorf("%s: the restored state differs: %v", name, err)
		}
	}

	c, err := state.Inspect(bytes.NewReader(data), nil)
	if err != nil || c.Tables["items"].Rows != 12 || int(c.Bytes) != len(data) {
		t.Errorf("%+v, %v", c, err)
	}
}

// blocksOf splits a snapshot into its S2 chunks: a type, a length of 3 bytes, and the data.
func blocksOf(snapshot []byte) (out [][]byte) {
	for rest := snapshot[8:]; len(rest) > 0; {
		n := 4 + int(rest[1]) + int(rest[2])<<8 + int(rest[3])<<16
		out = append(out, rest[:n])
		rest = rest[n:]
	}

	return out
}

func TestDamagedSnapshotIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // fails if a goroutine is left
		db := newDB(t)
		fillBlocks(t, db)
		good := snapshotOf(t, db).Bytes()
		blocks := blocksOf(good)
		if len(blocks) < 50 {
			t.Fatalf("%d blocks only", len(blocks))
		}

		join := func(parts ...[]byte) []byte { return append([]byte("musterS1"), bytes.Join(parts, nil)...) }
		without := func(i int) [][]byte { return slices.Delete(slices.Clone(blocks), i, i+1) }
		swapped := slices.Clone(blocks)
		swapped[10], swapped[11] = swapped[11], swapped[10]
		for name, data := range map[string][]byte{
			"nothing":            {},
			"the magic only":     join(),
			"cut in a head":      join(blocks[0], blocks[1][:2]),
			"cut in a block":     join(blocks[0], blocks[1][:100]),
			"no end":             join(without(len(blocks) - 1)...),
			"a block twice":      join(slices.Insert(slices.Clone(blocks), 10, blocks[10])...),
			"a block missing":    join(without(10)...),
			"two the wrong way":  join(swapped...),
			"more than the end":  append(bytes.Clone(good), blocks[5]...),
			"one byte more":      append(bytes.Clone(good), 0),
			"of an unknown form": append([]byte("musterS2"), good[8:]...),
		} {
			if _, err := state.Inspect(bytes.NewReader(data), nil); !errors.Is(err, state.ErrDecode) {
				t.Errorf("%s: inspect: %v", name, err)
			}

			st, err := state.NewStore(state.Options{})
			if err != nil {
				t.Fatal(err)
			}

			if err := st.Restore(bytes.NewReader(data)); !errors.Is(err, state.ErrDecode) || st.AppliedIndex() != 0 {
				t.Errorf("%s: restore: %v, index %d", name, err, st.AppliedIndex())
			}
		}

		for _, n := range []int{0, 4, 10, 1000, len(good) / 2, len(good) - 10} {
			_, err := state.Inspect(io.MultiReader(bytes.NewReader(good[:n]), iotest.ErrReader(errors.New("the disk failed"))),
				nil)
			if err == nil || !strings.Contains(err.Error(), "the disk failed") {
				t.Errorf("a disk that fails after %d bytes: %v", n, err)
			}
		}
	})
}

// TestFlippedBitInSnapshotIsRefused flips each bit, including those that do not change the decompressed data.
func TestFlippedBitInSnapshotIsRefused(t *testing.T) {
	db := newDB(t)
	put(t, db, &item{ID: "1", Env: "e", Name: strings.Repeat("name", 100)})
	good := snapshotOf(t, db).Bytes()
	for i := range len(good) * 8 {
		data := bytes.Clone(good)
		data[i/8] ^= 1 << (i % 8)
		if _, err := state.Inspect(bytes.NewReader(data), nil); !errors.Is(err, state.ErrDecode) {
			t.Errorf("bit %d of byte %d of %d: %v", i%8, i/8, len(good), err)
		}
	}
}

// failing is a writer that fails after some bytes.
type failing struct{ left int }

var errFull = errors.New("the disk is full")

func (f *failing) Write(p []byte) (int, error) {
	f.left -= len(p)
	if f.left < 0 {
		return 0, errFull
	}

	return len(p), nil
}

func TestSnapshotReportsFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newDB(t)
		fillBlocks(t, db)
		size := snapshotOf(t, db).Len()
		for _, at := range []int{0, 7, 8, 1000, size / 2, size - 500} {
			sn := db.Store().Snapshot()
			if err := sn.Write(&failing{left: at}); !errors.Is(err, errFull) {
				t.Errorf("full after %d of %d bytes: %v", at, size, err)
			}
		}
	})
}
