package orchestrate_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/rulestest"
	"github.com/muster-hq/muster/fsm/state"
)

// beginImport begins to import an organization and returns its id.
func beginImport(w *rulestest.World, name string) (id string) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		o, err := orchestrate.BeginImport(tx, model.Organization{Name: name}, "ann")
		if err == nil {
			id = o.ID
		}

		return err
	})

	return id
}

func TestImportedOrganizationIsInvisibleUntilItIsWhole(t *testing.T) {
	t.Parallel()
	w := rulestest.New(t)
	id := beginImport(w, "Acme")
	if _, err := lookup.OrganizationByName(w.DB.Local(), "Acme"); model.CodeOf(err) != model.NotFound {
		t.Errorf("found before it is whole: %v", err)
	}

	if n := len(lookup.Organizations(w.DB.Local())); n != 1 {
		t.Errorf("%d organizations are listed, want Demo only", n)
	}

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.FinishImport(tx, id, "ANN")
		return err
	})

	if o, err := lookup.OrganizationByName(w.DB.Local(), "Acme"); err != nil || o.ID != id {
		t.Errorf("after the import: %+v %v", o, err)
	}

	g, ok := state.Get[model.GroupRow](w.DB.Local(), model.GroupKey(id, model.GroupAdmin))
	if !ok || len(g.Users) != 1 || g.Users[0] != "ANN" {
		t.Errorf("its administrators are %+v, want who imported it", g)
	}
}

func TestImportIsRefusedWhenItsNameIsTaken(t *testing.T) {
	t.Parallel()
	w := rulestest.New(t)
	begin := func(tx *state.Tx) error {
		_, err := orchestrate.BeginImport(tx, model.Organization{Name: "Demo"}, "ann")
		return err
	}

	w.Refused(model.Conflict, "taken", begin)
	id := beginImport(w, "Acme")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Acme"}, "", false)
		return err
	})

	w.Refused(model.Conflict, "taken", func(tx *state.Tx) error {
		_, err := orchestrate.FinishImport(tx, id, "ANN")
		return err
	})
}

func TestImportThatStoppedIsDeletedAfterTenMinutes(t *testing.T) {
	t.Parallel()
	w := rulestest.New(t)
	now := time.Now()
	w.DB.SetClock(func() time.Time { return now })
	id := beginImport(w, "Acme")
	drop := func() int {
		n, _, err := orchestrate.DeleteAbandonedImports(t.Context(), w.DB)
		if err != nil {
			t.Fatal(err)
		}

		return n
	}

	now = now.Add(9 * time.Minute)
	w.Do(func(tx *state.Tx) error { return orchestrate.ContinueImport(tx, id) })
	now = now.Add(9 * time.Minute)
	if n := drop(); n != 0 {
		t.Errorf("%d imports are deleted that go on", n)
	}

	now = now.Add(2 * time.Minute)
	if n := drop(); n != 1 {
		t.Errorf("%d imports are deleted, want the one that stopped", n)
	}

	w.Refused(model.Conflict, "start it again", func(tx *state.Tx) error { return orchestrate.ContinueImport(tx, id) })
}
