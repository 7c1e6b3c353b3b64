package fleet

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

// Timing and size limits of a Reporter.
const (
	// gatherDelay is the delay before each step, so that one step covers a burst of commits.
	gatherDelay = 30 * time.Millisecond
	// After a report, an organization pauses pauseFactor times as long as it computed, but at most maxPause.
	pauseFactor = 4
	maxPause    = time.Second
	// planningPauseFactor replaces pauseFactor during a deferred plan. Every report looks at all hosts, so one report for
	// each batch of the plan would cost more than the plan itself.
	planningPauseFactor = 50
	// maxConcurrentReports is the number of organizations that are reported concurrently.
	maxConcurrentReports = 16
	// sweepInterval is how often all summaries are checked for changes that caused no event.
	sweepInterval = 15 * time.Second
	// reportBytes is the approximate size limit of one commit. Each row counts as rowBytes plus its note.
	reportBytes = 160 << 10
	rowBytes    = 512
)

// Store is the leader's store.
type Store interface {
	View(ctx context.Context) (*state.View, error)
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
}

// Reporter is a duty of the leader that emits a host.state event whenever a host's summary changes, and samples the
// number of hosts for the history. It stores a digest of each reported summary, so the next leader continues without
// gaps or repeats. Each organization is reported in its own goroutine, so a slow one does not delay the others. A
// Reporter is not safe for concurrent use.
type Reporter struct {
	store   Store
	index   *Index
	events  state.EventCursor
	swept   time.Time            // when the last sweep was
	sweptAt state.Position       // position of the last sweep's view
	orgs    map[string]*progress // by id
	active  map[string]*progress // those that are pending or running
	slots   chan struct{}
	running sync.WaitGroup
}

// progress tracks which of an organization's host summaries have been reported.
type progress struct {
	pending     bool // it must be checked
	sampleDue   bool
	sampled     bool         // the last sample has the numbers of the last report
	last        snapshot     // the snapshot that the last report used
	pausedUntil time.Time    // it is not checked again before this time
	hosts       []*Host      // already reported, sorted by ID; see unreported
	result      chan outcome // receives the running report's outcome; nil if none runs
}

// outcome is the result of one report of an organization.
type outcome struct {
	last        snapshot
	hosts       []*Host
	sampled     bool
	more        bool // another report is needed even without a new event
	pausedUntil time.Time
	err         error
}

// NewReporter returns a Reporter for one term of leadership.
func NewReporter(store Store, index *Index) *Reporter {
	return &Reporter{
		store:  store,
		index:  index,
		orgs:   map[string]*progress{},
		active: map[string]*progress{},
		slots:  make(chan struct{}, maxConcurrentReports),
	}
}

// Run emits an event whenever the summary of a host changes, until ctx is done or the store fails. The work for one
// organization is called a report. Each round collects the reports that have finished and starts new ones. When nothing
// is left to do, Run sleeps until the next event or the next sweep, which is a periodic check for changes that caused
// no event. It waits for running reports before it returns.
func (r *Reporter) Run(ctx context.Context) error {
	defer r.running.Wait()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		if err := r.collect(); err != nil { // Collect first, so that the next view includes these reports.
			return err
		}

		view, err := r.store.View(ctx)
		if err != nil {
			return err
		}

		r.start(ctx, view, time.Now())
		if len(r.active) == 0 {
			ws := state.NewWatchSet()
			ws.AddEvents(view)
			ws.WaitAtMost(ctx, sweepInterval) // after the timeout, a sweep is due
		}

		// Let changes accumulate, so that one report covers many of them.
		if !sleep.For(ctx, gatherDelay) {
			return nil
		}
	}
}

// Step makes at most one commit of events for each organization, without pauses. It waits for all, and reports whether
// another step is needed even without a new event.
func (r *Reporter) Step(ctx context.Context, view *state.View) (more bool, err error) {
	r.start(ctx, view, time.Now().Add(maxPause))
	r.running.Wait()
	err = r.collect()
	return len(r.active) > 0, err
}

// start launches a goroutine for each pending organization that emits the events for its changed hosts, unless one is
// already running for it or its pause lasts beyond now. It forgets organizations that no longer exist. Each goroutine
// sends its outcome to a buffered channel that collect reads, so only the caller's goroutine touches the Reporter's
// maps.
func (r *Reporter) start(ctx context.Context, view *state.View, now time.Time) {
	r.findPending(view)
	for orgID, progress := range r.active {
		if progress.result != nil || progress.pausedUntil.After(now) {
			continue
		}

		const work = "report hosts"
		isDeleted := false
		guard := view.Guard()
		guard.Visit(work, orgID, func() { isDeleted = !lookup.OrganizationExists(view, orgID) })
		switch {
		case guard.IsPostponed(work, orgID):
		case isDeleted:
			delete(r.active, orgID)
			delete(r.orgs, orgID)
		default:
			result := make(chan outcome, 1)

			// Copy what the goroutine needs, because it must not touch progress. Changes that arrive from now on set the flags
			// again.
			hosts := progress.hosts
			sampleDue := progress.sampleDue
			progress.result = result
			progress.pending = false
			progress.sampleDue = false
			r.running.Go(func() {
				// The slots limit how many reports run concurrently.
				r.slots <- struct{}{}
				defer func() { <-r.slots }()

				o := outcome{more: true} // after a panic, start over
				err := guard.Isolate(work, orgID, func() error {
					return state.DryRun(view, "").Try(func(*state.Tx) error { // Try recovers if a row is unreadable.
						reported, err := r.report(ctx, view, orgID, hosts, sampleDue)
						if !panics.Is(err) {
							o = reported
						}

						return err
					})
				})

				o.err = err
				result <- o
			})
		}
	}
}

// collect stores the outcomes of the reports that have finished, without waiting for the others. An organization stays
// active if it needs another report. If a report failed, collect leaves its organization pending and returns the error.
func (r *Reporter) collect() error {
	for orgID, p := range r.active {
		select {
		case o := <-p.result:
			if o.err != nil && model.CodeOf(o.err) != model.NotFound { // the organization may have been deleted since
				p.result = nil
				p.pending = true
				return fmt.Errorf("report the hosts of organization %s: %w", orgID, o.err)
			}

			p.result = nil
			p.hosts = o.hosts
			p.pausedUntil = o.pausedUntil
			p.pending = p.pending || o.more
			p.last = o.last
			p.sampled = o.sampled
			if !p.pending {
				delete(r.active, orgID)
			}
		default:
		}
	}

	return nil
}

// report emits the events for one organization's hosts whose summaries have changed, up to the size of one commit.
// reported lists the hosts that are known to be reported already. If sampleDue is set, it also stores a sample of the
// number of hosts in each status, for the history. The outcome says whether another report is needed, and how long the
// organization must pause first.
func (r *Reporter) report(
	ctx context.Context, view *state.View, orgID string, reported []*Host, sampleDue bool,
) (o outcome, err error) {
	if err := ctx.Err(); err != nil {
		return o, err
	}

	start := time.Now()
	fleet := r.index.Get(view, orgID)
	rows, done, postponed := unreported(fleet, reported)

	// The progress of deferred plans changes summaries without events.
	planning := state.Any[model.DeferredPlan](view, model.DeferredPlansOf(orgID))

	// Pause in proportion to the time spent, so that a large organization cannot keep the leader busy.
	pause := pauseFactor * time.Since(start)
	if planning {
		pause = planningPauseFactor * time.Since(start)
	}

	o = outcome{
		last:        fleet.snapshot,
		hosts:       done,
		more:        postponed || planning,
		pausedUntil: time.Now().Add(min(pause, maxPause)),
	}

	if len(rows) > 0 {
		err = r.store.Update(ctx, func(tx *state.Tx) error { return putReports(tx, rows) })
	}

	if sampleDue && err == nil {
		sample := fleet.counts()
		sample.Time = view.Now().Truncate(sampleInterval)
		err = r.store.Update(ctx, func(tx *state.Tx) (err error) {
			o.sampled, err = putSample(tx, sample)
			return err
		})
	}

	return o, err
}

// markPending notes that an organization must be checked.
func (r *Reporter) markPending(orgID string, sampleDue bool) {
	p := r.orgs[orgID]
	if p == nil {
		p = &progress{}
	}

	p.pending = true
	p.sampleDue = p.sampleDue || sampleDue
	r.orgs[orgID] = p
	r.active[orgID] = p
}

// findPending marks the organizations in which host summaries may have changed, so that the Reporter checks them.
// Normally those are the ones with new events, other than the Reporter's own. If events were lost, it marks all. A
// periodic sweep also marks the organizations whose summaries depend on rows that changed without an event, and those
// that need a new sample of their host counts. Idle organizations cause no reads.
func (r *Reporter) findPending(view *state.View) {
	sampleDue := view.Now().Truncate(sampleInterval).After(r.swept)
	sweep := sampleDue || view.Now().Sub(r.swept) >= sweepInterval
	eventsComplete := r.events.Advance(view, func(e *state.Event) {
		if e.Org == "" { // such as the loss of the message bus
			sweep = true
		} else if e.Kind != model.EventHostState {
			r.markPending(e.Org, false)
		}
	})

	if !eventsComplete {
		for _, orgID := range state.Keys[model.OrganizationRow](view, model.AllOrganizations) {
			r.markPending(orgID, false)
		}
	}

	if !sweep && eventsComplete {
		return
	}

	// The sweep compares each organization's last snapshot with what has changed since the previous sweep.
	changed := view.DifferenceFrom(r.sweptAt)
	halt := haltsIn(view)
	for orgID, progress := range r.orgs {
		needsSample := sampleDue && !progress.sampled

		// An organization that is still being reported on is marked again, so that it also learns that a sample is due.
		if r.active[orgID] != nil || needsSample ||
			(view.Position() != r.sweptAt && progress.last.isOutdated(changed, halt)) {
			r.markPending(orgID, sampleDue)
		}
	}

	r.swept = view.Now()
	r.sweptAt = view.Position()
}

// unreported returns the rows that record the changed host summaries in f, as many as fit into one commit. done lists
// the hosts that are up to date after that commit, and postponed says whether any did not fit. reported is the done
// list of the previous call.
//
// The Index reuses a *Host while it is unchanged, so comparing pointers skips those hosts without computing their
// digests.
func unreported(f *Fleet, reported []*Host) (rows []*model.HostStateRow, done []*Host, postponed bool) {
	size := 0
	done = make([]*Host, 0, len(f.hosts))
	for _, h := range f.hosts {
		// Both lists are sorted by ID. Skip the entries of hosts that have since been deleted or have changed.
		for len(reported) > 0 && reported[0] != h && reported[0].Summary.UUID <= h.Summary.UUID {
			reported = reported[1:]
		}

		switch {
		case len(reported) > 0 && reported[0] == h:
			reported = reported[1:]
		case size > reportBytes:
			postponed = true
			continue
		default:
			if row := report(f.view, h); row != nil {
				rows = append(rows, row)
				size += rowBytes + len(row.Note)
			}
		}

		done = append(done, h)
	}

	return rows, done, postponed
}

// report returns the row that records a host's current summary, or nil if the stored row already has the same digest.
// Putting the row emits a host.state event, whose note carries the summary and the previous status.
func report(r state.Reader, h *Host) *model.HostStateRow {
	old, ok := state.Get[model.HostStateRow](r, h.Row.ID)
	if !ok {
		old = &model.HostStateRow{}
	}

	summary := h.Summary
	text := model.ToJSON(summary)
	row := &model.HostStateRow{
		OrgID:     h.Row.OrgID,
		HostID:    h.Row.ID,
		Status:    summary.Status,
		Digest:    state.Digest(text),
		Drifted:   summary.Drift > 0,
		LastDrift: old.LastDrift,
	}

	if row.Digest == old.Digest {
		return nil
	}

	// LastDrift is the last time that the host was seen with drift, which includes the moment that the drift ends.
	if row.Drifted || old.Drifted {
		row.LastDrift = r.Now()
	}

	// Drop the unbounded parts of a huge summary. A commit that is too large would stop the reports for all organizations.
	if len(text) > (state.MaxCommit-reportBytes)/2 {
		summary.Applications = []string{}
		summary.Labels = nil
	}

	row.Note = string(model.ToJSON(model.EventNote{
		Environment: summary.Environment,
		Host:        summary.Name,
		Summary:     &summary,
		Previous:    old.Status,
	}))

	return row
}

// putReports puts the rows of the hosts that still exist.
func putReports(tx *state.Tx, rows []*model.HostStateRow) error {
	for _, row := range rows {
		if err := state.Put(tx, row); err != nil && model.CodeOf(err) != model.NotFound {
			return err
		}
	}

	return nil
}
