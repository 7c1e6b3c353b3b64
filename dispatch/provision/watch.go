package provision

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// Intervals of watching.
const (
	regroupInterval = 500 * time.Millisecond // at most, while machines change
	observeInterval = 250 * time.Millisecond // at most, which bounds what a platform's events can cause
	listInterval    = 5 * time.Minute
	maxWatchBackoff = 15 * time.Second
)

// errAwaitsList means that a machine must not be queried again before the next periodic listing. Retrying with a wrong
// password could lock the account.
var errAwaitsList = errors.New("the query cannot succeed with these settings")

// placeKey identifies a hypervisor or region of a platform. It is zero for machines that are not watched.
type placeKey struct{ platformID, name string }

// place keeps the stored status of the machines in one place up to date. A place is one hypervisor or cloud region of a
// platform, and its machines share one event subscription.
type place struct {
	*Duty
	cancel  context.CancelFunc
	changed chan struct{} // signals that stale has grown

	mu    sync.Mutex
	hosts map[string]string // ids by the machine's id
	stale map[string]bool   // by the machine's id; the driver has to be asked
}

// watchPlaces keeps the stored status of machines up to date when they change on their platform, until ctx ends.
// Whenever the machines change, it groups them by place (a hypervisor or cloud region), and makes sure that exactly the
// places with machines are watched.
func (d *Duty) watchPlaces(ctx context.Context) {
	places := map[placeKey]*place{}
	var known map[string]placeKey // by the machine's id; cached because finding a place resolves all settings
	for ctx.Err() == nil {
		ws := state.NewWatchSet()
		view := d.cfg.Store.Local()

		// For each place, the host ids by the machine's id.
		groups := map[placeKey]map[string]string{}
		nextKnown := map[string]placeKey{}
		for _, machine := range state.List[model.MachineRow](view.Watched(ws), model.DrivenMachines) {
			key, ok := known[machine.ID]

			// A machine keeps its place, so look it up only once.
			if !ok {
				view.Guard().Visit("find place of machine", machine.ID, func() { key, ok = d.placeOf(view, machine) })
			}

			// The machine's driver cannot be determined right now, so try again in the next round.
			if !ok {
				continue
			}

			if groups[key] == nil {
				groups[key] = map[string]string{}
			}

			nextKnown[machine.ID] = key
			groups[key][machine.ID] = machine.HostID
		}

		known = nextKnown
		delete(groups, placeKey{}) // machines whose driver can neither watch nor list them
		d.regroup(ctx, places, groups)
		wait(ctx, ws, nil, time.Time{})

		// Machines can change many times a second, so limit how often they are regrouped.
		sleep.For(ctx, regroupInterval)
	}
}

// placeOf returns the place of a machine, which is the zero key if its driver can neither watch nor list machines. It
// returns false if the driver cannot be determined at the moment.
func (d *Duty) placeOf(r state.Reader, i *model.MachineRow) (placeKey, bool) {
	driver, _, err := d.cfg.CallFor(r, i)
	if watcher, ok := driver.(drivers.Watcher); ok {
		return placeKey{i.PlatformID, watcher.Place(i.Handle)}, true
	}

	if err == nil && driver.Describe().ListEvery > 0 {
		return placeKey{platformID: i.PlatformID}, true
	}

	return placeKey{}, err == nil
}

// regroup starts, updates and stops places, so that there is one for each group of machines.
func (d *Duty) regroup(ctx context.Context, places map[placeKey]*place, groups map[placeKey]map[string]string) {
	for key, p := range places {
		if groups[key] == nil {
			p.cancel()
			delete(places, key)
		}
	}

	for key, hosts := range groups {
		if p, ok := places[key]; ok {
			p.setHosts(hosts)
			continue
		}

		ctx, cancel := context.WithCancel(ctx)
		p := &place{Duty: d, cancel: cancel, changed: make(chan struct{}, 1), hosts: hosts, stale: map[string]bool{}}
		places[key] = p
		d.startLoop(ctx, func(ctx context.Context) { p.watch(ctx, key) })
		d.startLoop(ctx, p.observe)
	}
}

// setHosts replaces the machines of the place. New ones are stale, since their events were dropped so far.
func (p *place) setHosts(hosts map[string]string) {
	p.mu.Lock()
	before := p.hosts
	p.hosts = hosts
	p.mu.Unlock()
	for id := range hosts {
		if before[id] == "" {
			p.markStale(id)
		}
	}
}

func (p *place) members() map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hosts
}

// markStale schedules a status query for a machine. It returns false if the machine does not belong to this place.
func (p *place) markStale(id string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.hosts[id] == "" {
		return false
	}

	p.stale[id] = true
	sleep.Wake(p.changed)
	return true
}

// watch subscribes to the events of the place again and again.
func (p *place) watch(ctx context.Context, key placeKey) {
	for delay := p.cfg.MinBackoff; ctx.Err() == nil; delay = min(2*delay, maxWatchBackoff) {
		err := p.subscribe(ctx)
		if err == nil {
			delay = p.cfg.MinBackoff
		} else if delay < maxWatchBackoff && ctx.Err() == nil {
			p.cfg.Log.Warn("the events of a platform cannot be read", "platform", key.platformID, "error", err)
		}

		sleep.For(ctx, delay)
	}
}

// anyCall returns a call for an arbitrary machine of the place. The choice varies, so that one host's wrong settings
// cannot block the events of all machines.
func (p *place) anyCall() (drivers.Driver, drivers.Call, error) {
	view := p.cfg.Store.Local()
	for id, hostID := range p.members() {
		if i, ok := state.Get[model.MachineRow](view, hostID); ok && i.ID == id {
			return p.cfg.CallFor(view, i)
		}
	}

	return nil, drivers.Call{}, errors.New("it has no machines")
}

// subscribe reads the platform's events for this place (one hypervisor or cloud region) until the subscription ends. An
// event only marks its machine as stale and wakes its job, so late or false events do no harm. To catch missed events,
// subscribe also compares all machines with the platform at the start and then every listInterval.
//
// If the driver has no events, subscribe compares once and returns after the driver's ListEvery interval.
func (p *place) subscribe(ctx context.Context) error {
	driver, call, err := p.anyCall()
	if err != nil {
		return err
	}

	watcher, ok := driver.(drivers.Watcher)
	if !ok {
		p.compare(ctx)
		sleep.For(ctx, driver.Describe().ListEvery)
		return nil
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// The timeout only applies to setting up the subscription, not to its lifetime.
	setupTimer := time.AfterFunc(p.cfg.CallTimeout, cancel)
	events, err := watcher.Watch(ctx, call)
	setupTimer.Stop()
	if err != nil {
		return err
	}

	p.startLoop(ctx, func(ctx context.Context) {
		for ; ctx.Err() == nil; sleep.For(ctx, listInterval) {
			p.compare(ctx)
		}
	})

	for e := range events {
		if p.markStale(e.Key) {
			p.wake(e.Key)
		}
	}

	return nil
}

// compare lists the platform's machines, and marks every machine as stale whose listed state differs from the stored
// one.
func (p *place) compare(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, p.cfg.CallTimeout)
	defer cancel()

	listed := map[string]model.MachineState{}
	driver, call, _ := p.anyCall()
	if discoverer, ok := driver.(drivers.Discoverer); ok {
		all, _ := discoverer.Discover(ctx, call) // without a list, each machine is asked
		for _, f := range all {
			if f.Kind == drivers.KindMachine {
				listed[f.Key] = stateOf(f.State)
			}
		}
	}

	view := p.cfg.Store.Local()
	for id, hostID := range p.members() {
		if i, ok := state.Get[model.MachineRow](view, hostID); ok && i.State != listed[id] {
			p.markStale(id)
		}
	}
}

// observe refreshes the status of the machines that are marked as stale (their stored status may be out of date), one
// at a time, until ctx ends. A machine that cannot be refreshed stays stale. It is tried again in the next round if a
// job was working on it, and after maxWatchBackoff if the query failed. After errAwaitsList, it is left until the next
// listing marks it again.
func (p *place) observe(ctx context.Context) {
	failedAt := map[string]time.Time{}
	for {
		select {
		case <-p.changed:
		case <-ctx.Done():
			return
		}

		p.mu.Lock()
		stale := p.stale
		hosts := p.hosts
		p.stale = map[string]bool{}
		p.mu.Unlock()
		maps.DeleteFunc(failedAt, func(_ string, at time.Time) bool { return time.Since(at) > maxWatchBackoff })
		for id := range stale {
			if _, isBackingOff := failedAt[id]; isBackingOff {
				p.markStale(id)
			} else if err := p.refresh(ctx, id, hosts[id]); err != nil && !errors.Is(err, errAwaitsList) {
				p.markStale(id)

				// refresh returns Conflict while a job works on the machine, which needs no backoff.
				if model.CodeOf(err) != model.Conflict {
					failedAt[id] = time.Now()
				}
			}
		}

		sleep.For(ctx, observeInterval)
	}
}

// refresh asks the driver for the status of the machine with an id, and commits it. It does nothing if the host no
// longer has that machine. It returns Conflict while a job works on the machine, because the job records the status
// itself, and errAwaitsList if retrying with the same settings is pointless.
func (p *place) refresh(ctx context.Context, id, hostID string) (err error) {
	view := p.cfg.Store.Local()
	defer view.Guard().Catch(&err)

	instance, ok := state.Get[model.MachineRow](view, hostID)
	if !ok || instance.ID != id {
		return nil
	}

	if w, ok := state.Get[model.MachineWork](view, id); ok && w.Blocks() {
		return model.Errorf(model.Conflict, "a job works on the machine")
	}

	driver, call, err := p.cfg.CallFor(view, instance)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, p.cfg.CallTimeout)
	defer cancel()

	machine, err := driver.Status(ctx, call)

	// A final error, such as a wrong password, does not go away by retrying, and retries could lock the account. If this
	// driver's machines are listed periodically (ListEvery), leave the next try to that listing.
	if drivers.IsFinal(err) && driver.Describe().ListEvery > 0 {
		return errAwaitsList
	}

	if err != nil {
		return err
	}

	// The status is only recorded if the machine's row has not changed during the query.
	return p.update(ctx, func(tx *state.Tx) error {
		return machines.RecordMachineStatus(tx, instance, resultOf(machine).MachineStatus)
	})
}
