package api

import (
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// objects describes the endpoints of a type that belongs to an organization. T is its row, and D its document.
type objects[T, D any, P interface {
	*T
	state.Row
	Base() *model.Object
}] struct {
	read, change auth.Action // the actions that the caller must be allowed
	secrets      secrecy     // in the documents
	doc          func(c *call, r state.Reader, at scope, row *T) D
	create       func(c *call, tx *state.Tx, at scope, doc D) (*T, error)
	update       func(c *call, tx *state.Tx, at scope, id string) (*T, error)
	remove       func(tx *state.Tx, orgID, id string) error

	// Optional.
	inEnv   bool                        // the objects belong to the path's environment
	sees    func(at scope, row *T) bool // whether the caller sees an object in lists; nil: always
	copying auth.Action                 // the action needed to clone an object with its secret settings
	clone   func(tx *state.Tx, orgID, id, name string) (*T, error)
	lock    func(tx *state.Tx, orgID, id string, locked bool) error
}

// endpoints returns the endpoints of the type's routes.
func (o objects[T, D, P]) endpoints() map[string]endpoint {
	t, _ := model.TypeNamed(P(nil).Table())
	owner := func(at scope) string {
		if o.inEnv {
			return at.env.ID
		}

		return at.org.ID
	}

	listing := o.read
	if o.sees != nil {
		listing = auth.SeeName
	}

	// on calls f with the object that the path names, and returns its document.
	on := func(f func(c *call, tx *state.Tx, at scope, id string) (*T, error)) writeFunc {
		return func(c *call, tx *state.Tx, at scope) (any, error) {
			row, err := lookup.ByName[T, P](tx, owner(at), c.params[t.Param])
			if err == nil {
				row, err = f(c, tx, at, P(row).Key())
			}

			if err != nil || row == nil {
				return nil, err
			}

			return o.doc(c, tx, at, row), nil
		}
	}

	all := map[string]endpoint{
		t.Route + ".list": reading(listing, o.secrets, func(c *call, r state.Reader, at scope) (any, error) {
			docs := []D{}
			for _, row := range lookup.All[T, P](r, owner(at)) {
				if o.sees == nil || o.sees(at, row) {
					docs = append(docs, o.doc(c, r, at, row))
				}
			}

			return list(docs), nil
		}),
		t.Route + ".show": reading(o.read, o.secrets, func(c *call, r state.Reader, at scope) (any, error) {
			row, err := lookup.ByName[T, P](r, owner(at), c.params[t.Param])
			if err != nil {
				return nil, err
			}

			return o.doc(c, r, at, row), nil
		}),
		t.Route + ".create": creating(o.change, o.secrets,
			withBody(func(c *call, tx *state.Tx, at scope, doc D) (any, error) {
				row, err := o.create(c, tx, at, doc)
				if err != nil {
					return nil, err
				}

				return o.doc(c, tx, at, row), nil
			})),
		t.Route + ".update": changing(o.change, o.secrets, on(o.update)),
		t.Route + ".delete": acting(o.change, noSecrets, on(func(_ *call, tx *state.Tx, at scope, id string) (*T, error) {
			return nil, o.remove(tx, at.org.ID, id)
		})),
	}

	if o.clone != nil {
		all[t.Route+".clone"] = copying(o.copying, on(func(c *call, tx *state.Tx, at scope, id string) (*T, error) {
			name := c.query.Get("name")
			if name == "" {
				return nil, model.Errorf(model.Invalid, "the name of the clone is missing: give it in the query, as ?name=")
			}

			return o.clone(tx, at.org.ID, id, name)
		}))
	}

	if o.lock != nil {
		for verb, locked := range map[string]bool{".lock": true, ".unlock": false} {
			all[t.Route+verb] = acting(o.change, noSecrets, on(func(_ *call, tx *state.Tx, at scope, id string) (*T, error) {
				return nil, o.lock(tx, at.org.ID, id, locked)
			}))
		}
	}

	return all
}

// created adapts a function that creates an object from its organization and document.
func created[T, D any](
	f func(tx *state.Tx, orgID string, doc D) (*T, error),
) func(c *call, tx *state.Tx, at scope, doc D) (*T, error) {
	return func(_ *call, tx *state.Tx, at scope, doc D) (*T, error) { return f(tx, at.org.ID, doc) }
}

// updated adapts a function that updates an object from a patch.
func updated[T any](
	f func(tx *state.Tx, orgID, id string, patch []byte) (*T, error),
) func(c *call, tx *state.Tx, at scope, id string) (*T, error) {
	return func(c *call, tx *state.Tx, at scope, id string) (*T, error) { return f(tx, at.org.ID, id, c.body) }
}
