package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// clusterCommand declares "muster cluster", whose subcommands manage the Raft cluster of server nodes.
func clusterCommand() command {
	forceFlag := func(f *pflag.FlagSet) {
		f.Bool("force", false,
			"proceed even if the remaining nodes lose their majority, which stops the cluster until other nodes return")
	}
	force := func(s *session, op *client.Op) error {
		op.Query = url.Values{"force": {s.text("force")}}
		return nil
	}

	create := command{
		use:   "create",
		short: "Create a token that lets a node join the cluster",
		route: "cluster.token",
		send:  printToken,
		flags: func(f *pflag.FlagSet) {
			f.String("expires", "1h", "`DURATION` after which the token expires")
			f.Int("uses", 1, "`NUMBER` of nodes that can join with the token; 0 means no limit")
		},
		request: func(s *session, op *client.Op) error {
			uses, err := s.cmd.Flags().GetInt("uses")
			op.Body = spec.JoinTokenRequest{Expires: s.text("expires"), Uses: &uses}
			return err
		},
	}

	token := command{use: "token", short: "Manage the tokens that let nodes join the cluster"}
	token.sub = []command{create,
		{
			use:   "list",
			short: "List the join tokens, including those that were used up or expired in the last day",
			route: "cluster.tokens.list",
			list:  true,
			columns: output.Columns("ID", "id", "USES", "uses", "USED", "used", "CREATED", "created",
				"EXPIRES", "expires", "REVOKED", "revoked"),
		},
		{
			use:     "revoke ID",
			aliases: []string{"delete"},
			short:   "Revoke a join token, without affecting the nodes that joined with it",
			route:   "cluster.tokens.delete",
			send:    reports("revoked %s"),
		}}

	return command{
		use:   "cluster",
		short: "Check and manage the nodes that run the Muster server",
		long: `Check and manage the cluster, which consists of the nodes that run muster server.

Each command connects to the first node in --server that responds. To keep commands working while a
node is down, list all nodes in --server or $MUSTER_SERVER, separated by commas.`,
		example: "  muster cluster status --server https://n1:8000,https://n2:8000,https://n3:8000\n" +
			"  muster cluster token create --uses 2 > token\n" +
			"  muster cluster join 10.0.0.1:8001 --token-file token --server http://10.0.0.2:8000\n" +
			"  muster cluster transfer-leadership n2",
		sub: []command{
			{
				use:    "status",
				short:  "Show the cluster's nodes, leader and health",
				access: offline,
				run:    clusterStatus,
				long: `Show the cluster's nodes, leader and health, as reported by the first node that knows the leader.

The exit status is 0 if all expected voters are healthy, the clocks agree, all brokers work and all
disks have enough space. It is 3 if any of these checks fails, 1 if there is no leader, and 69 if no
node responds.`,
			},
			healthCommand(), token,
			{
				use:   "join ADDRESS",
				short: "Make the empty node in --server join the cluster at ADDRESS",
				route: "cluster.join",
				extra: 1,
				send:  reports("joined the cluster at %s"),
				flags: func(f *pflag.FlagSet) { f.String("token-file", "", "`FILE` that contains the join token") },
				request: func(s *session, op *client.Op) error {
					if s.text("token-file") == "" {
						return usagef("the join token is missing: create one with muster cluster token create, and pass its file with " +
							"--token-file")
					}

					token, err := readSecret(s.text("token-file"))
					op.Body = spec.JoinRequest{Address: s.args[0], Token: token}
					return err
				},
			},
			{
				use:     "remove NAME",
				short:   "Remove another node, even if it is down; it can rejoin with an empty data directory",
				route:   "cluster.remove",
				send:    reports("removed %s"),
				flags:   forceFlag,
				request: force,
			},
			{
				use:     "leave",
				short:   "Make the node in --server leave its cluster",
				route:   "cluster.leave",
				send:    reports("left the cluster"),
				flags:   forceFlag,
				request: force,
			},
			{
				use:   "transfer-leadership [NAME]",
				short: "Transfer leadership to the node NAME, or to any other voter",
				route: "cluster.transfer",
				extra: 1,
				send:  reports("transferred the leadership"),
				request: func(s *session, op *client.Op) error {
					op.Body = spec.LeaderRequest{To: strings.Join(s.args, "")}
					return nil
				},
			},
			{
				use:   "reset-time",
				short: "Reset the cluster's time to the nodes' clocks",
				route: "cluster.time.reset",
				send:  reports("set the cluster's time back"),
				long: `Reset the cluster's time to the nodes' clocks.

The cluster's time never moves backward automatically. If the clocks were ahead for a while, it
stays ahead, and muster cluster status warns about that. Correct the clocks before you run this
command.

No data is lost, but unfinished rollouts are paused, as they are after a restore. Pauses, waivers
and tokens that were created while the time was ahead keep their later expiration times.`,
			},
			finalizeCommand(), clusterLoginPolicyCommand(),
			clusterRecover(), clusterKeyCommand(), debugCommand(), logLevelCommand(),
		},
	}
}

func finalizeCommand() command {
	return command{
		use:   "finalize",
		short: "End an upgrade, and enable the new version's features",
		route: "cluster.finalize",
		send:  finalizeUpgrade,
		long: `End an upgrade, and enable the new version's features.

Until you run this command, the cluster stores only data that the previous version understands, so
you can downgrade any node. Afterward, the previous version refuses to start.

All nodes must be healthy and upgraded. Each one first saves a backup in upgrade-backups in its data
directory, which stays there until you delete it. To return to the previous version afterward, start
it with empty data directories, and restore that backup with your exported cluster key. You lose all
changes since the backup.`,
	}
}

func finalizeUpgrade(s *session, op client.Op) error {
	result, err := receive[spec.FinalizedUpgrade](s, op)
	if err != nil {
		return err
	}

	s.reported = true
	if s.out.IsDocument() {
		return s.out.PrintValue(result)
	}

	format := "Saved a backup on each node. The schema is now %d.\n"
	if len(result.Backups) == 0 {
		format = "There is nothing to finalize. The schema is already %d.\n"
	}

	_, err = fmt.Fprintf(s.out.W, format, result.Schema)
	return err
}

// reports returns a send function that calls the route and then prints the message done, as a line or inside a JSON or
// YAML document. A %s in done is replaced by the command's first argument.
func reports(done string) func(s *session, op client.Op) error {
	return func(s *session, op client.Op) error {
		if err := s.cl.Call(s.ctx, op, nil); err != nil {
			return err
		}

		s.reported = true
		text := done
		if strings.Contains(done, "%s") {
			text = fmt.Sprintf(done, s.args[0])
		}

		return printSuccess(s, text)
	}
}

// printSuccess prints the result of a command that has no document to show.
func printSuccess(s *session, result string) error {
	if s.out.IsDocument() {
		return s.out.PrintValue(map[string]any{"success": true, "result": result})
	}

	_, err := fmt.Fprintln(s.out.W, result)
	return err
}

// statusTimeout is how long a node may take to report the cluster's status, which includes querying its peers.
const statusTimeout = 10 * time.Second

// clusterStatus implements "muster cluster status". It asks the nodes in order until one knows a leader, and prints
// that node's view. If none does, it prints the first response. The error reflects the cluster's health.
func clusterStatus(s *session) error {
	var best json.RawMessage
	var status spec.ClusterStatus
	var errs []error
	for _, apiRoot := range s.nodes() {
		cl, err := s.clientOf(apiRoot)
		if err != nil {
			return err
		}

		doc, reported, err := fetchClusterStatus(s.ctx, cl)
		if err != nil {
			errs = append(errs, err)
			continue
		}

		if best == nil || reported.Leader != "" {
			best = doc
			status = reported
		}

		if status.Leader != "" {
			break
		}
	}

	if best == nil {
		return noStatusError(s, errs)
	}

	if err := printStatus(s, best, status); err != nil {
		return err
	}

	return healthError(status)
}

// fetchClusterStatus returns one node's view of the cluster, both as JSON and decoded.
func fetchClusterStatus(ctx context.Context, cl *client.Client) (json.RawMessage, spec.ClusterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()

	var doc json.RawMessage
	var status spec.ClusterStatus
	if err := cl.Call(ctx, client.Op{Name: "cluster.show"}, &doc); err != nil {
		return nil, status, err
	}

	err := json.Unmarshal(doc, &status)
	return doc, status, err
}

// noStatusError summarizes why no node returned a status. A node that rejected the credentials did respond, so its
// error takes precedence.
func noStatusError(s *session, errs []error) error {
	for _, err := range errs {
		if code := model.CodeOf(err); code == model.Unauthenticated || code == model.Forbidden {
			return err
		}
	}

	// A node that has restarted without a leader can't check any login, but its readiness probe needs none.
	if err := probeNodes(s, "/readyz"); errors.Is(err, errNotReady) {
		return fmt.Errorf("a node is running, but cannot report the cluster's status because it is %w", err)
	}

	return &statusError{status: exitUnreachable, err: fmt.Errorf("no node responds: %w", errors.Join(errs...))}
}

// healthError converts a cluster's status to the command's result. It returns an error if there is no leader, a voter
// is unhealthy, or the status reports another problem.
func healthError(status spec.ClusterStatus) error {
	if status.Leader == "" {
		if slices.ContainsFunc(status.Members, func(m spec.ClusterMember) bool {
			return m.Voter && !m.Healthy && m.State == "unreachable"
		}) {
			return errors.New("the cluster has no leader: start the members that do not respond; if all have new addresses, " +
				"start each with --join and the address of another")
		}

		return errors.New("the cluster has no leader")
	}

	var unhealthy []string
	for _, m := range status.Members {
		if m.Voter && !m.Healthy {
			unhealthy = append(unhealthy, m.Name+" ("+output.OneLine(m.Problem)+")")
		}
	}

	if len(unhealthy) > 0 {
		return &statusError{status: exitTasksFailed, err: errors.New("not healthy: " + strings.Join(unhealthy, ", "))}
	}

	if !status.Healthy {
		return &statusError{status: exitTasksFailed, err: errors.New("not healthy: see the warnings")}
	}

	return nil
}

// printStatus prints the cluster's status, given both as JSON and decoded. Tables show a summary, notes about backups
// and warnings, and then the members. CSV and -o name list only the members.
func printStatus(s *session, doc json.RawMessage, st spec.ClusterStatus) error {
	if s.out.IsDocument() {
		return s.out.PrintDocument(doc)
	}

	if s.out.IsTabular() {
		err := s.out.PrintOne(doc,
			output.Columns("NODE", "node", "LEADER", "leader", "HEALTHY", "healthy", "TERM", "term", "EPOCH", "epoch",
				"SCHEMA", "schema", "VOTERS", "voters", "MAY LOSE", "failureTolerance", "BUS", "bus", "KEY", "key.id"))
		if err != nil {
			return err
		}

		for _, b := range st.Backups {
			s.note("backup %s: %s, to %s", b.Target, cmp.Or(b.Time, "none yet"), b.Location)
		}

		if export := st.AuditExport; export != nil {
			s.note("audit export: %s, to %s", cmp.Or(export.Batch, "no batch yet"), export.Location)
		}

		for _, w := range st.Warnings {
			s.warn("%s", output.OneLine(w))
		}

		if st.CanFinalize {
			s.note("All nodes are upgraded, and you can still downgrade them. " +
				"To enable new features, run muster cluster finalize.")
		}

		if st.CA.Agents > 0 {
			s.note("%d agents have not confirmed the new CA yet; they get it when they connect", st.CA.Agents)
		}

		if st.Unheard > 0 {
			s.note("%d agents have not reported yet what they did before the restore; their hosts get no changes until then",
				st.Unheard)
		}

		_, _ = fmt.Fprintln(s.out.W)
	}

	cols := output.Columns("NAME", "name", "STATE", "state", "VOTER", "voter", "HEALTHY", "healthy", "ADDRESS",
		"address", "LAG", "lag", "DISK FREE", "disk")
	if s.out.Format == output.Wide {
		cols = append(cols,
			output.Columns("APPLIED", "applied", "CONTACT MS", "lastContactMs", "SNAPSHOT", "snapshot", "LOG", "logStore",
				"API CERTIFICATE", "apiCertificateExpires", "NODE CERTIFICATE", "certificateExpires",
				"BUS", "bus", "VERSION", "version")...)
	}

	return s.printList(slicesx.Map(st.Members, memberRow), append(cols, output.Columns("PROBLEM", "problem")...))
}

// memberRow returns a cluster member as JSON, with its snapshot age and free disk space formatted for a table.
func memberRow(m spec.ClusterMember) json.RawMessage {
	text := struct {
		spec.ClusterMember
		Snapshot string `json:"snapshot"`
		Disk     string `json:"disk,omitempty"`
	}{ClusterMember: m, Snapshot: "-"}

	if m.SnapshotIndex > 0 {
		text.Snapshot = fmt.Sprintf("%d (%s ago)",
			m.SnapshotIndex, (time.Duration(m.SnapshotAge) * time.Millisecond).Round(time.Second))
	}

	if m.DiskTotal > 0 {
		text.Disk = fmt.Sprintf("%.1f GiB (%d %%)", float64(m.DiskFree)/(1<<30), m.DiskFree*100/m.DiskTotal)
	}

	return model.ToJSON(text)
}
