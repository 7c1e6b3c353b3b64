package account_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// world is a store with the organization Demo and its environment Default.
type world struct {
	t        *testing.T
	db       *statetest.DB
	org, env string
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, db: statetest.New(t, orchestrate.Tables()...)}
	w.do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Demo"}, "", true)
		if err != nil {
			return err
		}

		e, err := lookup.ByName[model.EnvironmentRow](tx, o.ID, "Default")
		if err != nil {
			return err
		}

		w.org = o.ID
		w.env = e.ID
		return nil
	})

	return w
}

// do runs a transaction that must succeed.
func (w *world) do(fn func(tx *state.Tx) error) {
	w.t.Helper()
	if err := w.db.Update(context.Background(), fn); err != nil {
		w.t.Fatal(err)
	}
}

// refused runs a transaction that must fail with a code and a message, and change nothing.
func (w *world) refused(code model.Code, text string, fn func(tx *state.Tx) error) {
	w.t.Helper()
	before := w.db.Local().Index()
	err := w.db.Update(context.Background(), fn)
	if model.CodeOf(err) != code || !strings.Contains(fmt.Sprint(err), text) {
		w.t.Errorf("got %v (%s), want %s with %q", err, model.CodeOf(err), code, text)
	}

	if after := w.db.Local().Index(); after != before {
		w.t.Errorf("a refused request changed the state")
	}
}

func (w *world) owner(level model.Level, id string) model.Owner {
	return model.Owner{Level: level, OrgID: w.org, ID: id}
}

// actor creates a user without groups.
func (w *world) actor(name string) model.Actor {
	w.t.Helper()
	actor := model.Actor{Name: name}
	w.do(func(tx *state.Tx) error {
		user, err := account.CreateUser(tx, model.User{Username: name}, "")
		if err == nil {
			actor.UserID = user.ID
		}

		return err
	})

	return actor
}

func (w *world) deleteKey(id string) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		account.DeleteKey(tx, id)
		return nil
	})
}
