package serve

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// clusterAPI implements api.Cluster.
type clusterAPI struct {
	m *server
	n *cluster.Node
}

// frequentElections is the number of elections within cluster.ElectionsWindow that triggers a warning. It matches
// etcd's alert. Larger clusters get a higher threshold, because restarting every node causes up to one election per
// node.
const frequentElections = 4

// Status returns the cluster's status as this node sees it, in the API's format. To the status from the cluster
// package, it adds what only the server knows: the state of the bus (the AMQP brokers that agents connect to) and of
// backups, and warnings about them, unexported keys and frequent elections.
func (c clusterAPI) Status(ctx context.Context) (spec.ClusterStatus, error) {
	st, err := c.n.Status(ctx)
	if err != nil {
		return spec.ClusterStatus{}, err
	}

	bus := "embedded hubs"
	if c.m.cfg.Bus != "" {
		bus = "broker"
	}

	out := spec.ClusterStatus{
		Node:      st.Name,
		Cluster:   st.ClusterID,
		Leader:    st.Leader,
		Term:      st.Term,
		Epoch:     st.Epoch,
		Schema:    st.Schema,
		Voters:    st.Voters,
		Healthy:   st.Healthy,
		Tolerance: st.FailureTolerance,
		Bus:       bus,
		Backups:   c.m.backupTargets(),
		Warnings:  st.Problems,
		TimeAhead: st.TimeAhead.Milliseconds(),
		Elections: st.Elections,
		Unheard:   len(agents.OutOfSync(c.n.Local())),
		Key: spec.ClusterKey{
			ID:        st.Key.Active,
			Next:      st.Key.Next,
			Rotating:  st.Key.Rotating,
			Keys:      st.Key.Keys,
			Behind:    st.Key.Behind,
			Resealing: st.Key.Resealed,
		},
		CA: spec.ClusterCA{Nodes: st.CA.Nodes, Created: timeText(st.CA.Since), Phase: st.CA.Phase, Waiting: st.CA.Waiting},
	}

	// Without --bus, agents connect to the brokers embedded in the nodes (hubs), and trust only the cluster's own CA for
	// them. Report that CA, and the number of agents that still trust an older one.
	if c.m.cfg.Bus == "" {
		out.CA.Bus = st.CA.Bus
		out.CA.Agents = agents.AgentsWithOldCA(c.n.Local(), cluster.BusCA(c.n.Local()))
	}

	if w := st.CA.Warning(); w != "" {
		out.Warnings = append(out.Warnings, w)
	}

	if c.n.IsCopy() {
		describeCopy(&out, c.n.CopyOf())
	} else {
		c.describeServices(&out, st.Key)
	}

	for _, w := range []string{
		quotaWarning(c.n.Local(), st.Members), electionWarning(st, c.m.cfg.RaftMultiplier), versionWarning(st.Members),
	} {
		if w != "" {
			out.Warnings = append(out.Warnings, w)
		}
	}

	out.CanFinalize = len(st.Members) > 0
	for _, m := range st.Members {
		out.CanFinalize = out.CanFinalize && m.Schema > st.Schema
		for _, w := range m.Warnings {
			out.Warnings = append(out.Warnings, m.Name+": "+w)
		}

		out.Members = append(out.Members, clusterMember(m))
	}

	return out, nil
}

// describeServices adds the state of brokers, backups and the audit export to the status.
func (c clusterAPI) describeServices(out *spec.ClusterStatus, key cluster.KeyStatus) {
	brokerProblems := agents.BrokerProblems(c.n.Local())
	out.Warnings = append(out.Warnings, brokerProblems...)
	out.Healthy = out.Healthy && len(brokerProblems) == 0
	out.Warnings = append(out.Warnings, c.m.cfg.Backup.warnings(c.n.Local(), time.Now())...)
	out.AuditExport = c.m.cfg.Audit.status(c.n.Local())
	out.Warnings = append(out.Warnings, auditWarnings(out.AuditExport, time.Now())...)
	if c.m.cfg.Backup.exportDue(key) {
		out.Warnings = append(out.Warnings,
			"the cluster key "+key.Active+" was not exported, so new backups cannot be restored after a loss of all nodes: "+
				"run muster cluster key export on a node")
	}
}

// quotaWarning returns a warning if an organization's byte quota exceeds what the smallest disk can hold, or "".
func quotaWarning(r state.Reader, members []cluster.MemberStatus) (warning string) {
	capacity := int64(math.MaxInt64)
	for _, m := range members {
		if m.DiskTotal > 0 {
			capacity = min(capacity, storage.Capacity(m.DiskTotal))
		}
	}

	// The status must also work on a node that can't decrypt the organizations yet.
	_ = catchUnreadable(func() { warning = orchestrate.QuotaWarning(r, lookup.Organizations(r), capacity) })
	return warning
}

// versionWarning returns a warning if the members whose versions are known run different ones, or "".
func versionWarning(members []cluster.MemberStatus) string {
	versions := map[string]bool{}
	var nodes []string
	for _, m := range members {
		if m.Version != "" {
			versions[m.Version] = true
			nodes = append(nodes, m.Name+" "+m.Version)
		}
	}

	if len(versions) < 2 {
		return ""
	}

	return "the nodes run different versions (" + strings.Join(nodes, ", ") + "): upgrade the older ones, one at a time"
}

func electionWarning(st *cluster.Status, multiplier int) string {
	if st.Elections < max(frequentElections, st.Voters+1) {
		return ""
	}

	return fmt.Sprintf("%d elections in the last %d minutes: the CPUs, disks or network are too slow for the timeouts; "+
		"reduce their load, or raise --raft-multiplier on all nodes (it is %d here)",
		st.Elections, int(cluster.ElectionsWindow.Minutes()), multiplier)
}

// clusterMember converts a member's status to the API's format.
func clusterMember(m cluster.MemberStatus) spec.ClusterMember {
	role := "follower"
	switch {
	case m.Leader:
		role = "leader"
	case !m.Alive:
		role = "unreachable"
	}

	return spec.ClusterMember{
		Name:           m.Name,
		Address:        m.ClusterAddr,
		API:            m.APIAddr,
		State:          role,
		Voter:          m.Voter,
		Healthy:        m.Healthy,
		Problem:        m.Error,
		Version:        m.Version,
		Schema:         m.Schema,
		Applied:        m.Applied,
		Lag:            m.Lag,
		LastContact:    m.LastContactMs,
		LogStore:       m.LogStore,
		SnapshotIndex:  m.SnapshotIndex,
		SnapshotAge:    m.SnapshotAge.Milliseconds(),
		DiskFree:       m.DiskFree,
		DiskTotal:      m.DiskTotal,
		Bus:            m.Detail,
		CertExpires:    timeText(m.CertExpires),
		APICertExpires: timeText(m.APICertExpires),
	}
}

// Token creates a join token.
func (c clusterAPI) Token(ctx context.Context, expires time.Duration, uses int) (spec.JoinToken, error) {
	text, tok, err := c.n.NewJoinToken(ctx, cluster.TokenOptions{Life: expires, Uses: uses})
	if err != nil {
		return spec.JoinToken{}, err
	}

	out := joinToken(tok)
	out.Token = text
	return out, nil
}

// Tokens lists the join tokens.
func (c clusterAPI) Tokens(ctx context.Context) ([]spec.JoinToken, error) {
	tokens, err := c.n.JoinTokens(ctx)
	out := []spec.JoinToken{}
	for _, t := range tokens {
		out = append(out, joinToken(t))
	}

	return out, err
}

// timeText returns a time in the form of RFC 3339, and "" for the zero time.
func timeText(t time.Time) string {
	if t.IsZero() {
		return ""
	}

	return t.UTC().Format(time.RFC3339)
}

func joinToken(t cluster.JoinToken) spec.JoinToken {
	return spec.JoinToken{
		ID:      t.ID,
		Created: timeText(t.Created),
		Expires: timeText(t.Expires),
		Revoked: timeText(t.Revoked),
		Uses:    t.Uses,
		Used:    t.Used,
	}
}

// RevokeToken revokes a join token.
func (c clusterAPI) RevokeToken(ctx context.Context, id string) error {
	return c.n.RevokeJoinToken(ctx, id)
}

// Transfer hands leadership to the named voter.
func (c clusterAPI) Transfer(ctx context.Context, to string) error {
	return c.n.TransferLeadership(ctx, to)
}

// RotateClusterKey starts a rotation of the cluster key.
func (c clusterAPI) RotateClusterKey(ctx context.Context) error {
	return c.n.KeyRotator().RotateClusterKey(ctx)
}

// RotateCA replaces the certificate authorities and the keys that depend on them.
func (c clusterAPI) RotateCA(ctx context.Context) error { return c.n.KeyRotator().RotateCA(ctx) }

// RotateGossipKey replaces the gossip key.
func (c clusterAPI) RotateGossipKey(ctx context.Context) error {
	return c.n.KeyRotator().RotateGossipKey(ctx)
}

// ResetTime sets the cluster's time back to this node's clock.
func (c clusterAPI) ResetTime(ctx context.Context) error { return c.n.ResetTime(ctx) }

// Remove removes another member. It returns Conflict for this node, which has to Leave.
func (c clusterAPI) Remove(ctx context.Context, name string, force bool) error {
	if name == c.n.Name() {
		return model.Errorf(model.Conflict, "%s is the node that you are connected to: use muster cluster leave, or pass "+
			"another node with --server",
			name)
	}

	return c.n.Remove(ctx, name, force)
}

// Leave removes this node from the cluster and stops the server.
func (c clusterAPI) Leave(ctx context.Context, force bool) error {
	if err := c.n.Leave(ctx, force); err != nil {
		return err
	}

	c.m.cfg.markLeft(c.m.log)
	c.m.end(errLeft)
	return nil
}

// markLeft records in the data directory that its node is no longer a member.
func (c config) markLeft(log *slog.Logger) {
	if err := atomicfile.Write(c.leftFile(), []byte(time.Now().UTC().Format(time.RFC3339)+"\n")); err != nil {
		log.Warn("the directory could not be marked as one that left its cluster", "error", err)
	}
}

// errLeft stops a server whose node has left the cluster. runServer treats it as a clean exit.
var errLeft = errors.New("left the cluster")

// Join makes this running server a member of the cluster at address, and discards its current single-node cluster. It
// returns Conflict if that would lose data; see checkPristine. If joining fails, the server continues with its previous
// state.
func (c clusterAPI) Join(ctx context.Context, address, token string) error {
	view, err := c.n.View(ctx)
	if err != nil {
		return err
	}

	if err := checkPristine(view, c.n.Members()); err != nil {
		return err
	}

	if err := cluster.CheckAddress(address); err != nil {
		return model.Errorf(model.Invalid, "%v", err)
	}

	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	// Abort the join if the server starts to shut down.
	defer context.AfterFunc(c.m.run, cancel)()

	err = c.m.rejoin(ctx, c.n, cluster.Bootstrap{Join: []string{address}, Token: token})
	if err == nil || model.CodeOf(err) == model.Conflict {
		return err
	}

	// Report every other failure as Invalid. If the other cluster rejected the join token, passing on its Unauthorized
	// error would suggest that the caller's own login is wrong.
	return model.Errorf(model.Invalid, "this server did not join, and continues as before: %s", err)
}

// joinTimeout bounds joining. It is shorter than a client's timeout.
const joinTimeout = 20 * time.Second

// checkPristine returns Conflict if joining another cluster would lose data: the server has other members, an
// organization, or more than one user.
func checkPristine(r state.Reader, members []cluster.Member) error {
	const how = "; only a new server without data can join another cluster: empty its data directory, and start " +
		"it with --join"
	switch {
	case len(members) > 1:
		return model.Errorf(model.Conflict, "this server is a member of a cluster of %d nodes%s", len(members), how)
	case len(lookup.Organizations(r)) > 0:
		return model.Errorf(model.Conflict, "this server holds %d organization(s)%s", len(lookup.Organizations(r)), how)
	case len(account.Users(r)) > 1:
		return model.Errorf(model.Conflict, "this server holds %d users%s", len(account.Users(r)), how)
	}

	return nil
}

// preJoinDir holds the previous state until a join has succeeded.
func (c config) preJoinDir() string { return c.clusterDir() + ".before-join" }

// deletePreJoin deletes the previous state, and the password file of its administrator.
func (c config) deletePreJoin() error {
	err := os.Remove(c.passwordFile())
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}

	if err = errors.Join(os.RemoveAll(c.preJoinDir()), err); err != nil {
		return fmt.Errorf("remove the state from before the join: %w", err)
	}

	return nil
}

// rejoin moves a running server to another cluster. It stops the current core (the Raft node old and everything that
// depends on it), and opens a new core that joins as boot specifies. The API responds with 503 in the meantime.
//
// The previous state is moved to preJoinDir, and is restored if joining fails. If even that fails, the server stops.
// After a crash in between, prepareDataDir completes or reverts the join.
func (m *server) rejoin(ctx context.Context, old *cluster.Node, boot cluster.Bootstrap) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.core == nil || m.core.cluster != old {
		return model.Errorf(model.Conflict, "this server has joined a cluster in the meantime: see muster cluster status")
	}

	m.handler.Store(notReady())
	if err := m.core.shutdown(ctx); err != nil {
		m.log.Warn("stopping the previous node failed", "error", err)
	}

	m.core = nil

	// Check again, because the old node may have acknowledged writes until it stopped.
	if err := checkPristine(old.Local(), old.Members()); err != nil {
		return errors.Join(err, m.reopen(ctx))
	}

	dir := m.cfg.clusterDir()
	aside := m.cfg.preJoinDir()
	if err := os.Rename(dir, aside); err != nil {
		return errors.Join(fmt.Errorf("move the previous state: %w", err), m.reopen(ctx))
	}

	if err := m.replaceCore(ctx, boot); err != nil {
		if restoreErr := errors.Join(os.RemoveAll(dir), os.Rename(aside, dir)); restoreErr != nil {
			m.end(restoreErr)
			return errors.Join(err, restoreErr)
		}

		return errors.Join(err, m.reopen(ctx))
	}

	if err := m.cfg.deletePreJoin(); err != nil {
		m.log.Warn("the state from before the join could not be deleted", "error", err)
	}

	return nil
}

// replaceCore opens a new core after the old one has stopped.
func (m *server) replaceCore(ctx context.Context, boot cluster.Bootstrap) (err error) {
	// The old core closed the port for agents when it stopped.
	if err := m.listenBus(); err != nil {
		return err
	}

	m.core, err = m.openCore(ctx, boot)
	return err
}

// reopen opens the previous state again after a join that failed. If that fails too, the server stops.
func (m *server) reopen(ctx context.Context) error {
	err := m.replaceCore(context.WithoutCancel(ctx), cluster.Bootstrap{})
	if err != nil {
		err = fmt.Errorf("reopen the state from before the failed join: %w", err)
		m.end(err)
	}

	return err
}

// enrollTokens creates the text of enrollment tokens. The text is the only place where a token's private key is kept.
type enrollTokens struct{ hubs bool }

func (c config) enrollTokens() enrollTokens { return enrollTokens{hubs: c.Bus == ""} }

// pin returns the digest of the CA that agents accept. It is "" with an external broker, whose certificate is verified
// by the CAs of each machine.
func (e enrollTokens) pin(r state.Reader) string {
	if !e.hubs {
		return ""
	}

	return cluster.BusFingerprint(r)
}

// CreateEnrollToken creates a token with which agents can enroll in an environment, and returns its ID and its secret
// text. The text contains a new private key, and pins the bus CA and the organization's signing key. The state stores
// only the public key. See enrollment.CreateEnrollToken for uses, expires and the errors.
func (e enrollTokens) CreateEnrollToken(
	tx *state.Tx, orgID, envID string, uses int, expires time.Time,
) (id, text string, err error) {
	org, err := lookup.OrganizationByID(tx, orgID)
	if err != nil {
		return "", "", err
	}

	env, ok := state.Get[model.EnvironmentRow](tx, envID)
	if !ok {
		return "", "", model.Errorf(model.NotFound, "environment not found")
	}

	keys, err := agents.KeysOf(tx, orgID)
	if err != nil {
		return "", "", err
	}

	// The random bytes are the private key's seed, followed by the token's ID.
	var raw [ed25519.SeedSize + 8]byte
	_, _ = rand.Read(raw[:]) // never fails
	token := wire.EnrollToken{
		ID:           hex.EncodeToString(raw[ed25519.SeedSize:]),
		Seed:         raw[:ed25519.SeedSize],
		CA:           e.pin(tx),
		Key:          keys.Public.Signing,
		Generation:   keys.Public.Generation,
		OrgID:        orgID,
		Organization: org.Name,
		Environment:  env.Name,
	}

	if _, err := enrollment.CreateEnrollToken(tx, envID, token.ID, token.PrivateKey().Public().(ed25519.PublicKey),
		uses, expires, tx.Actor()); err != nil {
		return "", "", err
	}

	return token.ID, token.String(), nil
}

// MachineToken returns the text of the token with which the agent on a machine that Muster provisioned enrolls. Unlike
// CreateEnrollToken, it writes nothing.
func (e enrollTokens) MachineToken(r state.Reader, machine *model.MachineRow) (string, error) {
	keys, err := agents.KeysOf(r, machine.OrgID)
	if err != nil {
		return "", err
	}

	id, seed, err := instances.MachineToken(r, machine.OrgID, machine.ID)
	if err != nil {
		return "", err
	}

	token := wire.EnrollToken{
		ID:         id,
		Seed:       seed,
		CA:         e.pin(r),
		Key:        keys.Public.Signing,
		Generation: keys.Public.Generation,
		OrgID:      machine.OrgID,
	}

	// The token is returned without these names if the lookup fails.
	if doc, err := document.Machine(r, machine.OrgID, machine.HostID); err == nil {
		token.Organization = doc.Organization
		token.Environment = doc.Environment
	}

	return token.String(), nil
}
