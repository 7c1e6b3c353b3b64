package model

import "time"

// Usage is an organization's resource usage on one day.
type Usage struct {
	Day          string `json:"day"`          // the day in UTC, such as 2026-01-31
	Organization string `json:"organization"` // the organization's current or last name
	UUID         string `json:"uuid"`         // ID of the organization, which is not reused with its name
	Deleted      bool   `json:"deleted"`      // the organization no longer exists
	HostHours    int    `json:"hostHours"`    // sum of the largest numbers of hosts in each hour that has begun
	PeakHosts    int    `json:"peakHosts"`    // largest number of hosts
	Changes      int    `json:"changes"`      // changes that were sent to agents
	Bytes        int64  `json:"bytes"`        // largest size of what it stored
}

// UsageRow is the usage of an organization on a day on which it changed. Its levels hold until the next row. It
// outlives the organization.
type UsageRow struct {
	OrgID   string    `json:"orgId"`
	Name    string    `json:"name,omitempty"`    // name of the organization; only in the latest row
	Hour    time.Time `json:"hour"`              // hour in which the row was last written
	Past    bool      `json:"past,omitempty"`    // a later row exists
	Deleted bool      `json:"deleted,omitempty"` // the organization was deleted in Hour

	// The latest levels.
	Hosts int   `json:"hosts,omitempty"`
	Bytes int64 `json:"bytes,omitempty"`

	HostHours int   `json:"hostHours,omitempty"` // total for the day, including Hour
	HourHosts int   `json:"hourHosts,omitempty"` // largest number of hosts in Hour
	PeakHosts int   `json:"peakHosts,omitempty"`
	PeakBytes int64 `json:"peakBytes,omitempty"`
	Changes   int   `json:"changes,omitempty"`
}

// Table names the table of usage.
func (*UsageRow) Table() string { return "usage" }

// Key returns the organization's id for the latest row, and adds the day for the others.
func (u *UsageRow) Key() string {
	if u.Past {
		return u.OrgID + "/" + u.Hour.Format(time.DateOnly)
	}

	return u.OrgID
}

// Ranges returns LatestUsage, or the past rows of the organization.
func (u *UsageRow) Ranges() []string {
	if u.Past {
		return []string{ObjectsOf(u.OrgID)}
	}

	return []string{LatestUsage}
}

// Parent returns none.
func (*UsageRow) Parent() (table, key string) { return "", "" }

// LatestUsage is the range of the latest usage rows of all organizations, including deleted ones.
const LatestUsage = "latest"
