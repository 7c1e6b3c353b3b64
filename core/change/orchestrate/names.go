package orchestrate

import (
	"cmp"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// createWithSettings stores a new object with its settings. It can fail with an Invalid error, or a Conflict error if
// the name is taken.
func createWithSettings[T any, P namedRow[T]](tx *state.Tx, row *T, settings []model.Setting) error {
	if err := checkNameFree(tx, P(row)); err != nil {
		return err
	}

	if err := state.Put[T, P](tx, row); err != nil {
		return err
	}

	return createSettings(tx, lookup.OwnerOf(P(row)), settings)
}

// object is the row of an object with a name.
type object interface {
	state.Row
	Base() *model.Object
}

// rename changes an object's name and updates the links to it. The caller stores the object. It can fail with an
// Invalid error, or a Conflict error if the name is taken.
func rename(tx *state.Tx, o object, name string) error {
	if name == o.Base().Name {
		return nil
	}

	old := lookup.Path(tx, o)
	o.Base().Name = name
	if err := checkNameFree(tx, o); err != nil {
		return err
	}

	return moveLinks(tx, o.Base().OrgID, old, lookup.Path(tx, o))
}

// checkNameFree returns Conflict if another object of the same owner has the name of a new or renamed one.
func checkNameFree(tx *state.Tx, o object) error {
	base := o.Base()
	if len(state.RowKeys(tx, o.Table(), model.ObjectNamed(base.OwnerID, base.Name))) == 0 {
		return nil
	}

	t, _ := model.TypeNamed(o.Table())
	return model.NameTaken(t.Title, base.Name)
}

// newSharedObject returns the base of a new application, role or host group. If hosts may already know an object
// with that name, the new one is another version of it.
func newSharedObject(tx *state.Tx, row state.Row, orgID, name string) model.Object {
	object := model.NewObject(orgID, orgID, name)
	if id := revision.FormerID(tx, orgID, row.Table(), name); id != "" {
		object.ID = id
	} else if _, isApplication := row.(*model.ApplicationRow); isApplication {
		object.ID = cmp.Or(leavingApplicationID(tx, orgID, name), object.ID)
	}

	return object
}

// leavingApplicationID returns the ID of a deleted application that a host has yet to uninstall, or "". Its removal can
// outlast the revision that deleted it, and would destroy the data of a namesake with another ID.
func leavingApplicationID(tx *state.Tx, orgID, name string) string {
	type key struct{ orgID string }
	ids := state.Cached(tx, key{orgID}, func() map[string]string { return plan.LeavingApplications(tx.Before(), orgID) })
	if _, isTaken := state.Get[model.ApplicationRow](tx, ids[name]); isTaken {
		return ""
	}

	return ids[name]
}
