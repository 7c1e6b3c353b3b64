package model

// RevisionState says whether a revision is part of the desired state, and for which hosts.
type RevisionState string

// The states of a revision.
const (
	RevisionOpen     RevisionState = "open"     // only the hosts that have had their turn have it
	RevisionReleased RevisionState = "released" // it is the state for new hosts
	RevisionCanceled RevisionState = "canceled" // it was removed from the desired state before its release
	RevisionReverted RevisionState = "reverted" // a later revision restores the earlier values
)

// Revision is one numbered change of an organization's desired state.
type Revision struct {
	Number     int           `json:"number"`               // counts the organization's revisions, from 1
	Title      string        `json:"title"`                // what changed, without values
	State      RevisionState `json:"state"`                // whether it is part of the desired state
	Created    string        `json:"created"`              // when it was made
	Actor      string        `json:"actor,omitempty"`      // user or API key that made it
	Site       string        `json:"site,omitempty"`       // name of the site that was applied
	Commit     string        `json:"commit,omitempty"`     // Git commit of the site
	Author     string        `json:"author,omitempty"`     // author of the commit
	Message    string        `json:"message,omitempty"`    // message of the commit, or else of the audit record
	Rollout    string        `json:"rollout,omitempty"`    // ID of its rollout; absent if it changed no machine
	Reverts    int           `json:"reverts,omitempty"`    // number of the revision that it reverts
	RevertedBy int           `json:"revertedBy,omitempty"` // number of the revision that reverts it

	// Environment is the name of an environment with promoteFrom, if the revision changes only that environment.
	Environment string       `json:"environment,omitempty"`
	Kind        RevisionKind `json:"kind,omitempty"`     // how it changes that environment
	Promotes    []int        `json:"promotes,omitempty"` // numbers of the revisions that a promotion delivers
	// AwaitedBy has the names of the environments to which the revision has yet to be promoted.
	AwaitedBy []string `json:"awaitedBy,omitempty"`
}

// RevisionDetails is a revision with the objects that it changes and the hosts that it concerns. It includes only the
// objects and hosts that the caller may read.
type RevisionDetails struct {
	Revision
	Objects     []RevisionObject `json:"objects"`               // the first changed objects, without diffs
	MoreObjects int              `json:"moreObjects,omitempty"` // number of changed objects that are not listed
	Have        RevisionHosts    `json:"have"`                  // hosts to which it was delivered, and that still have it
	Lack        RevisionHosts    `json:"lack"`                  // hosts that are waiting for it
	MayRevert   bool             `json:"mayRevert"`             // the caller can revert it
}

// RevisionHosts counts hosts, and names the first 100.
type RevisionHosts struct {
	Count int            `json:"count"` // number of hosts
	Items []RevisionHost `json:"items"` // the first hosts, by environment and name
}

// RevisionHost is a host that has or lacks a revision.
type RevisionHost struct {
	Environment string `json:"environment"`      // name of its environment
	Host        string `json:"host"`             // name of the host
	Failed      bool   `json:"failed,omitempty"` // it has received the revision, and failed to apply it
	Reason      string `json:"reason,omitempty"` // why it is still waiting
}

// RevisionDiff shows how a revision changes the objects that the caller may read. It never shows a secret.
type RevisionDiff struct {
	Number      int              `json:"number"`                // number of the revision
	Objects     []RevisionObject `json:"objects"`               // the first changed objects
	MoreObjects int              `json:"moreObjects,omitempty"` // number of changed objects that are not listed
}

// RevisionObject is an object or a file that a revision changes.
type RevisionObject struct {
	Name   string `json:"name"`                                            // such as "setting port of environment Prod"
	Action string `json:"action" enum:"created,updated,deleted,installed"` // what the revision does to it
	Diff   string `json:"diff,omitempty"`                                  // unified diff from the earlier version
	Note   string `json:"note,omitempty"`                                  // what the diff does not show
}

// HostRevisions says how a host differs from the released state.
type HostRevisions struct {
	Ahead  []HostRevision `json:"ahead"`  // unreleased or canceled revisions that the host has
	Behind []HostRevision `json:"behind"` // revisions that the host is waiting for
}

// HostRevision is a revision by which a host is ahead or behind.
type HostRevision struct {
	Revision int           `json:"revision"` // number of the revision
	State    RevisionState `json:"state"`    // state of the revision
	Rollout  string        `json:"rollout"`  // ID of its rollout
	Reason   string        `json:"reason"`   // why the host is ahead or behind
}
