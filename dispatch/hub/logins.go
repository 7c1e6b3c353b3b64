package hub

import (
	"context"
	"crypto/tls"
	"errors"
	"math"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/limits"
)

// errShed ends a connection that got no slot to log in.
var errShed = errors.New("the hub is busy: the login was shed")

// errTurnedAway ends a connection that arrives while Config.TurnAway is true.
var errTurnedAway = errors.New("this node sends its agents to other nodes")

// loginQueue decides the order in which connections start their handshakes. Organizations are served round-robin, and
// so are the addresses within each organization. Connections that name no organization are treated as one organization.
type loginQueue struct {
	places        *limits.Shares
	addresses     *limits.Slots // one connection of each address in an organization waits for the organization's slot
	organizations *limits.Slots
	rate          *rate.Limiter // allows a burst of one second's logins
}

func newLoginQueue(l limits.Limits) *loginQueue {
	return &loginQueue{
		places:        limits.NewShares(l.SilentConnections),
		rate:          rate.NewLimiter(rate.Limit(l.LoginsPerSecond), 1+int(l.LoginsPerSecond)),
		addresses:     limits.NewSlots(math.MaxInt, 1, math.MaxInt),
		organizations: limits.NewSlots(1, 1, math.MaxInt),
	}
}

// wait blocks until a connection may start its handshake. The connection first waits behind others from its address,
// then for its organization's slot, and finally for the overall login rate. That way neither one address nor one
// organization can crowd out the others. It returns false if too many connections are waiting, or if a stage would
// exceed maxWait.
func (q *loginQueue) wait(ctx context.Context, organization, address string, maxWait time.Duration) bool {
	address = organization + " " + address

	// places bounds the waiting connections, in total and for each organization and address.
	if !q.places.Take(1, organization, address) {
		return false
	}

	defer q.places.Add(-1, organization, address)

	waitCtx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()

	release, err := q.addresses.Acquire(waitCtx, address)
	if err != nil {
		return false
	}

	defer release()

	if release, err = q.organizations.Acquire(waitCtx, organization); err != nil {
		return false
	}

	defer release()

	// Let other runnable goroutines go first, such as the handlers of connected agents. A busy node then starts only one
	// login per pass through the scheduler, so logins slow down automatically under load.
	runtime.Gosched()

	// Start a new timeout, because waitCtx has almost expired after a long queue.
	rateCtx, cancelRate := context.WithTimeout(ctx, maxWait)
	defer cancelRate()
	return q.rate.Wait(rateCtx) == nil
}

// waitForLoginSlot blocks until the hub's rate limit on logins lets the connection start its handshake, and then
// restarts its deadlines so that the wait does not shorten the handshake. organization is the id that the peer claims,
// or "". It returns errShed if the hub is too busy or the organization has too many connections, and the peer should
// then retry later or elsewhere.
func (c *conn) waitForLoginSlot(ctx context.Context, organization string) error {
	h := c.hub
	if h.cfg.TurnAway() {
		return errTurnedAway
	}

	// While it is the hub that makes the peer wait, the connection must not be closed for being silent.
	h.mu.Lock()
	h.silent.remove(c)
	h.mu.Unlock()
	reachedLimit := ""
	if organization != "" && h.connections.Left(organization) <= 0 {
		reachedLimit = "connections of an organization"
	} else if !h.logins.wait(ctx, organization, c.address, h.cfg.HandshakeTimeout/2) {
		reachedLimit = "logins at once"
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	if reachedLimit != "" {
		h.stats.LoginsShed++
		h.report(c, reachedLimit)
		return errShed
	}

	h.addSilent(c)
	c.setReadTimeout(h.cfg.HandshakeTimeout)
	return c.raw.SetWriteDeadline(time.Now().Add(h.cfg.HandshakeTimeout))
}

// connKey is the key of the *conn in the context of its TLS handshake.
type connKey struct{}

// serverTLS extends config so that each connection waits for a slot after the peer's hello, before any expensive
// cryptography. If the hub accepts streams, it also negotiates wire.StreamProtocol with peers that ask for it. Other
// peers are offered no ALPN protocols, because TLS would reject them for lack of a common one.
func (h *Hub) serverTLS(config *tls.Config) *tls.Config {
	all := config.Clone()
	streams := config.Clone()
	streams.NextProtos = []string{wire.StreamProtocol}
	all.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		ctx := hello.Context()
		err := ctx.Value(connKey{}).(*conn).waitForLoginSlot(ctx, h.claimedOrganization(hello.SupportedProtos))
		if err != nil {
			return nil, err
		}

		if h.cfg.Stream != nil && slices.Contains(hello.SupportedProtos, wire.StreamProtocol) {
			return streams, nil
		}

		return config, nil
	}

	return all
}

// claimedOrganization returns the organization that a TLS hello names in its last ALPN protocol, or "". Unknown ids
// are ignored, because an attacker could otherwise get extra slots by inventing them.
func (h *Hub) claimedOrganization(protocols []string) string {
	if len(protocols) == 0 || h.cfg.IsOrganization == nil {
		return ""
	}

	id, ok := strings.CutPrefix(protocols[len(protocols)-1], bus.OrganizationProtocol)
	if ok && h.cfg.IsOrganization(id) {
		return id
	}

	return ""
}
