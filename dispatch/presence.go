package dispatch

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

// presence tracks which agents are online, and on which hub. It is kept in the leader's memory, because committing
// every heartbeat would be too expensive. Only transitions are committed, such as an agent going up or down or
// reporting a new version.
type presence struct {
	heartbeat time.Duration

	mu sync.Mutex
	// startedAt is when this leader took over, or the last time that all brokers were down. From then on, agents get time
	// to connect before they count as down.
	startedAt time.Time
	seen      map[string]lastSeen
	verified  map[string]verifiedHeartbeat // by agent id, for the repeats that hubs report
	// caughtUp holds, for each connected hub, the time up to which its heartbeats have been handled.
	caughtUp   map[string]time.Time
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

// lateFactor multiplies maxMissedHeartbeats while the leader is behind with the heartbeats from the agent's hub, or
// cannot reach that hub.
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

// isOnline reports whether this leader has seen the agent and does not count it as down.
func (p *presence) isOnline(agentID string) bool {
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

// markSeen records that a message from an agent has arrived through the broker named hub, and queues a transition (an
// update of the agent's stored status) for runPresence. hb is the message if it is a heartbeat, and the zero value
// otherwise.
//
// It returns true if the agent has just connected: it is new to this leader, was down, has restarted, or has moved to
// another hub. It also does if the agent is no longer suspected of being copied. The caller should then send the
// agent's orders.
func (p *presence) markSeen(agentID, hub string, hb wire.Presence, now time.Time) bool {
	started := hb.Started
	p.mu.Lock()
	defer p.mu.Unlock()

	// A stop message can overtake earlier messages, which must not bring the agent back up. Only a heartbeat from another
	// process or connection does that.
	if s, ok := p.stopped[agentID]; ok &&
		(started.IsZero() || (s.started.Equal(started) && s.opened.Equal(hb.Connected))) {
		return false
	}

	delete(p.stopped, agentID)
	last, known := p.seen[agentID]
	wasSuspected := mayBeCopied(p.connected[agentID], p.heartbeat)

	// Only heartbeats carry the start time of the agent's process, so keep the last known one.
	if started.IsZero() {
		started = last.started
	}

	p.seen[agentID] = lastSeen{at: now, hub: hub, started: started}
	connected := !known || last.hub != hub || !last.started.Equal(started) ||
		now.Sub(last.at) > maxMissedHeartbeats*p.heartbeat

		// Every heartbeat has a version. runPresence discards the transitions that change nothing.
	if connected || hb.Version != "" {
		transition := agents.Transition{
			AgentID: agentID,
			Up:      true,
			Version: hb.Version,
			Schema:  hb.Schema,
			Journal: hb.Journal,
			Problem: hb.Problem,
			Started: hb.Started,
		}

		transition.Pause = model.AgentPause{Until: hb.Policy.PausedUntil, Local: hb.Policy.LocalPause}

		// Connections that overlap in time mean that two machines run copies of this agent.
		if !hb.Connected.IsZero() {
			all := addHeartbeat(p.connected[agentID], hb, p.heartbeat, now)
			p.connected[agentID] = all
			transition.Copied = isCopied(all, p.heartbeat)

			// A new leader can rule out a copy only after every copy has had time to send a heartbeat.
			transition.Single = !mayBeCopied(all, p.heartbeat) && now.Sub(p.startedAt) > maxMissedHeartbeats*p.heartbeat
		}

		p.addTransition(transition)
	}

	return connected || (wasSuspected && !mayBeCopied(p.connected[agentID], p.heartbeat))
}

// markStopped handles the final heartbeat that an agent sends before a clean stop, by queuing a down transition. done
// is called once that transition is committed. If a newer process or a copy of the agent is running, the agent stays
// up, and markStopped returns false without calling done.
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
	sleep.Wake(p.wake)
}

// restart starts a new grace period, in which no agent is marked as down.
func (p *presence) restart(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.startedAt = now
}

// markSilentDown queues a down transition for each agent that has missed too many heartbeats. up lists the agents that
// the state shows as up. An agent gets lateFactor times as long if this leader is behind with its hub, because the
// heartbeats may just be waiting in a queue.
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

	ts = slices.Collect(maps.Values(p.unrecorded))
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

// runPresence commits changes in the agents' presence as they are queued, and checks for silent agents twice per
// heartbeat interval. It also reports the agents that exceed their message limits. It returns when ctx ends.
func (d *Dispatcher) runPresence(ctx context.Context) error {
	ticks := time.Tick(d.cfg.Heartbeat / 2)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.presence.wake:
		case now := <-ticks:
			// While no broker works, no heartbeat can arrive, so silence says nothing about the agents.
			if agents.Bus(d.cfg.Store.Local()).Down {
				d.presence.restart(now)
			}

			d.presence.markSilentDown(agentsUp(d.cfg.Store.Local()), now)
		}

		d.reportExcess(ctx)
		d.flushTransitions(ctx)
	}
}

// reportExcess writes to the logs of the hosts whose agents have exceeded their message limits.
func (d *Dispatcher) reportExcess(ctx context.Context) {
	ids := d.presence.takeExcess()
	if len(ids) == 0 {
		return
	}

	if err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error { return agents.ReportExcess(tx, ids) }); err != nil {
		d.log.Debug("not reported that agents send too much", "agents", ids, "error", err)
	}
}

// flushTransitions commits the queued transitions that change the state, and then acknowledges the stop messages that
// were waiting for that. After a temporary error, it queues everything again.
func (d *Dispatcher) flushTransitions(ctx context.Context) {
	transitions, callbacks := d.presence.takeTransitions()
	transitions = newTransitions(d.cfg.Store.Local(), transitions)
	if len(transitions) > 0 {
		if err := d.recordTransitions(ctx, transitions); err != nil {
			d.log.Debug("presence not recorded yet", "agents", len(transitions), "error", err)
			d.presence.returnTransitions(transitions, callbacks)
			return
		}
	}

	for _, t := range transitions {
		if t.Copied {
			d.log.Warn("two machines run the same agent; it gets no orders until one of them stops, "+
				"or muster agent separate separates them", "agent", t.AgentID)
		}
	}

	for _, done := range callbacks {
		done()
	}
}

// recordTransitions commits a batch of transitions. If the batch is too large or contains an invalid transition, it is
// split in half recursively. Only temporary errors are returned, and part of the batch may have been recorded by then.
func (d *Dispatcher) recordTransitions(ctx context.Context, ts []agents.Transition) error {
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error { return agents.RecordPresence(tx, ts) })
	if err == nil || (isTransient(err) && !panics.Is(err)) {
		return err
	}

	if len(ts) == 1 {
		d.log.Warn("the presence of an agent cannot be recorded", "agent", ts[0].AgentID, "error", err)
		return nil
	}

	half := len(ts) / 2
	return errors.Join(d.recordTransitions(ctx, ts[:half]), d.recordTransitions(ctx, ts[half:]))
}

// newTransitions filters out the transitions that the state already reflects, so that ordinary heartbeats cause no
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

func agentsUp(r *state.View) []string {
	var up []string
	for _, id := range state.Keys[model.Agent](r, model.AllAgents) {
		r.Guard().Visit("read presence", id, func() {
			if p, ok := state.Get[model.Presence](r, id); ok && p.Up {
				up = append(up, id)
			}
		})
	}

	return up
}
