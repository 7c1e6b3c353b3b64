package model

// Quota limits what an organization may have and do. Rates apply per node.
type Quota struct {
	Hosts             int `json:"hosts"`             // largest number of hosts
	Applications      int `json:"applications"`      // largest number of applications
	Bytes             int `json:"bytes"`             // stored rows and contents
	ChangesInFlight   int `json:"changesInFlight"`   // open changes of its hosts
	RequestsPerSecond int `json:"requestsPerSecond"` // largest rate of requests
	BytesPerSecond    int `json:"bytesPerSecond"`    // maximum data rate of requests and responses
	MailsPerDay       int `json:"mailsPerDay"`       // recipients of its notification channels, in the whole cluster
}

// DefaultQuota returns the quota of organizations without their own.
func DefaultQuota() Quota {
	return Quota{
		Hosts:             20_000,
		Applications:      2_000,
		Bytes:             8 << 30,
		ChangesInFlight:   200_000,
		RequestsPerSecond: 100_000,
		BytesPerSecond:    1 << 30,
		MailsPerDay:       500,
	}
}

// DefaultUserQuota returns the quota of a new user organization, unless the operator has configured another.
func DefaultUserQuota() Quota {
	return Quota{
		Hosts:             10,
		Applications:      50,
		Bytes:             256 << 20,
		ChangesInFlight:   1_000,
		RequestsPerSecond: 100,
		BytesPerSecond:    16 << 20,
		MailsPerDay:       50,
	}
}

// maxQuota bounds each number of a quota.
const maxQuota = 1 << 40

// Validate returns an Invalid error for a number out of range.
func (q Quota) Validate() error {
	for _, f := range []struct {
		name     string
		n, least int
	}{
		{"hosts", q.Hosts, 0}, {"applications", q.Applications, 0}, {"changesInFlight", q.ChangesInFlight, 0},
		{"mailsPerDay", q.MailsPerDay, 0},
		{"bytes", q.Bytes, 1}, {"requestsPerSecond", q.RequestsPerSecond, 1}, {"bytesPerSecond", q.BytesPerSecond, 1},
	} {
		if f.n < f.least || f.n > maxQuota {
			return Errorf(Invalid, "%s: specify a number from %d to %d, not %d", f.name, f.least, maxQuota, f.n)
		}
	}

	return nil
}

// QuotaRow is the quota of an organization that does not have the default.
type QuotaRow struct {
	OrgID string `json:"orgId"`
	Quota Quota  `json:"quota"`
}

// Table names the table of quotas.
func (*QuotaRow) Table() string { return "quota" }

// Key returns the organization's id.
func (q *QuotaRow) Key() string { return q.OrgID }

// Ranges returns none.
func (*QuotaRow) Ranges() []string { return nil }

// Parent returns the organization.
func (q *QuotaRow) Parent() (table, key string) { return "organization", q.OrgID }

// QuotaUse is the quota and usage of an organization.
type QuotaUse struct {
	Organization string   `json:"organization"`
	Quota        Quota    `json:"quota"`
	Used         QuotaHas `json:"used"`
	Default      bool     `json:"default"` // the default quota applies

	Suspended *Suspension `json:"suspended,omitempty"` // set while the organization is suspended
}

// QuotaHas is the usage of an organization.
type QuotaHas struct {
	Hosts           int   `json:"hosts"`           // number of hosts
	Applications    int   `json:"applications"`    // number of applications
	ChangesInFlight int   `json:"changesInFlight"` // open changes of its hosts
	Bytes           int64 `json:"bytes"`           // according to this node
}
