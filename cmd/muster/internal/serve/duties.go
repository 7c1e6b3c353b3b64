package serve

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/drift"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/core/tenant/usage"
	"github.com/muster-hq/muster/deploy"
	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/provision"
	"github.com/muster-hq/muster/dispatch/provision/console"
	"github.com/muster-hq/muster/dispatch/schedule"
	"github.com/muster-hq/muster/dispatch/stream"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/sleep"
)

// duties holds what the leader's background tasks share. A duty may start before cluster.Open has returned, so those
// that need the node wait for it with onNode.
type duties struct {
	cfg     config
	log     *slog.Logger
	opened  <-chan *cluster.Node // closed once node is set
	node    atomic.Pointer[cluster.Node]
	relay   *agentRelay
	metrics *metrics
	fleet   fleet.Index // shared with the API

	apiServer *api.Server // set before apiReady is closed
	apiReady  chan struct{}

	streams *stream.Switch // set before opened is closed

	platformMemory *limits.Shares
	boots          bootLists

	installs func(n *cluster.Node) installs
	consoles atomic.Pointer[console.Recorder] // while this node leads
}

func newDuties(cfg config, log *slog.Logger, opened <-chan *cluster.Node) *duties {
	return &duties{
		cfg:            cfg,
		log:            log,
		opened:         opened,
		apiReady:       make(chan struct{}),
		relay:          newAgentRelay(),
		platformMemory: limits.NewShares(limits.Default().PlatformBytes),
	}
}

// list returns the server's duties, which are the background tasks that only the leader runs, in the order in which
// they start. The cluster package runs them concurrently while this node leads, and restarts any that fail. Their names
// appear in the log.
func (d *duties) list() []cluster.NamedDuty {
	return []cluster.NamedDuty{
		{Name: "first administrator", Run: d.firstAdministrator},
		{Name: "dispatch", Run: d.onNode(d.dispatch)},
		{Name: "broker", Run: d.onNode(d.followBroker)},
		{Name: "provision", Run: d.onNode(d.provision)},
		{Name: "consoles", Run: d.onNode(d.recordConsoles)},
		{Name: "schedules", Run: d.onNode(d.runSchedules)},
		{
			Name: "old requests",
			Run:  d.repeat(orchestrate.DeleteOldRequests, "deleted requests that were kept under idempotency keys"),
		},
		{Name: "old timelines", Run: delayed(d.repeat(machines.DeleteOldTimelines, "deleted old timelines of machines"))},
		{Name: "plans", Run: d.onNode(planDeferred)},
		{Name: "facts", Run: d.onNode(planFacts)},
		{Name: "lists of hosts", Run: d.onNode(listHosts)},
		{Name: "rollouts", Run: d.runRollouts},
		{Name: "retries", Run: d.runRetries},
		{Name: "ephemeral hosts", Run: d.retireEphemeralHosts},
		{Name: "stages", Run: d.runStages},
		{Name: "stored requests", Run: d.runStoredRequests},
		{Name: "old rollouts", Run: delayed(d.cleanRollouts)},
		{
			Name: "waivers",
			Run:  func(ctx context.Context, lead *cluster.Lead) error { return drift.Run(ctx, lead) },
		},
		{Name: "deletions", Run: d.onNode(deleteMarked)},
		{Name: "host states", Run: d.reportHostStates},
		{Name: "usage", Run: func(ctx context.Context, lead *cluster.Lead) error { return usage.Run(ctx, lead) }},
		{Name: "logs", Run: d.compactLogs},
		{Name: "changes", Run: d.cleanChanges},
		{Name: "backups", Run: d.onNode(d.uploadBackups)},
		{Name: "audit export", Run: d.onNode(d.exportAudit)},
		{Name: "advisories", Run: d.updateAdvisories},
		{Name: "webhooks", Run: d.webhooks},
		{Name: "metrics", Run: d.onNode(d.metrics.countChanges)},
	}
}

// repeat returns a duty that calls deleteDue in a loop. deleteDue returns how many items it deleted and how long to
// wait before the next call. done is the message to log when it has deleted any.
func (d *duties) repeat(
	deleteDue func(context.Context, delivery.Store) (int, time.Duration, error), done string,
) cluster.Duty {
	return func(ctx context.Context, lead *cluster.Lead) error {
		for {
			deleted, next, err := deleteDue(ctx, lead)
			if err != nil {
				return err
			}

			if deleted > 0 {
				d.log.Info(done, "number", deleted)
			}

			if !sleep.For(ctx, next) {
				return nil
			}
		}
	}
}

// onNode returns a duty that needs the node, and waits for it.
func (d *duties) onNode(run func(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error) cluster.Duty {
	return func(ctx context.Context, lead *cluster.Lead) error {
		select {
		case <-d.opened:
		case <-ctx.Done():
			return nil
		}

		if n := d.node.Load(); n != nil {
			return run(ctx, lead, n)
		}

		return errors.New("the node did not open")
	}
}

// planDeferred is the duty that computes, host by host, the changes of requests that affect too many hosts to plan in
// one transaction.
func planDeferred(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
	return delivery.NewPlanner(lead).Work(ctx, waitPending(n, delivery.HasDeferredPlans))
}

// planFacts is the duty that replans applications after a host's facts have changed.
func planFacts(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
	return delivery.WorkOnFacts(ctx, lead, waitPending(n, delivery.HasPendingFacts))
}

// listHosts is the duty that updates the settings whose values are lists of hosts.
func listHosts(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
	return delivery.NewHostLister(lead).Work(ctx, waitPending(n, delivery.HasHostLists))
}

// reportHostStates turns changes of the summaries of hosts into events.
func (d *duties) reportHostStates(ctx context.Context, lead *cluster.Lead) error {
	return fleet.NewReporter(lead, &d.fleet).Run(ctx)
}

// runRollouts is the duty that applies rollouts to their hosts in waves, and ends maintenance windows.
func (d *duties) runRollouts(ctx context.Context, lead *cluster.Lead) error {
	return rollout.Runner{Store: lead, World: d.actionWorld(), Log: d.log.With("part", "rollouts")}.Run(ctx)
}

// runRetries is the duty that retries the changes that have failed in a download or a command with retry.
func (d *duties) runRetries(ctx context.Context, lead *cluster.Lead) error {
	return rollout.Retrier{Store: lead, Log: d.log.With("part", "retries")}.Run(ctx)
}

// retireEphemeralHosts is the duty that retires the ephemeral hosts that have been offline for too long.
func (d *duties) retireEphemeralHosts(ctx context.Context, lead *cluster.Lead) error {
	retirer := &rollout.Retirer{Store: lead, Log: d.log.With("part", "ephemeral hosts")}
	return retirer.Run(ctx)
}

func (d *duties) actionWorld() rollout.World {
	return rollout.World{
		OrderTTL:    d.cfg.Changes.Expiry,
		Driver:      provision.DriverQueries{Drivers: d.cfg.machines()}.Driver,
		AgentBinary: dispatch.NewBinaries(d.cfg.AgentPackages).Find,
	}
}

// deleteMarked is the duty that deletes the organizations and environments that are marked for deletion.
func deleteMarked(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
	return orchestrate.NewDeleter(lead).Work(ctx, waitPending(n, orchestrate.DeletionPending))
}

// waitPending returns a function that waits until pending returns true.
func waitPending(n *cluster.Node, pending func(state.Reader) bool) func(ctx context.Context) error {
	return func(ctx context.Context) error {
		ws := state.NewWatchSet()
		if pending(n.Local().Watched(ws)) {
			return ctx.Err()
		}

		return ws.Wait(ctx)
	}
}

// adminName is the name of the first administrator.
const adminName = "admin"

// firstAdministrator is the leader's background task that creates the user admin in a cluster that has no users. It
// then blocks until ctx ends. A generated password is written to disk before the user is committed, so a crash can't
// leave an account whose password nobody knows.
func (d *duties) firstAdministrator(ctx context.Context, lead *cluster.Lead) error {
	view, err := lead.View(ctx)
	if err != nil {
		return err
	}

	if len(account.Users(view)) == 0 {
		password, err := d.cfg.adminPassword()
		if err != nil {
			return err
		}

		hash := auth.HashPassword(password)
		err = lead.Update(ctx, func(tx *state.Tx) error {
			tx.SetActor("system")
			_, err := account.FirstStart(tx, adminName, hash)
			return err
		})
		if err != nil {
			return fmt.Errorf("create the first administrator: %w", err)
		}

		d.log.Info("created the first administrator", "user", adminName,
			"password_file", cmp.Or(d.cfg.AdminPasswordFile, d.cfg.passwordFile()))
	}

	<-ctx.Done()
	return nil
}

// firstPassword reads the password file, or creates it with a new password, readable by its owner only.
func firstPassword(path string) (string, error) {
	b, err := os.ReadFile(path)
	if pw := strings.TrimSpace(string(b)); err == nil && pw != "" {
		return pw, nil
	}

	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read the administrator's password: %w", err)
	}

	pw := rand.Text()
	if err := atomicfile.Write(path, []byte(pw+"\n")); err != nil {
		return "", fmt.Errorf("write the administrator's password: %w", err)
	}

	return pw, nil
}

// deleteStalePassword waits for the first administrator, and deletes this node's password file if another node created
// that user. Run it only on nodes that have just become members: later the password may have changed.
func (c config) deleteStalePassword(ctx context.Context, local func() *state.View, log *slog.Logger) {
	admin, err := awaitFirstAdministrator(ctx, local)
	if err != nil {
		return
	}

	b, err := os.ReadFile(c.passwordFile())
	if err == nil && !auth.VerifyPassword(admin.PasswordHash, strings.TrimSpace(string(b))) {
		log.Warn("another node created the first administrator: the password in this file is not in use",
			"removed", c.passwordFile(), "error", os.Remove(c.passwordFile()))
	}
}

// awaitFirstAdministrator returns the first administrator as soon as the node's own state has that user.
func awaitFirstAdministrator(ctx context.Context, local func() *state.View) (admin *model.UserRow, err error) {
	err = state.WaitUntil(ctx, local, func(v *state.View) bool {
		admin, err = account.UserByName(v, adminName)
		return err == nil
	})
	return admin, err
}

// leaderStore writes in the leader's term, and reads from this node's memory.
type leaderStore struct {
	*cluster.Lead
	node *cluster.Node
}

func (s leaderStore) Local() *state.View { return s.node.Local() }

func (d *duties) dispatch(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
	hubs, err := d.hubs(n)
	if err != nil {
		return err
	}

	work := dispatch.New(dispatch.Config{
		Term:          lead.Term,
		Store:         leaderStore{lead, n},
		Hubs:          hubs,
		Version:       d.cfg.version,
		Log:           d.log.With("part", "dispatch", "term", lead.Term),
		OrderTTL:      d.cfg.Changes.Expiry,
		AgentPackages: d.cfg.AgentPackages,
		Documents:     d.cfg.Documents,
		BusCA:         cluster.BusCA,
		Authenticate:  cluster.Authenticate,
		RequestEpoch:  lead.RequestEpoch,
		Addresses: func() []string {
			_, urls := d.installs(n).addresses()
			return urls
		},
	})

	d.relay.open(work)
	defer d.relay.close(work)
	return work.Run(ctx)
}

// queries returns the node's access to drivers.
func (d *duties) queries(n *cluster.Node) provision.DriverQueries {
	return provision.DriverQueries{
		Drivers:          d.cfg.machines(),
		MachineToken:     d.cfg.enrollTokens().MachineToken,
		Addresses:        func() (string, []string) { return d.installs(n).addresses() },
		ClusterID:        n.ClusterID,
		View:             n.View,
		Reach:            d.cfg.reachUnlessCopy(n),
		Memory:           d.platformMemory,
		DialHypervisor:   d.dialHypervisor,
		Boots:            bootNetwork{n, &d.boots},
		HasAgentPackages: deploy.Installer{Dir: d.cfg.AgentPackages}.HasPackages,
	}
}

// provision carries out the work on machines.
func (d *duties) provision(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
	return provision.New(provision.Config{
		Epoch:         lead.Epoch,
		Term:          lead.Term,
		Store:         leaderStore{lead, n},
		DriverQueries: d.queries(n),
		Fleet:         &d.fleet,
		ConsoleTail: func(machineID string) string {
			if recorder := d.consoles.Load(); recorder != nil {
				return recorder.Tail(machineID)
			}

			return ""
		},
		Log: d.log.With("part", "provision", "term", lead.Term),
	}).Run(ctx)
}

// runSchedules runs workflows when they are due.
func (d *duties) runSchedules(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
	return schedule.Run(ctx, schedule.Config{
		Store: leaderStore{lead, n},
		Log:   d.log.With("part", "schedules", "term", lead.Term),
		World: api.ScheduleWorld(d.actionWorld(), &d.fleet),
	})
}

// Backoff between attempts to connect to a hub or broker. It is shorter than an agent's, because all agents of a hub
// wait for this one client.
const (
	hubMinBackoff = 200 * time.Millisecond
	hubMaxBackoff = 5 * time.Second
)

// hubs returns a function that lists the AMQP brokers to which the dispatcher, which sends work to agents, must
// connect. With --bus, that is the one external broker. Otherwise it is the broker embedded in each current member (its
// hub), so the list changes with the membership.
func (d *duties) hubs(n *cluster.Node) (func() []dispatch.Hub, error) {
	if d.cfg.Bus != "" {
		external, err := d.cfg.externalBroker()
		external.Config.TLS = d.metrics.gauges.broker.tlsConfig()
		return func() []dispatch.Hub { return []dispatch.Hub{external} }, err
	}

	return func() []dispatch.Hub {
		// Hubs are reached over the cluster port, where mutual TLS authenticates the leader. So the URL is only a label, and
		// no password is needed.
		var embedded []dispatch.Hub
		for _, m := range n.Members() {
			embedded = append(embedded, dispatch.Hub{
				Name:   m.Name,
				Title:  "the hub of " + m.Name,
				Remedy: "see that the node runs and that its cluster port can be reached, or restart it",
				Config: bus.Config{
					URLs:       []string{"amqp://" + m.Name},
					MinBackoff: hubMinBackoff,
					MaxBackoff: hubMaxBackoff,
					Login:      func(context.Context) (string, string, error) { return bus.UserOrchestrator, "", nil },
					NetDial:    func(ctx context.Context, _, _ string) (net.Conn, error) { return n.DialHub(ctx, m.Name) },
				},
			})
		}

		return embedded
	}, nil
}

// agentKeys finds the public keys of agents and tokens for the authentication on the bus. It reads this node's state,
// and asks the leader for a key that is missing there.
type agentKeys struct{ n *cluster.Node }

// AgentKey returns the key of an agent, or bus.ErrNoKey.
func (k agentKeys) AgentKey(ctx context.Context, id string) (ed25519.PublicKey, error) {
	return k.find(ctx, id, enrollment.AgentKey)
}

// TokenKey returns the key of an enrollment token, or bus.ErrNoKey.
func (k agentKeys) TokenKey(ctx context.Context, id string) (ed25519.PublicKey, error) {
	return k.find(ctx, id, enrollment.TokenKey)
}

// organization returns the id of the organization of an agent or token, or "" if this node does not know it yet.
func (k agentKeys) organization(id bus.Identity) string {
	if id.Role == bus.RoleEnrolling {
		return enrollment.TokenOrganization(k.n.Local(), id.ID)
	}

	if a, ok := state.Get[model.Agent](k.n.Local(), id.ID); ok && id.Role == bus.RoleAgent {
		return a.OrgID
	}

	return ""
}

// isOrganization reports whether this node knows an organization with that id.
func (k agentKeys) isOrganization(id string) bool {
	_, ok := state.VersionOf[model.OrganizationRow](k.n.Local(), id)
	return ok
}

func (k agentKeys) find(
	ctx context.Context, id string, get func(state.Reader, string) (ed25519.PublicKey, error),
) (ed25519.PublicKey, error) {
	key, err := get(k.n.Local(), id)
	if model.CodeOf(err) == model.NotFound {
		view, verr := k.n.View(ctx)
		if verr != nil {
			return nil, verr
		}

		key, err = get(view, id)
	}

	if model.CodeOf(err) == model.NotFound {
		return nil, fmt.Errorf("%w: %w", bus.ErrNoKey, err)
	}

	return key, err
}
