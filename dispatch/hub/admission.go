package hub

import (
	"net"
	"net/netip"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/internal/limits"
)

// silentConns are the connections of Serve that have sent no login and do not wait for their turn, by address, the
// oldest first. Hub.mu protects it.
type silentConns struct {
	n  int
	by map[string][]*conn
}

// add registers a connection. If its address has used its share of limit, it returns the oldest connection of that
// address, which must give way. If the address has none, it returns the oldest one of the address with the most.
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

// addressOf returns what counts as one address: an IPv4 address, or an IPv6 network of 64 bits, which one machine can
// use.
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

// addSilent registers a connection from which the hub awaits something before its login. The caller holds Hub.mu.
func (h *Hub) addSilent(c *conn) {
	if oldest := h.silent.add(c, h.cfg.Limits.SilentConnections); oldest != nil {
		h.report(oldest, "connections that have not logged in")
		oldest.abort()
	}
}

// beginLogin records that a connection has sent its login. It refuses a user that does so too often from that address.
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

// register registers a login. It fails if the user or its organization has too many connections.
func (h *Hub) register(c *conn) *amqpError {
	h.mu.Lock()
	defer h.mu.Unlock()

	user := c.identity.User
	if !c.trusted {
		organization := user
		if h.cfg.Organization != nil {
			organization = h.cfg.Organization(c.identity)
		}

		perUser := h.cfg.Limits.ConnectionsPerAgent
		if c.identity.Role == bus.RoleEnrolling {
			perUser = h.cfg.Limits.ConnectionsPerToken
		}

		if len(h.users[user]) >= perUser {
			h.report(c, "connections of a user")
			return amqpErrorf(codeNotAllowed, "user '%s' has too many connections: the limit is %d", user, perUser)
		}

		if !h.logged.Take(1, organization) {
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
	// frameCost is added to the size of each frame when bytes per second are counted, so that tiny frames have their
	// price.
	frameCost = 4 << 10
	// machinesPerToken is how many times more than an agent the machines that enroll with one token may send together.
	machinesPerToken = 10
)

// pace delays a peer that sends more than its user may, or asks for more, on all its connections together. Meanwhile
// the connection is not read.
func (c *conn) pace(f frame) {
	if c.trusted {
		return
	}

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
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-c.ended:
			timer.Stop()
			return
		}
	}
}

// report logs that a peer has reached a limit, at most once a minute for each user, and for all that have not logged
// in.
func (h *Hub) report(c *conn, limit string) {
	if h.reports.Take(limit+" "+c.identity.User, 1) == 0 {
		c.log.Warn("hub: a limit is reached; what exceeds it is delayed, refused or dropped",
			"limit", limit, "user", c.identity.User)
	}
}

// payer is the party whose share of the memory for messages something uses.
type payer struct {
	shares *limits.Shares
	path   []string
}

func (p *payer) add(n int)     { p.shares.Add(n, p.path...) }
func (p *payer) exceeds() bool { return p.shares.Left(p.path...) <= 0 }
