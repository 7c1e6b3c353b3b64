package spec

import (
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// objects describes a collection whose objects are listed, created, shown, updated and deleted.
type objects struct {
	collection string       // path
	route      string       // prefix of the route names
	param      string       // placeholder of an object's name
	noun       string       // in Func
	title      string       // in Doc
	doc        reflect.Type // nil if the routes are not built

	list, create, show, update, remove []Param // additional query parameters
	// renames adds the contract's separate route for renaming, whose path only differs from the update's by a trailing
	// slash.
	renames bool
}

// rows returns the collection's standard routes, in this order: list, create, show, update, rename (if o.renames is
// set) and delete. If o.doc is nil, they are all marked as Planned.
func (o objects) rows() []Row {
	one := o.collection + "{" + o.param + "}"
	doc := Content{Type: o.doc}
	rows := []Row{
		{
			Name:     o.route + ".list",
			Method:   GET,
			Path:     o.collection,
			Status:   200,
			Query:    secretParams(o.list...),
			Response: Content{Type: o.doc, List: true},
			Func:     "List" + o.noun + "s",
			Doc:      "returns every " + o.title + " that the caller may see.",
		},
		{
			Name:     o.route + ".create",
			Method:   POST,
			Path:     o.collection,
			Status:   201,
			Query:    o.create,
			Body:     doc,
			Response: doc,
			Func:     "Create" + o.noun,
			Doc:      "creates the " + o.title + " in the body.",
		},
		{
			Name:     o.route + ".show",
			Method:   GET,
			Path:     one,
			Status:   200,
			Query:    secretParams(o.show...),
			Response: doc,
			Func:     "Get" + o.noun,
			Doc:      "returns one " + o.title + ".",
		},
		{
			Name:     o.route + ".update",
			Method:   PUT,
			Path:     one,
			Status:   200,
			Query:    append([]Param{forceParam()}, o.update...),
			Body:     doc,
			Response: doc,
			Func:     "Update" + o.noun,
			Doc:      "updates one " + o.title + ". Fields that the body omits stay unchanged.",
		},
		{
			Name:   o.route + ".delete",
			Method: DELETE,
			Path:   one,
			Status: 204,
			Query:  o.remove,
			Func:   "Delete" + o.noun,
			Doc:    "deletes one " + o.title + ".",
		},
	}

	if o.renames {
		rows = slices.Insert(rows, 4, Row{
			Name:     o.route + ".rename",
			Method:   PUT,
			Path:     shortPath(one) + "/",
			Status:   200,
			Body:     doc,
			Response: doc,
			Doc:      "renames one " + o.title + ". It is the same as the update.",
		})
	}

	if o.doc == nil {
		for i, r := range rows {
			rows[i] = Row{Name: r.Name, Method: r.Method, Path: r.Path, Status: Planned}
		}
	}

	return rows
}

// typeRows returns the standard routes for the named object type. o supplies the options that cannot be derived from
// the type, such as additional query parameters.
func typeRows(name string, o objects) []Row {
	t, _ := TypeNamed(name)
	o.collection = pathOf(t)
	o.route = t.Route
	o.param = t.Param
	o.doc = documentType(t)
	o.noun = o.doc.Name()
	o.title = t.Title
	rows := o.rows()
	if len(t.Secrets()) > 0 {
		rows[3].Query = append(rows[3].Query, obfuscateParam())
	}

	if t.Settings {
		rows[3].Doc += " It ignores settings, which have their own routes."
	}

	return rows
}

func documentType(t model.Type) reflect.Type { return reflect.TypeOf(t.New()).Elem() }

// pathOf returns the path of a type's collection, or of the only object of the type.
func pathOf(t model.Type) string {
	owner, ok := TypeNamed(t.Owner)
	if !ok {
		return "/" + t.Path + "/"
	}

	return shortPath(objectPath(owner)) + "/" + t.Path + "/"
}

// shortPath returns a path with the contract's abbreviations.
func shortPath(path string) string {
	for _, s := range [][2]string{
		{"/organizations/{org}", "{O}"},
		{"{O}/environments/{env}", "{E}"},
		{"{E}/hosts/{host}", "{H}"},
	} {
		if path == s[0] || strings.HasPrefix(path, s[0]+"/") {
			path = s[1] + path[len(s[0]):]
		}
	}

	return path
}

// longPath returns a path without the contract's abbreviations.
func longPath(path string) string {
	return strings.NewReplacer("{O}", orgPath, "{E}", envPath, "{H}", hostPath).Replace(path)
}

// objectPath returns the path of an object of a type.
func objectPath(t model.Type) string {
	if t.Single {
		return strings.TrimSuffix(pathOf(t), "/")
	}

	return pathOf(t) + "{" + t.Param + "}"
}

// Types returns all types of objects that have routes.
func Types() []model.Type { return append(model.Types(), ComoditTypes()...) }

// TypeNamed is like model.TypeNamed, but also finds the types that only ComodIT's routes have.
func TypeNamed(name string) (model.Type, bool) {
	for _, t := range ComoditTypes() {
		if t.Name == name {
			return t, true
		}
	}

	return model.TypeNamed(name)
}
