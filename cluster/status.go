package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm/state"
)

// info is a node's report about itself, which it sends in response to opInfo. The status, the autopilot, key rotations
// and elections all rely on it.
type info struct {
	Member           // without Joined
	Applied   uint64 `json:"applied"`
	Term      uint64 `json:"term"`
	Leader    string `json:"leader,omitempty"`
	ContactMs int64  `json:"contactMs"` // since the last contact with a leader; -1: never

	LastTerm       uint64    `json:"lastTerm,omitempty"` // of its last log entry
	LastIndex      uint64    `json:"lastIndex,omitempty"`
	LogStore       string    `json:"logStore,omitempty"`
	SnapshotIndex  uint64    `json:"snapshotIndex,omitempty"`
	SnapshotAgeMs  int64     `json:"snapshotAgeMs,omitempty"`
	DiskFree       int64     `json:"diskFree,omitempty"` // bytes
	DiskTotal      int64     `json:"diskTotal,omitempty"`
	CertExpires    time.Time `json:"certExpires,omitzero"`
	Clock          time.Time `json:"clock,omitzero"`   // of its machine
	Time           time.Time `json:"time,omitzero"`    // of the cluster
	Expect         int       `json:"expect,omitempty"` // see Bootstrap
	APICertExpires time.Time `json:"apiCertExpires,omitzero"`
	heldKeys
	Detail         string   `json:"detail,omitempty"`
	GoneLeader     string   `json:"goneLeader,omitempty"` // see Node
	Abstains       bool     `json:"abstains,omitempty"`   // see lineage
	Elections      int      `json:"elections,omitempty"`
	Warnings       []string `json:"warnings,omitempty"`
	NotReadyReason string   `json:"fault,omitempty"`       // why it is not ready
	ServesReads    bool     `json:"servesReads,omitempty"` // see checkProgress
	Disk           string   `json:"disk,omitempty"`        // why it should not lead

	WriteTime time.Duration `json:"writeTime,omitempty"` // mean of its last writes to the log; 0: unknown
}

// heldKeys names the keys that a node has. Rotations wait until all members have the new one.
type heldKeys struct {
	GossipKeys    []string `json:"gossipKeys,omitempty"`  // ids, the active one first
	ClusterKeys   []string `json:"clusterKeys,omitempty"` // ids
	ExportedKey   string   `json:"exportedKey,omitempty"` // see Node.exportedKey
	Authorities   []string `json:"authorities,omitempty"` // fingerprints
	AuthorityStep int      `json:"authorityStep,omitempty"`
}

// ownMember returns what this node's member row should contain, except for the time when it joined.
func (n *Node) ownMember() Member {
	return Member{
		Name:        n.cfg.Name,
		Instance:    n.instance,
		ClusterAddr: n.self.Cluster,
		APIAddr:     n.cfg.APIAddr,
		GossipAddr:  n.self.Gossip,
		Version:     n.cfg.Version,
		Schema:      n.cfg.Schema,
		LowOnDisk:   n.disk.Disk.Low(),
		NoReserve:   n.disk.Disk.NoReserve(),
	}
}

// info returns this node's report about its log, keys, disk and clock. Other nodes fetch it for the cluster's status,
// for elections and for key rotations. It uses only local information, so it works without a leader.
func (n *Node) info() info {
	report := info{
		Member:      n.ownMember(),
		Applied:     n.store.AppliedIndex(),
		Term:        n.raft.CurrentTerm(),
		Leader:      n.leaderName(),
		ContactMs:   -1,
		LastIndex:   n.raft.LastIndex(),
		LogStore:    n.cfg.RaftStore,
		CertExpires: n.id.Identity().Expires(),
		Disk:        n.disk.Disk.Problem(),
		Elections:   n.elections.count(time.Now()),
		Abstains:    n.lineage.abstains(),
		Warnings:    n.Warnings(),
		Clock:       n.cfg.Now(),
		Time:        n.now(),
		Expect:      n.cfg.Bootstrap.Expect,
		ServesReads: n.checkProgress() == nil,
	}

	cas, step := n.authorities.get()
	report.heldKeys = heldKeys{
		ClusterKeys:   n.keys.ring.IDs(),
		ExportedKey:   n.exportedKey(),
		Authorities:   cas.Fingerprints(),
		AuthorityStep: step,
	}

	_, report.WriteTime = n.disk.Disk.RecentWrites()
	report.LastTerm = lastEntryTerm(n.raft.Stats())

	// ContactMs stays -1 if this node has never heard from a leader.
	if n.raft.State() == raft.Leader {
		report.ContactMs = 0
	} else if t := n.raft.LastContact(); !t.IsZero() {
		report.ContactMs = time.Since(t).Milliseconds()
	}

	if index, written := n.disk.Snapshots.Newest(); index > 0 {
		report.SnapshotIndex = index
		report.SnapshotAgeMs = max(0, time.Since(written).Milliseconds())
	}

	if err := n.Ready(); err != nil {
		report.NotReadyReason = err.Error()
	} else if n.stopping.Load() {
		report.NotReadyReason = "this node is about to stop"
	}

	var err error
	if report.DiskFree, report.DiskTotal, err = n.cfg.Disk.Space(n.cfg.DataDir); err != nil {
		n.log.Debug("the free space of the data directory is not known", "error", err)
	}

	// Voters use this to agree on an early election after the leader's process has exited.
	if gone := n.goneLeader.Load(); gone != nil {
		report.GoneLeader = *gone
	}

	if ids := n.gossipKeys.Load(); ids != nil {
		report.GossipKeys = *ids
	}

	if n.cfg.APICertExpires != nil {
		report.APICertExpires = n.cfg.APICertExpires()
	}

	if n.cfg.Detail != nil {
		report.Detail = n.cfg.Detail()
	}

	return report
}

// Warnings returns the problems on this node that need an administrator's attention.
func (n *Node) Warnings() (all []string) {
	if w := n.certificateWarning(); w != "" {
		all = append(all, w)
	}

	if w := n.authorities.problem.Load(); w != nil {
		all = append(all, *w)
	}

	if n.disk.Disk.Low() {
		all = append(all, n.lowDiskWarning())
	}

	if n.cfg.Warnings != nil {
		all = append(all, n.cfg.Warnings()...)
	}

	return all
}

func (i info) member(joined time.Time) *Member {
	m := i.Member
	m.Joined = joined
	return &m
}

// isMember reports whether the node that answered is the same instance as that member. An earlier node with the
// same name has another log.
func (i info) isMember(m *Member) bool { return i.Name == m.Name && i.Instance == m.Instance }

func (n *Node) fetchInfo(ctx context.Context, addr string) (info, error) {
	if addr == n.self.Cluster {
		return n.info(), nil
	}

	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Attempt)
	defer cancel()

	b, err := n.rpc.call(ctx, addr, opInfo, nil)
	if err != nil {
		n.checkRemoved(err) // after a recovery, the remaining member says so
		return info{}, err
	}

	in, err := decodeInfo(b)
	if err != nil {
		return info{}, fmt.Errorf("%s: %w", addr, err)
	}

	return in, nil
}

func decodeInfo(b []byte) (info, error) {
	var in info
	if err := json.Unmarshal(b, &in); err != nil {
		return info{}, fmt.Errorf("decoding a node's info: %w", err)
	}

	return in, nil
}

var errOtherNode = errors.New("another node has its address")

// fetchInfos fetches the reports of members concurrently, calls got once for each member, and returns when all calls
// are done. The calls are serialized, so got needs no locking. err is set if the member didn't respond, or if another
// node responded at its address.
func (n *Node) fetchInfos(ctx context.Context, members []Member, got func(m *Member, in info, err error)) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range members {
		wg.Go(func() {
			in, err := n.fetchInfo(ctx, m.ClusterAddr)
			if err == nil && !in.isMember(&m) {
				err = errOtherNode
			}

			mu.Lock()
			defer mu.Unlock()
			got(&m, in, err)
		})
	}

	wg.Wait()
}

// Status describes the cluster as one node sees it, with the current reports of its members.
type Status struct {
	Name      string    `json:"name"` // of the node that made the report
	ClusterID string    `json:"clusterId"`
	Leader    string    `json:"leader"` // "": none known
	Term      uint64    `json:"term"`
	Epoch     uint64    `json:"epoch"`
	Schema    int       `json:"schema"` // the cluster's schema
	Key       KeyStatus `json:"key"`
	CA        CAStatus  `json:"ca"`
	Voters    int       `json:"voters"`
	// Healthy is true if there is a leader, every voter is healthy, and there are no Problems.
	Healthy bool `json:"healthy"`
	// Problems lists the problems of the whole cluster, each with its remedy.
	Problems []string `json:"problems,omitempty"`
	// TimeAhead is how far the cluster's time is ahead of the members' clocks, if that is a problem.
	TimeAhead time.Duration `json:"timeAhead,omitempty"`
	// FailureTolerance is how many more voters can fail without losing the quorum. Only healthy voters that reach each
	// other count. It is -1 if they are not a quorum.
	FailureTolerance int `json:"failureTolerance"`
	// Elections is the highest number of elections that any member has seen within ElectionsWindow.
	Elections int            `json:"elections"`
	Members   []MemberStatus `json:"members"` // by name
}

// MemberStatus describes one member. If Alive is false, it did not answer, Error says why, and the other fields
// are from its row.
type MemberStatus struct {
	Name        string `json:"name"`
	ClusterAddr string `json:"clusterAddr"`
	APIAddr     string `json:"apiAddr,omitempty"`
	Version     string `json:"version,omitempty"`
	Schema      int    `json:"schema,omitempty"` // the highest that it supports
	Voter       bool   `json:"voter"`
	Leader      bool   `json:"leader"`
	Alive       bool   `json:"alive"`
	// Healthy is true if the member responds, works (see Node.Ready) and follows the leader. Otherwise Error describes the
	// problem.
	Healthy        bool          `json:"healthy"`
	Applied        uint64        `json:"applied"`       // log index
	Lag            uint64        `json:"lag"`           // entries behind the most advanced member
	LastContactMs  int64         `json:"lastContactMs"` // since the last contact with a leader; -1: never or unknown
	LogStore       string        `json:"logStore,omitempty"`
	SnapshotIndex  uint64        `json:"snapshotIndex"` // of its newest snapshot; 0: none
	SnapshotAge    time.Duration `json:"snapshotAge,omitempty"`
	DiskFree       int64         `json:"diskFree"` // bytes; 0: unknown
	DiskTotal      int64         `json:"diskTotal"`
	CertExpires    time.Time     `json:"certExpires,omitzero"`
	APICertExpires time.Time     `json:"apiCertExpires,omitzero"`
	Detail         string        `json:"detail,omitempty"` // see Config
	Warnings       []string      `json:"warnings,omitempty"`
	Error          string        `json:"error,omitempty"`
}

// Status asks every member for its report and combines the reports into the status of the cluster. It works without a
// leader. A member that doesn't respond is listed as not alive; the only error that Status returns is ctx.Err().
func (n *Node) Status(ctx context.Context) (*Status, error) {
	leader := n.leaderName()
	status := &Status{
		Name:      n.cfg.Name,
		ClusterID: n.ClusterID(),
		Leader:    leader,
		Term:      n.raft.CurrentTerm(),
		Epoch:     n.store.Epoch(),
		Schema:    int(state.SchemaOf(n.Local())),
		Key:       keyStatusOf(n.Local()),
		Healthy:   leader != "",
	}

	servers := n.servers()
	byName := map[string]*MemberStatus{}
	infos := map[string]info{} // reports of the members that responded
	n.fetchInfos(ctx, n.membersWith(servers), func(m *Member, report info, err error) {
		if err != nil {
			byName[m.Name] = unreachableMemberStatus(m, err)
			return
		}

		infos[m.Name] = report
		byName[m.Name] = liveMemberStatus(m, report)
		status.Elections = max(status.Elections, report.Elections)
	})

	status.countVoters(servers, byName)
	status.addMembers(byName, infos, n.cfg.Autopilot.LastContact)
	n.setFailureTolerance(ctx, status)
	for _, m := range status.Members {
		if infos[m.Name].LowOnDisk {
			status.addProblem("the disk of " + m.Name + " has no room for new data: make room there, or stop that node")
		}
	}

	status.CA = caStatusOf(n.Local(), status.Members, infos)

	// Add whether the cluster key has been exported, whether voters are missing, and whether clocks disagree.
	n.checkExport(&status.Key, infos)
	status.checkVoters(infos)
	status.checkClocks(infos)
	return status, ctx.Err()
}

// liveMemberStatus returns the status of a member that has sent the report in.
func liveMemberStatus(m *Member, in info) *MemberStatus {
	return &MemberStatus{
		Alive:          true,
		ClusterAddr:    m.ClusterAddr,
		APIAddr:        in.APIAddr,
		Version:        in.Version,
		Schema:         in.Schema,
		Applied:        in.Applied,
		LastContactMs:  in.ContactMs,
		LogStore:       in.LogStore,
		SnapshotIndex:  in.SnapshotIndex,
		SnapshotAge:    time.Duration(in.SnapshotAgeMs) * time.Millisecond,
		DiskFree:       in.DiskFree,
		DiskTotal:      in.DiskTotal,
		CertExpires:    in.CertExpires,
		APICertExpires: in.APICertExpires,
		Detail:         in.Detail,
		Warnings:       in.Warnings,
	}
}

// unreachableMemberStatus returns the status of a member whose report couldn't be fetched because of err.
func unreachableMemberStatus(m *Member, err error) *MemberStatus {
	// Fetching a report changes nothing, so it doesn't matter whether the request arrived.
	reason := strings.TrimPrefix(err.Error(), errNotDone.Error()+": ")
	reason = strings.TrimPrefix(reason, errUnknown.Error()+": ")

	return &MemberStatus{
		ClusterAddr:   m.ClusterAddr,
		APIAddr:       m.APIAddr,
		Version:       m.Version,
		Schema:        m.Schema,
		LastContactMs: -1,
		Error:         "does not answer: " + reason,
	}
}

// countVoters marks the voters in byName, and sets s.Voters.
func (s *Status) countVoters(servers []raft.Server, byName map[string]*MemberStatus) {
	for _, server := range servers {
		if server.Suffrage == raft.Voter {
			byName[nameOf(server.ID)].Voter = true
			s.Voters++
		}
	}
}

// addMembers determines each member's lag and health, and adds the members to s, sorted by name. An unhealthy voter
// makes the whole cluster unhealthy.
func (s *Status) addMembers(byName map[string]*MemberStatus, infos map[string]info, maxLastContact time.Duration) {
	var maxApplied uint64
	for _, m := range byName {
		maxApplied = max(maxApplied, m.Applied)
	}

	for name, m := range byName {
		m.Name = name
		m.Leader = name == s.Leader
		if m.Alive {
			m.Lag = maxApplied - m.Applied
			m.Error = unhealthyReason(infos[name], s.Leader, m.Lag, maxLastContact)
			m.Healthy = m.Error == ""
		}

		if m.Voter && !m.Healthy {
			s.Healthy = false
		}

		s.Members = append(s.Members, *m)
	}

	slices.SortFunc(s.Members, func(a, b MemberStatus) int { return strings.Compare(a.Name, b.Name) })
}

func (s *Status) addProblem(text string) {
	s.Problems = append(s.Problems, text)
	s.Healthy = false
}

// unhealthyReason returns why a member that has sent the report in is unhealthy, or "" if it is healthy.
func unhealthyReason(in info, leader string, lag uint64, lastContact time.Duration) string {
	switch {
	case in.NotReadyReason != "":
		return in.NotReadyReason
	case leader != "" && in.Leader == "":
		return fmt.Sprintf("knows no leader, but %s leads", leader)
	case leader != "" && in.Leader != leader:
		return fmt.Sprintf("follows %q instead of %s", in.Leader, leader)
	case in.ContactMs < 0:
		return "never had contact with a leader"
	case in.ContactMs > lastContact.Milliseconds():
		return fmt.Sprintf("had no contact with the leader for %d ms", in.ContactMs)
	case lag > maxTrailing:
		return fmt.Sprintf("is %d entries behind", lag)
	}

	return ""
}

// lastEntryTerm returns the term of the newest entry that a node has, from the result of raft's Stats, which is the
// only place where raft exposes it.
//
// A node that has caught up through a snapshot has no log entries after it until the next write. Its snapshot's term
// must count then. Otherwise the node would look unhealthy, and would not get a vote while the cluster is idle.
func lastEntryTerm(stats map[string]string) uint64 {
	number := func(name string) uint64 {
		value, _ := strconv.ParseUint(stats[name], 10, 64) // raft formats these from a uint64
		return value
	}

	if number("last_snapshot_index") > number("last_log_index") {
		return number("last_snapshot_term")
	}

	return number("last_log_term")
}
