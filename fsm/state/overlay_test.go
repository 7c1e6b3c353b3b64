package state_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

func organizationTable() state.TableDef {
	return state.Define(state.TableOptions[model.OrganizationRow]{})
}

func organizationsOf(r state.Reader) string {
	var names []string
	for _, o := range state.List[model.OrganizationRow](r, model.AllOrganizations) {
		names = append(names, o.Name+" ")
	}

	slices.Sort(names)
	return strings.Join(names, "")
}

// TestOverlayShowsEarlierRowsOverLaterState checks that changes of later transactions are kept.
func TestOverlayShowsEarlierRowsOverLaterState(t *testing.T) {
	db := statetest.New(t, organizationTable())
	put := func(tx *state.Tx, id, name string) error {
		return state.Put(tx, &model.OrganizationRow{ID: id, Name: name})
	}
	run := func(f func(tx *state.Tx) error) {
		t.Helper()
		if err := db.Inject(f); err != nil {
			t.Fatal(err)
		}
	}

	run(func(tx *state.Tx) error {
		if err := put(tx, "1", "one"); err != nil {
			return err
		}

		return put(tx, "2", "two")
	})

	var undo []byte
	run(func(tx *state.Tx) error {
		state.Delete[model.OrganizationRow](tx, "1")
		if err := put(tx, "2", "zwei"); err != nil {
			return err
		}

		if err := put(tx, "3", "three"); err != nil {
			return err
		}

		undo = earlierRows(tx)
		return nil
	})

	run(func(tx *state.Tx) error { return put(tx, "4", "four") })
	past := overlayOf(t, db.Local(), undo)

	if got := organizationsOf(past); got != "four one two " {
		t.Errorf("the past is %q", got)
	}

	if got := organizationsOf(db.Local()); got != "four three zwei " {
		t.Errorf("the present is %q", got)
	}

	table := (*model.OrganizationRow)(nil).Table()
	for n := range 4 {
		want := []string{"1", "2", "4"}[:n]
		if got := state.FirstKeys(past, table, model.AllOrganizations, n); !slices.Equal(got, want) {
			t.Errorf("the first %d keys of the past are %v, want %v", n, got, want)
		}
	}

	if o, ok := state.Find[model.OrganizationRow](past, model.OrganizationNamed("zwei")); ok {
		t.Errorf("the new name is in the past: %v", o)
	}
}

func FuzzRowSet(f *testing.F) {
	f.Add([]byte{1, 0})
	f.Add([]byte("\x01\x01\x05table\x03key\x01\x01\x01r\x02{}"))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		var set, again state.RowSet
		if set.UnmarshalBinary(encoded) != nil {
			return
		}

		if err := again.UnmarshalBinary(set.Encode()); err != nil || !bytes.Equal(again.Encode(), set.Encode()) {
			t.Errorf("the set does not survive encoding: %v", err)
		}
	})
}

// earlierRows encodes the rows that a transaction has written, as they were before it.
func earlierRows(tx *state.Tx) []byte {
	var rows state.RowSet
	rows.Capture(tx.Before(), state.WrittenSince(tx, tx.Before(), func(table string) bool { return table[0] != '_' })...)
	return rows.Encode()
}

func overlayOf(t *testing.T, base state.Reader, encoded []byte) state.Reader {
	t.Helper()
	var rows state.RowSet
	if err := rows.UnmarshalBinary(encoded); err != nil {
		t.Fatal(err)
	}

	return state.Overlay(base, nil, &rows)
}

func TestAtomicDiscardsOnlyTheWritesThatFailed(t *testing.T) {
	db := statetest.New(t, organizationTable())
	err := db.Inject(func(tx *state.Tx) error {
		put := func(id, name string) error { return state.Put(tx, &model.OrganizationRow{ID: id, Name: name}) }
		kept := tx.Atomic(func() error { return put("1", "one") })
		failed := tx.Atomic(func() error { return errors.Join(put("1", "uno"), put("2", "two"), errors.ErrUnsupported) })
		if got := organizationsOf(tx); got != "one " || !errors.Is(failed, errors.ErrUnsupported) {
			t.Errorf("after the failure: %q, %v", got, failed)
		}

		return errors.Join(kept, put("3", "three"))
	})

	if got := organizationsOf(db.Local()); err != nil || got != "one three " {
		t.Errorf("committed: %q, %v", got, err)
	}
}
