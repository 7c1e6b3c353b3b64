// Package stream opens byte streams to agents. Agents accept no connections, so it asks the agent over the bus to dial
// one of the nodes. See DESIGN.md.
package stream

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/dispatch/wire/framed"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	helloTimeout = 10 * time.Second       // for the hello and its response
	retryDelay   = 100 * time.Millisecond // after an agent or the leader was busy
	// Anybody can send a hello that must be forwarded, so few connections to other nodes are opened at once.
	maxForwards, forwardsPerAddress, forwardsWaiting = 16, 8, 256
)

// Node is the member of the cluster on which a Switch runs.
type Node interface {
	Name() string
	Local() *state.View
	// DialStream connects to the listener that another member has passed to ServePeers.
	DialStream(ctx context.Context, member string) (net.Conn, error)
}

// Config configures a Switch.
type Config struct {
	Node Node
	// Ask sends a question to the agent of a host by way of the leader, like dispatch.Dispatcher.Query.
	Ask func(ctx context.Context, hostID string, q wire.Question) (wire.Answer, error)
	// Endpoints returns the addresses and the CA of a wire.StreamRequest, or why agents cannot dial this cluster.
	Endpoints func() (addresses []string, ca string, err error)
	Limits    limits.Limits
	Guard     *panics.Guard // lets a panic fail only its stream; may be nil
}

// Switch connects the callers of Open with the agents that dial in. Each node has one. It is safe for concurrent use.
type Switch struct {
	cfg      Config
	places   *limits.Shares // by organization
	forwards *limits.Slots  // by address
	life     context.Context

	mu       sync.Mutex
	waiting  map[string]*caller // by id of the stream
	perAgent map[string]int     // streams that are open or being opened
}

// caller is a call of Open that waits for its agent.
type caller struct {
	secret string
	conn   chan *framed.Conn // buffered; gets a value from the one who removes the caller from Switch.waiting
}

// New returns a Switch whose streams end with ctx.
func New(ctx context.Context, cfg Config) *Switch {
	return &Switch{
		cfg:      cfg,
		life:     ctx,
		places:   limits.NewShares(cfg.Limits.Streams),
		forwards: limits.NewSlots(maxForwards, forwardsPerAddress, forwardsWaiting),
		waiting:  map[string]*caller{},
		perAgent: map[string]int{},
	}
}

// Open opens a stream to an agent for the Purpose and Params of req, by asking the agent to dial back with a one-time
// secret. The caller must have checked the user's permission. ctx only limits the opening. The stream lasts until it is
// closed or lost, or the agent is deleted.
//
// The error is Conflict if the agent is down or cannot reach a node, and Unavailable at a limit or after a timeout. A
// refusal from the agent is passed on.
func (s *Switch) Open(ctx context.Context, agent *model.Agent, req wire.StreamRequest) (conn *framed.Conn, err error) {
	if req.Addresses, req.CA, err = s.cfg.Endpoints(); err != nil {
		return nil, err
	}

	release, err := s.reserve(agent)
	if err != nil {
		return nil, err
	}

	req.Agent = agent.ID
	req.StreamHello = wire.StreamHello{ID: rand.Text(), Node: s.cfg.Node.Name(), Secret: rand.Text()}
	req.Patient = req.Purpose == wire.PurposeSSH
	if conn, err = s.await(ctx, agent.HostID, req); err != nil {
		release()
		return nil, err
	}

	go func() {
		defer release()
		if !s.cfg.Guard.Run(func() { s.supervise(conn, agent.ID) }) {
			conn.Abort(panics.ErrRecovered)
		}
	}()

	return conn, nil
}

// reserve counts a stream (a direct connection from an agent, such as an SSH session) against the limits of the agent
// and its organization until release is called. It returns Unavailable if a limit is reached.
func (s *Switch) reserve(agent *model.Agent) (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.perAgent[agent.ID] >= s.cfg.Limits.StreamsPerAgent {
		return nil, busy("the agent of the host has %d streams, which is the limit: close some, or try again later",
			s.cfg.Limits.StreamsPerAgent)
	}

	if !s.places.Take(1, agent.OrgID) {
		return nil, busy("the organization has too many streams to agents: close some, or try again later")
	}

	s.perAgent[agent.ID]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		s.places.Add(-1, agent.OrgID)
		s.perAgent[agent.ID]--
		if s.perAgent[agent.ID] == 0 {
			delete(s.perAgent, agent.ID)
		}
	}, nil
}

func busy(format string, args ...any) error {
	return &model.Error{Code: model.Unavailable, RetryAfter: time.Second, Messages: []string{fmt.Sprintf(format, args...)}}
}

// await asks the agent of a host to dial a node, and waits until accept delivers that connection. The connection may
// arrive before or after the agent's response to the request. await gives up if the request fails or
// wire.StreamSecretLife passes, after which the secret no longer works.
func (s *Switch) await(ctx context.Context, hostID string, req wire.StreamRequest) (*framed.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, wire.StreamSecretLife)
	defer cancel()

	waiter := &caller{secret: req.Secret, conn: make(chan *framed.Conn, 1)}
	s.mu.Lock()
	s.waiting[req.ID] = waiter
	s.mu.Unlock()

	// The request travels through the leader, and the agent's response only says whether it has accepted the request.
	answered := make(chan error, 1)
	go func() { answered <- s.cfg.Guard.Try(func() error { return s.ask(ctx, hostID, req) }) }()
	var err error
	select {
	case conn := <-waiter.conn:
		return conn, nil
	case err = <-answered:
	}

	if err == nil { // the agent has passed the request on, or this is the response to a repeat
		select {
		case conn := <-waiter.conn:
			return conn, nil
		case <-ctx.Done():
			err = busy("the agent of the host did not open the stream in time: try again")
		}
	}

	// Withdraw the secret. If accept has taken it first, the connection is about to be delivered and must be used.
	if s.take(req.StreamHello) == nil {
		return <-waiter.conn, nil
	}

	return nil, err
}

// ask sends the request until ctx ends or the response is final.
func (s *Switch) ask(ctx context.Context, hostID string, req wire.StreamRequest) error {
	for {
		_, err := s.cfg.Ask(ctx, hostID, wire.Question{Subject: wire.SubjectStream, Stream: &req})
		if model.CodeOf(err) != model.Unavailable {
			return err
		}

		if !sleep.For(ctx, retryDelay) {
			return err
		}
	}
}

// take removes and returns the caller that waits for a hello, or nil. A wrong secret does not use up the right one.
func (s *Switch) take(h wire.StreamHello) *caller {
	s.mu.Lock()
	defer s.mu.Unlock()

	c := s.waiting[h.ID]
	if c == nil || subtle.ConstantTimeCompare([]byte(c.secret), []byte(h.Secret)) != 1 {
		return nil
	}

	delete(s.waiting, h.ID)
	return c
}

// supervise returns when a stream has ended. It ends the stream when its agent is deleted or the Switch stops.
func (s *Switch) supervise(conn *framed.Conn, agentID string) {
	ctx, cancel := context.WithCancel(s.life)
	defer cancel()
	go func() {
		<-conn.Done()
		cancel()
	}()

	err := state.WaitUntil(ctx, s.cfg.Node.Local, func(v *state.View) bool {
		_, exists := state.Get[model.Agent](v, agentID)
		return !exists
	})
	if err != nil {
		conn.Abort(errStopping)
		return
	}

	conn.Abort(errors.New("the agent was deleted"))
}

var errStopping = errors.New("the node is stopping")

// Accept reads the hello of an agent that has dialed this node, and passes the connection to its caller, on whichever
// node that waits. It owns the connection unless it returns an error.
func (s *Switch) Accept(ctx context.Context, conn net.Conn) error { return s.accept(ctx, conn, true) }

// ServePeers accepts the streams that other nodes forward, until the listener fails or ctx ends.
func (s *Switch) ServePeers(ctx context.Context, ln net.Listener) error {
	defer context.AfterFunc(ctx, func() { _ = ln.Close() })()
	for {
		conn, err := ln.Accept()
		if err != nil {
			return fmt.Errorf("accept a forwarded stream: %w", err)
		}

		go func() {
			if s.cfg.Guard.Try(func() error { return s.accept(ctx, conn, false) }) != nil {
				_ = conn.Close() // the agent reports the failure
			}
		}()
	}
}

// accept handles a connection that an agent has opened because Open asked it to. It reads the hello (the first
// message), and hands the connection to the call of Open that waits for that id and secret. A load balancer may have
// sent the agent to any node, so a hello that names another node is relayed there. mayForward is false for connections
// from other nodes, which prevents loops. After an error, the caller must close conn.
func (s *Switch) accept(ctx context.Context, conn net.Conn, mayForward bool) error {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()

	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline) // reading returns the error
	hello, err := wire.ReadStreamHello(conn)
	if err != nil {
		return err
	}

	if hello.Node != s.cfg.Node.Name() && mayForward {
		peer, err := s.forward(ctx, conn.RemoteAddr(), hello)
		if err != nil {
			return refuse(conn, err)
		}

		go s.join(admit(conn, hello), framed.New(peer, hello.SilenceTimeout()))
		return nil
	}

	waiter := s.take(hello)
	if waiter == nil {
		return refuse(conn, wire.ErrStreamUnknown)
	}

	waiter.conn <- admit(conn, hello)
	return nil
}

// forward presents a hello to the node that it names.
func (s *Switch) forward(ctx context.Context, from net.Addr, hello wire.StreamHello) (net.Conn, error) {
	address, _, _ := net.SplitHostPort(from.String())
	release, err := s.forwards.Acquire(ctx, address)
	if err != nil {
		return nil, err
	}

	defer release()

	peer, err := s.cfg.Node.DialStream(ctx, hello.Node)
	if err != nil {
		return nil, err
	}

	deadline, _ := ctx.Deadline()
	if err := errors.Join(peer.SetDeadline(deadline), hello.Present(peer), peer.SetDeadline(time.Time{})); err != nil {
		_ = peer.Close()
		return nil, err
	}

	return peer, nil
}

// join relays a forwarded stream until it ends or the Switch stops.
func (s *Switch) join(agent, peer *framed.Conn) {
	defer context.AfterFunc(s.life, func() { agent.Abort(errStopping) })()
	framed.Join(agent, peer)
}

// admit responds to a hello that is accepted. If the connection has failed, the stream reports it.
func admit(conn net.Conn, hello wire.StreamHello) *framed.Conn {
	_, _ = conn.Write([]byte{byte(wire.StreamAccepted)})
	_ = conn.SetDeadline(time.Time{})
	return framed.New(conn, hello.SilenceTimeout())
}

// refuse responds to a hello that is not accepted, and returns the cause.
func refuse(conn net.Conn, cause error) error {
	status := wire.StreamUnreachable
	if errors.Is(cause, wire.ErrStreamUnknown) {
		status = wire.StreamUnknown
	}

	_, _ = conn.Write([]byte{byte(status)}) // the connection is closed next
	return cause
}
