// Package provision is the leader's duty that creates, changes and destroys machines through drivers. Each
// step is a row: the driver is called with the instance's id as idempotency key, and the outcome is
// committed. All data is in the cluster's state, so a new leader continues the work. See DESIGN.md.
package provision

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/orchestrate"
	"github.com/muster-hq/muster/fsm/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// Store is the part of the cluster that the duty needs. Update fails with state.ErrFenced once a later term
// has begun.
type Store interface {
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
	Local() *state.View
}

// Config configures a Duty. A zero duration means the default.
type Config struct {
	Epoch, Term uint64 // of the leader, for the fence
	Store       Store
	Drivers     drivers.Set
	Addresses   func() (node string, bus []string) // as in DriverQueries
	// Token returns the enrolment token of an instance.
	Token func(r state.Reader, i *model.InstanceRow) (string, error)
	Log   *slog.Logger

	CallTimeout time.Duration // of one call to a driver; default 2 min
	Poll        time.Duration // interval of status calls while a machine starts or stops; default 2 s
	MinBackoff  time.Duration // first delay after a failed call; it doubles each time; default 2 s
	MaxBackoff  time.Duration // limit of that delay; default 1 min
}

// workers is the number of concurrent calls to drivers.
const workers = 16

func (c Config) withDefaults() Config {
	set := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	set(&c.CallTimeout, 2*time.Minute)
	set(&c.Poll, 2*time.Second)
	set(&c.MinBackoff, 2*time.Second)
	set(&c.MaxBackoff, time.Minute)
	return c
}

// Duty provisions machines for one term of leadership. Create it with New and run it once.
type Duty struct {
	cfg      Config
	slots    chan struct{}
	released chan struct{} // signals that a worker has ended
	wg       sync.WaitGroup

	mu   sync.Mutex
	busy map[string]bool // by instance id; its driver is being called
}

// New returns the duty of one term.
func New(cfg Config) *Duty {
	return &Duty{cfg: cfg.withDefaults(), slots: make(chan struct{}, workers), released: make(chan struct{}, 1), busy: map[string]bool{}}
}

// Run works until ctx ends and all calls to drivers have returned. It returns an error only if the term has
// ended.
func (d *Duty) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer d.wg.Wait()
	for {
		ws := state.NewWatchSet()
		view := d.cfg.Store.Local().Watched(ws)
		due, next := orchestrate.DueMachines(view, time.Now())
		for _, w := range due {
			if !d.acquire(ctx, w.InstanceID) {
				continue
			}
			d.wg.Go(func() {
				defer d.release(w.InstanceID)
				if err := d.step(ctx, w); err != nil && ctx.Err() == nil {
					cancel(err)
				}
			})
		}
		if err := d.wait(ctx, ws, next); err != nil {
			break
		}
	}
	if err := context.Cause(ctx); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// acquire reserves a worker for an instance. It returns false if the instance has one, all workers are busy,
// or ctx has ended.
func (d *Duty) acquire(ctx context.Context, id string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.busy[id] {
		return false
	}
	select {
	case d.slots <- struct{}{}:
		d.busy[id] = true
		return ctx.Err() == nil
	default:
		return false // Run checks again when a worker ends
	}
}

func (d *Duty) release(id string) {
	d.mu.Lock()
	delete(d.busy, id)
	d.mu.Unlock()
	<-d.slots
	select {
	case d.released <- struct{}{}:
	default:
	}
}

// wait waits until the work has changed, a worker has ended, or the time is next. It returns ctx's error.
func (d *Duty) wait(ctx context.Context, ws *state.WatchSet, next time.Time) error {
	wctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if !next.IsZero() {
		var stop context.CancelFunc
		wctx, stop = context.WithDeadline(wctx, next)
		defer stop()
	}
	changed := make(chan struct{})
	go func() { _ = ws.Wait(wctx); close(changed) }()
	select {
	case <-changed:
	case <-d.released:
	}
	cancel()
	<-changed
	return ctx.Err()
}

// step runs the current step of w and records the outcome. It returns errors of the store; the step is
// repeated then.
func (d *Duty) step(ctx context.Context, w *model.MachineWork) error {
	view := d.cfg.Store.Local()
	if now, ok := state.Get[model.MachineWork](view, w.InstanceID); !ok || now.Mark != w.Mark || now.Step != w.Step || now.Attempts != w.Attempts {
		return nil // the step was done meanwhile
	}
	log := d.cfg.Log.With("instance", w.InstanceID, "host", w.Name, "do", w.Do, "step", w.Step)
	answer := d.callDriver(ctx, view, w, log)
	if ctx.Err() != nil && answer.Error != "" {
		return nil // the outcome is unknown; the next leader repeats the call with the same key
	}
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, d.cfg.MinBackoff) {
		err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
			tx.SetActor("system")
			return orchestrate.RecordDriverResult(tx, w.InstanceID, w.Mark, answer)
		})
		if err == nil || ctx.Err() != nil || errors.Is(err, state.ErrFenced) {
			return err
		}
		log.Warn("outcome of a step not recorded yet", "error", err)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil
		}
	}
}

// callDriver calls the driver for the current step and converts its answer.
func (d *Duty) callDriver(ctx context.Context, view *state.View, w *model.MachineWork, log *slog.Logger) orchestrate.DriverResult {
	driver, ok := d.cfg.Drivers.For(w.Class)
	if !ok {
		return orchestrate.DriverResult{Error: "this server has no driver " + w.Class, RetryAfter: d.cfg.MaxBackoff}
	}
	about := driver.Describe()
	if w.Step == model.StepEnrol {
		return orchestrate.DriverResult{Final: true, Error: fmt.Sprintf(
			"the machine runs, but its agent has not enrolled within %s: check its console; the host becomes ready once the agent enrols", about.EnrolWithin)}
	}
	call, err := newCall(view, w)
	if err != nil {
		return d.failedAnswer(w, err)
	}
	call.Epoch, call.Term = d.cfg.Epoch, d.cfg.Term
	tctx, cancel := context.WithTimeout(ctx, d.cfg.CallTimeout)
	defer cancel()
	m, err := d.runStep(tctx, view, driver, w, call)
	if err != nil {
		log.Warn("a driver failed", "attempt", w.Attempts+1, "final", drivers.IsFinal(err), "error", err)
		answer := d.failedAnswer(w, err)
		answer.Handle = m.Handle
		if drivers.IsFinal(err) {
			if now, serr := driver.Status(tctx, call); serr == nil {
				answer.State = stateOf(now.State)
			}
		}
		return answer
	}
	log.Info("a driver answered", "state", m.State)
	if m.State == drivers.Failed {
		return orchestrate.DriverResult{Handle: m.Handle, Error: "the platform reports that the machine failed", Final: true}
	}
	return orchestrate.DriverResult{
		Handle: m.Handle, State: stateOf(m.State), Gone: m.State == drivers.Gone, Properties: m.Properties,
		RetryAfter: d.cfg.Poll, EnrolTimeout: about.EnrolWithin, PowerTimeout: about.StopWithin,
	}
}

// failedAnswer converts an error, with the delay before the next attempt.
func (d *Duty) failedAnswer(w *model.MachineWork, err error) orchestrate.DriverResult {
	again := d.cfg.MinBackoff << min(w.Attempts, 16)
	if again > d.cfg.MaxBackoff || again <= 0 {
		again = d.cfg.MaxBackoff
	}
	return orchestrate.DriverResult{Error: err.Error(), Final: drivers.IsFinal(err), RetryAfter: again}
}

// runStep makes the one call of a step, and a status call if the first one does not return the machine's
// state.
func (d *Duty) runStep(ctx context.Context, view *state.View, driver drivers.Driver, w *model.MachineWork, call drivers.Call) (drivers.Machine, error) {
	if w.Step == model.StepBoot {
		return driver.Status(ctx, call)
	}
	switch w.Do {
	case model.ActionDestroy:
		return drivers.Machine{}, driver.Destroy(ctx, call)
	case model.ActionCreate, model.ActionAttach:
		spec, err := DriverQueries{Drivers: d.cfg.Drivers, MachineToken: d.cfg.Token, Addresses: d.cfg.Addresses}.spec(view, w)
		if err != nil {
			return drivers.Machine{}, err
		}
		if w.Do == model.ActionCreate {
			return driver.Create(ctx, call, spec)
		}
		if a, ok := driver.(drivers.Attacher); ok {
			return a.Attach(ctx, call, spec)
		}
		return drivers.Machine{State: drivers.Running}, nil // the user has said that the machine exists
	case model.ActionImage:
		im, ok := driver.(drivers.Imager)
		if !ok {
			return drivers.Machine{}, drivers.Final(errors.New("the driver does not support images"))
		}
		return drivers.Machine{}, im.CreateImage(ctx, call, *w.Image)
	}
	p, ok := driver.(drivers.Power)
	if !ok {
		return drivers.Machine{}, drivers.Final(errors.New("the driver does not support power actions"))
	}
	if err := p.Power(ctx, call, drivers.Action(w.Do)); err != nil {
		return drivers.Machine{}, err
	}
	return driver.Status(ctx, call)
}

// newCall returns what every call contains. Its settings are those of the host's platform context, or of the
// platform if the host or its machine is deleted.
func newCall(r state.Reader, w *model.MachineWork) (drivers.Call, error) {
	c := drivers.Call{Key: w.InstanceID, Handle: w.Handle, Properties: propertyMap(w.Properties)}
	p, ok := state.Get[model.PlatformRow](r, w.PlatformID)
	if !ok {
		return c, drivers.Final(errors.New("the platform does not exist"))
	}
	owner := lookup.OwnerOf(p)
	if i, ok := state.Get[model.InstanceRow](r, w.HostID); ok && i.ID == w.InstanceID {
		c.Handle, c.Properties = i.Handle, propertyMap(i.Properties)
		if ctx, _, err := lookup.PlatformOf(r, w.OrgID, w.HostID); err == nil {
			owner = lookup.OwnerOf(ctx)
		}
	}
	var err error
	c.Settings, err = settings(r, owner)
	return c, err
}

func propertyMap(ps []model.Property) map[string]string {
	out := make(map[string]string, len(ps))
	for _, p := range ps {
		out[p.Key] = p.Value
	}
	return out
}

// settings returns the effective settings of an owner by key.
func settings(r state.Reader, o model.Owner) (map[string]json.RawMessage, error) {
	all, err := plan.ResolveAt(r, o)
	if err != nil {
		return nil, fmt.Errorf("resolve the settings: %w", err)
	}
	out := make(map[string]json.RawMessage, len(all))
	for _, e := range all {
		out[e.Key] = e.Value
	}
	return out, nil
}

// stateOf converts the state of a machine.
func stateOf(s drivers.State) model.InstanceState {
	switch s {
	case drivers.Running:
		return model.InstanceRunning
	case drivers.Paused:
		return model.InstancePaused
	case drivers.Stopped:
		return model.InstanceStopped
	case drivers.Starting:
		return model.InstanceStarting
	case drivers.Failed, drivers.Gone:
		return model.InstanceError
	}
	return ""
}
