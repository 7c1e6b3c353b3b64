package spec

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// inventory returns the routes for the inventory: commands that collect data on hosts, the versioned documents that
// they produce, installed packages, and views that query those documents.
func inventory() []Section {
	return []Section{
		{Own, "Inventory", []Row{
			{
				Name:     "inventory.runs.create",
				Method:   POST,
				Path:     "{O}/inventory/runs/",
				Status:   201,
				Body:     jsonOf[RunRequest](),
				Response: jsonOf[Run](),
				Func:     "CreateRun",
				Doc:      "asks the hosts that a selector matches to execute an inventory command.",
			},
			{
				Name:     "inventory.runs.list",
				Method:   GET,
				Path:     "{O}/inventory/runs/",
				Status:   200,
				Response: listOf[Run](),
				Func:     "ListRuns",
				Doc:      "returns the runs of inventory commands.",
			},
			{
				Name:     "inventory.runs.show",
				Method:   GET,
				Path:     "{O}/inventory/runs/{run}",
				Status:   200,
				Response: jsonOf[RunProgress](),
				Query: []Param{
					param[int]("after", "Skip this many results: the field next of the previous response."),
					param[bool]("values", "Include the values of the documents."),
				},
				Func: "GetRun",
				Doc:  "returns a run with what its hosts have reported.",
			},
			{
				Name:     "inventory.runs.cancel",
				Method:   PUT,
				Path:     "{O}/inventory/runs/{run}/_cancel",
				Status:   200,
				Response: jsonOf[Run](),
				Func:     "CancelRun",
				Doc:      "cancels a run.",
			},
			{
				Name:     "host.inventory.documents.list",
				Method:   GET,
				Path:     "{H}/inventory/documents/",
				Status:   200,
				Response: listOf[Document](),
				Func:     "ListHostDocuments",
				Doc:      "returns the latest documents of a host, without their values.",
			},
			{
				Name:     "host.inventory.documents.show",
				Method:   GET,
				Path:     "{H}/inventory/documents/{command}",
				Status:   200,
				Response: jsonOf[Document](),
				Query:    []Param{param[int]("version", "Number of the version; the latest by default."), atParam(), pathParam()},
				Func:     "GetDocument",
				Doc:      "returns a document of a host with its value.",
			},
			{
				Name:   "host.inventory.documents.delete",
				Method: DELETE,
				Path:   "{H}/inventory/documents/{command}",
				Status: 204,
				Func:   "DeleteDocument",
				Doc:    "deletes a plugin's document of a host with all its versions.",
			},
			{
				Name:     "host.inventory.documents.versions.list",
				Method:   GET,
				Path:     "{H}/inventory/documents/{command}/versions/",
				Status:   200,
				Response: listOf[Document](),
				Func:     "ListDocumentVersions",
				Doc:      "returns the versions of a document, without their values.",
			},
			{
				Name:     "host.inventory.documents.diff.show",
				Method:   GET,
				Path:     "{H}/inventory/documents/{command}/diff",
				Status:   200,
				Response: jsonOf[DocumentDiff](),
				Query: []Param{
					param[string]("from", "Number or time of the first version."),
					param[string]("to", "Number or time of the second version; the latest by default."),
					param[string]("other", "Host to compare with, as ENVIRONMENT/HOST."),
				},
				Func: "DiffDocument",
				Doc:  "compares two versions of a document, or the documents of two hosts.",
			},
			{
				Name:     "inventory.documents.list",
				Method:   GET,
				Path:     "{O}/inventory/documents/",
				Status:   200,
				Response: listOf[Document](),
				Query: []Param{
					param[string]("command", "Only documents of this inventory command."),
					selectorParam(),
					pathParam(),
					atParam(),
				},
				Func: "ListDocuments",
				Doc:  "returns the documents of the hosts that a selector matches.",
			},
			{
				Name:     "inventory.packages.list",
				Method:   GET,
				Path:     "{O}/inventory/packages/",
				Status:   200,
				Response: listOf[InstalledPackage](),
				Query: []Param{
					param[string]("name", "Only packages whose names match this pattern."), selectorParam(),
					param[string]("older_than", "Only versions before this one."),
					param[bool]("updates", "Only packages that have an update, with the offered version."),
					param[bool]("security", "Only packages that have a security update, with the offered version."),
				},
				Func: "ListInstalledPackages",
				Doc:  "returns the packages that hosts have installed.",
			},
		}},
		{Own, "Views", []Row{
			{
				Name:     "inventory.designs.list",
				Method:   GET,
				Path:     "{O}/inventory/designs/",
				Status:   200,
				Response: listOf[Design](),
				Func:     "ListDesigns",
				Doc:      "returns the design documents of an organization.",
			},
			{
				Name:     "inventory.designs.load",
				Method:   PUT,
				Path:     "{O}/inventory/designs/",
				Status:   200,
				Body:     jsonOf[Designs](),
				Response: listOf[Design](),
				Func:     "LoadDesigns",
				Doc:      "stores design documents, replacing any that have the same names.",
			},
			{
				Name:   "inventory.designs.delete",
				Method: DELETE,
				Path:   "{O}/inventory/designs/{design}",
				Status: 204,
				Func:   "DeleteDesign",
				Doc:    "deletes a design document.",
			},
			{
				Name:     "inventory.designs.views.show",
				Method:   GET,
				Path:     "{O}/inventory/designs/{design}/views/{view}",
				Status:   200,
				Response: jsonOf[ViewResult](),
				Query: []Param{
					selectorParam(),
					param[string]("key", "Only rows with this key, in JSON."),
					param[string]("startkey", "First key, in JSON."),
					param[string]("endkey", "Last key, in JSON."),
					param[bool]("descending", "Reverse the order."),
					param[bool]("reduce", "With false, skip the reduce function."),
					param[bool]("group", "Reduce the rows of each key separately."),
					param[int]("group_level", "Group by this many elements of keys that are arrays."),
					param[int]("limit", "Return at most this many rows."),
				},
				Func: "QueryView",
				Doc:  "computes a view over the documents of hosts.",
			},
		}},
	}
}

// HostName names a host within its organization.
type HostName struct {
	Host        string `json:"host"`
	Environment string `json:"environment"`
}

// Document is a version of a host's answer to an inventory command. For the latest version, Checked, DurationMS,
// ExitStatus and Error describe the last execution.
type Document struct {
	HostName
	Command    string          `json:"command"`          // name of the inventory command
	Version    int             `json:"version"`          // 0: the command has always failed
	Format     string          `json:"format,omitempty"` // in which the command reported the value
	Changed    time.Time       `json:"changed,omitzero"` // when this version was first reported
	Checked    time.Time       `json:"checked,omitzero"` // when the command last ran
	DurationMS int64           `json:"durationMs"`       // how long the command took
	ExitStatus int             `json:"exitStatus"`       // of the command
	Size       int             `json:"size"`             // of the value, in bytes
	Digest     string          `json:"digest,omitempty"` // of the value
	Error      string          `json:"error,omitempty"`
	Hidden     bool            `json:"hidden,omitempty"` // the caller may not see value, digest and error message
	Value      json.RawMessage `json:"value,omitempty"`  // what the command reported
}

func (d Document) sortKey() string {
	key := d.Host + "\x00" + d.Environment + "\x00" + d.Command
	if d.Checked.IsZero() { // the latest version keeps its place when it is replaced
		key += fmt.Sprintf("\x00%020d", d.Version)
	}

	return key
}

// DocumentDiff has the differences between two documents.
type DocumentDiff struct {
	From        Document             `json:"from"`
	To          Document             `json:"to"`
	Differences []DocumentDifference `json:"differences"`    // from the first document to the second
	More        int                  `json:"more,omitempty"` // differences beyond the limit
}

// DocumentDifference is one difference between two documents.
type DocumentDifference struct {
	Path string `json:"path"`                                        // where in the value
	Kind string `json:"kind" enum:"added,removed,changed,reordered"` // added, removed, changed or reordered
	From any    `json:"from,omitempty"`                              // value in the first document
	To   any    `json:"to,omitempty"`                                // value in the second document
}

// InstalledPackage says that a host has a package, and since when.
type InstalledPackage struct {
	HostName
	Package     string    `json:"package"`     // name of the package
	Version     string    `json:"version"`     // of the package
	Since       time.Time `json:"since"`       // when this version was installed
	Installed   time.Time `json:"installed"`   // when any version was first installed
	FirstReport time.Time `json:"firstReport"` // of the host; a time that equals it means "or earlier"

	Offered  string `json:"offered,omitempty"`  // with updates or security: the newer version
	Security bool   `json:"security,omitempty"` // the newer version fixes a vulnerability
	Held     string `json:"held,omitempty"`     // why patching leaves it alone: hold, pinned, phased or kept back

	Successor  string `json:"successor,omitempty"`  // the package that replaces it, in the offered version
	Unfinished bool   `json:"unfinished,omitempty"` // the package is only partly installed
}

func (p InstalledPackage) sortKey() string {
	return p.Host + "\x00" + p.Environment + "\x00" + p.Package + "\x00" + p.Version
}

// RunRequest asks the hosts that a selector matches to execute an inventory command.
type RunRequest struct {
	Command string `json:"command"` // name of the inventory command
	Q       string `json:"q"`       // selector of the hosts
}

// Run is a request to hosts to execute an inventory command. It counts the hosts that the caller may see.
type Run struct {
	ID      string    `json:"id"`
	Command string    `json:"command"`     // name of the inventory command
	Q       string    `json:"q,omitempty"` // only for callers who see all secrets
	By      string    `json:"by"`          // who started it
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	// State is one of open, done, canceled, expired or superseded.
	State    string `json:"state" enum:"open,done,canceled,expired,superseded"`
	Hosts    int    `json:"hosts"`    // number of hosts that were asked
	Answered int    `json:"answered"` // number of hosts that have reported
	// Failed is the number of hosts on which the command failed.
	Failed int `json:"failed"`
	// WithoutAgent is the number of selected hosts that were skipped because they have no agent. It is only returned when
	// the run is created.
	WithoutAgent int `json:"withoutAgent,omitempty"`
}

// RunProgress is a run with its answers in the order of their arrival.
type RunProgress struct {
	Run
	Answers []RunAnswer   `json:"answers"` // what the hosts have reported
	Waiting []WaitingHost `json:"waiting"` // up to 1,000: the offline ones, then up to 100 others
	Offline int           `json:"offline"` // hosts that have not answered and are offline
	Next    int           `json:"next"`    // value of the parameter after that returns the later answers
}

// RunAnswer is the outcome of a run on one host.
type RunAnswer struct {
	HostName
	Command    string          `json:"command"`                                // name of the inventory command
	Status     string          `json:"status" enum:"changed,unchanged,failed"` // changed, unchanged or failed
	Version    int             `json:"version,omitempty"`                      // of the document
	DurationMS int64           `json:"durationMs"`                             // how long the command took
	ExitStatus int             `json:"exitStatus"`                             // of the command
	Error      string          `json:"error,omitempty"`
	Hidden     bool            `json:"hidden,omitempty"` // the caller may not see value and error message
	Value      json.RawMessage `json:"value,omitempty"`  // with values=true, as long as the response has room
}

// WaitingHost is a host that has not answered a run.
type WaitingHost struct {
	HostName
	Offline bool `json:"offline"` // its agent is not connected
}

// Design is a CouchDB design document.
type Design struct {
	Name  string                `json:"name"`
	Views map[string]model.View `json:"views"` // by name
}

// Designs are design documents to store. They replace any that have the same names.
type Designs struct {
	Designs []Design `json:"designs"` // the documents to store
}

// ViewResult is the result of a view, in CouchDB's shape.
type ViewResult struct {
	TotalRows int       `json:"total_rows"`         // number of rows that the map function emitted
	Rows      []ViewRow `json:"rows"`               // in the order of their keys
	Warnings  []string  `json:"warnings,omitempty"` // about hosts that the view could not use
}

// ViewRow is a row of a view. Reduced rows have no ID.
type ViewRow struct {
	ID    string          `json:"id,omitempty"` // the host's name
	Key   json.RawMessage `json:"key"`          // as the map function emitted it
	Value json.RawMessage `json:"value"`        // as it was emitted or reduced
}
