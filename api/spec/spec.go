// Package spec defines the REST API as a table of routes, along with the JSON types that are not in fsm/model.
//
// The server's router, the Go client's methods, the reference page and the OpenAPI document are all derived from this
// table, the last three by the program in gen. The Doc strings of routes and the comments on JSON types appear in the
// API reference, so run "go generate ./api/spec" after changing them.
//
// "The contract" means docs/reference/api-contract.md, which specifies the routes that ComodIT's client relies on.
package spec

import (
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/fsm/model"
)

//go:generate go run ./gen ../..

// HTTP methods.
const (
	GET    = "GET"
	POST   = "POST"
	PUT    = "PUT"
	DELETE = "DELETE"
)

// Part says which part of the contract specifies a route, if any.
type Part string

// The parts of the route table.
const (
	Core     Part = "CORE"     // contract section 2.1
	Extended Part = "EXTENDED" // contract section 2.2
	Own      Part = "OWN"      // not in the contract
)

// Planned is the status of a route that is not built.
const Planned = 501

// Row is one line of the route table. A row that is not built has only Name, Method, Path and Status.
type Row struct {
	Name   string // identifies the endpoint, and the operation in the audit log
	Method string
	Path   string // with abbreviations: {O}, {E}, {H}, and others for rows that exist at several levels
	Status int    // of success (contract section 1.4), or Planned

	// Func names the method of the Go client; "" if it has none. Doc says what the route does, as a sentence that follows
	// this name. In a row with several levels, {Level} in Func and {level} in Doc stand for the level.
	Func, Doc string

	Query          []Param // besides the parameters that all such routes have: see Route.Params
	Body, Response Content

	Only string // the one level at which the row is built; "" for all

	Public        bool // needs no credentials
	Writes        bool // a GET that changes something, so it has a dry run
	NoTransaction bool // not a GET, but runs outside a transaction, so it has no dry run
	ReadOnly      bool // with NoTransaction: changes nothing, and is a POST only because it needs a body
}

// TakesKey reports whether a request may have an idempotency key, and can then be repeated safely. It is false for a
// GET, which needs no key.
func (r Row) TakesKey() bool { return r.Method != GET && (!r.NoTransaction || r.ReadOnly) }

// Section is a table of the contract with its title.
type Section struct {
	Part  Part
	Title string
	Rows  []Row
}

// Sections returns the whole table, in the order of the contract.
func Sections() []Section {
	return slices.Concat(core(), extended(), own(), rollouts(), revisions(), storedRequests(), driftResponses(), fleet(),
		inventory(), factReviews(), hostSessions(), reports(), vulnerabilities(), ownSiteRoutes(), account(), shares())
}

const (
	orgPath  = "/organizations/{org}"
	envPath  = orgPath + "/environments/{env}"
	hostPath = envPath + "/hosts/{host}"
)

// levels maps each path placeholder, such as {S}, to a test for the object types that it stands for. A row with a
// placeholder expands to one route per matching type, and that type is the route's level.
func levels() map[string]func(t model.Type) bool {
	named := func(names ...string) func(t model.Type) bool {
		return func(t model.Type) bool { return slices.Contains(names, t.Name) }
	}
	return map[string]func(t model.Type) bool{
		// The contract has separate rows for host groups.
		"{S}": func(t model.Type) bool { return t.Settings && t.Name != "hostgroup" },
		"{T}": func(t model.Type) bool { return t.Files },
		"{P}": func(t model.Type) bool { return t.Picture },
		"{K}": func(t model.Type) bool { return t.Picture },
		"{L}": named("organization", "environment", "host"),
		"{R}": named("organization", "environment", "host", "hostgroup"),
	}
}

// Route is a row at one level.
type Route struct {
	Row
	Pattern string // path below the API root with {name} for parameters; {id...} takes the rest
	Level   string // name of a type, "" if the row has one level
	Part    Part
	Section string
}

// Built reports whether the route is implemented.
func (r Row) Built() bool { return r.Status != 0 && r.Status != Planned }

// Routes returns the routes of all rows. Callers share the routes' parameters, and must not modify them.
func Routes() []Route { return slices.Clone(routes()) }

var routes = sync.OnceValue(func() []Route {
	var all []Route
	for _, s := range Sections() {
		for _, row := range s.Rows {
			for _, at := range row.levelPaths() {
				all = append(all, Route{Row: row.at(at[0]), Pattern: longPath(at[1]), Level: at[0], Part: s.Part, Section: s.Title})
			}
		}
	}

	return all
})

// at returns the row as it applies to one level, with the placeholders in Func and Doc filled in. If the row is only
// implemented at another level, the result is marked as Planned.
func (r Row) at(level string) Row {
	if r.Only != "" && level != r.Only {
		return Row{Name: r.Name, Method: r.Method, Path: r.Path, Status: Planned}
	}

	if level != "" {
		t, _ := model.TypeNamed(level)
		r.Func = strings.ReplaceAll(r.Func, "{Level}", documentType(t).Name())
		r.Doc = strings.ReplaceAll(r.Doc, "{level}", t.Title)
	}

	return r
}

func capitalize(s string) string {
	if s == "" {
		return ""
	}

	return strings.ToUpper(s[:1]) + s[1:]
}

// levelPaths expands the placeholder in the row's path, and returns a {level, path} pair for each type that it stands
// for. A row without a placeholder yields one pair with an empty level.
func (r Row) levelPaths() (all [][2]string) {
	for placeholder, has := range levels() {
		if !strings.Contains(r.Path, placeholder) {
			continue
		}

		for _, t := range model.Types() {
			if !has(t) {
				continue
			}

			path := t.Path
			if placeholder != "{K}" {
				path = objectPath(t)
			}

			all = append(all, [2]string{t.Name, strings.Replace(r.Path, placeholder, path, 1)})
		}

		return all
	}

	return [][2]string{{"", r.Path}}
}

// ShortPath returns the path with the contract's abbreviations.
func (r Route) ShortPath() string {
	return strings.NewReplacer(hostPath, "{H}", envPath, "{E}", orgPath, "{O}").Replace(r.Pattern)
}
