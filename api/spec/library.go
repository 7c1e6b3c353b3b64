package spec

import "encoding/json"

// Published is an application of the library, as ComodIT's store shows it.
type Published struct {
	UUID          string          `json:"uuid"`
	Name          string          `json:"name"`
	Description   string          `json:"description"`
	Documentation string          `json:"documentation"`          // Markdown, which begins with an example
	Definition    json.RawMessage `json:"definition"`             // the application, with the contents of its files
	Source        string          `json:"source,omitempty"`       // its YAML file; not in lists
	Tested        []string        `json:"tested"`                 // systems that its tests run on, such as "Debian 13"
	Expected      []string        `json:"expected"`               // systems that it supports, but never ran on
	Publisher     Publisher       `json:"publishingOrganization"` // always Muster
	Authorized    []string        `json:"authorized"`             // empty, because all organizations may copy it
}

// Publisher is the maker of an application of the store.
type Publisher struct {
	CompanyName string `json:"companyName"` // its name
}

// Purchased is an application of an organization that was copied from the library.
type Purchased struct {
	UUID      string `json:"uuid"`                    // of the application
	Name      string `json:"name"`                    // of the application; defaults to its name in the library
	Published string `json:"published"`               // ID of the application in the library; requests may use its name
	Library   string `json:"library" readonly:"true"` // its name in the library
	CanPull   bool   `json:"canPull" readonly:"true"` // the library has another version
	Edited    bool   `json:"edited" readonly:"true"`  // it was edited since it was copied
}

// Pull asks for the library's version of a copy.
type Pull struct {
	ForceUpdate bool `json:"forceUpdate"` // overwrite edits
}

func libraryParam() Param {
	return param[bool]("library", "Copy an application that only the library has into the organization.")
}

// extendedStore returns the routes for ComodIT's application store, which Muster serves from its built-in library.
func extendedStore() []Row {
	// {K} expands to each kind of object in ComodIT's store. The field Only limits a route's implementation to
	// applications, and routes with the status Planned are not implemented at all.
	const built = "application"
	return []Row{
		{
			Name:     "store.list",
			Method:   GET,
			Path:     "/store/{K}/",
			Status:   200,
			Only:     built,
			Response: listOf[Published](),
			Query: []Param{param[string]("filter", "Which applications to list. There are no private ones.",
				"public", "featured", "private")},
			Func: "ListLibrary",
			Doc:  "returns the applications of the library.",
		},
		{Name: "store.create", Method: POST, Path: "/store/{K}/", Status: Planned},
		{
			Name:     "store.show",
			Method:   GET,
			Path:     "/store/{K}/{uuid}",
			Status:   200,
			Only:     built,
			Response: jsonOf[Published](),
			Func:     "GetLibraryApplication",
			Doc:      "returns an application of the library.",
		},
		{Name: "store.update", Method: PUT, Path: "/store/{K}/{uuid}", Status: Planned},
		{Name: "store.delete", Method: DELETE, Path: "/store/{K}/{uuid}", Status: Planned},
		{Name: "store.organizations.set", Method: PUT, Path: "/store/{K}/{uuid}/organizations", Status: Planned},
		{
			Name:     "purchased.list",
			Method:   GET,
			Path:     "{O}/purchased/{K}/",
			Status:   200,
			Only:     built,
			Response: listOf[Purchased](),
			Func:     "ListLibraryCopies",
			Doc:      "returns the applications that were copied from the library.",
		},
		{
			Name:     "purchased.create",
			Method:   POST,
			Path:     "{O}/purchased/{K}/",
			Status:   201,
			Only:     built,
			Body:     jsonOf[Purchased](),
			Response: jsonOf[Purchased](),
			Func:     "CreateLibraryCopy",
			Doc:      "copies an application of the library into an organization.",
		},
		{
			Name:     "purchased.show",
			Method:   GET,
			Path:     "{O}/purchased/{K}/{uuid}",
			Status:   200,
			Only:     built,
			Response: jsonOf[Purchased](),
			Func:     "GetLibraryCopy",
			Doc:      "returns whether a copy was edited, and whether the library has another version.",
		},
		{
			Name:     "purchased.update",
			Method:   PUT,
			Path:     "{O}/purchased/{K}/{uuid}",
			Status:   200,
			Only:     built,
			Body:     jsonOf[Pull](),
			Response: jsonOf[Purchased](),
			Func:     "UpdateLibraryCopy",
			Doc:      "replaces a copy with the library's version, and changes its hosts. It refuses to overwrite edits.",
		},
	}
}
