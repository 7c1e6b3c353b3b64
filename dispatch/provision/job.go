package provision

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// Intervals of a job.
const (
	firstProgress    = 200 * time.Millisecond // lets quick steps share a commit
	progressInterval = 5 * time.Second
	maxPollInterval  = 30 * time.Second
	// resumePowerWithin is how long a failed power action can still be retried automatically. Without it, correcting a
	// setting could stop a machine long after somebody asked for that.
	resumePowerWithin = time.Hour
)

// job carries out the work on one machine. The work's row has a random mark that changes when the work is replaced, and
// the job only acts while the row still has the mark that it started with.
type job struct {
	*Duty
	id, mark string
	cancel   context.CancelFunc
	event    chan struct{} // signals that the platform has reported a change of the machine
	progress *progress
	previous drivers.Machine // the last response of Create
	prompt   prompt

	blockedChecks int // how many checks in a row have found that the apply of a destruction is blocked

	committing sync.Mutex // keeps progress and results in order
}

// run takes one step after another until the work is finished or replaced, or ctx ends. It waits while the organization
// is suspended, while a retry delay runs, while the host's previous machine is being destroyed, and while the settings
// for a new machine are unreleased. Failed work also waits, and is resumed when its settings or templates change.
func (j *job) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer j.cancel()
	wg.Go(func() { j.commitProgress(ctx) })
	j.supervise(ctx, j.takeSteps)
}

func (j *job) takeSteps(ctx context.Context) {
	for ctx.Err() == nil {
		ws := state.NewWatchSet()
		view := j.cfg.Store.Local().Watched(ws)
		w, ok := j.work(view)
		switch {
		case !ok:
			return
		case lookup.Suspended(view, w.OrgID):
			wait(ctx, ws, nil, time.Time{})
		case !w.Failed && machines.IsRevoked(view, w):
			j.commit(ctx, func(tx *state.Tx) error { return machines.StopRevoked(tx, j.id, j.mark) })
		case w.IsPostponed():
			j.checkPostponed(ctx, w)
		case j.hasNewInputs(view, w):
			j.commit(ctx, func(tx *state.Tx) error { return machines.ResumeMachine(tx, j.id, j.mark) })
		case w.Failed, awaitsPredecessor(view, w), machines.AwaitsRelease(view, w):
			wait(ctx, ws, nil, time.Time{})
		case w.Next.After(time.Now()):
			wait(ctx, ws, nil, w.Next)
		default:
			j.step(ctx, w.PlatformID)
		}
	}
}

func (j *job) work(r state.Reader) (*model.MachineWork, bool) {
	w, ok := state.Get[model.MachineWork](r, j.id)
	return w, ok && w.Mark == j.mark
}

// hasNewInputs reports whether the settings or templates have changed after the work failed, so that it should be
// retried now.
func (j *job) hasNewInputs(r state.Reader, w *model.MachineWork) bool {
	harmless := w.Provisions() || w.Do == model.ActionDestroy || w.Do == model.ActionCleanUp
	if w.Inputs == "" || (w.Failed && !harmless && time.Since(w.Begun) > resumePowerWithin) {
		return false
	}

	// Any apply can change a setting, and the server may have gone into service since the work failed.
	wouldInstall := w.ErasesServer && w.Installer != "done"
	if (w.Failed && wouldInstall) || machines.IsRevoked(r, w) {
		return false
	}

	// A person decides whether a deleted machine comes back, and whether to destroy a machine that has stayed in service.
	isRefusedDestruction := w.Failed && w.Do == model.ActionDestroy
	if i, ok := state.Get[model.MachineRow](r, w.HostID); ok && i.ID == j.id && (i.Gone || isRefusedDestruction) {
		return false
	}

	return j.cfg.inputs(r, w) != w.Inputs
}

// awaitsPredecessor reports whether the host's previous machine is being destroyed. It may hold the name, the MAC
// address or the space that the new one needs.
func awaitsPredecessor(r state.Reader, w *model.MachineWork) bool {
	if w.Step != model.StepCheck {
		return false
	}

	return slices.ContainsFunc(state.List[model.MachineWork](r, model.MachineWorkOfHost(w.HostID)),
		func(o *model.MachineWork) bool {
			return o.Do == model.ActionDestroy && o.PlatformID == w.PlatformID && o.Error == ""
		})
}

// step calls the driver once for the current step of the work on the job's machine (such as creating or stopping it),
// and commits the result if it changes the state. Each platform allows only a few concurrent calls, and step holds one
// of those slots only during the call. If the machine has made no progress, step waits for a platform event, a state
// change or the poll interval before it returns, so that the caller can simply loop.
func (j *job) step(ctx context.Context, platformID string) {
	release, ok := j.slots.acquire(ctx, platformID)
	if !ok {
		return
	}

	release = sync.OnceFunc(release)
	defer release()

	// Waiting for the slot may have taken a while, so read the work again.
	ws := state.NewWatchSet()
	view := j.cfg.Store.Local()
	work, ok := j.work(view.Watched(ws))
	if !ok || work.Failed || lookup.Suspended(view, work.OrgID) || machines.IsRevoked(view, work) {
		return
	}

	// This read only adds the machine to ws, so that an enrollment ends the wait below.
	state.Get[model.MachineRow](view.Watched(ws), work.HostID)

	// attempt updates j.previous with the driver's latest response. Comparing the two shows whether there was progress.
	before := j.previous
	result := j.attempt(ctx, view, work)
	release()
	if ctx.Err() != nil {
		return // the work was replaced, or the next leader repeats the call
	}

	// The work has failed permanently. Store the end of the console output, which is otherwise only in memory.
	if result.Final && j.cfg.ConsoleTail != nil {
		result.Console = j.cfg.ConsoleTail(j.id)
	}

	// Commit only a new step, error, handle or property. If the step is repeated after a commit, pause briefly. If there
	// was nothing to commit and the driver reports no progress, wait. In all other cases, the next call follows
	// immediately.
	if changesState(view, work, result) {
		j.commit(ctx, func(tx *state.Tx) error { return machines.RecordDriverResult(tx, j.id, j.mark, result) })
		if result.Next == work.Step && work.Error == "" && before.Step == j.previous.Step {
			sleep.For(ctx, j.cfg.Poll) // a platform may report new properties each time
		}
	} else if before.Step == j.previous.Step && before.Progress == j.previous.Progress {
		wait(ctx, ws, j.event, time.Now().Add(j.pollInterval(work)))
	}
}

// pollInterval returns the delay before the next status query. It grows the longer the machine has been taking.
func (j *job) pollInterval(w *model.MachineWork) time.Duration {
	if w.Since.IsZero() {
		return j.cfg.Poll
	}

	return max(j.cfg.Poll, min(time.Since(w.Since)/10, maxPollInterval))
}

// changesState reports whether a result changes the state.
func changesState(r state.Reader, w *model.MachineWork, result machines.DriverResult) bool {
	i, ok := state.Get[model.MachineRow](r, w.HostID)
	if !ok || result.Error != "" || w.Error != "" || result.Next != w.Step {
		return true
	}

	return (result.Handle != "" && result.Handle != i.Handle) || result.AddsProperties(i)
}

// commitProgress commits the driver's progress reports in the background, at most once per progressInterval.
func (j *job) commitProgress(ctx context.Context) {
	for {
		select {
		case <-j.progress.changed:
		case <-ctx.Done():
			return
		}

		sleep.For(ctx, firstProgress)
		j.commit(ctx, nil)
		sleep.For(ctx, progressInterval-firstProgress)
	}
}

// commit records the pending progress and runs fn, if it is not nil, in one transaction. The result of a driver call
// must not be lost, so it retries with a growing delay until it succeeds, or ctx or the term ends.
func (j *job) commit(ctx context.Context, fn func(tx *state.Tx) error) {
	j.committing.Lock()
	defer j.committing.Unlock()

	steps := j.progress.take()
	if len(steps) == 0 && fn == nil {
		return
	}

	for delay := 100 * time.Millisecond; ctx.Err() == nil; delay = min(2*delay, j.cfg.MinBackoff) {
		err := j.update(ctx, func(tx *state.Tx) error {
			if err := machines.RecordProgress(tx, j.id, j.mark, steps); err != nil || fn == nil {
				return err
			}

			return fn(tx)
		})
		if err == nil || ctx.Err() != nil {
			return
		}

		j.cfg.Log.Warn("outcome of a step not recorded yet", "instance", j.id, "error", err)
		sleep.For(ctx, delay)
	}
}

// progress collects the steps that a driver reports between two commits. It is safe for concurrent use.
type progress struct {
	changed chan struct{}

	mu      sync.Mutex
	last    model.MachineEntry
	pending []model.MachineEntry
}

func newProgress(w *model.MachineWork) *progress {
	return &progress{changed: make(chan struct{}, 1), last: model.MachineEntry{Step: w.Stage, Text: w.Progress}}
}

func (p *progress) report(step, text string) {
	text = plan.MaskJobSecrets(text)
	p.mu.Lock()
	defer p.mu.Unlock()

	if step == "" || (step == p.last.Step && text == p.last.Text) {
		return
	}

	p.last = model.MachineEntry{Step: step, Text: text, Start: time.Now().UTC()}
	if n := len(p.pending); n > 0 && p.pending[n-1].Step == step {
		p.pending[n-1].Text = text
	} else {
		p.pending = append(p.pending, p.last)
	}

	sleep.Wake(p.changed)
}

func (p *progress) take() []model.MachineEntry {
	p.mu.Lock()
	defer p.mu.Unlock()

	steps := p.pending
	p.pending = nil
	return steps
}
