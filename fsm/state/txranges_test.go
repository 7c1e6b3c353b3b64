package state_test

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// tagged is a row in any ranges.
type tagged struct {
	ID   string   `json:"id"`
	Tags []string `json:"tags"`
	N    int      `json:"n"`
}

func (*tagged) Table() string            { return "tagged" }
func (r *tagged) Key() string            { return r.ID }
func (r *tagged) Ranges() []string       { return r.Tags }
func (*tagged) Parent() (string, string) { return "", "" }

// oddNames are keys and ranges. Some are prefixes of others, or sort next to the separator.
func oddNames() []string {
	return []string{"a", "ab", "a\x01", "a/", "abc", "\x01", "\x7f", "é", "\U0010ffff", " "}
}

// checkRanges compares what a reader finds with the expected rows.
func checkRanges(t *testing.T, reader string, r state.Reader, want map[string]tagged) {
	t.Helper()
	for _, rng := range oddNames() {
		var keys []string
		for _, key := range slices.Sorted(maps.Keys(want)) {
			if slices.Contains(want[key].Tags, rng) {
				keys = append(keys, key)
			}
		}

		if got := state.Keys[tagged](r, rng); !slices.Equal(got, keys) {
			t.Fatalf("%s: Keys(%q) = %q, want %q", reader, rng, got, keys)
		}

		first, ok := state.Find[tagged](r, rng)
		if ok != (len(keys) > 0) || (ok && first.ID != keys[0]) {
			t.Fatalf("%s: Find(%q) = %+v, %v; want one of %q", reader, rng, first, ok, keys)
		}

		for i, row := range state.List[tagged](r, rng) {
			if row.ID != keys[i] || row.N != want[row.ID].N {
				t.Fatalf("%s: List(%q)[%d] = %+v, want %+v", reader, rng, i, row, want[keys[i]])
			}
		}
	}
}

// TestReadersOfTransactionSeeRightRanges compares a transaction, its snapshots, and the view after an undo with a map.
func TestReadersOfTransactionSeeRightRanges(t *testing.T) {
	db := statetest.New(t, state.Define[tagged](state.TableOptions[tagged]{}))
	rnd := rand.New(rand.NewPCG(1, 2))
	names := oddNames()
	now := map[string]tagged{}
	name := func() string { return names[rnd.IntN(len(names))] }
	for range 100 {
		var undo []byte
		before := maps.Clone(now)
		if err := db.Inject(func(tx *state.Tx) error {
			var middle state.Reader
			var atMiddle map[string]tagged
			for i := range 10 {
				if i == 5 {
					middle = tx.Snapshot()
					atMiddle = maps.Clone(now)
				}

				row := tagged{ID: name(), N: rnd.IntN(100)}
				if rnd.IntN(3) == 0 {
					state.Delete[tagged](tx, row.ID)
					delete(now, row.ID)
					continue
				}

				for range rnd.IntN(4) {
					row.Tags = append(row.Tags, name())
				}

				if err := state.Put(tx, &row); err != nil {
					return err
				}

				now[row.ID] = row
				checkRanges(t, "transaction", tx, now)
			}

			checkRanges(t, "snapshot", middle, atMiddle)
			undo = earlierRows(tx)
			return nil
		}); err != nil {
			t.Fatal(err)
		}

		checkRanges(t, "view", db.Local(), now)
		checkRanges(t, "overlay", overlayOf(t, db.Local(), undo), before)
	}
}
