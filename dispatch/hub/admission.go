package hub

import (
	"net"
	"net/netip"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/internal/limits"
)

// silentConns tracks the untrusted connections on which the hub is waiting for a TLS hello or a login. They are grouped
// by address, oldest first. Anybody can open such connections, so their number is limited. Hub.mu protects it.
type silentConns struct {
	n  int
	by map[string][]*conn
}

// add registers a connection, and returns an older one that the caller must close to make room, or nil. An address may
// hold as many connections as remain free below limit. Beyond that it gives up its own oldest connection. If it has
// none, the address with the most connections does.
func (s *silentConns) add(c *conn, limit int) (oldest *conn) {
	if mine := len(s.by[c.address]); s.n+mine >= limit {
		from := c.address
		if mine == 0 {
			for address, conns := range s.by {
				if len(conns) > len(s.by[from]) {
					from = address
				}
			}
		}

		if len(s.by[from]) > 0 {
			oldest = s.by[from][0]
			s.remove(oldest)
		}
	}

	s.by[c.address] = append(s.by[c.address], c)
	s.n++
	return oldest
}

// remove does nothing if the connection is not registered.
func (s *silentConns) remove(c *conn) {
	conns := s.by[c.address]
	for i, o := range conns {
		if o != c {
			continue
		}

		s.n--
		if len(conns) == 1 {
			delete(s.by, c.address)
		} else {
			s.by[c.address] = append(conns[:i:i], conns[i+1:]...)
		}

		return
	}
}

// addressOf returns the key under which a peer's address counts against limits: its IPv4 address, or its IPv6 /64,
// because one machine can use all of that.
func addressOf(a net.Addr) string {
	at, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return a.String()
	}

	return limits.Network(at.Addr().Unmap())
}

// admit registers a connection. It returns false if the hub is closed.
func (h *Hub) admit(c *conn) bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.closed {
		return false
	}

	h.wg.Add(1) // under mu, so never while stop waits
	h.conns[c] = true
	if !c.trusted {
		h.addSilent(c)
	}

	return true
}

// addSilent registers a connection on which the hub is waiting for a login, and closes an older one if there are too
// many. The caller holds Hub.mu.
func (h *Hub) addSilent(c *conn) {
	if oldest := h.silent.add(c, h.cfg.Limits.SilentConnections); oldest != nil {
		h.report(oldest, "connections that have not logged in")
		oldest.abort()
	}
}

// beginLogin records that a connection has sent its credentials. It refuses the login if this user logs in too often
// from this address.
func (h *Hub) beginLogin(c *conn, user string) *amqpError {
	h.mu.Lock()
	h.silent.remove(c)
	h.mu.Unlock()
	if h.userLogins.Take(c.address+" "+user, 1) == 0 {
		return nil
	}

	h.report(c, "logins of this user")
	return amqpErrorf(codeAccessRefused, "Login was refused: too many logins of this user, try again later")
}

// register adds a connection that has logged in to its user's connections. It fails if the user or its organization
// already has too many. From now on, the memory that the connection uses is charged to that user and organization. The
// orchestrator's trusted connections are exempt from all of this.
func (h *Hub) register(c *conn) *amqpError {
	h.mu.Lock()
	defer h.mu.Unlock()

	user := c.identity.User
	if !c.trusted {
		// Without a lookup function, each user counts as an organization of its own.
		organization := user
		if h.cfg.Organization != nil {
			organization = h.cfg.Organization(c.identity)
		}

		perUser := h.cfg.Limits.ConnectionsPerAgent

		// All machines that enroll with the same token log in as one user.
		if c.identity.Role == bus.RoleEnrolling {
			perUser = h.cfg.Limits.ConnectionsPerToken
		}

		if len(h.users[user]) >= perUser {
			h.report(c, "connections of a user")
			return amqpErrorf(codeNotAllowed, "user '%s' has too many connections: the limit is %d", user, perUser)
		}

		if !h.connections.Take(1, organization) {
			h.report(c, "connections of an organization")
			return amqpErrorf(codeNotAllowed, "the organization of user '%s' has too many connections to this broker", user)
		}

		c.payer = &payer{shares: h.fromAgents, path: []string{organization, user}}
		c.out.setPayer(c.payer)
	}

	if h.users[user] == nil {
		h.users[user] = make(map[*conn]bool)
	}

	h.users[user][c] = true
	return nil
}

const (
	// frameCost is added to each frame's size for the byte rate limit, so that a flood of tiny frames is limited too.
	frameCost = 4 << 10
	// machinesPerToken is how many agents' worth of traffic the machines that share an enrollment token may send.
	machinesPerToken = 10
)

// pace charges a frame, and the data queued for the peer after the previous frame, to the user's rate limits. It blocks
// while the user is over a limit. The connection is not read in the meantime, so TCP slows the sender down and nothing
// is lost. All connections of a user share the limits.
func (c *conn) pace(f frame) {
	if c.trusted {
		return
	}

	// The rates are sized for all machines that share an enrollment token, so a single agent pays a multiple.
	share := machinesPerToken
	if c.identity.Role == bus.RoleEnrolling {
		share = 1
	}

	c.waitFor(c.hub.bytes, share*(len(f.payload)+frameCost+c.out.takeAdded()), "bytes per second")
	if f.kind == frameMethod {
		c.waitFor(c.hub.methods, share, "messages per second")
	}
}

func (c *conn) waitFor(allowance *limits.Rates, n int, limit string) {
	for {
		wait := allowance.Take(c.identity.User, n)
		if wait == 0 {
			return
		}

		c.hub.report(c, limit)
		select {
		case <-time.After(wait):
		case <-c.ended:
			return
		}
	}
}

// report logs that a peer has reached a limit, at most once a minute for each limit and user. All peers that have not
// logged in count as one user.
func (h *Hub) report(c *conn, limit string) {
	if h.reports.Take(limit+" "+c.identity.User, 1) == 0 {
		c.log.Warn("hub: a limit is reached; what exceeds it is delayed, refused or dropped",
			"limit", limit, "user", c.identity.User)
	}
}

// payer identifies whose share of the hub's memory a message or buffer is charged to: an organization and user, or a
// queue.
type payer struct {
	shares *limits.Shares
	path   []string
}

func (p *payer) add(n int)     { p.shares.Add(n, p.path...) }
func (p *payer) exceeds() bool { return p.shares.Left(p.path...) <= 0 }
