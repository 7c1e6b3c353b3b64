package spec

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// inventory returns the routes of the configuration database.
func inventory() []Section {
	return []Section{
		{Own, "Inventory", []Row{
			{POST, "{O}/inventory/runs/", "inventory.runs.create", 201, "", "RunRequest", "Run"},
			{GET, "{O}/inventory/runs/", "inventory.runs.list", 200, "", "", "list of Run"},
			{GET, "{O}/inventory/runs/{run}", "inventory.runs.show", 200, "after, values=true or false", "", "RunProgress"},
			{PUT, "{O}/inventory/runs/{run}/_cancel", "inventory.runs.cancel", 200, "", "empty", "Run"},
			{GET, "{H}/inventory/documents/", "host.inventory.documents.list", 200, "", "", "list of Document"},
			{GET, "{H}/inventory/documents/{command}", "host.inventory.documents.show", 200, "version, at, path", "", "Document with its value"},
			{DELETE, "{H}/inventory/documents/{command}", "host.inventory.documents.delete", 204, "", "", "ignored"},
			{GET, "{H}/inventory/documents/{command}/versions/", "host.inventory.documents.versions.list", 200, "", "", "list of Document"},
			{GET, "{H}/inventory/documents/{command}/diff", "host.inventory.documents.diff.show", 200, "from, to, other=ENVIRONMENT/HOST", "", "DocumentDiff"},
			{GET, "{O}/inventory/documents/", "inventory.documents.list", 200, "command, q, path, at", "", "list of Document"},
			{GET, "{O}/inventory/packages/", "inventory.packages.list", 200, "name, q, older_than", "", "list of InstalledPackage"},
		}},
		{Own, "Views", []Row{
			{GET, "{O}/inventory/designs/", "inventory.designs.list", 200, "", "", "list of Design"},
			{PUT, "{O}/inventory/designs/", "inventory.designs.load", 200, "", "Designs", "list of Design"},
			{DELETE, "{O}/inventory/designs/{design}", "inventory.designs.delete", 204, "", "", "ignored"},
			{GET, "{O}/inventory/designs/{design}/views/{view}", "inventory.designs.views.show", 200, "q, key, startkey, endkey, descending, reduce, group, group_level, limit", "", "ViewResult"},
		}},
	}
}

// HostName names a host within its organization.
type HostName struct {
	Host        string `json:"host"`
	Environment string `json:"environment"`
}

// Document is a version of a host's answer to an inventory command. For the latest version, Checked, DurationMS, ExitStatus and
// Error describe the last execution.
type Document struct {
	HostName
	Command    string          `json:"command"`
	Version    int             `json:"version"` // 0: the command has always failed
	Format     string          `json:"format,omitempty"`
	Changed    time.Time       `json:"changed,omitzero"` // when this version was first reported
	Checked    time.Time       `json:"checked,omitzero"`
	DurationMS int64           `json:"durationMs"`
	ExitStatus int             `json:"exitStatus"`
	Size       int             `json:"size"`
	Digest     string          `json:"digest,omitempty"`
	Error      string          `json:"error,omitempty"`
	Hidden     bool            `json:"hidden,omitempty"` // the caller may not see value, digest and error text
	Value      json.RawMessage `json:"value,omitempty"`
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
	Differences []DocumentDifference `json:"differences"`
	More        int                  `json:"more,omitempty"` // differences beyond the limit
}

// DocumentDifference is one difference between two documents.
type DocumentDifference struct {
	Path string `json:"path"`
	Kind string `json:"kind"` // added, removed, changed or reordered
	From any    `json:"from,omitempty"`
	To   any    `json:"to,omitempty"`
}

// InstalledPackage says that a host has a package, and since when.
type InstalledPackage struct {
	HostName
	Package     string    `json:"package"`
	Version     string    `json:"version"`
	Since       time.Time `json:"since"`       // in this version
	Installed   time.Time `json:"installed"`   // in any version
	FirstReport time.Time `json:"firstReport"` // of the host; a time that equals it means "or earlier"
}

func (p InstalledPackage) sortKey() string {
	return p.Host + "\x00" + p.Environment + "\x00" + p.Package + "\x00" + p.Version
}

// RunRequest asks the hosts that a selector matches to execute an inventory command.
type RunRequest struct {
	Command string `json:"command"`
	Q       string `json:"q"`
}

// Run is a request to hosts to execute an inventory command. It counts the hosts that the caller may see.
type Run struct {
	ID       string    `json:"id"`
	Command  string    `json:"command"`
	Q        string    `json:"q,omitempty"` // only for callers who see all secrets
	By       string    `json:"by"`
	Created  time.Time `json:"created"`
	Expires  time.Time `json:"expires"`
	State    string    `json:"state"` // open, done, cancelled, expired or superseded
	Hosts    int       `json:"hosts"`
	Answered int       `json:"answered"`
	Failed   int       `json:"failed"`
	// WithoutAgent counts the selected hosts that were left out. Only the answer to the creation has it.
	WithoutAgent int `json:"withoutAgent,omitempty"`
}

// RunProgress is a run with its answers in the order of their arrival.
type RunProgress struct {
	Run
	Answers []RunAnswer   `json:"answers"`
	Waiting []WaitingHost `json:"waiting"` // up to 1,000: the offline ones, then up to 100 others
	Offline int           `json:"offline"` // hosts that have not answered and are offline
	Next    int           `json:"next"`    // value of the parameter after that returns the later answers
}

// RunAnswer is the outcome of a run on one host.
type RunAnswer struct {
	HostName
	Command    string          `json:"command"`
	Status     string          `json:"status"`            // changed, unchanged or failed
	Version    int             `json:"version,omitempty"` // of the document
	DurationMS int64           `json:"durationMs"`
	ExitStatus int             `json:"exitStatus"`
	Error      string          `json:"error,omitempty"`
	Hidden     bool            `json:"hidden,omitempty"` // the caller may not see value and error text
	Value      json.RawMessage `json:"value,omitempty"`  // with values=true, as long as the response has room
}

// WaitingHost is a host that has not answered a run.
type WaitingHost struct {
	HostName
	Offline bool `json:"offline"`
}

// Design is a CouchDB design document.
type Design struct {
	Name  string                `json:"name"`
	Views map[string]model.View `json:"views"`
}

// Designs are design documents that replace those of the same names.
type Designs struct {
	Designs []Design `json:"designs"`
}

// ViewResult is the result of a view, in CouchDB's shape.
type ViewResult struct {
	TotalRows int       `json:"total_rows"` // that the map function emitted
	Rows      []ViewRow `json:"rows"`
	Warnings  []string  `json:"warnings,omitempty"`
}

// ViewRow is a row of a view. Reduced rows have no ID.
type ViewRow struct {
	ID    string          `json:"id,omitempty"` // the host's name
	Key   json.RawMessage `json:"key"`
	Value json.RawMessage `json:"value"`
}
