package api

import (
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// objects describes the standard endpoints for a type of object in an organization. T is the type's row, and D is its
// document in the API.
type objects[T, D any, P interface {
	*T
	state.Row
	Base() *model.Object
}] struct {
	read, change model.Permission // the actions that the caller must be allowed
	secrets      secrecy          // in the documents
	doc          func(c *call, r state.Reader, at scope, row *T) D
	create       func(c *call, tx *state.Tx, at scope, doc D) (*T, error)
	update       func(c *call, tx *state.Tx, at scope, id string) (*T, error)
	remove       func(tx *state.Tx, orgID, id string) error

	// Optional.
	inEnv   bool                        // the objects belong to the path's environment
	sees    func(at scope, row *T) bool // whether the caller sees an object in lists; nil: always
	copying model.Permission            // the action needed to clone an object with its secret settings
	clone   func(tx *state.Tx, orgID, id, name string) (*T, error)
	lock    func(tx *state.Tx, orgID, id string, locked bool) error

	// These are set only if the objects are a view of some of the table's rows.
	typeName string
	find     func(r state.Reader, ownerID, name string) (*T, error)
	list     func(r state.Reader, ownerID string) []*T
}

// endpoints returns the endpoints that list, show, create, update and delete objects of the type, by route name. It
// adds those for cloning and locking if the type supports them.
func (o objects[T, D, P]) endpoints() map[string]endpoint {
	if o.typeName == "" {
		o.typeName = P(nil).Table()
		o.find = lookup.ByName[T, P]
		o.list = lookup.All[T, P]
	}

	// The type provides the route names and the path parameter.
	t, _ := spec.TypeNamed(o.typeName)

	// If the list is filtered by object, anyone who can see the owner may request it.
	listNeed := o.read
	if o.sees != nil {
		listNeed = model.PermVisit
	}

	all := map[string]endpoint{
		t.Route + ".list":   reading(listNeed, o.secrets, o.handleList),
		t.Route + ".show":   reading(o.read, o.secrets, o.showHandler(t)),
		t.Route + ".create": creating(o.change, o.secrets, withBody(o.handleCreate)),
		t.Route + ".update": changing(o.change, o.secrets, o.writeHandler(t, o.update)),
		t.Route + ".delete": acting(o.change, noSecrets, o.writeHandler(t, o.deleteByID)),
	}

	if o.clone != nil {
		clone := copying(o.copying, o.writeHandler(t, o.cloneByID))
		clone.parentNeed = o.change
		all[t.Route+".clone"] = clone
	}

	if o.lock != nil {
		all[t.Route+".lock"] = acting(o.change, noSecrets, o.writeHandler(t, o.setLocked(true)))
		all[t.Route+".unlock"] = acting(o.change, noSecrets, o.writeHandler(t, o.setLocked(false)))
	}

	return all
}

// ownerID returns the id of the environment or organization that owns the objects in a scope.
func (o objects[T, D, P]) ownerID(at scope) string {
	if o.inEnv {
		return at.env.ID
	}

	return at.org.ID
}

// document returns the API document of a row, marked with the site that owns the object.
func (o objects[T, D, P]) document(c *call, r state.Reader, at scope, row *T) D {
	doc := o.doc(c, r, at, row)
	if mark, ok := any(&doc).(model.SiteMarked); ok {
		mark.SetSite(lookup.SiteOf(r, at.org.ID, P(row).Key()))
	}

	return doc
}

func (o objects[T, D, P]) handleList(c *call, r state.Reader, at scope) (any, error) {
	docs := []D{}
	for _, row := range o.list(r, o.ownerID(at)) {
		if o.sees == nil || o.sees(at, row) {
			docs = append(docs, o.document(c, r, at, row))
		}
	}

	return list(docs), nil
}

func (o objects[T, D, P]) showHandler(t model.Type) readFunc {
	return func(c *call, r state.Reader, at scope) (any, error) {
		row, err := o.find(r, o.ownerID(at), c.params[t.Param])
		if err != nil {
			return nil, err
		}

		return o.document(c, r, at, row), nil
	}
}

func (o objects[T, D, P]) handleCreate(c *call, tx *state.Tx, at scope, doc D) (any, error) {
	row, err := o.create(c, tx, at, doc)
	if err != nil {
		return nil, err
	}

	return o.document(c, tx, at, row), nil
}

// writeHandler returns a handler that calls change with the id of the object in the path. If change returns a row, the
// response is that row's document.
func (o objects[T, D, P]) writeHandler(t model.Type, change objectChange[T]) writeFunc {
	return func(c *call, tx *state.Tx, at scope) (any, error) {
		row, err := o.find(tx, o.ownerID(at), c.params[t.Param])
		if err != nil {
			return nil, err
		}

		row, err = change(c, tx, at, P(row).Key())
		if err != nil || row == nil {
			return nil, err
		}

		// A host's document lists the applications of its roles, which its new labels may change.
		if _, isHost := any(row).(*model.HostRow); isHost {
			return afterDelivery(func() (any, error) { return o.document(c, tx, at, row), nil }), nil
		}

		return o.document(c, tx, at, row), nil
	}
}

// objectChange changes the object with an id. It returns the row for the response, or nil for an empty response.
type objectChange[T any] = func(c *call, tx *state.Tx, at scope, id string) (*T, error)

//nolint:unparam // it is an objectChange, and a deletion has no row to return
func (o objects[T, D, P]) deleteByID(_ *call, tx *state.Tx, at scope, id string) (*T, error) {
	return nil, o.remove(tx, at.org.ID, id)
}

func (o objects[T, D, P]) cloneByID(c *call, tx *state.Tx, at scope, id string) (*T, error) {
	name := c.query.Get("name")
	if name == "" {
		return nil, model.Errorf(model.Invalid, "the name of the clone is missing: specify it in the query, as ?name=")
	}

	return o.clone(tx, at.org.ID, id, name)
}

func (o objects[T, D, P]) setLocked(locked bool) objectChange[T] {
	return func(_ *call, tx *state.Tx, at scope, id string) (*T, error) {
		return nil, o.lock(tx, at.org.ID, id, locked)
	}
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
