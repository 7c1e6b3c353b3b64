package state

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// TestHistoryMatchesModel compares the change history and copies of it with maps that forget nothing. Only changes up
// to the floor may be forgotten.
func TestHistoryMatchesModel(t *testing.T) {
	r := rand.New(rand.NewPCG(8, 9))
	m := newHistory(20*maxGenerations, 0)
	full := map[changeKey]uint64{}
	applied := map[ID]uint64{}
	var copied *history
	var copiedAt uint64
	for index := uint64(1); index < 3000; index++ {
		for range r.IntN(4) {
			k := changeKey(r.IntN(500))
			full[k] = index
			m.newest().changes[k] = index
		}

		id := ID{byte(index), byte(index >> 8)}
		applied[id] = index
		m.newest().applied[id] = Version{Index: index}
		m.endEntry(index)
		if r.IntN(50) == 0 {
			copied = m.clone()
			copiedAt = index
		}

		for k, last := range full {
			if r.IntN(10) > 0 {
				continue
			}

			base := max(m.floor(), index-min(uint64(r.IntN(2000)), index))
			if m.changedAfter(k, base) != (last > base) {
				t.Fatalf("index %d: mark %d changed at %d, but after(%d) says otherwise", index, k, last, base)
			}

			if copied != nil && copied.changedAfter(k, copiedAt) {
				t.Fatalf("index %d: a copy of index %d has changed", index, copiedAt)
			}
		}

		for id, at := range applied {
			if r.IntN(50) > 0 {
				continue
			}

			if _, ok := m.appliedAt(id, at-1); ok != (at > m.floor()) {
				t.Fatalf("index %d: the commit of index %d is remembered: %v, with the floor %d", index, at, ok, m.floor())
			}
		}
	}

	if m.floor() == 0 || len(m.generations) != maxGenerations {
		t.Errorf("floor %d, %d generations", m.floor(), len(m.generations))
	}
}

// TestChangeKeysNeverChange checks the hash function, which must be the same in all versions.
func TestChangeKeysNeverChange(t *testing.T) {
	for _, c := range []struct {
		kind        byte
		table, name string
		want        changeKey
	}{
		{changeRow, "hosts", "1", 0xac8c144a9b506265},
		{changeContent, "items", "env/e", 0x5e007e6b1d242417},
	} {
		if got := changeKeyOf(c.kind, c.table, c.name); got != c.want {
			t.Errorf("mark of %c %s %s is %#x, want %#x", c.kind, c.table, c.name, uint64(got), uint64(c.want))
		}
	}

	if changeKeyOf(changeRow, "ab", "c") == changeKeyOf(changeRow, "a", "bc") {
		t.Error("the names run together")
	}
}

func FuzzDecodeHead(f *testing.F) {
	f.Add(contentHead{size: 5, chunks: 1, nonce: "n"}.encode())
	f.Add(contentHead{size: 2, nonce: "n", digest: Digest([]byte("ab")), packed: "\x00ab"}.encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		h, err := decodeHead(data)
		if err != nil {
			return
		}

		again, err := decodeHead(h.encode())
		if err != nil || again != h {
			t.Errorf("%+v became %+v, %v", h, again, err)
		}
	})
}

func FuzzDecodeRecord(f *testing.F) {
	f.Add((&record{
		table:   "t",
		key:     "k",
		ranges:  []string{"a", "b"},
		value:   []byte("{}"),
		version: Version{1, 2},
	}).encode(nil))

	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := decodeRecord(data)
		if err != nil {
			return
		}

		again, err := decodeRecord(r.encode(nil))
		if err != nil || again.key != r.key || again.version != r.version || string(again.value) != string(r.value) {
			t.Errorf("%+v became %+v, %v", r, again, err)
		}
	})
}

func FuzzDecodeSchema(f *testing.F) {
	f.Add(encodeSchema(2, "1.0"))
	f.Add(append(encodeSchema(300, ""), "what comes later"...))
	f.Fuzz(func(t *testing.T, data []byte) {
		schema, version, err := decodeSchema(data)
		if err != nil {
			return
		}

		again, text, err := decodeSchema(encodeSchema(schema, version))
		if err != nil || again != schema || text != version || schema < 1 {
			t.Errorf("schema %d of %q became %d of %q, %v", schema, version, again, text, err)
		}
	})
}

func FuzzReadEvents(f *testing.F) {
	e := Event{Version: Version{5, 6}, Org: "o", Kind: "k.created", Object: "x", Actor: "a"}
	later := e
	later.Version.Pos++
	f.Add(e.encode(nil))
	f.Add(later.encode(e.encode(nil)))
	f.Add(e.encode(later.encode(nil)))
	f.Fuzz(func(t *testing.T, data []byte) {
		l := &loader{ring: ring{limit: 1 << 20}}
		if l.events(&decoder{s: string(data)}) != nil {
			return
		}

		var again []byte
		for i := range l.ring.list {
			again = l.ring.list[i].encode(again)
		}

		copied := &loader{ring: ring{limit: 1 << 20}}
		if err := copied.events(&decoder{s: string(again)}); err != nil || len(copied.ring.list) != len(l.ring.list) ||
			copied.ring.bytes != l.ring.bytes {
			t.Errorf("%d events in %d bytes became %d in %d, %v",
				len(l.ring.list), l.ring.bytes, len(copied.ring.list), copied.ring.bytes, err)
		}
	})
}

// TestEncodedSize compares EncodedSize with the real size.
func TestEncodedSize(t *testing.T) {
	c := &Commit{Base: 1 << 40, Epoch: 3, Term: 9, Schema: Schema, Actor: "somebody"}
	for i := range 40 {
		name := fmt.Sprintf("row-%d", i)
		c.Reads = append(c.Reads, Read{Kind: ReadMembers, Table: "table", Name: name})
		c.Writes = append(c.Writes, Write{
			Table:  "table",
			Key:    name,
			Ranges: []string{"a", "b", "c"},
			Value:  make([]byte, 100*i),
		})

		c.Events = append(c.Events, WriteEvent{Write: i, Org: "org", Object: name})
		got := len(c.Encode(nil))
		guess := c.EncodedSize()
		if got > guess || guess > got+120+40*len(c.Writes) {
			t.Errorf("%d writes: %d bytes, and %d were expected", len(c.Writes), got, guess)
		}
	}
}
