package model

import "time"

// ClientKind is the program at the user's end of a session on a host.
type ClientKind string

// The clients.
const (
	ClientSSH     ClientKind = "ssh"
	ClientBrowser ClientKind = "browser"
)

// HostSession is an SSH connection to the machine of a host, open or ended.
type HostSession struct {
	ID          string     `json:"id"`
	Environment string     `json:"environment"` // name when the session began
	Host        string     `json:"host"`        // name when the session began
	Account     string     `json:"account"`     // account on the machine
	User        string     `json:"user"`        // who opened it: a user, or "key NAME"
	Address     string     `json:"address"`     // address of the client
	Client      ClientKind `json:"client"`
	Began       time.Time  `json:"began"`               // when it was opened
	Ended       time.Time  `json:"ended,omitzero"`      // absent while it is open
	Reason      string     `json:"reason,omitempty"`    // why it ended
	Size        int64      `json:"size"`                // size of the recording in bytes, once the session has ended
	Node        string     `json:"node"`                // node that relays it and stores the recording
	Copy        string     `json:"copy,omitempty"`      // the second node with the recording
	MayPlay     bool       `json:"mayPlay"`             // the caller may read the recording
	DeletedBy   string     `json:"deletedBy,omitempty"` // administrator who has deleted the recording
}

// HostSessionRow is the row of a session. It outlives its host, so that deleting a host deletes no recording.
type HostSessionRow struct {
	HostSession
	OrgID    string `json:"orgId"`
	EnvID    string `json:"envId"`
	HostID   string `json:"hostId"`
	CallerID string `json:"callerId"`           // id of the user or key
	Secret   []byte `json:"secret"`             // AES key of the recording
	Closed   bool   `json:"closed,omitempty"`   // the node writes no more, so Size is final
	IsKilled bool   `json:"isKilled,omitempty"` // a user has ended it, so its programs must end too

	Person    string `json:"person"`              // ID of the person whose share of the recording space it uses
	IsByAdmin bool   `json:"isByAdmin,omitempty"` // an administrator of the organization has opened it
}

// Ranges of sessions.
const (
	AllHostSessions      = "all"
	UnclosedHostSessions = "unclosed"
	UncopiedHostSessions = "uncopied"
	DeletedRecordings    = "deleted"
)

// OpenSessionsOfHost returns the range of the open sessions of a host.
func OpenSessionsOfHost(hostID string) string { return "open/" + hostID }

// OpenSessionsIn returns the range of the open sessions that were opened in an environment.
func OpenSessionsIn(envID string) string { return "openin/" + envID }

// Table names the table of sessions on hosts.
func (*HostSessionRow) Table() string { return "hostsession" }

// Key returns the session's id.
func (s *HostSessionRow) Key() string { return s.ID }

// Ranges returns the sessions of the organization, all sessions, and the ranges for its state.
func (s *HostSessionRow) Ranges() []string {
	all := []string{ObjectsOf(s.OrgID), AllHostSessions}
	if s.Ended.IsZero() {
		all = append(all, OpenSessionsOfHost(s.HostID), OpenSessionsIn(s.EnvID))
	}

	if !s.Closed {
		return append(all, UnclosedHostSessions)
	}

	if s.DeletedBy != "" {
		return append(all, DeletedRecordings)
	}

	if s.Copy == "" {
		all = append(all, UncopiedHostSessions)
	}

	return all
}

// Parent returns the organization.
func (s *HostSessionRow) Parent() (table, key string) { return "organization", s.OrgID }

// End marks the session as ended, unless it has ended before.
func (s *HostSessionRow) End(now time.Time, reason string) {
	if s.Ended.IsZero() {
		s.Ended = now
		s.Reason = reason
	}
}

// Kill marks an open session as killed by a user.
func (s *HostSessionRow) Kill(now time.Time, user string) {
	s.End(now, "killed by "+user)
	s.IsKilled = true
}
