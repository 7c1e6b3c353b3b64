package dispatch

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// policyInterval is the time between two searches for policies to send.
const policyInterval = 250 * time.Millisecond

// policies holds the policies of the agents that this leader has heard. They are derived from the state and never
// stored.
type policies struct {
	mu    sync.Mutex
	heard map[string]wire.Presence // heartbeats since the last search, by agent id

	// Only listDue uses these.
	known    map[string]*policy
	position state.Position
	repeats  *limits.Rates // an agent must not get a large policy for each heartbeat
}

// policy is what one agent should have.
type policy struct {
	orgID     string
	message   wire.Policy
	dependsOn state.Dependencies
}

func newPolicies(heartbeat time.Duration) *policies {
	return &policies{
		heard:   map[string]wire.Presence{},
		known:   map[string]*policy{},
		repeats: limits.NewRates(2/heartbeat.Seconds(), burst),
	}
}

// hear records a heartbeat.
func (ps *policies) hear(agentID string, hb wire.Presence) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.heard[agentID] = wire.Presence{Connected: hb.Connected, Policy: hb.Policy}
}

func (ps *policies) takeHeard() map[string]wire.Presence {
	ps.mu.Lock()
	defer ps.mu.Unlock()

	heard := ps.heard
	ps.heard = map[string]wire.Presence{}
	return heard
}

// listDue returns the policies that have changed, and those that heartbeats ask for, by agent id.
func (ps *policies) listDue(view *state.View, heard map[string]wire.Presence) map[string]policy {
	due := map[string]policy{}
	builder := policyBuilder{view: view, applications: map[applicationKey]applicationRules{}}
	if view.Position() != ps.position && len(ps.known) > 0 {
		difference := view.DifferenceFrom(ps.position)
		for id, p := range ps.known {
			if !difference.Affects(p.dependsOn) {
				continue
			}

			old := p.message.Digest
			if !builder.build(p) {
				delete(ps.known, id)
			} else if p.message.Digest != old {
				due[id] = *p
			}
		}
	}

	ps.position = view.Position()
	for id, hb := range heard {
		p := ps.known[id]
		if p == nil {
			p = &policy{message: wire.Policy{Agent: id}}
			if !builder.build(p) {
				continue
			}

			ps.known[id] = p
		}

		p.message.Connected = hb.Connected
		answer := *p
		_, changed := due[id]
		switch same := hb.Policy.Digest == p.message.Digest; {
		case changed, !same && ps.repeats.Take(id, 1) == 0:
			due[id] = answer
		case same && hb.Policy.Awaited && p.message.Digest != "":
			answer.message.Rules = nil
			due[id] = answer
		}
	}

	return due
}

// runPolicies sends policies until ctx ends. The next heartbeat repairs one that is lost.
func (d *Dispatcher) runPolicies(ctx context.Context) error {
	var sending errgroup.Group
	sending.SetLimit(maxPublishing)
	ticker := time.NewTicker(policyInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return sending.Wait()
		case <-ticker.C:
		}

		heard := d.policies.takeHeard() // before the view, so that an answer is not older than its question
		view := d.cfg.Store.Local().WithTime(time.Now())
		for id, p := range d.policies.listDue(view, heard) {
			if ctx.Err() != nil || !d.presence.online(id) {
				continue
			}

			sending.Go(func() error {
				d.sendPolicy(ctx, view, p)
				return nil
			})
		}
	}
}

func (d *Dispatcher) sendPolicy(ctx context.Context, view *state.View, p policy) {
	m := p.message
	m.Epoch = view.Epoch()
	m.Index = view.Index()
	m.Issued = view.Now()
	body, err := sealFor(view, m.Agent, wire.KindPolicy, m)
	if err != nil {
		d.log.Log(ctx, d.levelFor(m.Agent), "cannot make a policy", "agent", m.Agent, "error", err)
	} else if err := d.sendToAgent(ctx, m.Agent, body, false); err != nil {
		d.log.Debug("policy not published yet", "agent", m.Agent, "error", err)
	}
}

// policyBuilder derives policies from one view. Hosts with the same rule share the lists of an application.
type policyBuilder struct {
	view         *state.View
	applications map[applicationKey]applicationRules
}

type applicationKey struct {
	app  *model.ApplicationRow // hosts with equal expansions share it
	host model.DriftRule
}

type applicationRules struct {
	groups   []wire.RuleGroup
	digest   string
	enforces bool
}

// build brings a policy up to date. It returns false if its agent was deleted.
func (b policyBuilder) build(p *policy) bool {
	ws := state.NewWatchSet()
	r := b.view.Watched(ws)
	agent, ok := state.Get[model.Agent](r, p.message.Agent)
	if !ok {
		return false
	}

	h, ok := state.Get[model.HostRow](r, agent.HostID)
	if !ok {
		return false
	}

	rules := &wire.Rules{}
	inherited := agents.HostDrift(r, h)
	enforces := false
	var digests []string
	for _, a := range agents.Applications(r, h.ID) {
		found := b.application(a, inherited)
		rules.Applications = append(rules.Applications, found.groups)
		digests = append(digests, found.digest)
		enforces = enforces || found.enforces
	}

	if enforces {
		rules.Suspended = suspensions(r, h, p.message.Rules)
	} else {
		rules.Applications = nil
		digests = nil
	}

	if h.Pause != nil {
		rules.PausedUntil = h.Pause.Until
	}

	p.orgID = h.OrgID
	p.message.Rules = rules
	p.message.Digest = ""
	p.dependsOn = ws.Take()
	if enforces || h.Pause != nil {
		p.message.Digest = wire.Digest(model.ToJSON([]any{digests, rules.Suspended, rules.PausedUntil}))
	}

	return true
}

func (b policyBuilder) application(a *model.ApplicationRow, host model.EffectiveDrift) applicationRules {
	key := applicationKey{a, host.DriftRule}
	out, ok := b.applications[key]
	if ok {
		return out
	}

	var last *wire.RuleGroup
	reactions := plan.ReactionsOf(&a.Document)
	for _, res := range a.Document.Resources() {
		g := wire.RuleGroup{
			Collection: res.Ref().Type,
			Restarts:   reactions.Restarts(res),
			Notifies:   reactions.Notified(res.Ref()),
		}

		if rule := agents.ResourceDrift(host, &a.Document, res); rule.Drift == model.DriftEnforce {
			g.Rule = wire.Rule{Attempts: rule.DriftAttempts, Wait: time.Duration(rule.DriftWait) * time.Second}
			out.enforces = true
		}

		g.Risky = wireRisky(plan.RiskyOf(&a.Document, res))
		if last == nil || last.Collection != g.Collection || last.Rule != g.Rule || last.Restarts != g.Restarts ||
			!reflect.DeepEqual(last.Risky, g.Risky) ||
			!slices.Equal(last.Notifies, g.Notifies) {
			out.groups = append(out.groups, g)
			last = &out.groups[len(out.groups)-1]
		}

		last.Resources = append(last.Resources, res.Ref().Key)
	}

	for _, x := range reactions.All {
		out.groups = append(out.groups, wire.RuleGroup{
			Collection: x.Collection,
			Resources:  []string{x.Resource},
			Action:     x.Action,
			Handles:    x.Handles,
			Risky:      wireRisky(x.Risky),
		})
	}

	out.digest = wire.Digest(model.ToJSON(out.groups))
	b.applications[key] = out
	return out
}

func wireRisky(mark *model.Risky) *wire.Risky {
	if mark == nil {
		return nil
	}

	return &wire.Risky{Timeout: mark.Timeout, Check: mark.Check, Undo: mark.Undo}
}

// suspensions lists the resources that an agent must leave alone; previous are its rules so far, or nil. The end of a
// pause or of a suspension must not overtake an open change, which may adopt the drift. So its resources stay suspended
// until it has ended.
func suspensions(r state.Reader, h *model.HostRow, previous *wire.Rules) (out []wire.Suspension) {
	for _, s := range agents.Suspensions(r, h.ID) {
		out = append(out, wire.Suspension{Collection: s.Collection, Resource: s.ID, Until: s.Until})
	}

	if h.Pause == nil && (previous == nil || (previous.PausedUntil.IsZero() && len(previous.Suspended) == 0)) {
		return out
	}

	seen := map[wire.Suspension]bool{}
	for _, c := range state.List[model.Change](r, model.OpenChangesOf(h.ID)) {
		for _, t := range lookup.WithTasks(r, c).Tasks {
			if s := (wire.Suspension{Collection: t.Collection, Resource: t.Resource}); !seen[s] {
				seen[s] = true
				out = append(out, s)
			}
		}
	}

	return out
}
