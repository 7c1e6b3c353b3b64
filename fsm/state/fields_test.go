package state_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

type gates struct {
	Batch   int      `json:"batch,omitempty"`
	Windows []string `json:"windows,omitempty" since:"2"`
}

// gatedEnv has a field of schema 2 in each kind of container.
type gatedEnv struct {
	env
	gates
	Pointer *gates           `json:"pointer"`
	List    []gates          `json:"list"`
	Map     map[string]gates `json:"map"`
	Any     any              `json:"any"`
}

func (*gatedEnv) Table() string { return "envs" }

func TestNewFieldIsRefusedUntilTheSchemaIsRaised(t *testing.T) {
	tables, err := state.NewTables(state.Define(state.TableOptions[gatedEnv]{}))
	if err != nil {
		t.Fatal(err)
	}

	db := statetest.NewOptions(t, state.Options{Tables: tables, MaxSchema: 2})
	putEverywhere := func(g gates, isRefused bool) {
		t.Helper()
		for _, row := range []gatedEnv{
			{gates: g}, {Pointer: &g}, {List: []gates{{}, g, {}}}, {Map: map[string]gates{"a": g, "b": {}}}, {Any: &g},
		} {
			row.ID = "e"
			err := db.Update(t.Context(), func(tx *state.Tx) error { return state.Put(tx, &row) })
			namesField := model.CodeOf(err) == model.Conflict && strings.HasPrefix(err.Error(), "windows is not available")
			if (isRefused && !namesField) || (!isRefused && err != nil) {
				t.Errorf("%+v: %v", row, err)
			}
		}
	}

	putEverywhere(gates{Batch: 1}, false)
	putEverywhere(gates{Windows: []string{"Sun"}}, true)
	update(t, db, func(tx *state.Tx) error { return state.RaiseSchema(tx, 2) })
	putEverywhere(gates{Windows: []string{"Sun"}}, false)
}
