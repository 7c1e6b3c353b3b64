package model

// Facet is the number of hosts that have one value for a selector key.
type Facet struct {
	Value    string `json:"value"` // a value of the key
	Count    int    `json:"count"` // how many have this value
	Selector string `json:"q"`     // the term that selects them
}

// HostCount describes the hosts with one value of a key.
type HostCount struct {
	Facet
	States       StatusCounts `json:"states"`            // number of hosts with each status
	Environments []string     `json:"environments"`      // names of the environments of these hosts
	Hosts        []string     `json:"hosts"`             // the first names
	Since        string       `json:"since,omitempty"`   // the earliest of the hosts
	Failure      *Failure     `json:"failure,omitempty"` // in groups by reason: the failure on the first host
}

// HostCounts are the numbers of hosts at one time.
type HostCounts struct {
	Time   string       `json:"time"`
	States StatusCounts `json:"states"` // number of hosts with each status
}

// DriftList is a page of drifted resources across many hosts, in groups.
type DriftList struct {
	Count     int                `json:"count"`
	Items     []DriftGroup       `json:"items"`
	Cursor    string             `json:"cursor,omitempty"`
	Total     int                `json:"total"`               // groups on all pages
	Hosts     int                `json:"hosts"`               // number of hosts with errors
	Errors    int                `json:"errors"`              // drifted resources in all groups
	All       int                `json:"all"`                 // hosts that the selector matches
	LastDrift string             `json:"lastDrift,omitempty"` // without errors: when there last was one
	Facets    map[string][]Facet `json:"facets"`              // how often each value of a key occurs
	Warnings  []string           `json:"warnings,omitempty"`  // warnings about the selector
}

// DriftGroup is the drift of one resource, host or environment, or a single drifted resource.
type DriftGroup struct {
	ID           string             `json:"id"`
	Name         string             `json:"name"`
	Path         string             `json:"path,omitempty"` // path of the file or directory
	Application  string             `json:"application,omitempty"`
	Type         string             `json:"type,omitempty"` // type of the resource
	Environment  string             `json:"environment,omitempty"`
	Host         string             `json:"host,omitempty"`
	Message      string             `json:"message"`
	Hosts        int                `json:"hosts"`        // number of hosts
	Errors       int                `json:"errors"`       // number of drifted resources
	Environments []string           `json:"environments"` // names of the environments of these hosts
	Since        string             `json:"since"`        // when the drift began
	Selector     string             `json:"q"`            // narrows the list's selector to these hosts
	Differences  []*DriftDifference `json:"differences"`  // the most frequent ones
}

// DriftDifference is drift that is identical on some hosts.
type DriftDifference struct {
	Resource string     `json:"resource"` // id of the resource
	Message  string     `json:"message"`
	Sync     Sync       `json:"sync"`
	Cause    string     `json:"likelyCause,omitempty"` // likely cause on the first host
	Count    int        `json:"count"`                 // number of hosts
	Hosts    []HostName `json:"hosts"`                 // the first ones
}

// HostName names a host in its organization.
type HostName struct {
	Environment string `json:"environment"`
	Name        string `json:"name"`
}

// SearchResult is an object that a search found.
type SearchResult struct {
	Type   string `json:"type"` // name of the object's type
	Name   string `json:"name"`
	Path   string `json:"path"`             // path relative to the API root
	Detail string `json:"detail,omitempty"` // the name of its owner
}

// Suggestion is a replacement for the last term of a selector.
type Suggestion struct {
	Value string `json:"value"`           // the suggested word
	Count int    `json:"count,omitempty"` // number of hosts
}
