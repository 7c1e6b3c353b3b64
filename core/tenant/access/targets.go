package access

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// targets is where a transaction takes effect, now or later. Each target requires the deploy permission.
type targets struct {
	organization bool            // it adds an environment
	environments map[string]bool // by ID; includes all their hosts, also the future ones
	hosts        map[Level]bool  // a host that moves appears in both environments
	gainsSecret  bool            // see addSecretGains
}

// targetsOf reads the targets from what a transaction has written. It never looks at the route, so a new route is
// covered without knowing about this package. Its reads cause no conflicts.
func targetsOf(tx *state.Tx, orgID string) (targets, error) {
	t := targets{environments: map[string]bool{}, hosts: map[Level]bool{}}
	for _, reach := range revision.ReachesOf(tx, orgID) {
		maps.Copy(t.environments, reach.Environments)
		t.addHosts(tx, slices.Collect(maps.Keys(reach.Hosts))...)
	}

	for _, tried := range state.Notes[targets](tx) {
		maps.Copy(t.environments, tried.environments)
		maps.Copy(t.hosts, tried.hosts)
	}

	t.addEnvironmentEdits(tx)
	t.addHostEdits(tx)
	t.addHosts(tx, gate.ReattachedHosts(tx)...)
	t.addEnrollments(tx, orgID)

	// The permission to operate covers the hosts that an action changes, and its route has checked that. An edit has no
	// such check, so any host that it changes counts, even for a reason that the rules above don't know.
	proposals := state.Notes[proposal](tx)
	if len(proposals) == 0 {
		return t, nil
	}

	for _, p := range proposals {
		t.addHosts(tx, p.hostIDs...)
	}

	changed, err := gate.ChangedHosts(tx)
	t.addHosts(tx, changed...)
	return t, err
}

// addHosts adds hosts in their environments before and after the transaction.
func (t *targets) addHosts(tx *state.Tx, ids ...string) {
	t.addHostsIn(tx.Before(), ids)
	t.addHostsIn(tx.Untracked(), ids)
}

// addHostsIn adds the hosts that exist in one state.
func (t *targets) addHostsIn(r state.Reader, ids []string) {
	for _, id := range ids {
		if host, ok := state.Get[model.HostRow](r, id); ok {
			t.hosts[Level{EnvID: host.EnvID(), HostID: id}] = true
		}
	}
}

// addEnvironmentEdits adds the environments that the transaction edits, or whose own version of the desired state it
// edits. A promotion counts even if it reaches no host, because a later installation would rely on it.
func (t *targets) addEnvironmentEdits(tx *state.Tx) {
	for _, change := range state.Changed[model.EnvironmentRow](tx) {
		if change.Old == nil {
			t.organization = true
		} else if !onlyIsolates(change) {
			t.environments[change.Old.ID] = true
		}
	}

	for _, row := range state.Created[model.RevisionRow](tx) {
		if row.EditsTrack() {
			t.environments[string(row.Track)] = true
		}
	}
}

// addHostEdits adds the hosts that the transaction creates, deletes or edits. A host that enters an environment counts
// as a future host there, so a permission on that single host is not enough.
func (t *targets) addHostEdits(tx *state.Tx) {
	for _, change := range state.Changed[model.HostRow](tx) {
		if bytes.Equal(liveConfiguration(change.Old), liveConfiguration(change.New)) {
			continue
		}

		t.addHosts(tx, cmp.Or(change.New, change.Old).ID)
		if change.New != nil && (change.Old == nil || change.Old.EnvID() != change.New.EnvID()) {
			t.hosts[Level{EnvID: change.New.EnvID()}] = true
		}
	}
}

// liveConfiguration returns the fields of a host that configure it without a revision, as JSON, or nil for no host.
func liveConfiguration(host *model.HostRow) []byte {
	if host == nil {
		return nil
	}

	// Labels are versioned, and pausing a host is an operation. Any field that is added later counts.
	live := *host
	live.Labels = nil
	live.Pause = nil
	live.Version = 0
	return model.ToJSON(live)
}

// MayDeployTo reports whether the actor may deploy to all of a reach.
func (g Grants) MayDeployTo(r state.Reader, reach revision.Reach) bool {
	t := targets{environments: maps.Clone(reach.Environments), hosts: map[Level]bool{}}
	t.addHostsIn(r, slices.Collect(maps.Keys(reach.Hosts)))
	t.removeAllowed(g)
	return t.isEmpty()
}

// removeAllowed removes the targets to which an actor may deploy.
func (t *targets) removeAllowed(grants Grants) {
	t.organization = t.organization && !grants.At("", "").Has(model.PermDeploy)
	maps.DeleteFunc(t.environments, func(id string, _ bool) bool { return grants.Throughout(id).Has(model.PermDeploy) })
	maps.DeleteFunc(t.hosts, func(host Level, _ bool) bool {
		return grants.At(host.EnvID, host.HostID).Has(model.PermDeploy)
	})
}

func (t *targets) isEmpty() bool { return !t.organization && len(t.environments)+len(t.hosts) == 0 }

// environmentIDs returns the sorted IDs of the environments that are targets or contain one.
func (t *targets) environmentIDs() []string {
	ids := slices.Collect(maps.Keys(t.environments))
	for host := range t.hosts {
		ids = append(ids, host.EnvID)
	}

	return model.Union(ids)
}

// countHosts returns how many hosts the targets include today.
func (t *targets) countHosts(r state.Reader) int {
	var ids []string
	for envID := range t.environments {
		ids = append(ids, state.Keys[model.HostRow](r, model.ObjectsOf(envID))...)
	}

	for host := range t.hosts {
		if host.HostID != "" {
			ids = append(ids, host.HostID)
		}
	}

	return len(model.Union(ids))
}
