package state

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/redact"
)

// TableOptions configure a table. All fields are optional.
type TableOptions[T any] struct {
	// Validate checks a row before it is put. Put returns its error unchanged, so give it a model code.
	Validate func(row *T) error
	// Event returns the organization and the object that an event about the row names, and whether there is an event.
	// For a deletion, row is the deleted row. Reads through r see the transaction's own writes and cause no conflicts.
	// Without Event, changes of the table cause no events.
	Event func(r Reader, row *T) (org, object string, ok bool)
	// Note returns a short note for the event about a row that is put. The note is not encrypted. The reader r behaves as
	// it does for Event.
	Note func(r Reader, row *T) string
	// Kind replaces the kind of the events about rows that are put. Deletions then cause no events.
	Kind string
	// Secret hides the table's values, also from tools that inspect a data directory.
	Secret bool
	// Unmetered excludes the table's rows from the stored bytes of organizations.
	Unmetered bool
	// Sealed returns the domain whose key encrypts a row: an organization's id, DomainSite or DomainCluster. The reader r
	// behaves as it does for Event. Without Sealed, rows are not encrypted.
	Sealed func(r Reader, row *T) string
	// Audit says what audit records contain about a changed row. They mask the fields that have a secret tag.
	Audit Audit
	// Store and Load let a table keep parts of large rows in contents. Put calls Store, which writes those parts and
	// returns the row without them; it must not change its argument. Load puts them back into each row that is decoded,
	// and must read nothing but contents.
	Store func(tx *Tx, row *T) (*T, error)
	Load  func(r Reader, row *T) error
	// OnDisk moves the rows out of memory, which suits tables that grow with time. Readers notice nothing but the speed.
	OnDisk bool
	// Open are prefixes of the names of ranges that hold open work. A row stays in memory while it is in such a range.
	Open []string
}

// Audit says what audit records contain about a changed row.
type Audit int

// The values of Audit. The default excludes the content, so that none is recorded by mistake.
const (
	AuditName    Audit = iota // the name of the row
	AuditContent              // also its fields before and after
	AuditNothing              // nothing, as the row is internal to the cluster
)

// TableDef is a table that Define has defined.
type TableDef struct {
	name      string
	row       reflect.Type // *T
	secret    bool
	unmetered bool
	check     func(row any) error
	event     func(r Reader, row any) (org, object string, ok bool)
	note      func(r Reader, row any) string
	kind      string
	path      func(row Row, readers ...Reader) string
	domain    func(r Reader, row any) string // nil for rows that are not encrypted
	read      func(r Reader, rec *record) Row
	store     func(tx *Tx, row any) (any, error)
	load      func(r Reader, row any) error
	audit     Audit
	masked    []string
	onDisk    bool
	open      []string
	finish    func(tx *Tx) error
}

// Define returns the definition of the table that holds rows of type T, for use with NewTables. T's Table method
// supplies the table's name. The typed callbacks in o are wrapped in untyped ones, so that tables with different row
// types fit into one set.
func Define[T any, P rowPtr[T]](o TableOptions[T]) TableDef {
	d := TableDef{
		name:      P(nil).Table(),
		row:       reflect.TypeFor[*T](),
		secret:    o.Secret,
		unmetered: o.Unmetered,
		audit:     o.Audit,
		masked:    redact.Fields(reflect.TypeFor[T]()),
		kind:      o.Kind,
		onDisk:    o.OnDisk,
		open:      o.Open,
	}

	d.read = func(r Reader, rec *record) Row { return P(shared[T](r, rec)) }
	if o.Validate != nil {
		d.check = func(row any) error { return o.Validate(row.(*T)) }
	}

	if o.Store != nil {
		d.store = func(tx *Tx, row any) (any, error) { return o.Store(tx, row.(*T)) }
		d.load = func(r Reader, row any) error { return o.Load(r, row.(*T)) }
	}

	if o.Event != nil {
		d.event = func(r Reader, row any) (string, string, bool) { return o.Event(r, row.(*T)) }
	}

	if o.Note != nil {
		d.note = func(r Reader, row any) string { return o.Note(r, row.(*T)) }
	}

	if o.Sealed != nil {
		d.domain = func(r Reader, row any) string { return o.Sealed(r, row.(*T)) }
	}

	return d
}

// WithPaths makes the events of tables carry the path of their row. path gets the states after and before the
// transaction.
func WithPaths(defs []TableDef, path func(row Row, readers ...Reader) string) []TableDef {
	for i := range defs {
		defs[i].path = path
	}

	return defs
}

// WithFinish makes every transaction call finish after its last write, just before it commits. If finish fails, so does
// the transaction. Use it for a rule that no writer may forget.
func WithFinish(defs []TableDef, finish func(tx *Tx) error) []TableDef {
	for i := range defs {
		defs[i].finish = finish
	}

	return defs
}

// Name returns the table's name.
func (d TableDef) Name() string { return d.name }

// Tables are the tables that rows can be put into. Only transactions need them: the state machine also applies rows of
// unknown tables. Tables never change and may be shared.
type Tables struct {
	defs   map[string]*TableDef
	finish func(tx *Tx) error // see WithFinish
}

// NewTables returns a set of tables. It fails if two have the same name or a name is invalid. Names that begin with an
// underscore are reserved for the store.
func NewTables(defs ...TableDef) (*Tables, error) {
	t := &Tables{defs: make(map[string]*TableDef, len(defs))}
	for i := range defs {
		d := &defs[i]
		switch {
		case d.row == nil:
			return nil, fmt.Errorf("table %d of %d was not made by Define", i+1, len(defs))
		case d.name == "" || strings.HasPrefix(d.name, "_") || strings.Contains(d.name, sep):
			return nil, fmt.Errorf(
				"the table of %v is called %q: a name must not be empty, start with an underscore or contain NUL", d.row, d.name)
		case t.defs[d.name] != nil:
			return nil, fmt.Errorf("the table %s is defined twice: for %v and for %v", d.name, t.defs[d.name].row, d.row)
		}

		t.defs[d.name] = d
		if d.finish != nil {
			t.finish = d.finish
		}
	}

	return t, nil
}

// Names returns the sorted names of the tables.
func (t *Tables) Names() []string {
	return slices.Sorted(maps.Keys(t.defs))
}

// Secret reports whether the values of a table must be hidden. This includes all unknown tables.
func (t *Tables) Secret(table string) bool {
	d := t.defs[table]
	return isContentTable(table) || (d == nil && !strings.HasPrefix(table, "_")) || (d != nil && d.secret)
}

// of returns the definition of a row's table. It fails if there is none, or if the table has rows of another type.
func (t *Tables) of(table string, row any) (*TableDef, error) {
	d := t.defs[table]
	if d == nil {
		return nil, model.Errorf(model.Internal, "the table %q of %T is not registered with this store", table, row)
	}

	if reflect.TypeOf(row) != d.row {
		return nil, model.Errorf(model.Internal, "the table %q is one of %v, not of %T", table, d.row, row)
	}

	return d, nil
}
