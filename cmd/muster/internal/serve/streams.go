package serve

import (
	"context"
	"errors"
	"net"
	"net/url"
	"time"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/dispatch/stream"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/limits"
)

const publicStreamHelp = "with --bus: addresses at which agents reach the nodes for sessions and hypervisors, " +
	"like tls://muster.example.org:5673, " +
	"separated by commas; the node then listens for them at --bus-listen (default: none; " +
	"without --bus, agents use the addresses of their hubs)"

// streamAddresses returns HOST:PORT of each --public-stream-url.
func (c *config) streamAddresses() (addresses []string, err error) {
	for _, text := range list(c.PublicStreamURL) {
		u, err := url.Parse(text)
		if err != nil || text != "tls://"+u.Host || u.Hostname() == "" || u.Port() == "" {
			return nil, errors.New(
				"--public-stream-url: specify addresses like tls://muster.example.org:5673, separated by commas")
		}

		addresses = append(addresses, u.Host)
	}

	return addresses, nil
}

// newStreams returns the node's switch for streams, which end with ctx.
func (c *config) newStreams(ctx context.Context, n *cluster.Node) *stream.Switch {
	return stream.New(ctx, stream.Config{
		Node:   n,
		Guard:  n.Local().Guard(),
		Ask:    agentAPI{n}.ask,
		Limits: limits.Default(),
		Endpoints: func() ([]string, string, error) {
			addresses, err := c.streamAddresses()
			if c.Bus != "" && len(addresses) == 0 {
				err = model.Errorf(model.Conflict, "agents have no address for sessions and other streams, because this cluster "+
					"uses an external broker: ask a cluster administrator to set --public-stream-url on the nodes")
			}

			return addresses, cluster.BusFingerprint(n.Local()), err
		},
	})
}

// dialHypervisor implements provision.DriverQueries.DialHypervisor.
func (d *duties) dialHypervisor(ctx context.Context, a *model.Agent, vncPort int) (net.Conn, error) {
	conn, err := d.streams.Open(ctx, a, wire.StreamRequest{
		Purpose: wire.PurposeLibvirt,
		Params:  model.ToJSON(wire.LibvirtParams{VNCPort: vncPort}),
	})
	if err != nil {
		return nil, err
	}

	return conn, nil
}

// serveAgents starts the embedded AMQP hub on the port for agents, and accepts the streams (byte connections to an
// agent, such as SSH sessions) that other nodes forward from their agents. With an external broker, the port carries
// only streams, and isn't open at all without --public-stream-url.
func (m *server) serveAgents(
	ctx context.Context, c *core, logins hub.Authenticator, streams *stream.Switch, proxies auth.Proxies,
) {
	n := c.cluster
	c.serve(ctx, m, "the forwarding of streams", func() error { return streams.ServePeers(ctx, n.StreamListener()) })
	if m.busLn == nil {
		return
	}

	// Without an authenticator, the hub refuses AMQP logins and only accepts streams.
	if m.cfg.Bus != "" {
		logins = nil
	}

	log := m.log.With("part", "hub")
	c.hub = hub.New(hub.Config{
		Guard:          m.guard,
		Auth:           logins,
		IsProxy:        proxies.Trusts,
		Stream:         streams.Accept,
		TurnAway:       n.TurnsClientsAway,
		Organization:   agentKeys{n}.organization,
		IsOrganization: agentKeys{n}.isOrganization,
		ReportRepeats:  time.Second,
		Limits:         m.cfg.Connections.hubLimits(openFilesLimit(), log),
		Log:            log,
	})

	m.metrics.gauges.hub.Store(c.hub)
	c.serve(ctx, m, "the hub for agents", func() error { return c.hub.Serve(ctx, m.busLn, n.BusTLS()) })

	// The leader's dispatcher connects over the cluster port, which has already authenticated it.
	if m.cfg.Bus == "" {
		c.serve(ctx, m, "the hub for dispatch", func() error { return c.hub.ServeTrusted(ctx, n.HubListener()) })
	}
}
