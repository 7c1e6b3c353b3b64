package dispatch_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/big"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// advance lets virtual time pass.
func advance(d time.Duration) { <-time.After(d) }

// wiretap watches and delays the connections of a rig.
type wiretap struct {
	dials      atomic.Int64 // of agents
	late       atomic.Int64 // time.Duration by which what the hub sends to agents is delayed
	heartbeats atomic.Int64 // that the leader has received
}

type tappedConn struct {
	net.Conn
	onRead func([]byte)
}

func (c tappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.onRead(b[:n])
	return n, err
}

// newTappedMachine starts a real agent, and a dispatcher with the same interval of heartbeats.
func (r *rig) newTappedMachine() (*machine, *wiretap) {
	r.stopDispatch()
	tap := &wiretap{}
	dial := r.dial
	r.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		onRead := func(b []byte) { tap.heartbeats.Add(int64(bytes.Count(b, []byte(`"kind":"presence"`)))) }
		if addr == r.addr {
			tap.dials.Add(1)
			onRead = func([]byte) { advance(time.Duration(tap.late.Load())) }
		}

		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}

		return tappedConn{conn, onRead}, nil
	}

	r.heartbeat = 10 * time.Second
	r.startDispatch()
	m := r.enrollMachine(r.newToken(0), "web1")
	advance(time.Minute)
	tap.dials.Store(0)
	tap.heartbeats.Store(0)
	return m, tap
}

// presence returns the agent's row, whose time changes with each transition.
func (m *machine) presence() model.Presence {
	p, _ := state.Get[model.Presence](m.r.db.Local(), m.id)
	return *p
}

func TestAgentKeepsItsConnectionWhileTheHubIsLate(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		m, tap := r.newTappedMachine()
		before := m.presence()
		tap.late.Store(int64(6 * time.Second))
		advance(5 * time.Minute)
		tap.late.Store(0)
		advance(time.Minute)
		if n := tap.dials.Load(); n > 0 || m.presence() != before {
			t.Errorf("%d new connections; presence %+v, was %+v", n, m.presence(), before)
		}
	})
}

func TestAgentBacksOffWhileTheHubLacksItsQueue(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		m, tap := r.newTappedMachine()
		r.stopDispatch()
		r.hub.Load().Kill()
		r.startHub()
		advance(5 * time.Minute)
		if n := tap.dials.Load(); n > 70 { // 25 on average
			t.Errorf("%d logins in five minutes", n)
		}

		r.newTerm()
		advance(time.Minute)
		m.checkNewChangeRuns()
	})
}

func TestLeaderGetsOnlyHeartbeatsThatItLacks(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		m, tap := r.newTappedMachine()
		before := m.presence()
		check := func(when string, least, most int64) {
			t.Helper()
			advance(5 * time.Minute)
			if n := tap.heartbeats.Swap(0); n < least || n > most || m.presence() != before {
				t.Errorf("%s the leader got %d heartbeats; presence %+v, was %+v", when, n, m.presence(), before)
			}
		}

		check("while nothing changed", 0, 0)
		r.stopDispatch()
		advance(100 * time.Second) // reports wait for the next leader
		r.newTerm()
		check("after an election", 1, 2) // the agent may send one while the leader asks
		r.hub.Load().Kill()
		r.startHub()
		check("after the loss of the hub", 1, 2) // the second says that the policy has come
		m.checkNewChangeRuns()
	})
}

func TestAgentIsDownWhenItsRepeatsEnd(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.stopDispatch()
		r.heartbeat = 10 * time.Second
		r.startDispatch()
		a := r.newAgent()
		a.enroll(r.newToken(0), "web1")
		s, _ := a.connect()
		hb := wire.Presence{Agent: a.id, Version: "v1", Started: time.Now(), Connected: time.Now()}
		for _, problem := range []string{"", "", "disk full", "disk full", "disk full", "disk full", "disk full", ""} {
			hb.Age = time.Since(hb.Connected)
			hb.Problem = problem
			a.send(s, wire.KindPresence, bus.TopicPresence, hb)
			advance(r.heartbeat)
			if p, _ := state.Get[model.Presence](r.db.Local(), a.id); !p.Up || p.Problem != problem {
				t.Fatalf("after a heartbeat with the problem %q: %+v", problem, p)
			}
		}

		advance(3 * r.heartbeat) // the connection stays open
		if p, _ := state.Get[model.Presence](r.db.Local(), a.id); p.Up {
			t.Error("the agent is up four intervals after its last heartbeat")
		}
	})
}

// busyHub is a hub with TLS that begins two logins in a second.
type busyHub struct {
	*hub.Hub
	r          *rig
	token      wire.EnrollToken
	handshakes atomic.Int64 // that have used the certificate
}

func (r *rig) startBusyHub(bounds limits.Limits) *busyHub {
	bounds.LoginsPerSecond = 2
	h := &busyHub{
		r:     r,
		token: r.newToken(0),
		Hub: hub.New(hub.Config{
			Auth:           bus.NewPolicy(keys{r.db}, bus.PolicyOptions{}),
			Limits:         bounds,
			Organization:   func(bus.Identity) string { return "large" },
			IsOrganization: func(id string) bool { return id == "large" || id == "small" },
		}),
	}

	public, key, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		r.t.Fatal(err)
	}

	ln, _ := r.listen("tcp", "busy:5671")
	go h.Serve(r.ctx, ln, &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		h.handshakes.Add(1)
		return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
	}})

	r.t.Cleanup(func() { h.Close() })
	return h
}

// login claims an organization in its hello.
func (h *busyHub) login(organization string) (*bus.Session, error) {
	c, err := bus.New(bus.Config{
		URLs:    []string{"amqps://busy:5671"},
		NetDial: h.r.dial,
		TLS:     &tls.Config{InsecureSkipVerify: true, NextProtos: []string{bus.OrganizationProtocol + organization}},
		Login: func(context.Context) (string, string, error) {
			user := bus.EnrollUser(h.token.ID)
			password, err := wire.SignLogin(user, 1, time.Now(), h.token.PrivateKey())
			return user, password, err
		},
	})
	if err != nil {
		return nil, err
	}

	s, err := c.Dial(h.r.ctx)
	if err == nil {
		h.r.t.Cleanup(func() { s.Close() })
	}

	return s, err
}

func TestStormOfLoginsIsShedBeforeTLSAndDelaysNoOtherOrganization(t *testing.T) {
	t.Parallel()
	for name, claim := range map[string]func(i int) string{
		"of one organization":       func(int) string { return "large" },
		"of invented organizations": func(i int) string { return fmt.Sprint("invented", i) },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *rig) {
				h := r.startBusyHub(limits.Default())
				connected, err := h.login("large")
				if err != nil {
					t.Fatal(err)
				}

				var storm sync.WaitGroup
				var admitted, shed atomic.Int64
				for i := range 60 {
					storm.Go(func() {
						advance(time.Duration(i) * 100 * time.Millisecond)
						if _, err := h.login(claim(i)); err == nil {
							admitted.Add(1)
						} else if shed.Add(1); !strings.Contains(err.Error(), "the broker is busy") {
							t.Error(err)
						}
					})
				}

				advance(4 * time.Second)
				start := time.Now()
				if _, err := h.login("small"); err != nil || time.Since(start) > 1500*time.Millisecond {
					t.Errorf("another organization waited for %s: %v", time.Since(start), err)
				}

				storm.Wait()

				// two in each of 11 seconds
				if admitted.Load() < 20 || shed.Load() < 30 || int64(h.Stats().LoginsShed) != shed.Load() {
					t.Errorf("%d logins, %d were shed: %+v", admitted.Load(), shed.Load(), h.Stats())
				}

				if n := h.handshakes.Load(); n != admitted.Load()+2 {
					t.Errorf("%d handshakes for %d logins", n, admitted.Load()+2)
				}

				if _, err := h.login("large"); err != nil || connected.Err() != nil {
					t.Errorf("after the storm: a login: %v; the earlier connection: %v", err, connected.Err())
				}
			})
		})
	}
}

func TestOrganizationWithAllItsConnectionsIsShedBeforeTLS(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		bounds := limits.Default()
		bounds.Connections = 2
		h := r.startBusyHub(bounds)
		first, err := h.login("large")
		if err != nil {
			t.Fatal(err)
		}

		if _, err := h.login("large"); err == nil || h.handshakes.Load() != 1 {
			t.Errorf("above the limit: %v, %d handshakes", err, h.handshakes.Load())
		}

		if _, err := h.login("small"); err == nil {
			t.Error("the claim of another organization evades the limit")
		}

		first.Close()
		poll.Until(t, "a login in place of the first", func() bool {
			_, err := h.login("large")
			return err == nil
		})
	})
}
