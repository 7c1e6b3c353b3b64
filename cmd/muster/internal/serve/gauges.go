package serve

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// gauges is a Prometheus collector that reads the server's status at each scrape instead of storing values. A node that
// has stopped leading therefore stops reporting the leader's gauges.
type gauges struct {
	server  *server
	descs   map[string]*prometheus.Desc  // by name without muster_
	node    atomic.Pointer[cluster.Node] // nil while the server has no core
	hub     atomic.Pointer[hub.Hub]      // nil while there is none
	broker  peerExpiry
	overdue atomic.Value // id of the change that was logged last
}

// newGauges returns the collector for m, with the name, help text and labels of every metric that Collect may report.
func newGauges(m *server) *gauges {
	g := &gauges{server: m, descs: map[string]*prometheus.Desc{}}
	define := func(name, help string, labels ...string) {
		g.descs[name] = prometheus.NewDesc("muster_"+name, help, labels, nil)
	}
	define("build_info", "Always 1, with the version of this node.", "version")
	define("cluster_has_leader", "1 if this node knows a leader.")
	define("cluster_is_leader", "1 if this node is the leader, and the majority confirms it.")
	define("cluster_member_healthy",
		"1 if a member stores entries and serves reads. Only the leader reports it.", "member")
	define("cluster_failure_tolerance",
		"Healthy voters that can fail before the majority is lost. Only the leader reports it.")
	define("cluster_leader_changes_total", "Elections that this node has seen.")
	define("log_lines_dropped_total", "Log lines that were dropped, because their destination did not accept them.")
	define("raft_applied_index", "Index of the last log entry that this node has applied.")
	define("disk_free_bytes", "Free space on the data directory's disk.")
	define("disk_size_bytes", "Size of the data directory's disk.")
	define("disk_needed_bytes", "Free space below which the cluster refuses large changes.")
	define("state_bytes", "Size of the state on disk.")
	define("bus_up", "1 if the cluster can send messages to agents. Only the leader reports it.")
	define("hub_connections", "Connections to this node's built-in message broker.")
	define("hub_logins_shed_total",
		"Agent connections that this node closed because it was busy or full.")
	define("agents", "Enrolled agents by state: online or offline. Only the leader reports it.", "state")
	define("change_oldest_due_seconds",
		"Age of the oldest change that a connected agent could have started. Only the leader reports it.")
	define("backup_last_success_timestamp_seconds",
		"When the last backup succeeded, or 0. The target is local or s3.", "target")
	define("backup_interval_seconds", "Configured time between two backups.", "target")
	define("backup_failing", "1 if the last backup attempt failed.", "target")
	define("audit_export_last_success_timestamp_seconds", "When a batch of audit records was last exported, or 0.")
	define("audit_export_failing", "1 if the last upload of audit records failed.")
	define("audit_export_last_loss_timestamp_seconds", "When audit records were last dropped before their export, or 0.")
	define("certificate_expiry_timestamp_seconds",
		"When a certificate expires, by kind: node, ca, api or broker.", "kind")
	define("key_created_timestamp_seconds",
		"When the current key was created, by kind: cluster, gossip, node_ca or bus_ca.", "kind")
	define("key_export_due",
		"1 if backups need a cluster key that was not exported. Only the leader reports it.")
	return g
}

// Describe implements prometheus.Collector.
func (g *gauges) Describe(out chan<- *prometheus.Desc) {
	for _, d := range g.descs {
		out <- d
	}
}

// setGauge adds a series to a scrape.
type setGauge func(name string, value float64, labels ...string)

// Collect implements prometheus.Collector. It reports whatever is available at the moment: the process and disk metrics
// always, the node's metrics once it has joined a cluster, and cluster-wide metrics only on the leader.
func (g *gauges) Collect(out chan<- prometheus.Metric) {
	set := func(name string, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(g.descs[name], prometheus.GaugeValue, value, labels...)
	}
	m := g.server
	node := g.node.Load()
	isLeader := node != nil && node.ConfirmLeadership()
	set("build_info", 1, m.cfg.version)
	set("cluster_has_leader", oneIf(node != nil && node.HasLeader()))
	set("cluster_is_leader", oneIf(isLeader))
	free, size, spaceErr := storage.DiskSpace(m.cfg.Data)
	if spaceErr == nil {
		set("disk_free_bytes", float64(free))
		set("disk_size_bytes", float64(size))
	}

	var droppedLines uint64
	if m.cfg.logs != nil {
		droppedLines, _ = m.cfg.logs.queue.losses()
	}

	out <- prometheus.MustNewConstMetric(g.descs["log_lines_dropped_total"], prometheus.CounterValue,
		float64(droppedLines))

	if expires := m.pair.expires(); !expires.IsZero() {
		set("certificate_expiry_timestamp_seconds", float64(expires.Unix()), "api")
	}

	if h := g.hub.Load(); h != nil {
		stats := h.Stats()
		set("hub_connections", float64(stats.Connections))
		out <- prometheus.MustNewConstMetric(g.descs["hub_logins_shed_total"],
			prometheus.CounterValue, float64(stats.LoginsShed))
	}

	if node == nil {
		return
	}

	// Stored rows can be encrypted, and reading one panics if this node lacks the key. catchUnreadable turns that into an
	// error, so that it does not fail the whole scrape.
	collect := func() {
		stats := node.Stats()
		out <- prometheus.MustNewConstMetric(g.descs["cluster_leader_changes_total"],
			prometheus.CounterValue, float64(stats.LeaderChanges))
		set("raft_applied_index", float64(node.Store().AppliedIndex()))
		set("state_bytes", float64(stats.StateBytes))
		if spaceErr == nil {
			set("disk_needed_bytes", float64(storage.Needed(stats.StateBytes, size)))
		}

		for kind, expires := range stats.Certificates {
			set("certificate_expiry_timestamp_seconds", float64(expires.Unix()), kind)
		}

		for kind, created := range stats.Keys {
			set("key_created_timestamp_seconds", float64(created.Unix()), kind)
		}

		g.backups(set)
		g.auditExport(node, set)
		if isLeader {
			g.collectLeader(node, set)
		}
	}

	err := node.Local().Guard().Try(func() error { return catchUnreadable(collect) })
	if err != nil {
		m.log.Warn("some metrics are missing", "error", err)
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}

	return 0
}

func (g *gauges) backups(set setGauge) {
	for _, b := range g.server.backupTargets() {
		var last float64
		if at, err := model.ParseTime("time", b.Time); err == nil && !at.IsZero() {
			last = float64(at.Unix())
		}

		set("backup_last_success_timestamp_seconds", last, b.Target)
		set("backup_interval_seconds", float64(b.EverySeconds), b.Target)
		set("backup_failing", oneIf(b.Error != ""), b.Target)
	}
}

func (g *gauges) auditExport(n *cluster.Node, set setGauge) {
	cfg := g.server.cfg.Audit
	if cfg.URL == "" {
		return
	}

	row := cfg.row(n.Local())
	set("audit_export_last_success_timestamp_seconds", float64(max(row.LastTime.Unix(), 0)))
	set("audit_export_failing", oneIf(row.Error != ""))
	set("audit_export_last_loss_timestamp_seconds", float64(max(row.LostTime.Unix(), 0)))
}

// overdueAfter is how long a change is due before the log names its host. It is the threshold of the alert.
const overdueAfter = 5 * time.Minute

// collectLeader reports the gauges that describe the whole cluster: failure tolerance, the message bus, agents, and how
// long the oldest change has been ready without starting. Only the leader reports them, so that they aren't counted
// once per node.
func (g *gauges) collectLeader(n *cluster.Node, set setGauge) {
	ctx, cancel := context.WithTimeout(context.Background(), 4*time.Second)
	defer cancel()

	if status, err := n.Status(ctx); err == nil {
		set("cluster_failure_tolerance", float64(status.FailureTolerance))
		set("key_export_due", oneIf(g.server.cfg.Backup.exportDue(status.Key)))
		for _, member := range status.Members {
			set("cluster_member_healthy", oneIf(member.Healthy), member.Name)
		}
	}

	if expires := g.broker.first.Load(); expires != nil {
		set("certificate_expiry_timestamp_seconds", float64(expires.Unix()), "broker")
	}

	view := n.Local()
	set("bus_up", oneIf(!agents.Bus(view).Down))
	census := agents.TakeCensus(view)
	set("agents", float64(census.Online), "online")
	set("agents", float64(census.Offline), "offline")
	var due time.Duration
	if c := census.OldestDue; c != nil {
		due = max(time.Since(census.DueSince), 0)

		// Log each overdue change only once, not at every scrape.
		if due > overdueAfter && g.overdue.Swap(c.ID) != c.ID {
			g.logOverdue(view, c, due)
		}
	}

	set("change_oldest_due_seconds", due.Seconds())
}

// logOverdue logs the organization and host of an overdue change. The metric itself must not have them as labels.
func (g *gauges) logOverdue(r state.Reader, c *model.Change, due time.Duration) {
	org, hasOrg := state.Get[model.OrganizationRow](r, c.OrgID)
	if host, ok := state.Get[model.HostRow](r, c.HostID); ok && hasOrg {
		g.server.log.Warn("a change is overdue", "organization", org.Name, "host", host.Name,
			"change", c.OrderNum, "due", due.Round(time.Second).String(),
			"state", agents.ChangeWaitReason(r, nil, c))
	}
}
