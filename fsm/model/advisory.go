package model

import (
	"sync/atomic"
	"time"
)

// AllAdvisories is the range of all AdvisoryRows.
const AllAdvisories = "all"

// AdvisoryRow describes the table of security advisories for one release of a distribution. The table itself is a
// content that belongs to no organization.
type AdvisoryRow struct {
	Release    string    `json:"release"` // such as debian:12
	Digest     string    `json:"digest"`  // of the table
	Rows       int       `json:"rows"`
	Downloaded time.Time `json:"downloaded"`
	Modified   time.Time `json:"modified,omitzero"` // of the newest record in the download
	ETag       string    `json:"etag,omitempty"`    // of the download, if the leader made it

	// Decoded caches the decoded table.
	Decoded atomic.Value `json:"-"`
}

// Table names the table of advisories.
func (*AdvisoryRow) Table() string { return "advisories" }

// Key returns the release.
func (a *AdvisoryRow) Key() string { return a.Release }

// Ranges returns the advisories of all releases.
func (*AdvisoryRow) Ranges() []string { return []string{AllAdvisories} }

// Parent returns no parent.
func (*AdvisoryRow) Parent() (table, key string) { return "", "" }
