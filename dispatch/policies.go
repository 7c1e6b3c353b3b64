package dispatch

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// policyInterval is the time between two searches for policies to send.
const policyInterval = 250 * time.Millisecond

// policies caches the policy of each agent that has sent this leader a heartbeat. A policy tells an agent which drift
// to correct by itself. Policies are derived from the state and never stored.
type policies struct {
	mu    sync.Mutex
	heard map[string]wire.Presence // heartbeats since the last search, by agent id

	// Only listDue uses these.
	known    map[string]*policy
	position state.Position
	hasStale bool          // a policy in known is stale
	repeats  *limits.Rates // an agent must not get a large policy for each heartbeat
}

// policy is what one agent should have.
type policy struct {
	orgID     string
	message   wire.Policy
	dependsOn state.Dependencies
	stale     bool // a row in dependsOn has changed, but the organization had no time left to rebuild the policy
}

func newPolicies(heartbeat time.Duration) *policies {
	return &policies{
		heard:   map[string]wire.Presence{},
		known:   map[string]*policy{},
		repeats: limits.NewRates(2/heartbeat.Seconds(), burst),
	}
}

// noteHeartbeat records a heartbeat.
func (ps *policies) noteHeartbeat(agentID string, hb wire.Presence) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.heard[agentID] = wire.Presence{Connected: hb.Connected, Policy: hb.Policy}
}

// postpone keeps a heartbeat for the next search, unless a newer one has arrived.
func (ps *policies) postpone(agentID string, hb wire.Presence) {
	ps.mu.Lock()
	defer ps.mu.Unlock()

	if _, ok := ps.heard[agentID]; !ok {
		ps.heard[agentID] = hb
	}
}

func (ps *policies) takeHeard() map[string]wire.Presence {
	ps.mu.Lock()
	defer ps.mu.Unlock()

	heard := ps.heard
	ps.heard = map[string]wire.Presence{}
	return heard
}

// listDue returns the policies that must be sent now, by agent id. A policy tells an agent which drift (manual changes
// to its machine) to correct by itself. heard contains the heartbeats that have arrived after the previous call.
//
// A policy is due when a commit has changed it, or when a heartbeat shows that the agent has a different one. The
// second case repairs lost messages, leader changes and restores without any stored delivery state.
func (ps *policies) listDue(view *state.View, heard map[string]wire.Presence) map[string]policy {
	builder := policyBuilder{
		view:         view,
		applications: map[applicationKey]applicationRules{},
		spent:        map[string]time.Duration{},
	}

	due := ps.rebuildChanged(builder)

	for id, hb := range heard {
		p := ps.known[id]
		if (p == nil && !builder.hasTimeFor(id)) || (p != nil && p.stale) {
			ps.postpone(id, hb)
			continue
		}

		if p == nil {
			p = &policy{message: wire.Policy{Agent: id}}
			if !builder.buildIsolated(p) {
				continue
			}

			ps.known[id] = p
		}

		// Echoing the agent's connection time shows it that the policy is not an old one from a queue.
		p.message.Connected = hb.Connected
		_, changed := due[id]
		agentHasIt := hb.Policy.Digest == p.message.Digest
		switch {
		// Repeats are rate limited, because a policy can be large. Take returns 0 if one is allowed now.
		case changed, !agentHasIt && ps.repeats.Take(id, 1) == 0:
			due[id] = *p
		case agentHasIt && hb.Policy.Awaited && p.message.Digest != "":
			// Awaited means that the agent has received no policy on its current connection. It already has these rules, so
			// confirm them by their digest alone. An empty policy, whose digest is "", needs no confirmation.
			confirmation := *p
			confirmation.message.Rules = nil
			due[id] = confirmation
		}
	}

	return due
}

// rebuildChanged rebuilds the cached policies that depend on a row that was written after the previous call. It returns
// the policies whose rules have changed, by agent id, and forgets deleted agents.
func (ps *policies) rebuildChanged(builder policyBuilder) map[string]policy {
	changed := map[string]policy{}
	previous := ps.position
	ps.position = builder.view.Position()
	if (ps.position == previous && !ps.hasStale) || len(ps.known) == 0 {
		return changed
	}

	difference := builder.view.DifferenceFrom(previous)
	ps.hasStale = false
	for id, p := range ps.known {
		if !p.stale && !difference.Affects(p.dependsOn) {
			continue
		}

		p.stale = !builder.hasTimeFor(id)
		if p.stale {
			ps.hasStale = true
			continue
		}

		oldDigest := p.message.Digest
		if !builder.buildIsolated(p) {
			delete(ps.known, id)
		} else if p.message.Digest != oldDigest {
			changed[id] = *p
		}
	}

	return changed
}

// runPolicies sends online agents the policies that are due, every policyInterval, until ctx ends. A policy tells an
// agent which drift (manual changes to its machine) to correct by itself. It does not retry: if a policy is lost, the
// agent's next heartbeat makes it due again.
func (d *Dispatcher) runPolicies(ctx context.Context) error {
	var sending errgroup.Group
	sending.SetLimit(maxPublishing)
	ticks := time.Tick(policyInterval)
	for {
		select {
		case <-ctx.Done():
			return sending.Wait()
		case <-ticks:
		}

		// Take the heartbeats before the view, so that a policy is never older than the heartbeat it responds to.
		heard := d.policies.takeHeard()
		view := d.cfg.Store.Local().WithTime(time.Now())
		for id, p := range d.policies.listDue(view, heard) {
			if ctx.Err() != nil || !d.presence.isOnline(id) {
				continue
			}

			sending.Go(func() error {
				view.Guard().Visit("send policy", id, func() { d.sendPolicy(ctx, view, p) })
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
	body, err := d.sealFor(view, m.Agent, wire.KindPolicy, m)
	if err != nil {
		d.log.Log(ctx, d.levelFor(m.Agent), "cannot make a policy", "agent", m.Agent, "error", err)
	} else if err := d.sendToAgent(ctx, m.Agent, body, false); err != nil {
		d.log.Debug("policy not published yet", "agent", m.Agent, "error", err)
	}
}

// policyBuilder derives policies from one view of the state. It caches the rules of each application, so that hosts
// with the same drift settings share them.
type policyBuilder struct {
	view         *state.View
	applications map[applicationKey]applicationRules
	spent        map[string]time.Duration // on building policies, by organization
}

// maxPolicyTime is how long one search builds the policies of one organization. Building a policy expands the host's
// applications, and slow templates must not delay the policies of other organizations for long.
const maxPolicyTime = time.Second

// hasTimeFor reports whether the organization of an agent may have another policy built in this search.
func (b policyBuilder) hasTimeFor(agentID string) bool {
	agent, ok := state.Get[model.Agent](b.view, agentID)
	return !ok || b.spent[agent.OrgID] < maxPolicyTime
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

// buildIsolated is like build, but also returns false after a panic. The agent then keeps the policy that it has, and
// a later heartbeat causes another attempt.
func (b policyBuilder) buildIsolated(p *policy) (ok bool) {
	b.view.Guard().Visit("build policy", p.message.Agent, func() { ok = b.build(p) })
	return ok
}

// build recomputes in place an agent's policy, which says which drift (manual changes to the machine) the agent
// corrects by itself. The policy has the rules for the applications on its host, the suspended resources, and the
// host's pause. It also records the rows that it has read, so that the policy is only rebuilt when one of them changes.
// If nothing is enforced and the host is not paused, the policy is empty and its digest is "".
//
// build returns false if the agent or its host was deleted.
func (b policyBuilder) build(p *policy) bool {
	ws := state.NewWatchSet()
	r := b.view.Watched(ws)
	agent, ok := state.Get[model.Agent](r, p.message.Agent)
	if !ok {
		return false
	}

	host, ok := state.Get[model.HostRow](r, agent.HostID)
	if !ok {
		return false
	}

	start := time.Now()
	defer func() { b.spent[agent.OrgID] += time.Since(start) }()

	rules := &wire.Rules{}
	inherited := agents.HostDrift(r, host)

	// Expanding is expensive, and makes the policy depend on every setting. Most hosts enforce nothing and don't need it.
	var apps []*model.ApplicationRow
	if inherited.Drift == model.DriftEnforce || plan.MaySetDriftMode(revision.ViewOf(r, host.ID)) {
		apps = agents.Applications(r, host.ID)
	}

	enforces := false
	var digests []string
	for _, app := range apps {
		appRules := b.application(app, inherited)
		rules.Applications = append(rules.Applications, appRules.groups)
		digests = append(digests, appRules.digest)
		enforces = enforces || appRules.enforces
	}

	// Suspended resources are exceptions from enforcement. Without enforcement, the agent needs neither them nor the
	// rules.
	if enforces {
		rules.Suspended = suspensions(r, host, p.message.Rules)
	} else {
		rules.Applications = nil
		digests = nil
	}

	if host.Pause != nil {
		rules.PausedUntil = host.Pause.Until
	}

	p.orgID = host.OrgID
	p.message.Rules = rules
	p.message.Digest = ""
	p.dependsOn = ws.Take()
	if enforces || host.Pause != nil {
		p.message.Digest = wire.Digest(model.ToJSON([]any{digests, rules.Suspended, rules.PausedUntil}))
	}

	return true
}

// application returns the rules that tell an agent how to treat drift (manual changes) in each resource of an
// application, followed by the actions of the application's handlers, such as reloading a service. inherited is the
// drift setting of the host, which resources may override.
//
// To keep policies small, consecutive resources with identical rules share one group. The result is cached for other
// hosts.
func (b policyBuilder) application(app *model.ApplicationRow, inherited model.EffectiveDrift) applicationRules {
	key := applicationKey{app, inherited.DriftRule}
	out, ok := b.applications[key]
	if ok {
		return out
	}

	var last *wire.RuleGroup

	// The reactions say what must follow a correction: which services restart, and which handlers are notified.
	reactions := plan.ReactionsOf(&app.Document)
	for _, res := range app.Document.Resources() {
		group := wire.RuleGroup{
			Type:     res.Ref().Type,
			Restarts: reactions.Restarts(res),
			Notifies: reactions.Notified(res.Ref()),
		}

		if service, ok := res.(*model.Service); ok {
			group.HandlersOnly = !app.Document.FollowsFiles(service)
		}

		// With a zero Rule, the agent only reports the drift.
		if rule := agents.ResourceDrift(inherited, &app.Document, res); rule.Drift == model.DriftEnforce {
			group.Rule = wire.Rule{Attempts: rule.DriftAttempts, Wait: time.Duration(rule.DriftWait) * time.Second}
			out.enforces = true
		}

		// A risky resource is rolled back if changing it fails a check or cuts the agent off.
		group.Risky = wireRisky(plan.RiskyOf(&app.Document, res))
		if last == nil || !canShareGroup(last, &group) {
			out.groups = append(out.groups, group)
			last = &out.groups[len(out.groups)-1]
		}

		last.Resources = append(last.Resources, res.Ref().Key)
	}

	out.groups = withReactions(out.groups, reactions.All)
	out.digest = wire.Digest(model.ToJSON(out.groups))
	b.applications[key] = out
	return out
}

// withReactions adds the actions of an application's handlers to the groups of its resources.
func withReactions(groups []wire.RuleGroup, reactions []plan.Reaction) []wire.RuleGroup {
	var builds, others []wire.RuleGroup
	for _, reaction := range reactions {
		group := wire.RuleGroup{
			Type:      reaction.Type,
			Resources: []string{reaction.Resource},
			Action:    reaction.Action,
			Handles:   reaction.Handles,
			Builds:    reaction.Builds,
			Risky:     wireRisky(reaction.Risky),
		}
		if reaction.Builds {
			builds = append(builds, group)
		} else {
			others = append(others, group)
		}
	}

	services := slices.IndexFunc(groups, func(group wire.RuleGroup) bool { return group.Type == model.TypeServices })
	if services < 0 {
		services = len(groups)
	}

	return slices.Concat(groups[:services], builds, groups[services:], others)
}

// canShareGroup reports whether two groups differ only in their lists of resources.
func canShareGroup(a, b *wire.RuleGroup) bool {
	if a.Type != b.Type || a.Rule != b.Rule || a.Restarts != b.Restarts || a.HandlersOnly != b.HandlersOnly {
		return false
	}

	return reflect.DeepEqual(a.Risky, b.Risky) && slices.Equal(a.Notifies, b.Notifies)
}

func wireRisky(mark *model.Risky) *wire.Risky {
	if mark == nil {
		return nil
	}

	return &wire.Risky{Timeout: mark.Timeout, Check: mark.Check, Undo: mark.Undo}
}

// suspensions lists the resources whose drift the agent must not correct. previous is the agent's last policy, or nil.
//
// When a pause or a suspension ends, an open change may be about to adopt the drift, and the agent must not revert the
// drift first. The resources of open changes therefore stay suspended until those changes have ended.
func suspensions(r state.Reader, h *model.HostRow, previous *wire.Rules) (out []wire.Suspension) {
	for _, s := range agents.Suspensions(r, h.ID) {
		out = append(out, wire.Suspension{Type: s.Type, Resource: s.ID, Until: s.Until})
	}

	if h.Pause == nil && (previous == nil || (previous.PausedUntil.IsZero() && len(previous.Suspended) == 0)) {
		return out
	}

	seen := map[wire.Suspension]bool{}
	for _, c := range state.List[model.Change](r, model.OpenChangesOf(h.ID)) {
		for _, t := range lookup.WithTasks(r, c).Tasks {
			if s := (wire.Suspension{Type: t.Type, Resource: t.Resource}); !seen[s] {
				seen[s] = true
				out = append(out, s)
			}
		}
	}

	return out
}
