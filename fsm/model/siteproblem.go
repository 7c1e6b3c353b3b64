package model

import "time"

// ApplyState says how an apply of a site has ended.
type ApplyState string

// The states in which an apply ends.
const (
	ApplySucceeded ApplyState = "succeeded"
	ApplyRefused   ApplyState = "refused" // by the client or the server, so nothing has changed
	ApplyFailed    ApplyState = "failed"  // on hosts
	ApplyBlocked   ApplyState = "blocked" // it waits for a person, a maintenance window or a host
)

// ApplyResult describes the end of an apply.
type ApplyResult struct {
	Site  string     `json:"site"` // name of the site; a report omits it if the client can't read it
	State ApplyState `json:"state" enum:"succeeded,refused,failed,blocked"`
	// Reason is the start of the error. Reading it requires the secrets permission in the whole organization.
	Reason string `json:"reason,omitempty"`
	Commit string `json:"commit,omitempty"` // full hash of the Git commit, unless there were uncommitted changes
	Part   string `json:"part,omitempty"`   // what limited the apply to a part of the site, such as "--only roles"
}

// ApplyReport is the request in which a client says how its apply has ended.
type ApplyReport struct {
	ApplyResult
	// FormerNames has the names that the site's directory has had, newest first. They identify a site whose name is
	// unreadable or was misspelled.
	FormerNames []string `json:"formerNames,omitempty"`
}

// SiteProblem is a site whose latest apply has not succeeded.
type SiteProblem struct {
	ApplyResult
	Actor string `json:"actor"` // the user or API key that reported it
	Since string `json:"since"` // time of the first apply that ended in this way
}

// SiteProblemRow is the row of a SiteProblem. The site has no SiteRow if its first apply was refused.
type SiteProblemRow struct {
	OrgID string `json:"orgId"`
	SiteProblem
	Updated time.Time `json:"updated"`
}

// Table names the table of site problems.
func (*SiteProblemRow) Table() string { return "siteproblem" }

// Key returns the organization's ID and the site's name.
func (p *SiteProblemRow) Key() string { return SiteKey(p.OrgID, p.Site) }

// Ranges returns the site problems of the organization.
func (p *SiteProblemRow) Ranges() []string { return []string{ObjectsOf(p.OrgID)} }

// Parent returns the organization.
func (p *SiteProblemRow) Parent() (table, key string) { return "organization", p.OrgID }

// SiteKey returns the key of a SiteRow or a SiteProblemRow.
func SiteKey(orgID, name string) string { return orgID + "/" + name }
