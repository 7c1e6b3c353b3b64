package cluster

import (
	"testing"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// A node announces a new address after its row was removed, or after another node got its name.
func TestOnlyMemberUpdatesItsRow(t *testing.T) {
	all, err := tables(nil)
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name    string
		row     *Member // nil for none
		changed bool
	}{
		{"its own row", &Member{Name: "n1", Instance: "a", ClusterAddr: "old"}, true},
		{"another one's row", &Member{Name: "n1", Instance: "b", ClusterAddr: "old"}, false},
		{"no row", nil, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			st := statetest.NewOptions(t, state.Options{Tables: all})
			if c.row != nil {
				if err := st.Update(t.Context(), func(tx *state.Tx) error { return state.Put(tx, c.row) }); err != nil {
					t.Fatal(err)
				}
			}

			if err := st.Update(t.Context(), func(tx *state.Tx) error {
				return updateMember(tx, &Member{Name: "n1", Instance: "a", ClusterAddr: "new"})
			}); err != nil {
				t.Fatal(err)
			}

			m, ok := state.Get[Member](st.Local(), "n1")
			if ok != (c.row != nil) || (ok && (m.ClusterAddr == "new") != c.changed) {
				t.Errorf("the row is %+v", m)
			}
		})
	}
}
