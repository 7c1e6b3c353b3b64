package dispatch

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/state"
)

// presence remembers when and on which hub each agent was last seen. It is not stored; only transitions are.
type presence struct {
	heartbeat time.Duration

	mu         sync.Mutex
	startedAt  time.Time // agents count as down only after they had time to find the new leader, or a broker that works again
	seen       map[string]lastSeen
	verified   map[string]verifiedHeartbeat // by agent id, for the repeats that hubs report
	caughtUp   map[string]time.Time         // by connected hub: its heartbeats up to then were handled
	stopped    map[string]stoppedConnection // by agent id
	connected  map[string][]connection      // by agent id
	unrecorded map[string]agents.Transition // by agent id, to be committed
	onRecorded []func()                     // called once the transitions are committed
	excess     []string                     // agents that send too much, to be reported
	wake       chan struct{}
}

type lastSeen struct {
	at      time.Time
	hub     string
	started time.Time
}

// stoppedConnection identifies the process and the connection that sent a stop message.
type stoppedConnection struct{ started, opened time.Time }

// maxMissedHeartbeats is the number of heartbeats that an agent may miss before it counts as down.
const maxMissedHeartbeats = 3

// lateFactor extends that while the leader is behind with the heartbeats of the agent's hub, or cannot reach it.
const lateFactor = 3

func newPresence(heartbeat time.Duration, now time.Time) *presence {
	return &presence{
		heartbeat:  heartbeat,
		startedAt:  now,
		stopped:    map[string]stoppedConnection{},
		verified:   map[string]verifiedHeartbeat{},
		caughtUp:   map[string]time.Time{},
		seen:       map[string]lastSeen{},
		connected:  map[string][]connection{},
		unrecorded: map[string]agents.Transition{},
		wake:       make(chan struct{}, 1),
	}
}

// hubOf returns the name of the hub on which the agent was last seen, or "".
func (p *presence) hubOf(agentID string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.seen[agentID].hub
}

// online reports whether this leader has seen the agent and does not count it as down.
func (p *presence) online(agentID string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, ok := p.seen[agentID]
	return ok
}

// enrolled gives a new agent, which the state already shows as up, time to log in.
func (p *presence) enrolled(agentID string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.seen[agentID]; !ok {
		p.seen[agentID] = lastSeen{at: now}
	}
}

// forget removes a deleted agent.
func (p *presence) forget(agentID string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	delete(p.seen, agentID)
	delete(p.stopped, agentID)
	delete(p.connected, agentID)
	delete(p.verified, agentID)
	delete(p.unrecorded, agentID)
}

func (p *presence) keepHeartbeat(hb verifiedHeartbeat) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.verified[hb.Agent] = hb
}

func (p *presence) lastHeartbeat(agentID string) (verifiedHeartbeat, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	hb, ok := p.verified[agentID]
	return hb, ok
}

// setCaughtUp records that the heartbeats which a hub had received at that time were handled.
func (p *presence) setCaughtUp(hub string, at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.caughtUp[hub] = at
}

// forgetHub records that the connection to a hub has ended.
func (p *presence) forgetHub(hub string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.caughtUp, hub)
}

// mayBeCopied reports whether two agents with this identity may be connected.
func (p *presence) mayBeCopied(agentID string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return mayBeCopied(p.connected[agentID], p.heartbeat)
}

// markSeen records a message of an agent. hb is its content if it is a heartbeat, and empty otherwise.
// markSeen returns true if the agent has connected: it is new to this leader, was down, restarted, or uses
// another hub. After markStopped, only a heartbeat over another connection counts, since the stop message may
// overtake earlier messages.
func (p *presence) markSeen(agentID, hub string, hb wire.Presence, now time.Time) bool {
	started := hb.Started
	p.mu.Lock()
	defer p.mu.Unlock()

	if s, ok := p.stopped[agentID]; ok &&
		(started.IsZero() || (s.started.Equal(started) && s.opened.Equal(hb.Connected))) {
		return false
	}

	delete(p.stopped, agentID)
	last, known := p.seen[agentID]
	if started.IsZero() {
		started = last.started
	}

	p.seen[agentID] = lastSeen{at: now, hub: hub, started: started}
	connected := !known || last.hub != hub || !last.started.Equal(started) ||
		now.Sub(last.at) > maxMissedHeartbeats*p.heartbeat
	if connected || hb.Version != "" {
		t := agents.Transition{
			AgentID: agentID,
			Up:      true,
			Version: hb.Version,
			Journal: hb.Journal,
			Problem: hb.Problem,
			Started: hb.Started,
		}

		t.Pause = model.AgentPause{Until: hb.Policy.PausedUntil, Local: hb.Policy.LocalPause}
		if !hb.Connected.IsZero() {
			all := addHeartbeat(p.connected[agentID], hb, p.heartbeat, now)
			p.connected[agentID] = all
			t.Copied = isCopied(all, p.heartbeat)

			// A new leader first has to hear all of them.
			t.Single = !mayBeCopied(all, p.heartbeat) && now.Sub(p.startedAt) > maxMissedHeartbeats*p.heartbeat
		}

		p.addTransition(t)
	}

	return connected
}

// markStopped records the last heartbeat of an agent's process. It returns false if a newer process or a copy of
// the agent is known; otherwise done is called once the transition is committed.
func (p *presence) markStopped(agentID string, hb wire.Presence, done func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	copied := isCopied(p.connected[agentID], p.heartbeat)
	p.connected[agentID] = slices.DeleteFunc(p.connected[agentID], func(c connection) bool {
		return c.opened.Equal(hb.Connected)
	})
	if s, ok := p.seen[agentID]; copied || (ok && !s.started.IsZero() && !s.started.Equal(hb.Started)) {
		return false
	}

	delete(p.seen, agentID)
	p.stopped[agentID] = stoppedConnection{hb.Started, hb.Connected}
	p.onRecorded = append(p.onRecorded, done)
	p.addTransition(agents.Transition{AgentID: agentID})
	return true
}

// markExcess makes runPresence report that an agent sends too many messages.
func (p *presence) markExcess(agentID string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.excess = append(p.excess, agentID)
}

func (p *presence) takeExcess() []string {
	p.mu.Lock()
	defer p.mu.Unlock()

	ids := p.excess
	p.excess = nil
	return ids
}

// addTransition queues a transition. The caller must hold the lock.
func (p *presence) addTransition(t agents.Transition) {
	p.unrecorded[t.AgentID] = t
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// restart gives all agents time to connect again.
func (p *presence) restart(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.startedAt = now
}

// markSilentDown marks agents as down that have missed too many heartbeats. up contains the agents that the
// state shows as up. An agent gets more time if its silence may be the fault of this leader or of its hub.
func (p *presence) markSilentDown(up []string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()

	current := map[string]bool{"": true} // by hub; an agent that was not seen may be on any
	for hub, at := range p.caughtUp {
		current[hub] = now.Sub(at) <= p.heartbeat*3/2
		current[""] = current[""] && current[hub]
	}

	for _, id := range up {
		s := p.seen[id]
		limit := maxMissedHeartbeats * p.heartbeat
		if !current[s.hub] {
			limit *= lateFactor
		}

		if now.Sub(p.startedAt) >= limit && now.Sub(s.at) > limit {
			delete(p.seen, id)
			p.addTransition(agents.Transition{AgentID: id})
		}
	}
}

// takeTransitions removes and returns the queued transitions and the functions to call once they are
// committed.
func (p *presence) takeTransitions() (ts []agents.Transition, done []func()) {
	p.mu.Lock()
	defer p.mu.Unlock()

	ts = make([]agents.Transition, 0, len(p.unrecorded))
	for _, t := range p.unrecorded {
		ts = append(ts, t)
	}

	clear(p.unrecorded)
	done = p.onRecorded
	p.onRecorded = nil
	return ts, done
}

// returnTransitions queues transitions again that could not be committed, unless a newer one is queued.
func (p *presence) returnTransitions(ts []agents.Transition, done []func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.onRecorded = append(p.onRecorded, done...)
	for _, t := range ts {
		if _, newer := p.unrecorded[t.AgentID]; !newer {
			p.unrecorded[t.AgentID] = t
		}
	}
}

// runPresence commits transitions in batches and checks for silent agents.
func (d *Dispatcher) runPresence(ctx context.Context) error {
	ticker := time.NewTicker(d.cfg.Heartbeat / 2)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.presence.wake:
		case now := <-ticker.C:
			if agents.Bus(d.cfg.Store.Local()).Down { // no heartbeat can arrive: whether agents are connected is not known
				d.presence.restart(now)
			}

			d.presence.markSilentDown(agentsUp(d.cfg.Store.Local()), now)
		}

		if ids := d.presence.takeExcess(); len(ids) > 0 {
			if err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error { return agents.ReportExcess(tx, ids) }); err != nil {
				d.log.Debug("not reported that agents send too much", "agents", ids, "error", err)
			}
		}

		ts, done := d.presence.takeTransitions()
		ts = newTransitions(d.cfg.Store.Local(), ts)
		if len(ts) > 0 {
			if err := d.recordTransitions(ctx, ts); err != nil {
				d.log.Debug("presence not recorded yet", "agents", len(ts), "error", err)
				d.presence.returnTransitions(ts, done)
				continue
			}

			for _, t := range ts {
				if t.Copied {
					d.log.Warn("two machines run the same agent; it gets no orders until one of them stops, "+
						"or muster machine separate separates them", "agent", t.AgentID)
				}
			}
		}

		for _, f := range done {
			f()
		}
	}
}

// recordTransitions commits transitions. If they do not fit one commit, or one is invalid, it commits each half. It
// returns temporary errors only; then some may be recorded.
func (d *Dispatcher) recordTransitions(ctx context.Context, ts []agents.Transition) error {
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error { return agents.RecordPresence(tx, ts) })
	if err == nil || transient(err) {
		return err
	}

	if len(ts) == 1 {
		d.log.Warn("the presence of an agent cannot be recorded", "agent", ts[0].AgentID, "error", err)
		return nil
	}

	half := len(ts) / 2
	return errors.Join(d.recordTransitions(ctx, ts[:half]), d.recordTransitions(ctx, ts[half:]))
}

// newTransitions returns the transitions that the state does not contain yet, so that heartbeats cause no
// commits.
func newTransitions(r state.Reader, ts []agents.Transition) []agents.Transition {
	var out []agents.Transition
	for _, t := range ts {
		p, ok := state.Get[model.Presence](r, t.AgentID)
		if ok && (t.IsNew(p) || agents.JournalChanged(r, t.AgentID, t.Journal)) {
			out = append(out, t)
		}
	}

	return out
}

func agentsUp(r state.Reader) []string {
	var up []string
	for _, id := range state.Keys[model.Agent](r, model.AllAgents) {
		if p, ok := state.Get[model.Presence](r, id); ok && p.Up {
			up = append(up, id)
		}
	}

	return up
}
