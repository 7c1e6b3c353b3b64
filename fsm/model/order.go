package model

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// HostOrder says where a host belongs in the order of a rollout. All lists are sorted, and roles are named by ID.
type HostOrder struct {
	Roles []string `json:"roles,omitempty"` // the roles that it has after its turn
	After []string `json:"after,omitempty"` // the roles that those come after, directly or indirectly
	Gains []string `json:"gains,omitempty"` // the roles that it gains in its turn
	Loses []string `json:"loses,omitempty"` // the roles that it loses in its turn
	// Reorders is set if its turn changes After.
	Reorders bool `json:"reorders,omitempty"`
	// Needs has the roles that must already work on some host before this host can install the roles that it gains.
	Needs []string `json:"needs,omitempty"`
	// Leaves has the selectors of the host lists that it must leave before its turn.
	Leaves []string `json:"leaves,omitempty"`
	// Enters has the selectors of the host lists that it must enter before its turn, because it reads them itself.
	Enters []string `json:"enters,omitempty"`
}

// LeavingHostsOf returns the range of the hosts that are taken out of host lists before their turn, in all rollouts of
// an organization. It begins like OpenRolloutHostsOf, which keeps it in memory.
func LeavingHostsOf(orgID string) string { return "open/leaving/" + orgID }

// OrderedRolesOf returns the range of an organization's roles that come after other roles.
func OrderedRolesOf(orgID string) string { return "ordered/" + orgID }

// WaitingChanges is the range of all open changes whose field Waits is set, and of the held changes with Removals, for
// which the leader may have to set it. It begins like OpenChanges, which keeps it in memory.
const WaitingChanges = "openwaiting"

// WaitingChangesOf returns the range of the WaitingChanges in one organization.
func WaitingChangesOf(orgID string) string { return WaitingChanges + "/" + orgID }

// ApplicationsWithOnce returns the range of an organization's applications that may have a command with once.
func ApplicationsWithOnce(orgID string) string { return "once/" + orgID }

// Ranges extends Object.Ranges with ApplicationsWithOnce.
func (a *ApplicationRow) Ranges() []string {
	mentionsOnce := func(e Entry) bool {
		return e.Type == resourcetype.Commands && bytes.Contains(e.Attributes, []byte(`"`+resourcetype.Once+`"`))
	}
	if slices.ContainsFunc(a.Document.Entries, mentionsOnce) {
		return append(a.Object.Ranges(), ApplicationsWithOnce(a.OrgID))
	}

	return a.Object.Ranges()
}

// IsOnce reports whether the entry is a command that runs on only one host of a role.
func (e *Entry) IsOnce() bool {
	return e.Type == resourcetype.Commands && e.attributes()[resourcetype.Once] == true
}

// isGuard reports whether the entry is a command that decides whether its application may be installed.
func (e *Entry) isGuard() bool {
	return e.Type == resourcetype.Commands && e.attributes()[resourcetype.Guard] == true
}

// OnceCommand is a command with once in a change.
type OnceCommand struct {
	Row    string `json:"row"`    // key of its OnceRow
	Digest string `json:"digest"` // of its rendered text
	AppID  string `json:"appId"`
	Name   string `json:"name"`
}

// OnceRow records the runs of a command with once, for one role in one environment. It outlives the role and the
// application, so that reverting their deletion repeats nothing.
type OnceRow struct {
	ID    string   `json:"id"` // see OnceKey
	OrgID string   `json:"orgId"`
	EnvID string   `json:"envId"`
	Done  []string `json:"done,omitempty"` // digests of the rendered texts that have succeeded, the oldest first
	// Claim is the change that is running the command, or that has ended without a known outcome.
	Claim OnceClaim `json:"claim,omitzero"`
}

// OnceClaim says which change was chosen to run a command with once.
type OnceClaim struct {
	ChangeID string `json:"changeId"`
	Digest   string `json:"digest"`
}

// Table names the table of commands with once.
func (*OnceRow) Table() string { return "once" }

// Key returns the ID.
func (o *OnceRow) Key() string { return o.ID }

// Ranges lists the row under its environment.
func (o *OnceRow) Ranges() []string { return []string{ObjectsOf(o.EnvID)} }

// Parent returns the environment.
func (o *OnceRow) Parent() (table, key string) { return string(LevelEnvironment), o.EnvID }

// OnceKey returns the key of a OnceRow. roleID is "" for the hosts on which the application was installed by hand.
func OnceKey(envID, roleID, appID, name string) string {
	return fmt.Sprintf("%s/%.16x", envID, sha256.Sum256([]byte(roleID+"/"+appID+"/"+name)))
}
