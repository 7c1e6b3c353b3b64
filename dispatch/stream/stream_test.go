package stream_test

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	agentstream "github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/dispatch/stream"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/dispatch/wire/framed"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// site has two nodes with a port for agents each. The test gets the requests that would travel on the bus.
type site struct {
	t *testing.T
	*coretest.World
	nodes    map[string]*node
	requests chan wire.StreamRequest
}

type node struct {
	*stream.Switch
	site          *site
	name          string
	agents, peers string // addresses
}

func (n *node) Name() string       { return n.name }
func (n *node) Local() *state.View { return n.site.DB.Local() }
func (n *node) DialStream(_ context.Context, member string) (net.Conn, error) {
	if to := n.site.nodes[member]; to != nil {
		return net.Dial("tcp", to.peers)
	}

	return nil, errors.New("no member")
}

func listen(t *testing.T) net.Listener {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { ln.Close() })
	return ln
}

func newSite(t *testing.T, l limits.Limits) *site {
	s := &site{t: t, World: coretest.New(t), nodes: map[string]*node{}, requests: make(chan wire.StreamRequest, 16)}
	id := hubIdentity(t)
	for _, name := range []string{"n1", "n2"} {
		agents := listen(t)
		peers := listen(t)
		n := &node{site: s, name: name, agents: agents.Addr().String(), peers: peers.Addr().String()}
		n.Switch = stream.New(t.Context(), stream.Config{
			Node:      n,
			Limits:    l,
			Endpoints: func() ([]string, string, error) { return []string{n.agents}, id.Fingerprint(), nil },
			Ask: func(_ context.Context, _ string, q wire.Question) (wire.Answer, error) {
				s.requests <- *q.Stream
				return wire.Answer{}, nil
			},
		})

		s.nodes[name] = n
		go n.ServePeers(t.Context(), peers)
		go hub.New(hub.Config{Stream: n.Accept}).Serve(t.Context(), agents,
			&tls.Config{Certificates: []tls.Certificate{*id.Certificate()}})
	}

	return s
}

func (s *site) agent(org, id string) *model.Agent {
	a := &model.Agent{ID: id, OrgID: s.Org, EnvID: s.Env}
	s.Do(func(tx *state.Tx) error {
		host, err := orchestrate.CreateHost(tx, s.Org, s.Env, model.Host{Name: rand.Text()})
		s.Must(err)
		a.HostID = host.ID
		return state.Put(tx, a)
	})

	a = &model.Agent{ID: id, OrgID: org, HostID: a.HostID} // limits go by what the caller passes
	return a
}

// open begins to open a stream on n1. It returns what the agent gets, and a function that waits for the caller's end.
func (s *site) open(a *model.Agent) (agentstream.Call, func() *framed.Conn) {
	opened := make(chan *framed.Conn, 1)
	go func() {
		conn, _ := s.nodes["n1"].Open(s.t.Context(), a, wire.StreamRequest{Purpose: wire.PurposeSSH})
		opened <- conn
	}()

	return agentstream.Call{Request: <-s.requests, Proxy: bus.ProxyNone}, func() *framed.Conn { return <-opened }
}

// talk dials as the agent, and checks that the caller is at the other end.
func (s *site) talk(call agentstream.Call, caller func() *framed.Conn) {
	s.t.Helper()
	text, _ := json.Marshal(call)
	var decoded agentstream.Call
	json.Unmarshal(text, &decoded)
	conn, err := agentstream.Dial(s.t.Context(), decoded)
	if err != nil {
		s.t.Fatal(err)
	}

	go func() {
		got, _ := io.ReadAll(conn)
		io.WriteString(conn, string(got)+" "+call.Request.Agent)
		conn.Close()
	}()

	c := caller()
	io.WriteString(c, "hello")
	c.CloseWrite()
	if got, err := io.ReadAll(c); err != nil || string(got) != "hello "+call.Request.Agent {
		s.t.Fatalf("the caller reads %q, %v", got, err)
	}
}

func (s *site) refused(call agentstream.Call, want string) {
	s.t.Helper()
	_, err := agentstream.Dial(s.t.Context(), call)
	if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), call.Request.Secret) {
		s.t.Errorf("the agent gets %v, want %q", err, want)
	}
}

func TestSecretWorksOnceAtEitherNode(t *testing.T) {
	s := newSite(t, limits.Default())
	for _, n := range s.nodes {
		call, caller := s.open(s.agent("acme", "a"))
		call.Request.Addresses = []string{n.agents}
		s.talk(call, caller)
		s.refused(call, "wrong, used or expired")
	}
}

func TestOtherAgentCannotTakeAStream(t *testing.T) {
	s := newSite(t, limits.Default())
	call, caller := s.open(s.agent("acme", "a"))
	for _, other := range []*model.Agent{s.agent("acme", "b"), s.agent("rival", "c")} {
		own, ownCaller := s.open(other)
		for _, n := range s.nodes {
			forged := own
			forged.Request.ID = call.Request.ID
			forged.Request.Addresses = []string{n.agents}
			s.refused(forged, "wrong, used or expired")
		}

		s.talk(own, ownCaller)
	}

	s.talk(call, caller)
}

func TestAgentSaysWhyItReachesNoNode(t *testing.T) {
	s := newSite(t, limits.Default())
	call, caller := s.open(s.agent("acme", "a"))
	closed := listen(t)
	silent := listen(t)
	closed.Close()
	wrong := call
	wrong.Request.Addresses = []string{closed.Addr().String()}
	s.refused(wrong, "it reaches no node for a stream ("+closed.Addr().String())
	wrong = call
	wrong.Request.CA = hubIdentity(t).Fingerprint()
	s.refused(wrong, "does not present the CA")
	wrong = call
	wrong.Request.Node = "n9"
	s.refused(wrong, "cannot forward")
	call.Request.Addresses = []string{silent.Addr().String(), closed.Addr().String(), s.nodes["n2"].agents}
	s.talk(call, caller)
}

func TestStreamPassesTheAgentsProxy(t *testing.T) {
	s := newSite(t, limits.Default())
	var target atomic.Value
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		target.Store(r.Method + " " + r.Host)
		to, err := net.Dial("tcp", s.nodes["n1"].agents)
		if err != nil {
			return
		}

		from, _, _ := http.NewResponseController(w).Hijack()
		io.WriteString(from, "HTTP/1.1 200 OK\r\n\r\n")
		go func() {
			io.Copy(to, from)
			to.Close()
		}() // like many proxies, it knows no half-close

		io.Copy(from, to)
		from.Close()
	}))
	defer proxy.Close()

	call, caller := s.open(s.agent("acme", "a"))
	call.Proxy = proxy.URL
	call.Request.Addresses = []string{"muster.invalid:5671"}
	s.talk(call, caller)
	if got := target.Load(); got != "CONNECT muster.invalid:5671" {
		t.Errorf("the proxy got %v", got)
	}
}

func TestStreamsAreBoundedPerAgentAndOrganization(t *testing.T) {
	s := newSite(t, limits.Limits{Streams: 6, StreamsPerAgent: 2})
	a := s.agent("acme", "a")
	b := s.agent("acme", "b")
	refused := func(of *model.Agent, want string) {
		t.Helper()
		if _, err := s.nodes["n1"].Open(t.Context(), of, wire.StreamRequest{}); model.CodeOf(err) != model.Unavailable ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("one more stream: %v", err)
		}
	}

	call, caller := s.open(a)
	s.open(a)
	refused(a, "has 2 streams")
	s.open(b)
	refused(b, "the organization has too many")
	s.talk(s.open(s.agent("other", "c")))
	s.talk(call, caller)
	poll.Until(t, "a free place", func() bool {
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := s.nodes["n1"].Open(ended, a, wire.StreamRequest{})
		return strings.Contains(err.Error(), "in time")
	})
}

func TestStreamEndsWhenItsAgentIsDeleted(t *testing.T) {
	s := newSite(t, limits.Default())
	a := s.agent("acme", "a")
	call, caller := s.open(a)
	call.Request.Addresses = []string{s.nodes["n2"].agents}
	conn, err := agentstream.Dial(t.Context(), call)
	if err == nil {
		err = s.DB.Update(t.Context(), func(tx *state.Tx) error {
			state.Delete[model.Agent](tx, a.ID)
			return nil
		})
	}

	if err != nil {
		t.Fatal(err)
	}

	if _, err := io.ReadAll(caller()); err == nil || !strings.Contains(err.Error(), "the agent was deleted") {
		t.Errorf("the caller reads %v", err)
	}

	if _, err := io.ReadAll(conn); !errors.Is(err, framed.ErrLost) {
		t.Errorf("the agent reads %v", err)
	}
}

func TestSecretAndHelloExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hello wire.StreamHello
		asked := 0
		sw := stream.New(t.Context(), stream.Config{
			Node:      &node{name: "n1"},
			Limits:    limits.Default(),
			Endpoints: func() ([]string, string, error) { return nil, "", nil },
			Ask: func(_ context.Context, _ string, q wire.Question) (wire.Answer, error) {
				asked++
				if asked == 1 {
					return wire.Answer{}, model.Errorf(model.Unavailable, "busy")
				}

				hello = q.Stream.StreamHello
				return wire.Answer{}, nil
			},
		})

		start := time.Now()
		if _, err := sw.Open(t.Context(), &model.Agent{ID: "a"}, wire.StreamRequest{}); err == nil ||
			time.Since(start) != 30*time.Second || asked != 2 {
			t.Fatalf("after %s and %d requests: %v", time.Since(start), asked, err)
		}

		late, port := net.Pipe()
		go sw.Accept(t.Context(), port)
		if err := hello.Present(late); !errors.Is(err, wire.ErrStreamUnknown) {
			t.Errorf("a late agent gets %v", err)
		}

		_, port = net.Pipe()
		if err := sw.Accept(t.Context(), port); err == nil || time.Since(start) != 40*time.Second {
			t.Errorf("a silent connection ends after %s with %v", time.Since(start), err)
		}
	})
}

func hubIdentity(t *testing.T) *pki.Identity {
	ca, err := pki.NewAuthority("test")
	if err != nil {
		t.Fatal(err)
	}

	id, err := ca.Issue(pki.Subject{Name: "n"}, pki.Never())
	if err != nil {
		t.Fatal(err)
	}

	return id
}
