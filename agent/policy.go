package agent

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// policyTimeout is how long corrections wait for the current policy after the agent has started or connected.
	policyTimeout = 15 * time.Second
	// orderDelay is how long corrections wait after a pause ends or the rules change, because orders that were held back
	// may change the desired state.
	orderDelay = 2 * time.Second
)

// handlePolicy adopts a policy: the orchestrator's rules for correcting drift, with any pause and exemptions.
func (a *Agent) handlePolicy(p wire.Policy) {
	if p.Agent != a.identity.Agent || p.Epoch < a.journal.Fence().Epoch {
		a.log.Warn("dropped a policy for another agent or of an earlier epoch", "for", p.Agent, "epoch", p.Epoch)
		return
	}

	// The previous rules are not a fallback, because the unknown field may restrict them. Only the pause stays.
	if p.Unknown != "" {
		p.Digest = refusedDigest
		p.Rules = &wire.Rules{PausedUntil: cmp.Or(p.Rules, &wire.Rules{}).PausedUntil}
	}

	a.clock.advance(p.Epoch, p.Issued)
	for _, key := range a.enforcer.accept(p) { // their alerts must no longer say that the agent gave up
		resourceType, id, _ := strings.Cut(key, "/")
		if w := a.watches.get(resourceType); w != nil {
			w.scheduleCheck(id, 0)
		}
	}

	sleep.Wake(a.wake)
}

// accept replaces and stores the policy, the orchestrator's rules for which drift to correct. It ignores a policy that
// is older than the current one. A policy without rules keeps the current rules, and is ignored unless it has their
// digest. accept returns the keys of the resources whose correction attempts were reset because their rule changed.
func (e *enforcer) accept(p wire.Policy) (rearmed []string) {
	e.mu.Lock()
	defer e.mu.Unlock()

	old := e.policy
	if cmp.Or(cmp.Compare(p.Epoch, old.Epoch), cmp.Compare(p.Index, old.Index)) < 0 ||
		(p.Rules == nil && p.Digest != old.Digest) {
		return nil
	}

	// Only a policy sent for this connection is known to be current. Others may have waited in a queue.
	if !p.Connected.IsZero() && p.Connected.Equal(e.connected) {
		e.awaiting = time.Time{}
	}

	p.Rules = cmp.Or(p.Rules, old.Rules)
	e.policy = p

	// The policy has brought the cluster's time, so any guess about how long the machine was off is obsolete.
	e.estimate = newClock(e.a.clock.lastSeen(), e.a.clock.boot)
	if p.Digest != old.Digest {
		e.a.log.Info("accepted a policy", "enforcing", len(p.Rules.Applications) > 0, "paused", !p.Rules.PausedUntil.IsZero())
		rearmed = e.setRules(e.allowedRules())
	}

	if err := errors.Join(atomicfile.WriteJSON(filepath.Join(e.a.stateDir, policyFile), p), e.save()); err != nil {
		// Delete the previous policy, or the agent could ignore a new pause after a restart.
		err = errors.Join(err, os.RemoveAll(filepath.Join(e.a.stateDir, policyFile)))
		e.a.log.Error("could not store the policy; after a restart nothing is corrected until it is sent again", "error", err)
	}

	if !p.Rules.PausedUntil.Equal(old.Rules.PausedUntil) {
		sleep.Wake(e.pauseChanged) // an early heartbeat confirms the new pause
	}

	return rearmed
}

// setRules replaces the rules, and deletes the attempts and restarts that belong to the old ones. The caller holds mu.
func (e *enforcer) setRules(rules map[string]wire.Rule) (rearmed []string) {
	for key := range e.stored.Attempts {
		if rules[key] != e.rules[key] {
			delete(e.stored.Attempts, key)
			rearmed = append(rearmed, key)
		}
	}

	for service := range e.stored.Restarts {
		_, handled := rules[service]
		if _, ok := rules[journal.Key(servicesType, service)]; !ok && !handled {
			delete(e.stored.Restarts, service)
		}
	}

	e.rules = rules
	e.notBefore = time.Now().Add(orderDelay)
	return rearmed
}

// refreshRules applies the policy again after the agent's mode has changed.
func (e *enforcer) refreshRules() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setRules(e.allowedRules())
}

// allowedRules returns the policy's rules as indexRules does, or nil if the machine's owner or observe mode does not
// allow changes. The policy itself keeps its rules, because they may be allowed later.
func (e *enforcer) allowedRules() map[string]wire.Rule {
	if e.a.permit(*e.policy.Rules) != nil {
		return nil
	}

	return indexRules(e.policy.Rules)
}

// indexRules returns the rules by journal.Key, and an empty one for each notification. A resource of several
// applications gets the rule with the fewest attempts.
func indexRules(rules *wire.Rules) map[string]wire.Rule {
	out := map[string]wire.Rule{}
	for _, g := range slices.Concat(rules.Applications...) {
		for _, id := range g.Resources {
			key := cmp.Or(g.Handles, journal.Key(g.Type, id))
			if other, shared := out[key]; !shared || g.Attempts < other.Attempts {
				out[key] = g.Rule
			}
		}
	}

	return out
}

// awaitPolicy delays corrections until a policy arrives on a new connection: the host may have been paused in the
// meantime.
func (e *enforcer) awaitPolicy(connected time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()

	// A connection that keeps breaking must not delay corrections forever.
	if e.connected.IsZero() || time.Since(e.awaiting) > 2*policyTimeout {
		e.awaiting = time.Now()
	}

	e.connected = connected
}

// isPaused reports whether corrections must wait, because the host is paused in the policy or locally, or because the
// current policy has not arrived yet. The caller holds mu.
func (e *enforcer) isPaused() bool {
	until := e.policy.Rules.PausedUntil.Add(orderDelay)
	return time.Since(e.awaiting) < policyTimeout ||
		(e.a.clock.now().Before(until) && e.estimate.now().Before(until)) ||
		describeLocalPause(e.a.stateDir, e.a.clock.boot) != ""
}

// isSuspended reports whether the policy exempts a resource for now. The caller holds mu.
func (e *enforcer) isSuspended(r repair) bool {
	return slices.ContainsFunc(e.policy.Rules.Suspended, func(s wire.Suspension) bool {
		return s.Type == r.resourceType && s.Resource == r.id && (s.Until.IsZero() || e.a.clock.now().Before(s.Until))
	})
}

// status returns what heartbeats say about enforcement.
func (e *enforcer) status() wire.PolicyStatus {
	e.mu.Lock()
	defer e.mu.Unlock()

	s := wire.PolicyStatus{
		Digest:     e.policy.Digest,
		Awaited:    !e.awaiting.IsZero(),
		LocalPause: describeLocalPause(e.a.stateDir, e.a.clock.boot),
	}

	if until := e.policy.Rules.PausedUntil; !until.IsZero() {
		s.PausedUntil = until.UnixNano()
	}

	return s
}
