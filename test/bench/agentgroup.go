package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
)

// enrollmentsAtOnce is how many agents of a group enroll at the same time.
const enrollmentsAtOnce = 16

// agentGroup is a child process with agents whose resource types do nothing. It counts what happens to them.
type agentGroup struct {
	agents   manyAgents
	urls     []string
	machines []*idleMachine
}

// The arguments of the requests "start" and "enroll".
type (
	groupArgs struct {
		Dir  string
		URLs []string
	}
	enrollArgs struct {
		Token        string
		First, Count int
	}
)

// agentCounts is the response to "count". Agents and Connected are current values. The other fields count from the last
// "reset".
type agentCounts struct {
	Agents, Connected int
	Dials             int            // attempts to connect
	Lost              map[string]int // connections that ended, by the node's address
	Once              int            // agents that wrote their file and restarted their service exactly once
	More              int            // agents that did either more than once
}

func (c *agentCounts) add(o agentCounts) {
	c.Agents += o.Agents
	c.Connected += o.Connected
	c.Dials += o.Dials
	c.Once += o.Once
	c.More += o.More
	for address, n := range o.Lost {
		c.Lost[address] += n
	}
}

// lost returns the number of connections that ended.
func (c *agentCounts) lost() (all int) {
	for _, n := range c.Lost {
		all += n
	}

	return all
}

func newAgentGroup(_ context.Context, args json.RawMessage) (part, error) {
	a, err := decode[groupArgs](args)
	return &agentGroup{agents: manyAgents{dir: a.Dir}, urls: a.URLs}, err
}

func (g *agentGroup) do(ctx context.Context, what string, args json.RawMessage) (any, error) {
	switch what {
	case "enroll":
		a, err := decode[enrollArgs](args)
		if err != nil {
			return nil, err
		}

		return nil, g.enroll(ctx, a)
	case "count", "reset":
		all := agentCounts{Lost: map[string]int{}}
		for _, m := range g.machines {
			all.add(m.count(what == "reset"))
		}

		return all, nil
	}

	return nil, fmt.Errorf("unknown request %q", what)
}

// close does nothing, since the agents end with the process.
func (*agentGroup) close() error { return nil }

// enroll starts agents. They begin at different nodes, as they do behind a load balancer.
func (g *agentGroup) enroll(ctx context.Context, a enrollArgs) error {
	token, err := wire.ParseEnrollToken(a.Token)
	if err != nil {
		return err
	}

	var starting errgroup.Group
	starting.SetLimit(enrollmentsAtOnce)
	for i := a.First; i < a.First+a.Count; i++ {
		m := &idleMachine{lost: map[string]int{}}
		first := i % len(g.urls)
		g.machines = append(g.machines, m)
		starting.Go(func() error {
			return g.agents.start(ctx, token, hostName(i), slices.Concat(g.urls[first:], g.urls[:first]), agent.Options{
				NetDial:   m.dial,
				Connected: m.setConnected,
				Types:     []resource.Type{idleType{"files", m}, idleType{"services", m}},
			})
		})
	}

	return starting.Wait()
}

// idleMachine counts what one agent does.
type idleMachine struct {
	mu                     sync.Mutex
	address                string // that was dialed last
	file                   string // its attributes
	connected              bool
	lost                   map[string]int
	dials, writes, actions int
}

func (m *idleMachine) change(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func (m *idleMachine) dial(ctx context.Context, network, address string) (net.Conn, error) {
	m.change(func() {
		m.address = address
		m.dials++
	})

	return new(net.Dialer).DialContext(ctx, network, address)
}

func (m *idleMachine) setConnected(up bool) {
	m.change(func() {
		m.connected = up
		if !up {
			m.lost[m.address]++
		}
	})
}

func (m *idleMachine) count(reset bool) agentCounts {
	m.mu.Lock()
	defer m.mu.Unlock()

	c := agentCounts{Agents: 1, Dials: m.dials, Lost: maps.Clone(m.lost)}
	if m.connected {
		c.Connected = 1
	}

	if m.writes > 1 || m.actions > 1 {
		c.More = 1
	} else if m.writes == 1 && m.actions == 1 {
		c.Once = 1
	}

	if reset {
		m.dials = 0
		m.writes = 0
		m.actions = 0
		clear(m.lost)
	}

	return c
}

// idleType only remembers the one file of its machine.
type idleType struct {
	name    string
	machine *idleMachine
}

var _ resource.Actor = idleType{}

// Name implements resource.Type.
func (c idleType) Name() string { return c.name }

// Read implements resource.Type.
func (idleType) Read(context.Context, string) (resource.State, error) {
	return resource.State{}, nil
}

// Check implements resource.Type.
func (c idleType) Check(_ context.Context, _ string, want json.RawMessage) (d resource.Diff, _ error) {
	c.machine.change(func() {
		if c.name == "files" && c.machine.file != string(want) {
			d.Add("content", "new", "old")
		}
	})

	return d, nil
}

// Apply implements resource.Type.
func (c idleType) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	d, err := c.Check(ctx, id, want)
	if c.name == "files" {
		c.machine.change(func() {
			c.machine.file = string(want)
			c.machine.writes++
		})
	}

	return d, err
}

// Act implements resource.Actor.
func (c idleType) Act(context.Context, string, resource.Action) (resource.Output, error) {
	c.machine.change(func() { c.machine.actions++ })
	return resource.Output{}, nil
}

// Done implements resource.Actor.
func (idleType) Done(context.Context, string, resource.Action, int64) (bool, error) {
	return false, resource.ErrOutcomeUnknown
}
