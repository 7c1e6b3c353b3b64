package spec

// ClusterStatus is what a node knows about its cluster. Durations are in milliseconds, sizes in bytes.
type ClusterStatus struct {
	Node    string `json:"node"`    // the node that responds
	Cluster string `json:"cluster"` // id of the cluster
	Leader  string `json:"leader"`  // name of the leader; "" if there is none
	Term    uint64 `json:"term"`    // current Raft term
	Epoch   uint64 `json:"epoch"`   // grows with each restore, recovery or reset of the time
	Schema  int    `json:"schema"`  // version of the state's schema
	Voters  int    `json:"voters"`  // number of voting members
	// Healthy is true if there is a leader, all expected voters are healthy, the clocks agree, the brokers work, and the
	// disks have room.
	Healthy   bool     `json:"healthy"`
	Warnings  []string `json:"warnings,omitempty"`  // what an administrator should fix, and how
	Tolerance int      `json:"failureTolerance"`    // healthy voters that may fail without an outage
	Elections int      `json:"elections,omitempty"` // leader elections in the last 15 minutes
	// TimeAhead is how far the cluster's time is ahead of the nodes' clocks, if that is more than a minute.
	TimeAhead int64  `json:"timeAheadMs,omitempty"`
	Bus       string `json:"bus"` // the message bus in use
	// CanFinalize is true if all nodes support a newer schema than the cluster uses.
	CanFinalize bool `json:"canFinalize,omitempty"`
	// CopyOf is the ID of the original cluster, if this cluster was restored as a copy.
	CopyOf string `json:"copyOf,omitempty"`
	// Unheard is the number of agents that have not yet reported what they did before a restore. Their hosts receive no
	// changes.
	Unheard int      `json:"agentsUnheard,omitempty"`
	Backups []Backup `json:"backups,omitempty"` // one for each target that this node is configured with
	// AuditExport is absent unless the responding node has the option audit-url.
	AuditExport *AuditExport    `json:"auditExport,omitempty"`
	Key         ClusterKey      `json:"key"`
	CA          ClusterCA       `json:"ca"`
	Members     []ClusterMember `json:"members"` // all nodes
}

// FinalizedUpgrade is the result of ending an upgrade.
type FinalizedUpgrade struct {
	Schema int `json:"schema"` // the schema that the cluster now uses
	// Backups has the backup of each node, as NODE:PATH. It is absent if the cluster already used that schema.
	Backups []string `json:"backups,omitempty"`
}

// Backup is the state of scheduled snapshots to one target. File, Time and Bytes describe the last one that succeeded,
// and are absent before the first.
type Backup struct {
	// Target is either the disk of the responding node, or the bucket that the leader uploads to.
	Target       string  `json:"target" enum:"local,s3"`
	Location     string  `json:"location"`       // the directory, or the URL of the bucket
	EverySeconds float64 `json:"everySeconds"`   // the interval
	File         string  `json:"file,omitempty"` // path on the node, or name of the object
	Time         string  `json:"time,omitempty"`
	Bytes        uint64  `json:"bytes,omitempty"` // size of the file
	Error        string  `json:"error,omitempty"` // why the last attempt failed, or old snapshots were not deleted
}

// AuditExport is the state of the export of audit records.
type AuditExport struct {
	Location  string `json:"location"`            // URL of the bucket or endpoint
	PublicKey string `json:"publicKey,omitempty"` // verifies the batches; in PEM format
	Batch     string `json:"batch,omitempty"`     // name of the last batch that was stored
	Time      string `json:"time,omitempty"`      // when a batch was last stored
	Error     string `json:"error,omitempty"`     // why uploads are failing
	Lost      uint64 `json:"lost,omitempty"`      // records that were dropped before they could be exported
	LostTime  string `json:"lostTime,omitempty"`  // when that last happened
}

// LogLevelRequest changes the log level of all nodes for a time.
type LogLevelRequest struct {
	Level string `json:"level" enum:"debug,info,warn,error,reset"` // reset returns to the configured level now
	// For is how long to use this level before returning to the configured one. The default is "10m", and the maximum is
	// "24h".
	For string `json:"for,omitempty"`
}

// LogLevel is the log level of a node.
type LogLevel struct {
	Node       string `json:"node"`                 // name of the node
	Level      string `json:"level,omitempty"`      // in use
	Configured string `json:"configured,omitempty"` // the level of its configuration
	Until      string `json:"until,omitempty"`      // when the configured level returns
	Error      string `json:"error,omitempty"`      // why the node did not respond; the other fields are absent then
}

// BundleIndex is the file index.json, the first in a debug bundle.
type BundleIndex struct {
	Time  string       `json:"time"`
	Nodes []BundleNode `json:"nodes"`
}

// BundleNode says what a debug bundle has of a node.
type BundleNode struct {
	Name    string   `json:"name"`
	Missing bool     `json:"missing"`          // it did not respond
	Files   int      `json:"files"`            // in the directory with its name
	Errors  []string `json:"errors,omitempty"` // why it, or a file, is missing
}

// ClusterKey is the id of the cluster key in use, and the progress of a rotation.
type ClusterKey struct {
	ID        string `json:"id"`             // "" if there is none yet; then no secrets can be stored
	Next      string `json:"next,omitempty"` // id of the next key, which is being distributed
	Rotating  bool   `json:"rotating"`       // a rotation is under way
	Keys      int    `json:"keys"`           // data keys of organizations and of the cluster
	Behind    int    `json:"behind"`         // data keys not yet encrypted with the current cluster key
	Resealing int    `json:"resealing"`      // data keys that are being rotated
}

// ClusterCA describes the certificate authorities of a cluster, and the progress of a rotation.
type ClusterCA struct {
	Nodes   string   `json:"nodes"`             // SHA-256 of the CA that nodes trust
	Bus     string   `json:"bus,omitempty"`     // SHA-256 of the CA that agents pin; absent with an external broker
	Created string   `json:"created,omitempty"` // when the nodes' CA came into use
	Phase   string   `json:"phase,omitempty"`   // what a rotation is doing; absent if there is none
	Waiting []string `json:"waiting,omitempty"` // members that the rotation waits for
	// Agents is the number of agents that have not confirmed the new CA yet, usually because they are offline. They can
	// still connect.
	Agents int `json:"agentsWithOldCA"`
}

// ClusterMember is one node of a cluster. Without a response from the node, some fields are missing.
type ClusterMember struct {
	Name    string `json:"name"`
	Address string `json:"address"`                                  // for other nodes
	API     string `json:"api,omitempty"`                            // address of its REST API
	State   string `json:"state" enum:"leader,follower,unreachable"` // leader, follower, unreachable
	Voter   bool   `json:"voter"`                                    // it votes in elections
	Healthy bool   `json:"healthy"`                                  // it stores entries and serves reads
	Problem string `json:"problem,omitempty"`                        // why it is not healthy
	Version string `json:"version,omitempty"`                        // of its program
	Schema  int    `json:"schema,omitempty"`                         // the highest version that it supports
	// Applied is the index of the last log entry that the node has applied.
	Applied       uint64 `json:"applied"`
	Lag           uint64 `json:"lag"`                     // log entries behind the newest
	LastContact   int64  `json:"lastContactMs"`           // time since the leader heard from it
	LogStore      string `json:"logStore,omitempty"`      // kind of its log store
	SnapshotIndex uint64 `json:"snapshotIndex"`           // of its newest snapshot; 0 for none
	SnapshotAge   int64  `json:"snapshotAgeMs,omitempty"` // of its newest snapshot
	DiskFree      int64  `json:"diskFree,omitempty"`      // free space for its data
	DiskTotal     int64  `json:"diskTotal,omitempty"`     // size of the disk with its data
	// CertExpires is when the node's certificate for other nodes expires. The node replaces it automatically.
	CertExpires string `json:"certificateExpires,omitempty"`
	// APICertExpires is when the node's API certificate expires. It is absent without TLS.
	APICertExpires string `json:"apiCertificateExpires,omitempty"`
	Bus            string `json:"bus,omitempty"` // state of its message bus
}

// JoinTokenRequest is the body that creates a join token.
type JoinTokenRequest struct {
	Expires string `json:"expires"`        // from now; default "1h"
	Uses    *int   `json:"uses,omitempty"` // how many nodes may join with it; default 1, 0 is any number
}

// JoinToken lets nodes join. Token is only in the response to its creation.
type JoinToken struct {
	ID      string `json:"id"`
	Token   string `json:"token,omitempty"` // the secret
	Created string `json:"created,omitempty"`
	Expires string `json:"expires"`
	Revoked string `json:"revoked,omitempty"` // when it was revoked
	Uses    int    `json:"uses"`              // 0 is any number
	Used    int    `json:"used"`              // how many nodes have joined with it
}

// LeaderRequest transfers the leadership to the voter named To, or to any voter for "".
type LeaderRequest struct {
	To string `json:"to"` // name of the new leader
}
