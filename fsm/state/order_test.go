package state_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/poll"
)

func waitForDisk(t *testing.T, db *statetest.DB) {
	poll.Until(t, "the rows to be on disk", func() bool { return db.Store().DiskBytes() > 0 })
}

func TestInOrderMergesMemoryAndDisk(t *testing.T) {
	db := statetest.NewOptions(t, diskOptions(t, 8<<10))
	put := func(text string, orgs ...string) {
		update(t, db, func(tx *state.Tx) error {
			for _, org := range orgs {
				must(t, state.Put(tx, &job{ID: "of " + org, Org: org, Done: true, Text: text}))
			}

			return nil
		})
	}

	put(strings.Repeat("x", 4<<10), "a1", "a3", "a5", "a7", "b1")
	waitForDisk(t, db)
	put("", "a2", "a6")
	update(t, db, func(tx *state.Tx) error {
		state.Delete[job](tx, "of a5")
		return nil
	})

	for after, want := range map[string]string{
		"":  "[a1 a2 a3 a6 a7]",
		"2": "[a3 a6 a7]",
		"3": "[a6 a7]",
		"4": "[a6 a7]",
		"7": "[]",
	} {
		var got []string
		for j := range state.InOrder[job](db.Local(), "all", "org/a", after) {
			got = append(got, j.Org)
		}

		if fmt.Sprint(got) != want {
			t.Errorf("after %q: got %v, want %s", after, got, want)
		}
	}
}
