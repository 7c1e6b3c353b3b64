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

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/limits"
)

// errShed ends a connection that got no turn to log in.
var errShed = errors.New("the hub is busy: the login was shed")

// loginQueue lets connections wait for their handshake. Organizations take turns, and within each of them addresses do.
// All connections that name no organization count as one.
type loginQueue struct {
	places        *limits.Shares
	addresses     *limits.Turns // one connection of each address in an organization waits for the organization's turn
	organizations *limits.Turns
	rate          *limiter
}

func newLoginQueue(l limits.Limits) *loginQueue {
	return &loginQueue{
		places:        limits.NewShares(l.SilentConnections),
		rate:          newLimiter(l.LoginsPerSecond),
		addresses:     limits.NewTurns(math.MaxInt, 1, math.MaxInt),
		organizations: limits.NewTurns(1, 1, math.MaxInt),
	}
}

// wait waits for a turn. It returns false if too many wait, or the turn has not come after maxWait.
func (q *loginQueue) wait(ctx context.Context, organization, address string, maxWait time.Duration) bool {
	address = organization + " " + address
	if !q.places.Take(1, organization, address) {
		return false
	}

	defer q.places.Add(-1, organization, address)

	waiting, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()

	release, err := q.addresses.Acquire(waiting, address)
	if err != nil {
		return false
	}
	defer release()

	if release, err = q.organizations.Acquire(waiting, organization); err != nil {
		return false
	}

	defer release()

	// All that is ready to run goes first, such as the messages of connected agents. So a busy node begins one login in
	// each pass through its work, and the passes stay short however slow it is.
	runtime.Gosched()
	return q.rate.wait(ctx, maxWait) // not with waiting: in a long queue, that has nearly ended when the turn comes
}

// waitForTurn waits until the handshake of a connection may begin, which then gets its whole time. It returns errShed
// if the peer should try another hub, or later. organization is the one that the peer claims, or "".
func (c *conn) waitForTurn(ctx context.Context, organization string) error {
	h := c.hub
	h.mu.Lock()
	h.silent.remove(c)
	h.mu.Unlock()
	limit := ""
	if organization != "" && h.logged.Left(organization) <= 0 {
		limit = "connections of an organization"
	} else if !h.logins.wait(ctx, organization, c.address, h.cfg.HandshakeTimeout/2) {
		limit = "logins at once"
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	if limit != "" {
		h.stats.LoginsShed++
		h.report(c, limit)
		return errShed
	}

	h.addSilent(c)
	c.setReadTimeout(h.cfg.HandshakeTimeout)
	return c.raw.SetWriteDeadline(time.Now().Add(h.cfg.HandshakeTimeout))
}

// connKey is the key of the *conn in the context of its TLS handshake.
type connKey struct{}

// serverTLS returns settings with which a connection waits for its turn between the peer's hello and all cryptography.
// If the hub accepts streams, they also accept wire.StreamProtocol. Other clients get no list of protocols, since TLS
// would refuse those that name another one.
func (h *Hub) serverTLS(config *tls.Config) *tls.Config {
	all := config.Clone()
	streams := config.Clone()
	streams.NextProtos = []string{wire.StreamProtocol}
	all.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		ctx := hello.Context()
		if err := ctx.Value(connKey{}).(*conn).waitForTurn(ctx, h.claimedOrganization(hello.SupportedProtos)); err != nil {
			return nil, err
		}

		if h.cfg.Stream != nil && slices.Contains(hello.SupportedProtos, wire.StreamProtocol) {
			return streams, nil
		}

		return config, nil
	}

	return all
}

// claimedOrganization returns the organization that a hello names, if it exists. Otherwise each invented name would get
// its turns.
func (h *Hub) claimedOrganization(protocols []string) string {
	if len(protocols) == 0 || h.cfg.IsOrganization == nil {
		return ""
	}

	if id, ok := strings.CutPrefix(protocols[0], bus.OrganizationProtocol); ok && h.cfg.IsOrganization(id) {
		return id
	}

	return ""
}
