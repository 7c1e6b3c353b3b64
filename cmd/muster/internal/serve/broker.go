package serve

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// brokerCheckInterval is how often a leader without a working broker looks for a node that can connect to it.
	brokerCheckInterval = 2 * time.Second
	brokerCheckTimeout  = 3 * time.Second
)

// externalBroker returns the broker that --bus names.
func (c config) externalBroker() (dispatch.Hub, error) {
	brokerURL, err := url.Parse(c.Bus)
	if err != nil {
		return dispatch.Hub{}, errors.New("--bus is not an address") // the parser's error could contain a password
	}

	broker := dispatch.Hub{
		Name:   "broker",
		Title:  "the broker " + brokerURL.Host,
		Remedy: "see that it runs, and check --bus, its password and the network",
		Config: bus.Config{URLs: []string{c.Bus}, MinBackoff: hubMinBackoff, MaxBackoff: hubMaxBackoff},
	}

	if password := c.secrets.bus; password != nil {
		// Read the password for each login, so that it can be replaced without a restart.
		broker.Config.Login = func(context.Context) (string, string, error) {
			return brokerURL.User.Username(), strings.TrimSpace(password.get()), nil
		}
	}

	return broker, nil
}

// checkBroker returns an error unless this node can log in to the broker that --bus names.
func (c config) checkBroker(ctx context.Context) error {
	broker, err := c.externalBroker()
	if err != nil {
		return err
	}

	conn, err := bus.New(broker.Config)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, brokerCheckTimeout)
	defer cancel()

	session, err := conn.Dial(ctx)
	if err != nil {
		return err
	}

	_ = session.Close() // the login has already succeeded
	return nil
}

// followBroker is the duty that transfers the leadership if this node can't use the external broker, but another node
// can. Only the leader sends orders, so no agent would receive a change otherwise.
func (d *duties) followBroker(ctx context.Context, _ *cluster.Lead, n *cluster.Node) error {
	if d.cfg.Bus == "" {
		return nil
	}

	for {
		if !sleep.For(ctx, brokerCheckInterval) {
			return nil
		}

		if !agents.Bus(n.Local()).Down {
			continue
		}

		// This node's own check comes last, so that a broker which has just recovered causes no transfer.
		successors := membersWithBroker(ctx, n)
		if len(successors) == 0 || d.cfg.checkBroker(ctx) == nil {
			continue
		}

		for _, name := range successors {
			d.log.Warn("transferring leadership: this node cannot connect to the broker, but another node can", "to", name)
			if err := n.TransferLeadership(ctx, name); err == nil || ctx.Err() != nil {
				return ctx.Err()
			}
		}
	}
}

// membersWithBroker returns the names of the members that can log in to the external broker.
func membersWithBroker(ctx context.Context, n *cluster.Node) []string {
	ctx, cancel := context.WithTimeout(ctx, 2*brokerCheckTimeout)
	defer cancel()

	names := askAll(n, func(m cluster.Member) string {
		if _, err := n.QueryMember(ctx, m, model.ToJSON(memberQuery{Broker: true})); err != nil {
			return ""
		}

		return m.Name
	})

	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}
