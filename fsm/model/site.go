package model

import "encoding/json"

// SiteWrites is a batch of requests that applies a site directory. The requests run in one transaction, which causes
// one rollout and one change per host.
type SiteWrites struct {
	Site   string      `json:"site"`             // name of the site, which records what the writes create
	Writes []SiteWrite `json:"writes"`           // the requests, in the order in which they run
	Forget []string    `json:"forget,omitempty"` // ids that the site has recorded and whose objects no longer exist
}

// SiteWrite is a request that creates, updates or deletes an object of the organization, a setting, a parameter or a
// file.
type SiteWrite struct {
	Title  string `json:"title,omitempty"` // begins its errors
	Method string `json:"method"`          // POST, PUT or DELETE
	// Path is the percent-encoded path relative to the API root. Its query may contain parts and no_delete.
	Path    string          `json:"path"`
	IfMatch string          `json:"ifMatch,omitempty"` // ETag that the path must have before the first write
	Body    json.RawMessage `json:"body,omitempty"`    // the document
	Content []byte          `json:"content,omitempty"` // the file of an upload
}

// Site lists the objects that were created by applying a site directory. Only these objects may be pruned.
type Site struct {
	Name    string   `json:"name"`
	Objects []string `json:"objects"` // ids of objects and settings, sorted
}

// SiteRow is the row of a Site.
type SiteRow struct {
	OrgID string `json:"orgId"`
	Site
}

// Table names the table of sites.
func (*SiteRow) Table() string { return "sitefolder" }

// Key returns the organization's id and the name.
func (s *SiteRow) Key() string { return s.OrgID + "/" + s.Name }

// Ranges returns the sites of the organization.
func (s *SiteRow) Ranges() []string { return []string{ObjectsOf(s.OrgID)} }

// Parent returns the organization.
func (s *SiteRow) Parent() (table, key string) { return "organization", s.OrgID }
