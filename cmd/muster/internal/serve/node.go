package serve

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/views"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/dispatch/webhook"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
)

// server is one node in this process. Its ports stay open as long as it runs; the core behind them is replaced when the
// node joins another cluster.
type server struct {
	guard *panics.Guard
	cfg   config
	log   *slog.Logger

	httpLn   net.Listener
	busLn    net.Listener
	http     *http.Server
	admin    *http.Server // nil without --admin-listen
	metrics  *metrics
	busAuth  atomic.Pointer[http.Handler]
	pair     *certPair // nil: plain HTTP
	keys     pki.Dir   // with the secrets from the unlock commands, which run only at startup
	handler  atomic.Pointer[http.Handler]
	backups  atomic.Pointer[backups]
	draining atomic.Bool // the server is about to stop, and reports that it is not ready

	mu   sync.Mutex // held while the core is replaced
	core *core
	run  context.Context // canceled when the server begins to stop
	stop context.CancelFunc
	done chan error // why the node stopped by itself
}

// core is the part of a server that belongs to one cluster membership.
type core struct {
	cluster *cluster.Node
	hub     *hub.Hub
	stop    context.CancelFunc
	wg      sync.WaitGroup
}

// openServer opens the ports, starts serving HTTP, and opens the cluster node, which may block until ctx ends while the
// node looks for its cluster. When it returns, the node is a member, but may not be ready yet. If it fails, it closes
// the ports again.
func openServer(ctx context.Context, cfg config, log *slog.Logger) (_ *server, err error) {
	if cfg.secrets, err = cfg.openSecretFiles(log); err != nil {
		return nil, err
	}

	m := &server{cfg: cfg, log: log, done: make(chan error, 1)}

	// ctx limits only the startup. The server runs until shutdown is called.
	m.run, m.stop = context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		if err != nil {
			m.stop()
			m.closePorts()
		}
	}()

	if err := os.MkdirAll(cfg.Data, 0o700); err != nil {
		return nil, fmt.Errorf("cannot create the data directory; choose another with --data: %w", err)
	}

	if err := cfg.prepareDataDir(); err != nil {
		return nil, err
	}

	if m.httpLn, err = listen(cfg.HTTP, "--http", "the REST API"); err != nil {
		return nil, err
	}

	if m.httpLn, err = cfg.limitConnections(m.httpLn); err != nil {
		return nil, err
	}

	if m.httpLn, err = cfg.withProxyProtocol(m.httpLn); err != nil {
		return nil, err
	}

	if m.pair, err = cfg.webCertificate(log); err != nil {
		return nil, err
	}

	if cfg.exposesPasswords(m.httpLn.Addr()) {
		log.Warn("passwords cross the network in plaintext: "+
			"configure a certificate for the REST API (--http-cert, --http-key), "+
			"or put a proxy with TLS in front and specify its address (--public-url https://...)",
			"http", m.httpLn.Addr().String())
	}

	if err := m.listenBus(); err != nil {
		return nil, err
	}

	boot, err := cfg.bootstrap()
	if err != nil {
		return nil, err
	}

	// Both the API and the broker's login checks respond with 503 until openCore installs their handlers.
	m.handler.Store(notReady())
	m.busAuth.Store(notReady())
	m.metrics = newMetrics(m)
	m.guard = panics.NewGuard(newPanicObserver(m.metrics.registry, log))
	if err := m.serveAdmin(); err != nil {
		return nil, err
	}

	// Serve before joining, so that health checks work and clients get a 503 in the meantime.
	m.serveHTTP()
	go m.reloadFiles()
	if m.keys, err = m.unlock(ctx); err != nil {
		return nil, errors.Join(err, m.http.Close())
	}

	// A member waits for nobody here. It reports readiness later, so that systemd sees if it fails to start.
	if cfg.Join != "" && !cfg.isMember() && cfg.waiting != nil {
		cfg.waiting("Looking for the other nodes")
	}

	opened, err := m.openCore(ctx, boot)
	if err != nil {
		return nil, errors.Join(err, m.http.Close())
	}

	// Requests and signals are already being handled, and may read the core.
	m.mu.Lock()
	defer m.mu.Unlock()

	m.core = opened
	return m, nil
}

// serveHTTP serves the REST API until shutdown. Without a core it returns 503.
func (m *server) serveHTTP() {
	m.http = api.NewHTTPServer(withoutAdminPaths(http.HandlerFunc(m.serve)), m.log)
	go func() {
		if err := m.serveOn(); !errors.Is(err, http.ErrServerClosed) {
			m.end(fmt.Errorf("the REST API stopped: %w", err))
		}
	}()
}

// serveOn serves HTTPS if there is a certificate, else HTTP.
func (m *server) serveOn() error {
	if m.pair == nil {
		return m.http.Serve(m.httpLn)
	}

	m.http.TLSConfig = m.pair.tlsConfig()
	return m.http.ServeTLS(m.httpLn, "", "")
}

// serve answers a request. While the server drains, it closes connections after the response, so that none is cut off
// later.
func (m *server) serve(w http.ResponseWriter, r *http.Request) {
	if m.draining.Load() {
		w.Header().Set("Connection", "close")
	}

	(*m.handler.Load()).ServeHTTP(w, r)
}

// ready returns an error while load balancers should send no requests to this node.
func (m *server) ready(n *cluster.Node) error {
	if m.draining.Load() {
		return errors.New("this node is about to stop")
	}

	return n.Ready()
}

// listenBus opens the port for agents, if the configuration needs one. A hub closes its listener when it stops, so
// later calls reopen the same port for the next core.
func (m *server) listenBus() (err error) {
	if m.cfg.Bus != "" && m.cfg.PublicStreamURL == "" {
		return nil
	}

	at := m.cfg.BusListen
	if m.busLn != nil {
		m.busLn.Close() // still open after a failed start
		at = m.busLn.Addr().String()
	}

	m.busLn, err = listen(at, "--bus-listen", "the agents")
	return err
}

// listen opens a TCP port. Its error names the flag to change.
func listen(addr, flag, whom string) (net.Listener, error) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("the port for %s cannot be opened; choose another with %s: %w", whom, flag, err)
	}

	return ln, nil
}

func (m *server) closePorts() {
	if m.admin != nil {
		m.admin.Close()
	}

	for _, ln := range []net.Listener{m.httpLn, m.busLn} {
		if ln != nil {
			ln.Close()
		}
	}
}

// end reports that the node stopped by itself. Only the first cause is kept.
func (m *server) end(err error) {
	select {
	case m.done <- err:
	default:
	}
}

// bootstrap returns how the node becomes a member if its data directory is empty. An existing member doesn't read the
// token file, because the flags from its first start may remain after the file was deleted.
func (c config) bootstrap() (cluster.Bootstrap, error) {
	b := cluster.Bootstrap{Join: list(c.Join)}
	if c.usesJoinSecret() {
		// A single node without --join has nobody to look for.
		if c.Join != "" {
			b.Expect = c.BootstrapExpect
		}

		b.Secret = c.readTokenFile
		return b, nil
	}

	if c.isMember() || c.TokenFile == "" {
		return b, nil
	}

	token, err := c.readTokenFile()
	b.Token = string(token)
	return b, err
}

// usesJoinSecret reports whether the token file has the secret of nodes that create a cluster together, instead of a
// join token. If only one node is expected, the first one in --join creates the cluster, and any others join it.
func (c config) usesJoinSecret() bool { return c.BootstrapExpect > 0 && c.TokenFile != "" }

func (c config) readTokenFile() ([]byte, error) {
	text, err := os.ReadFile(c.TokenFile)
	if err != nil {
		return nil, fmt.Errorf("read the token: %w", err)
	}

	text = bytes.TrimSpace(text)
	if len(text) == 0 {
		return nil, fmt.Errorf(
			"the token file %s is empty: write the join token into it, or the shared secret if you use "+
				"--bootstrap-expect", c.TokenFile)
	}

	return text, nil
}

// clusterDir holds the state of the cluster membership.
func (c config) clusterDir() string { return filepath.Join(c.Data, "cluster") }

func (c config) passwordFile() string { return filepath.Join(c.Data, "admin-password") }

// isMember reports whether the data directory belongs to a member of a cluster.
func (c config) isMember() bool {
	_, err := os.Stat(filepath.Join(c.clusterDir(), "node.json"))
	return err == nil
}

// leftFile exists if the directory's node left its cluster.
func (c config) leftFile() string { return filepath.Join(c.clusterDir(), "left") }

// prepareDataDir refuses the directory of a node that left its cluster. After a crash during a join it either completes
// the join or restores the previous state.
func (c config) prepareDataDir() error {
	if b, err := os.ReadFile(c.leftFile()); err == nil {
		return fmt.Errorf("this node left its cluster or was removed at %s: to join again or start from scratch, delete "+
			"its directory %s or choose another with --data",
			strings.TrimSpace(string(b)), c.clusterDir())
	}

	if _, err := os.Stat(c.preJoinDir()); err != nil {
		return nil //nolint:nilerr // without the directory, there is nothing to do
	}

	if c.isMember() {
		return c.deletePreJoin()
	}

	if err := errors.Join(os.RemoveAll(c.clusterDir()), os.Rename(c.preJoinDir(), c.clusterDir())); err != nil {
		return fmt.Errorf("restore the state from before an interrupted join: %w", err)
	}

	return nil
}

// openCore opens the Raft node, which joins a cluster if boot says so, and starts everything that depends on it: the
// leader's background tasks (duties), the AMQP hub for agents, SSH sessions, network boot, the REST API and scheduled
// snapshots. The HTTP port responds with 503 until the API is installed. If a later step fails, openCore shuts the node
// down again.
func (m *server) openCore(ctx context.Context, boot cluster.Bootstrap) (*core, error) {
	m.handler.Store(notReady())

	// The node needs its duties, and the duties need the node. Closing opened releases duties that start before Open
	// returns.
	opened := make(chan *cluster.Node, 1)
	isNewMember := !m.cfg.isMember()
	duties := newDuties(m.cfg, m.log, opened)
	duties.installs = m.installs
	duties.metrics = m.metrics
	dutyList := duties.pausedOnCopy(duties.list())
	if m.cfg.editDuties != nil {
		m.cfg.editDuties(duties, dutyList)
	}

	// The hub is created after the node, but the node's status callback may run before that.
	var hubs atomic.Pointer[hub.Hub]
	autopilot := m.cfg.Autopilot
	autopilot.KeepDead = !m.cfg.RemoveDead
	node, err := cluster.Open(ctx, cluster.Config{
		Name:             m.cfg.Name,
		DataDir:          m.cfg.clusterDir(),
		ClusterAddr:      m.cfg.Cluster,
		ClusterAdvertise: m.cfg.advertised(m.cfg.Cluster),
		GossipAddr:       m.cfg.Gossip,
		GossipAdvertise:  m.cfg.advertised(m.cfg.Gossip),
		APIAddr:          m.cfg.advertised(m.httpLn.Addr().String()),
		Version:          m.cfg.version,
		Tables:           orchestrate.Tables(),
		Bootstrap:        boot,
		Secret:           m.keys.Secret,
		PreviousSecret:   m.keys.Previous,
		Duties:           dutyList,
		Guard:            m.guard,
		HandleQuery:      duties.handleQuery,
		Log:              m.log.With("part", "cluster"),
		RaftStore:        m.cfg.RaftStore,
		Autopilot:        autopilot,
		Timing: cluster.Timing{
			Multiplier:    m.cfg.RaftMultiplier,
			SnapshotBytes: uint64(m.cfg.RaftSnapshotMiB) << 20,

			// A short retention of changes would free little if their files stayed for another day.
			ContentAge: min(m.cfg.Changes.Age, day),
			Collect:    min(m.cfg.Changes.Age, day) / 24,
		},
		Now:               wallClock(),
		CertLife:          m.cfg.CertificateLife,
		GossipKeyLife:     m.cfg.GossipKeyLife,
		Detail:            func() string { return busState(hubs.Load(), m.cfg.Bus) },
		Warnings:          m.warnings,
		APICertExpires:    m.pair.expires,
		HandleMemberQuery: m.handleMemberQuery,
		Observer:          m.metrics.observer(),
	})
	if err != nil {
		return nil, err
	}

	// The core outlives ctx, which may belong to a join request. core.shutdown ends it.
	coreCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	duties.streams = m.cfg.newStreams(coreCtx, node)
	duties.node.Store(node)
	close(opened)
	c := &core{cluster: node, stop: stop}
	policy := bus.NewPolicy(agentKeys{node}, bus.PolicyOptions{})
	login, err := m.cfg.login()
	allow, allowErr := m.cfg.webhookNetworks()
	userOrganizations, quotaErr := m.cfg.userOrganizations()
	if err = errors.Join(err, allowErr, quotaErr); err != nil {
		return nil, errors.Join(err, c.shutdown(ctx))
	}

	m.serveAgents(coreCtx, c, policy, duties.streams, login.Proxies)
	hubs.Store(c.hub)
	if login.Mail != nil {
		login.Mail = mailUnlessCopy{login.Mail, node}
	}

	installs := m.installs(node)
	machines := duties.queries(node)
	sessions, err := m.serveSessions(coreCtx, c, duties.streams)
	if err = errors.Join(err, m.serveBoot(coreCtx, c, machines, bootNetwork{node, &duties.boots})); err != nil {
		return nil, errors.Join(err, c.shutdown(ctx))
	}

	apiServer, err := api.New(api.Config{
		Version:     m.cfg.version,
		Login:       login,
		Origins:     list(m.cfg.Origins),
		Store:       apiStore{node},
		Log:         m.log.With("part", "api"),
		Cluster:     clusterAPI{m, node},
		Snapshots:   snapshotAPI{node},
		EnrollToken: m.cfg.enrollTokens().CreateEnrollToken,
		Hooks:       hooksUnlessCopy{webhook.NewSender(allow), node},
		PublicHooks: hooksUnlessCopy{webhook.NewSender(nil), node},
		IsCopy:      node.IsCopy,
		Capacity:    node.Capacity,
		Agents:      agentAPI{node},
		AgentBinary: dispatch.NewBinaries(m.cfg.AgentPackages).Find,
		LiveOutput:  agentAPI{node}.live,
		FullOutput:  agentAPI{node}.fullOutput,
		Discovery:   discoveryAPI{node, m.cfg.enrollTokens(), installs},
		InstallLine: installs.line,
		Views:       views.OwnProgram(),
		Fleet:       &duties.fleet,
		Observer:    m.metrics.observer(),
		Machines:    machines,
		Platforms:   machines,
		Consoles:    consoleAPI{machines, node},
		Sessions:    sessions,
		Ready:       func(context.Context) error { return m.ready(node) },
		Votes:       node.CheckVoter,
		Leads:       func() bool { return node.Ready() == nil && node.ConfirmLeadership() },
		Age:         node.Age,
		Stop:        m.stopping(coreCtx),
		Serving:     node.Serving,
		PublicURL:   m.cfg.PublicURL,

		UserOrganizations: userOrganizations,
	})
	if err != nil {
		return nil, errors.Join(err, c.shutdown(ctx))
	}

	// Everything is in place, so start handling requests.
	duties.apiServer = apiServer
	close(duties.apiReady)
	iso := &bootISO{cfg: m.cfg, machines: machines}
	m.handler.Store(new(installs.handler(iso.handler(withWeb(apiServer.Handler(), m.cfg.UIDir)))))
	c.wg.Go(m.attachAdmin(coreCtx, node, policy))
	snapshots := newBackups(m.cfg, node, m.log.With("part", "backups"))
	m.backups.Store(snapshots)
	c.wg.Go(func() { snapshots.run(coreCtx) })
	c.wg.Go(func() { m.guard.Supervise(coreCtx, func() { apiServer.RecordRefusals(m.stopping(coreCtx)) }) })
	c.wg.Go(func() { logWarnings(coreCtx, node.Warnings, m.log) })
	c.wg.Go(func() {
		index := packageIndexFile{path: filepath.Join(m.cfg.Data, "package-index"), log: m.log, node: node}
		index.try("the package index was not loaded", index.load)
		c.wg.Go(func() { index.saveRegularly(coreCtx) })
		duties.fleet.KeepWarm(coreCtx, node.Local)
	})

	// Nodes that form a cluster together may each have written a password file, but only one password is in use.
	if isNewMember {
		c.wg.Go(func() { m.cfg.deleteStalePassword(coreCtx, node.Local, m.log) })
	}

	c.wg.Go(func() {
		select {
		// The node stopped by itself, so stop the server too. A removed node must not start again with this directory.
		case <-node.Done():
			if err := node.Err(); err != nil {
				if errors.Is(err, cluster.ErrRemoved) {
					m.cfg.markLeft(m.log)
				}

				m.end(fmt.Errorf("the node stopped: %w", err))
			}
		case <-coreCtx.Done():
		}
	})

	return c, nil
}

// apiStore is the node as the API uses it.
type apiStore struct{ *cluster.Node }

// turnedAwayTimeout limits a read on a node that turns its clients away.
const turnedAwayTimeout = time.Second

// View is Node.View, but gives up early on a node that turns its clients away, so that they soon try another one.
func (s apiStore) View(ctx context.Context) (*state.View, error) {
	if !s.TurnsClientsAway() {
		return s.Node.View(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, turnedAwayTimeout)
	defer cancel()
	return s.Node.View(ctx)
}

// stopping returns a context that ends when the server starts to shut down or core ends. Long-running requests watch
// it, so that they don't hold up the shutdown.
func (m *server) stopping(core context.Context) context.Context {
	ctx, cancel := context.WithCancel(core)
	context.AfterFunc(m.run, cancel)
	return ctx
}

// serve calls run in the background. If run fails before ctx ends, the whole server stops. what names the service in
// the error.
func (c *core) serve(ctx context.Context, m *server, what string, run func() error) {
	c.wg.Go(func() {
		if err := run(); err != nil && ctx.Err() == nil && !errors.Is(err, net.ErrClosed) {
			m.end(fmt.Errorf("%s stopped: %w", what, err))
		}
	})
}

// shutdown hands leadership over and stops the core.
func (c *core) shutdown(ctx context.Context) error {
	var hubErr error
	err := c.cluster.ShutdownWith(ctx, func() {
		c.stop()
		if c.hub != nil {
			hubErr = c.hub.Close()
		}

		c.wg.Wait()
	})

	return errors.Join(err, hubErr)
}

// notReady returns the handler for a node without a core.
func notReady() *http.Handler { return unavailable("this node is starting: try again in a moment") }

// unavailable returns a handler that responds with status 503 and a message to everything but the liveness check.
func unavailable(message string) *http.Handler {
	var h http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/livez" {
			fmt.Fprintln(w, "ok")
			return
		}

		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, "{\"error\":[%q]}\n", message)
	})

	return &h
}

// advertised returns the address at which others reach a listener: --advertise with its port, or "" if --advertise is
// not set.
func (c config) advertised(listen string) string {
	if c.Advertise == "" {
		return ""
	}

	_, port, err := net.SplitHostPort(listen)
	if err != nil || port == "0" {
		return ""
	}

	return net.JoinHostPort(c.Advertise, port)
}

// stopTimeout bounds a clean stop.
const stopTimeout = 10 * time.Second

// busState describes this node's hub for the cluster status.
func busState(h *hub.Hub, broker string) string {
	switch {
	case broker != "":
		return "broker"
	case h == nil:
		return ""
	}

	s := h.Stats()
	return fmt.Sprintf("hub: %d connections, %d queues", s.Connections, s.Queues)
}

// drain prepares the node to stop without disturbing clients. It reports that the node isn't ready, keeps serving for
// --drain while load balancers notice, and then transfers the leadership. A node that is alone or has failed doesn't
// wait.
func (m *server) drain() {
	m.draining.Store(true)
	m.mu.Lock()
	c := m.core
	m.mu.Unlock()
	if c == nil || c.cluster.Err() != nil || len(c.cluster.Members()) < 2 {
		return
	}

	c.cluster.AnnounceStop()
	select {
	case <-time.After(m.cfg.Drain):
	case <-c.cluster.Done():
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout/2)
	defer cancel()
	if err := c.cluster.HandOver(ctx); err != nil {
		m.log.Warn("leadership was not handed over before stopping", "error", err)
	}
}

// shutdown stops the server gracefully. It drains the node, so that no election is needed, lets running HTTP requests
// finish for a few seconds, and then stops the core and closes the ports.
func (m *server) shutdown() error {
	m.drain()
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()

	m.stop() // ends a join in progress, which holds the lock
	m.mu.Lock()
	defer m.mu.Unlock()

	var errs []error
	if m.http != nil {
		sctx, stop := context.WithTimeout(ctx, stopTimeout/2)
		defer stop()
		if err := m.http.Shutdown(sctx); err != nil {
			m.http.Close()
		}
	}

	if m.core != nil {
		errs = append(errs, m.core.shutdown(ctx))
	}

	m.closePorts()
	return errors.Join(errs...)
}
