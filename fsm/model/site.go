package model

import "encoding/json"

// SiteWrites are the writes that apply a site folder. They are one transaction, with one rollout and one change for
// each host.
type SiteWrites struct {
	Site   string      `json:"site"`             // name of the site, which records what the writes create
	Writes []SiteWrite `json:"writes"`           // in order
	Forget []string    `json:"forget,omitempty"` // ids that the site has recorded and whose objects no longer exist
}

// SiteWrite is a request that creates, updates or deletes an object of the organization, a setting, a parameter or a
// file.
type SiteWrite struct {
	Title   string          `json:"title,omitempty"`   // begins its errors
	Method  string          `json:"method"`            // POST, PUT or DELETE
	Path    string          `json:"path"`              // below the root of the API, percent-encoded; the query may have parts and no_delete
	IfMatch string          `json:"ifMatch,omitempty"` // ETag that the path must have before the first write
	Body    json.RawMessage `json:"body,omitempty"`    // the document
	Content []byte          `json:"content,omitempty"` // the file of an upload
}

// Site is what the writes of a site folder have created. Only that may be pruned.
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
