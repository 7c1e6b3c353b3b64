package model

import (
	"encoding/json"
	"slices"
)

// NoSiteApply is the SiteWrites.Base of a site's first apply.
const NoSiteApply = "none"

// SiteWrites is a batch of requests that applies a site directory. The requests run in one transaction, which causes
// one rollout and one change per host.
type SiteWrites struct {
	Site   string      `json:"site"`   // name of the site, which owns what the writes create
	Writes []SiteWrite `json:"writes"` // the requests, in the order in which they run

	// ID identifies this apply in the site's record. The server chooses an ID if it is missing.
	ID string `json:"id,omitempty"`
	// Base is the ID of the site's last apply, or "none" if there is no such apply. The request is refused if the site
	// has been applied since. Without Base, there is no such check.
	Base string `json:"base,omitempty"`
	SiteSource

	Claims   []SiteClaim `json:"claims,omitempty"`   // existing objects and settings that the site declares
	TakeOver bool        `json:"takeOver,omitempty"` // allows claims on what another site owns
	Forget   []string    `json:"forget,omitempty"`   // IDs of objects and settings that the site no longer owns
	// Generated has the paths of the settings that the site declares with generate, such as "roles/db/settings/password".
	// An apply keeps their values, so changing them causes no warning.
	Generated []string `json:"generated,omitempty"`
	// Override lists the canceled or reverted revisions whose changes the writes may restore.
	Override []int `json:"override,omitempty"`

	// Hotfix is the name of an environment with promoteFrom. If it is set, the writes start from that environment's
	// version of the desired state, and change only that version. The site's record stays the same.
	Hotfix string `json:"hotfix,omitempty"`
}

// SiteSource describes the version of a site directory that is applied.
type SiteSource struct {
	Commit  string `json:"commit,omitempty"`  // full hash of the Git commit
	Dirty   bool   `json:"dirty,omitempty"`   // the directory had uncommitted changes
	Author  string `json:"author,omitempty"`  // author of the commit, as the client reports it
	Message string `json:"message,omitempty"` // reason for the change
}

// MachineClaim is the SiteClaim.Type for a host's machine. The claim has the ID of the host, and the site then owns the
// ID of the machine.
const MachineClaim = "instance"

// SiteClaim names an existing object or setting that a site declares, and therefore owns.
type SiteClaim struct {
	Type    string `json:"type"`              // type of the object, such as "role"
	ID      string `json:"id"`                // ID of the object
	Setting string `json:"setting,omitempty"` // if set, the claim is only for the object's setting with this key
}

// SiteApply is the record of one apply of a site.
type SiteApply struct {
	ID    string `json:"id"`
	Time  string `json:"time"`
	Actor string `json:"actor"` // the user or API key that sent the request
	SiteSource
}

// SiteMark is the part of an object's document that names the site which owns the object.
type SiteMark struct {
	// Site is the name of the site that owns the object. The site's next apply undoes manual edits.
	Site string `json:"site,omitempty" readonly:"true"`
}

// SiteMarked is a pointer to a document that has a SiteMark.
type SiteMarked interface{ SetSite(name string) }

// SetSite sets the name of the owning site. It is "" for an object that no site owns.
func (m *SiteMark) SetSite(name string) { m.Site = name }

// SiteWrite is a request that creates, updates or deletes an object of the organization, a setting, a parameter or a
// file. It can also provision a host, or destroy a machine that the site owns.
type SiteWrite struct {
	Title  string `json:"title,omitempty"` // begins its errors
	Method string `json:"method"`          // POST, PUT or DELETE
	// Path is the percent-encoded path relative to the API root. Its query may contain parts, no_delete and default.
	Path    string          `json:"path"`
	IfMatch string          `json:"ifMatch,omitempty"` // ETag that the path must have before the first write
	Body    json.RawMessage `json:"body,omitempty"`    // the document
	Content []byte          `json:"content,omitempty"` // the file of an upload
}

// Site is the server's record of a site directory. The site may only prune what it owns.
type Site struct {
	Name      string    `json:"name"`
	Objects   []string  `json:"objects"`            // IDs of the objects and settings that it owns, sorted
	LastApply SiteApply `json:"lastApply,omitzero"` // the most recent apply
}

// Owns reports whether the site owns the object or setting with the given ID.
func (s *Site) Owns(id string) bool {
	_, found := slices.BinarySearch(s.Objects, id)
	return found
}

// SiteRow is the row of a Site.
type SiteRow struct {
	OrgID string `json:"orgId"`
	Site
	Generated []string `json:"generated,omitempty"` // SiteWrites.Generated of the last apply
}

// Table names the table of sites.
func (*SiteRow) Table() string { return "sitefolder" }

// Key returns the organization's id and the name.
func (s *SiteRow) Key() string { return s.OrgID + "/" + s.Name }

// Ranges returns the sites of the organization.
func (s *SiteRow) Ranges() []string { return []string{ObjectsOf(s.OrgID)} }

// Parent returns the organization.
func (s *SiteRow) Parent() (table, key string) { return "organization", s.OrgID }
