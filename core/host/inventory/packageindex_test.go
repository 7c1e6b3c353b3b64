package inventory

import (
	"bytes"
	"slices"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// withPackages returns a new state whose hosts a and b have reported these lists.
func withPackages(t *testing.T, a, b string) *state.View {
	f := newFixture(t)
	f.must(f.Update(t.Context(), func(tx *state.Tx) error {
		for id, list := range map[string]string{"a": a, "b": b} {
			host, _ := state.Get[model.HostRow](tx, id)
			f.must(Put(tx, host, model.DocumentPackages, []byte(list)))
		}

		return nil
	}))

	return f.Local()
}

func TestPackageIndexRestoresOnlyUnchangedLists(t *testing.T) {
	const unchanged = `{"zlib": "1.2", "kernel": "5.1 5.2"}`
	before := withPackages(t, unchanged, `{"zlib": "1.2"}`)
	DecodePackages(before, "a")
	DecodePackages(before, "b")
	var file bytes.Buffer
	if err := NewPackageIndex(before).Write(&file); err != nil {
		t.Fatal(err)
	}

	after := withPackages(t, unchanged, `{"zlib": "1.3"}`)
	if err := LoadPackageIndex(&file, after); err != nil {
		t.Fatal(err)
	}

	if n := len(NewPackageIndex(after).Lists); n != 1 {
		t.Errorf("%d lists are decoded, want only the unchanged one", n)
	}

	if got := PackagesOf(after, "a"); !slices.Equal(got, PackagesOf(before, "a")) {
		t.Errorf("a has %v", got)
	}

	if got := PackagesOf(after, "b").Versions("zlib"); !slices.Equal(got, []string{"1.3"}) {
		t.Errorf("b has zlib %v, want 1.3", got)
	}
}

func FuzzLoadPackageIndex(f *testing.F) {
	for _, position := range []uint32{0, 1} {
		var file bytes.Buffer
		index := PackageIndex{Packages: [][2]string{{"zlib", "1"}}, Lists: map[string][]uint32{"d": {position}}}
		if err := index.Write(&file); err != nil {
			f.Fatal(err)
		}

		f.Add(file.Bytes())
	}

	view := statetest.New(f, table[model.OrganizationRow]()).Local()
	f.Fuzz(func(_ *testing.T, file []byte) { _ = LoadPackageIndex(bytes.NewReader(file), view) })
}
