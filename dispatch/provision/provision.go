// Package provision creates, changes and destroys machines through drivers.
//
// The leader stores the work on each machine as a row. For each step, it calls the driver with the machine's id as the
// idempotency key and commits the outcome, so a new leader can continue the work. DriverQueries serves API requests
// that need a driver, on any node. See DESIGN.md.
package provision

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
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
	DriverQueries
	// ConsoleTail returns the recent console output of a machine, without secrets. It may be nil.
	ConsoleTail func(machineID string) string
	Log         *slog.Logger
	Fleet       *fleet.Index // caches the summaries of hosts; nil: the duty has its own

	CallTimeout time.Duration // of a call to a driver without progress; default 2 min
	Poll        time.Duration // interval of status calls while a machine starts or stops; default 2 s
	MinBackoff  time.Duration // first delay after a failed call; it doubles each time; default 2 s
	MaxBackoff  time.Duration // limit of that delay; default 1 min
}

// callsPerPlatform is the number of concurrent calls that jobs make to one platform.
const callsPerPlatform = 4

func (c Config) withDefaults() Config {
	c.Fleet = cmp.Or(c.Fleet, &fleet.Index{})
	c.CallTimeout = cmp.Or(c.CallTimeout, 2*time.Minute)
	c.Poll = cmp.Or(c.Poll, 2*time.Second)
	c.MinBackoff = cmp.Or(c.MinBackoff, 2*time.Second)
	c.MaxBackoff = cmp.Or(c.MaxBackoff, time.Minute)
	return c
}

// Duty provisions machines for one term of leadership. Create it with New and run it once.
type Duty struct {
	cfg   Config
	slots slots
	stop  context.CancelCauseFunc
	ended chan struct{} // signals that a job has ended
	wg    sync.WaitGroup

	jobsMu sync.Mutex
	jobs   map[string]*job // by the machine's id
}

// New returns the duty of one term.
func New(cfg Config) *Duty {
	return &Duty{
		cfg:   cfg.withDefaults(),
		slots: slots{byPlatform: map[string]*slot{}},
		ended: make(chan struct{}, 1),
		jobs:  map[string]*job{},
	}
}

// Run works until ctx ends and all calls to drivers have returned. It returns an error only if the term has
// ended.
func (d *Duty) Run(ctx context.Context) error {
	ctx, d.stop = context.WithCancelCause(ctx)
	defer d.stop(nil)

	d.startLoop(ctx, d.watchPlaces)
	d.startLoop(ctx, d.followHypervisors)
	d.startLoop(ctx, func(ctx context.Context) {
		for ctx.Err() == nil {
			ws := state.NewWatchSet()
			d.assignJobs(ctx, d.cfg.Store.Local().Watched(ws))
			wait(ctx, ws, d.ended, time.Time{})
		}
	})

	d.wg.Wait()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}

	return nil
}

// startLoop runs a loop in a goroutine that Run waits for.
func (d *Duty) startLoop(ctx context.Context, loop func(context.Context)) {
	d.wg.Go(func() { d.supervise(ctx, loop) })
}

// supervise runs a loop, and restarts it after a panic. The context of the failed run ends, and so does whatever the
// run has started.
func (d *Duty) supervise(ctx context.Context, loop func(context.Context)) {
	d.cfg.Store.Local().Guard().Supervise(ctx, func() {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		loop(ctx)
	})
}

// assignJobs starts a job (a goroutine that calls the machine's driver) for each machine that has open or failed work
// and no job yet, and cancels the jobs whose work was deleted or replaced. A machine never has two jobs: the job for
// the new work starts in a later call, after the canceled job has returned and signaled d.ended.
func (d *Duty) assignJobs(ctx context.Context, view *state.View) {
	d.jobsMu.Lock()
	defer d.jobsMu.Unlock()

	// A mark is a random value that changes when a machine's work is replaced. Failed work needs a job too, which resumes
	// it when its settings change.
	marks := map[string]string{}
	for _, w := range slices.Concat(state.List[model.MachineWork](view, model.OpenMachineWork),
		state.List[model.MachineWork](view, model.FailedMachineWork)) {
		marks[w.MachineID] = w.Mark
		if d.jobs[w.MachineID] != nil {
			continue
		}

		ctx, cancel := context.WithCancel(ctx)
		j := &job{
			Duty:     d,
			id:       w.MachineID,
			mark:     w.Mark,
			cancel:   cancel,
			event:    make(chan struct{}, 1),
			progress: newProgress(w),
		}

		d.jobs[j.id] = j
		d.wg.Go(func() {
			j.run(ctx)
			d.jobsMu.Lock()
			defer d.jobsMu.Unlock()
			delete(d.jobs, j.id)
			sleep.Wake(d.ended)
		})
	}

	for id, j := range d.jobs {
		if marks[id] != j.mark {
			j.cancel()
		}
	}
}

// wake makes the job of a machine check it now.
func (d *Duty) wake(id string) {
	d.jobsMu.Lock()
	defer d.jobsMu.Unlock()
	if j := d.jobs[id]; j != nil {
		sleep.Wake(j.event)
	}
}

// update commits a transaction, and ends the duty if the term is over.
func (d *Duty) update(ctx context.Context, fn func(tx *state.Tx) error) error {
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor("system")
		return fn(tx)
	})
	if errors.Is(err, state.ErrFenced) {
		d.stop(err)
	}

	return err
}

// slots limits the concurrent calls per platform.
type slots struct {
	mu         sync.Mutex
	byPlatform map[string]*slot
}

type slot struct {
	calls chan struct{}
	users int // that call or wait
}

// acquire waits until a platform may be called. It returns false if ctx ends first.
func (s *slots) acquire(ctx context.Context, platformID string) (release func(), ok bool) {
	calls := s.addUsers(platformID, 1)
	select {
	case calls <- struct{}{}:
		return func() {
			<-calls
			s.addUsers(platformID, -1)
		}, true
	case <-ctx.Done():
		s.addUsers(platformID, -1)
		return nil, false
	}
}

func (s *slots) addUsers(platformID string, n int) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()

	of := s.byPlatform[platformID]
	if of == nil {
		of = &slot{calls: make(chan struct{}, callsPerPlatform)}
		s.byPlatform[platformID] = of
	}

	of.users += n
	if of.users == 0 {
		delete(s.byPlatform, platformID)
	}

	return of.calls
}

// wait returns when something in ws changes, wake is signaled, ctx ends, or at until unless that is zero.
func wait(ctx context.Context, ws *state.WatchSet, wake <-chan struct{}, until time.Time) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	if !until.IsZero() {
		defer time.AfterFunc(time.Until(until), cancel).Stop()
	}

	changed := make(chan struct{})
	go func() {
		defer close(changed)
		_ = ws.Wait(ctx) // the caller checks its context
	}()

	select {
	case <-changed:
	case <-wake:
		cancel()
		<-changed
	}
}
