package agent

import (
	"context"
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/sleep"
)

const healthFile = "health.json"

// serviceManager is the resource type for services on a machine that may have real ones.
type serviceManager interface {
	health.Manager
	resource.Detector
}

// openHealth sets a.health if the machine has a service manager.
func (a *Agent) openHealth() {
	manager, ok := a.types.Get(servicesType).(serviceManager)
	if !ok || manager.Provider(context.Background()).Name == "" {
		return
	}

	var err error
	if a.health, err = health.Open(manager, filepath.Join(a.stateDir, healthFile)); err != nil {
		a.log.Warn("ignored the record of broken services", "error", err)
	}
}

// declarerOf returns a resource type if its resources run services on this machine, or else nil.
func (a *Agent) declarerOf(resourceType string) health.Declarer {
	if a.health == nil {
		return nil
	}

	declarer, _ := a.types.Get(resourceType).(health.Declarer)
	return declarer
}

// declaredBy returns the services that a resource runs in the desired state want, which may be nil.
func (a *Agent) declaredBy(ctx context.Context, resourceType, id string, want json.RawMessage) health.Services {
	declarer := a.declarerOf(resourceType)
	if declarer == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	return declarer.Services(ctx, id, want)
}

// listDeclarers returns the watched resources that run services. An earlier one takes precedence for a shared service.
func (a *Agent) listDeclarers() (all []resource.Ref) {
	for _, name := range []string{servicesType, resourcetype.Containers, resourcetype.Playbooks} {
		for _, id := range a.store.list(name) {
			all = append(all, resource.Ref{Type: name, ID: id})
		}
	}

	return all
}

// watchedServices returns the services of all watched resources.
func (a *Agent) watchedServices(ctx context.Context) health.Services {
	all := health.Services{}
	for _, ref := range slices.Backward(a.listDeclarers()) {
		maps.Copy(all, a.declaredBy(ctx, ref.Type, ref.ID, a.store.want(ref.Type, ref.ID)))
	}

	return all
}

// watchHealth probes the watched services until ctx ends. It is separate from the drift checks, so that a health check
// that hangs delays no other report.
func (a *Agent) watchHealth(ctx context.Context) {
	for a.health != nil && sleep.For(ctx, health.Interval) {
		for _, ref := range a.listDeclarers() {
			a.probe(ctx, ref.Type, ref.ID)
		}
	}
}

// probe tests the health of a watched resource once, and has a change reported.
func (a *Agent) probe(ctx context.Context, resourceType, id string) {
	if a.store.isObserved() { // a check may change the machine
		return
	}

	services := a.declaredBy(ctx, resourceType, id, a.store.want(resourceType, id))
	if a.health.Probe(ctx, journal.Key(resourceType, id), services) {
		_ = a.health.Save() // without it, the next agent process only needs three probes to find out again
		a.watches.get(resourceType).scheduleCheck(id, 0)
	}
}

// healthFailure says why the probes of a resource keep failing, or returns "".
func (a *Agent) healthFailure(resourceType, id string) string {
	if a.health == nil || a.store.isObserved() {
		return ""
	}

	return a.health.Failure(journal.Key(resourceType, id))
}

// addHealth adds a failing health check or a crash loop to the difference of a resource that is running.
func (a *Agent) addHealth(x expectation, d *resource.Diff) {
	failure := a.healthFailure(x.Type, x.Resource)
	if failure != "" && d.Observed["running"] == nil && d.Observed["error"] == nil {
		_, secrets := resourcetype.CutSecrets(x.Want)
		d.Add(resourcetype.Unhealthy, false, secrets.MaskText(failure))
	}
}
