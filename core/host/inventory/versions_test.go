package inventory

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// facterValue returns 12 KB of JSON that hardly compresses. One of its values depends on n, and all depend on the seed.
func facterValue(seed, n int) string {
	values := map[string]any{"uptime": n}
	for i := range 250 {
		values[fmt.Sprint("key", i)] = state.Digest(fmt.Append(nil, seed, " ", i))[:36]
	}

	text, _ := json.Marshal(values)
	return string(text)
}

func (f *fixture) rowsOf(table string) (n int) {
	f.must(state.Rows(f.Local(), func(r state.RawRow) error {
		if r.Table == table {
			n++
		}

		return nil
	}))

	return n
}

func TestOldVersionsAreSmallDifferencesThatSurviveTheirBase(t *testing.T) {
	f := newFixture(t)
	f.keep.Versions = 10
	value := func(version int) string { return facterValue(version/20, version) }
	for version := 1; version <= 25; version++ {
		f.ask("x", value(version))
	}

	for range 2 {
		f.now = f.now.Add(time.Minute)
		_, err := state.CollectContents(t.Context(), f, f.Local(), time.Second)
		f.must(err)
	}

	d, _ := Get(f.Local(), "a", "x")
	kept := slices.Collect(Versions(f.Local(), "a", "x"))
	whole := 0
	for _, v := range kept {
		content, err := Content(f.Local(), "a", "x", v.Version)
		if string(content) != value(v.Version) || err != nil || v.Digest != state.Digest(content) {
			t.Errorf("version %d has the digest %s and the value %.40s, %v", v.Version, v.Digest, content, err)
		}

		if state.HasContent(f.Local(), "o", v.Digest) {
			whole++
		} else if row, _ := state.Get[model.DocumentVersionRow](f.Local(),
			model.DocumentVersionKey(d.History, v.Version)); len(row.Delta) > 100 {
			t.Errorf("the difference of version %d has %d bytes", v.Version, len(row.Delta))
		}
	}

	if len(kept) != 10 || f.rowsOf("documentversion") != 9 || whole != 2 { // the latest, and the first of the other seed
		t.Errorf("%d versions are kept in %d rows, %d of them whole", len(kept), f.rowsOf("documentversion"), whole)
	}

	if state.HasContent(f.Local(), "o", state.Digest([]byte(value(1)))) {
		t.Error("the first version is kept, although no difference needs it")
	}

	if cost := f.Measure(func() {
		f.must(CleanVersions(t.Context(), f, f.Local(), f.keep))
	}); cost.Reads["documentversion"]+cost.Commits != 0 {
		t.Errorf("cleaning without old versions: %+v", cost)
	}
}

func TestVersionsOfDeletedDocumentAreHiddenAndThenDeleted(t *testing.T) {
	f := newFixture(t)
	f.keep.Versions = 1000
	h, _ := state.Get[model.HostRow](f.Local(), "a")
	put := func(values ...int) {
		f.must(f.Update(t.Context(), func(tx *state.Tx) error {
			for _, value := range values {
				d, _ := editDocument(tx, "o", "a", "x")
				f.must(addVersion(tx, d, "json", fmt.Append(nil, value), f.keep))
				f.must(state.Put(tx, d))
			}

			return nil
		}))
	}

	for i := range versionsPerCommit/4 + 2 {
		put(4*i, 4*i+1, 4*i+2, 4*i+3)
	}

	f.must(f.Update(t.Context(), func(tx *state.Tx) error { return Delete(tx, h, "x") }))
	put(-1, -2)
	for range 2 {
		if first, err := Content(f.Local(), "a", "x", 1); string(first) != "-1" || err != nil ||
			len(slices.Collect(Versions(f.Local(), "a", "x"))) != 2 {
			t.Errorf("the new document begins with %s, %v", first, err)
		}

		f.must(CleanVersions(t.Context(), f, f.Local(), f.keep))
	}

	versions := f.rowsOf("documentversion")
	histories := f.rowsOf("documenthistory")
	if versions != 1 || histories != 1 {
		t.Errorf("%d earlier versions and %d histories are left", versions, histories)
	}
}

func FuzzDelta(f *testing.F) {
	f.Add([]byte(facterValue(1, 1)), []byte(facterValue(1, 2)))
	f.Add([]byte("1"), []byte("2"))
	f.Add([]byte{}, []byte("2"))
	f.Fuzz(func(t *testing.T, base, value []byte) {
		_, _ = applyDelta(base, value)
		delta, err := makeDelta(base, value)
		if err != nil {
			t.Fatal(err)
		}

		if got, err := applyDelta(base, delta); !bytes.Equal(got, value) || err != nil {
			t.Errorf("got %q, %v", got, err)
		}
	})
}
