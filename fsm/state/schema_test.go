package state_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// next is a schema that only some stores in these tests know.
const next = state.Schema + 1

// nextDB returns a database whose schema version 7.8.9 has raised to next.
func nextDB(t *testing.T) *statetest.DB {
	t.Helper()
	db := statetest.NewOptions(t, state.Options{Tables: tables(t), MaxSchema: next, Version: "7.8.9"})
	update(t, db, func(tx *state.Tx) error { return state.RaiseSchema(tx, next) })
	return db
}

func TestTablesAreChecked(t *testing.T) {
	d := state.Define[env](state.TableOptions[env]{})
	for want, defs := range map[string][]state.TableDef{
		"defined twice": {d, d},
		"Define":        {{}},
		"underscore":    {state.Define[reserved](state.TableOptions[reserved]{})},
	} {
		if _, err := state.NewTables(defs...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("tables %v: error %v, want one that says %q", defs, err, want)
		}
	}

	all := statetest.Tables(t, d, state.Define[item](state.TableOptions[item]{Secret: true}))
	if names := all.Names(); len(names) != 2 || names[0] != "envs" || all.Secret("envs") || !all.Secret("items") ||
		!all.Secret("unheard") || !all.Secret("_chunks") || all.Secret("_schema") {
		t.Errorf("tables %v", names)
	}
}

type reserved struct{ env }

func (*reserved) Table() string { return "_mine" }

func TestPutValidatesRows(t *testing.T) {
	bad := model.Errorf(model.Invalid, "no note")
	db := statetest.New(t, state.Define[env](state.TableOptions[env]{Validate: func(e *env) error {
		if e.Note == "" {
			return bad
		}

		return nil
	}}))

	if err := db.Update(t.Context(), func(tx *state.Tx) error {
		return state.Put(tx, &env{ID: "e"})
	}); !errors.Is(err, bad) {
		t.Errorf("a row that is not valid: %v", err)
	}

	for _, fn := range []func(tx *state.Tx) error{
		func(tx *state.Tx) error { return state.Put(tx, &item{ID: "1"}) },
		func(tx *state.Tx) error { return state.Put(tx, &envAhead{env: env{ID: "e", Note: "n"}}) },
	} {
		if err := db.Update(t.Context(), fn); model.CodeOf(err) != model.Internal {
			t.Errorf("a row that is not registered: %v", err)
		}
	}

	if n := len(state.Keys[env](db.Local(), "all")); n != 0 {
		t.Errorf("%d refused rows are there", n)
	}

	update(t, db, func(tx *state.Tx) error { return state.Put(tx, &env{ID: "e", Note: "n"}) })
}

func TestCommitsHaveClusterSchema(t *testing.T) {
	db := newDB(t)
	raised := nextDB(t)
	if got := state.SchemaOf(db.Local()); got != 1 {
		t.Errorf("schema %d before it was raised", got)
	}

	if got := state.SchemaOf(raised.Local()); got != next || state.SchemaVersion(raised.Local()) != "7.8.9" {
		t.Errorf("raised to %d by %q", got, state.SchemaVersion(raised.Local()))
	}

	for want, d := range map[uint32]*statetest.DB{1: db, next: raised} {
		put(t, d, &item{ID: "1", Env: "e", Name: "n"})
		if c := attempt(t, d, changesTo("1", 7)); c.Schema != want {
			t.Errorf("a commit of schema %d, want %d", c.Schema, want)
		}
	}

	err := db.Update(t.Context(), func(tx *state.Tx) error { return state.RaiseSchema(tx, next) })
	if model.CodeOf(err) != model.Invalid {
		t.Errorf("a node raised a schema that it does not know: %v", err)
	}
}

// TestRaiseSchemaConflictsWithNewMember adds a row to a range that the transaction read before it raised the schema.
func TestRaiseSchemaConflictsWithNewMember(t *testing.T) {
	db, err := state.NewStore(state.Options{Tables: tables(t), MaxSchema: next})
	if err != nil {
		t.Fatal(err)
	}

	old := newDB(t)
	put(t, old, &item{ID: "1", Env: "e", Name: "n"})
	if err := db.Restore(snapshotOf(t, old)); err != nil {
		t.Fatal(err)
	}

	raise := func(tx *state.Tx) error {
		state.List[item](tx, "env/e")
		return state.RaiseSchema(tx, next)
	}

	c := attemptAt(t, db, raise)
	if c.Schema != 1 {
		t.Errorf("the raise itself is of schema %d: older members could not read it", c.Schema)
	}

	b := db.Batch()
	b.Entry(db.AppliedIndex()+1, 0)
	for _, want := range []struct {
		c *state.Commit
		o state.Outcome
	}{
		{attemptAt(t, db, func(tx *state.Tx) error {
			return state.Put(tx, &item{ID: "2", Env: "e", Name: "m"})
		}), state.Applied},
		{c, state.Conflict},
		{attemptAt(t, db, func(tx *state.Tx) error { return state.RaiseSchema(tx, next) }), state.Applied},
		{attemptAt(t, db, raise), state.Conflict},
	} {
		if res, err := b.Commit(want.c); err != nil || res.Outcome != want.o {
			t.Errorf("outcome %v, %v; want %s", res, err, want.o)
		}
	}

	b.Publish()
	if got := state.SchemaOf(db.View()); got != next {
		t.Errorf("schema %d", got)
	}

	// Commits that lower the schema or are ahead of it are refused.
	high := attempt(t, old, changesTo("1", 3))
	high.Schema = next
	if res := propose(t, old, high); res.Outcome != state.Malformed {
		t.Errorf("a commit ahead of the schema: %s", res.Outcome)
	}

	for _, value := range [][]byte{{1, 0}, {}, {0, 0}, {9, 5, 'x'}} {
		low := attemptAt(t, db, func(tx *state.Tx) error { return state.Put(tx, &env{ID: "z"}) })
		low.Writes = []state.Write{{Table: "_schema", Key: "schema", Value: value}}
		b := db.Batch()
		b.Entry(db.AppliedIndex()+1, 0)
		if res, err := b.Commit(low); err != nil || res.Outcome != state.Malformed {
			t.Errorf("the schema's row %v: %v, %v", value, res, err)
		}

		b.Publish()
	}
}

func TestUnknownSchemaReportsNeededVersion(t *testing.T) {
	old := newDB(t)
	raised := nextDB(t)
	before := statetest.Digest(t, old.Store())
	raise := &state.Commit{
		Base:   old.Store().AppliedIndex(),
		Epoch:  1,
		Schema: 1,
		Writes: []state.Write{{
			Table:  "_schema",
			Key:    "schema",
			Create: true,
			Value:  append([]byte{byte(next), 5}, "7.8.9 and more"...),
		}},
	}

	b := old.Store().Batch()
	b.Entry(old.Store().AppliedIndex()+1, 0)
	_, err := b.Commit(raise)
	b.Abort()
	needs := func(what string, err error) {
		t.Helper()
		var e *state.SchemaError
		if !errors.As(err, &e) || e.Schema != next || e.MaxSchema != state.Schema ||
			!strings.Contains(err.Error(), "update it to version 7.8.9") {
			t.Errorf("%s: %v", what, err)
		}
	}

	needs("raise", err)
	needs("snapshot", old.Store().Restore(snapshotOf(t, raised)))
	if got := statetest.Digest(t, old.Store()); got != before {
		t.Error("the refused schema changed the state")
	}

	_, err = state.Inspect(snapshotOf(t, raised), nil)
	needs("verify", err)
	data := attempt(t, raised, func(tx *state.Tx) error { return state.Put(tx, &env{ID: "new"}) }).Encode(nil)
	data[0] = 200 // a format of the later schema
	var e *state.SchemaError
	if _, err = state.DecodeCommit(data); !errors.As(err, &e) || e.Schema != next || !errors.Is(err, state.ErrDecode) {
		t.Errorf("a commit of a later form: %v", err)
	}
}
