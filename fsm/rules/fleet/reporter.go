package fleet

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// The pace of a Reporter.
const (
	gatherFor     = 30 * time.Millisecond // before a step, so that it covers a burst of writes
	restFactor    = 4                     // the pause of an organization after a report, in multiples of the time that it computed
	maxRest       = time.Second
	reportsAtOnce = 16               // organizations
	sweepEvery    = 15 * time.Second // the dependencies of all summaries are checked, for changes that caused no event
	reportBytes   = 160 << 10        // of one commit
	rowBytes      = 512              // of a report in a commit, without its note
)

// Store is the leader's store.
type Store interface {
	View(ctx context.Context) (*state.View, error)
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
}

// Reporter turns changes of the summaries of hosts into events, and samples the numbers of hosts. What it has reported
// is in rows, so the next leader continues without gaps or repeats. Each organization is reported in a goroutine, so
// none waits for a slow one. It is not safe for concurrent use.
type Reporter struct {
	store   Store
	index   *Index
	events  state.EventCursor
	swept   time.Time            // when the last sweep was
	sweptAt state.Position       // of its view
	orgs    map[string]*progress // by id
	active  map[string]*progress // those that are pending or running
	slots   chan struct{}
	running sync.WaitGroup
}

// progress is how far an organization is reported.
type progress struct {
	pending   bool // it must be checked
	sampleDue bool
	sampled   bool         // the last sample has the numbers of the last report
	last      snapshot     // of the last report
	rested    time.Time    // it is not checked before
	hosts     []*Host      // sorted by id: those that need no report while the index returns them
	result    chan outcome // of the running report; nil without one
}

// outcome is the result of one report of an organization.
type outcome struct {
	last    snapshot
	hosts   []*Host
	sampled bool
	more    bool // another report is needed even without a new event
	rested  time.Time
	err     error
}

// NewReporter returns a Reporter for one term of leadership.
func NewReporter(store Store, index *Index) *Reporter {
	return &Reporter{
		store:  store,
		index:  index,
		orgs:   map[string]*progress{},
		active: map[string]*progress{},
		slots:  make(chan struct{}, reportsAtOnce),
	}
}

// Run reports until ctx ends or the store fails.
func (r *Reporter) Run(ctx context.Context) error {
	defer r.running.Wait()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		if err := r.collect(); err != nil { // first, so that the view has the commits of these reports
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
			idle, cancel := context.WithTimeout(ctx, sweepEvery)
			_ = ws.Wait(idle) // after the timeout, a sweep is due
			cancel()
		}

		select {
		case <-ctx.Done():
			return nil
		case <-time.After(gatherFor):
		}
	}
}

// Step makes at most one commit of events for each organization, without pauses. It waits for all, and reports whether
// another step is needed even without a new event.
func (r *Reporter) Step(ctx context.Context, view *state.View) (more bool, err error) {
	r.start(ctx, view, time.Now().Add(maxRest))
	r.running.Wait()
	err = r.collect()
	return len(r.active) > 0, err
}

// start begins a report for each pending organization that has rested until now.
func (r *Reporter) start(ctx context.Context, view *state.View, now time.Time) {
	r.findPending(view)
	for orgID, p := range r.active {
		switch {
		case p.result != nil || p.rested.After(now):
		case !lookup.OrganizationThere(view, orgID):
			delete(r.active, orgID)
			delete(r.orgs, orgID)
		default:
			result := make(chan outcome, 1)
			hosts := p.hosts
			sampleDue := p.sampleDue
			p.result = result
			p.pending = false
			p.sampleDue = false
			r.running.Go(func() {
				r.slots <- struct{}{}
				defer func() { <-r.slots }()

				var o outcome
				err := state.DryRun(view, "").Try(func(*state.Tx) (err error) { // a row may be unreadable
					o, err = r.report(ctx, view, orgID, hosts, sampleDue)
					return err
				})

				o.err = err
				result <- o
			})
		}
	}
}

// collect takes the outcomes of the reports that have ended.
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
			p.rested = o.rested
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

// report makes at most one commit of events for an organization.
func (r *Reporter) report(
	ctx context.Context, view *state.View, orgID string, reported []*Host, sampleDue bool,
) (o outcome, err error) {
	if err := ctx.Err(); err != nil {
		return o, err
	}

	start := time.Now()
	f := r.index.Get(view, orgID)
	rows, done, left := unreported(f, reported)

	// The progress of deferred plans changes summaries without events.
	planning := len(state.Keys[model.DeferredPlan](view, model.DeferredPlansOf(orgID))) > 0
	o = outcome{
		last:   f.snapshot,
		hosts:  done,
		more:   left || planning,
		rested: time.Now().Add(min(restFactor*time.Since(start), maxRest)),
	}

	if len(rows) > 0 {
		err = r.store.Update(ctx, func(tx *state.Tx) error { return putReports(tx, rows) })
	}

	if sampleDue && err == nil {
		sample := f.counts()
		sample.Time = view.Now().Truncate(sampleEvery)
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

// findPending notes the organizations that have had events since the last step. From time to time it also notes those
// that have changed without an event, and those that need a sample. The others cause no work.
func (r *Reporter) findPending(view *state.View) {
	sampleDue := view.Now().Truncate(sampleEvery).After(r.swept)
	sweep := sampleDue || view.Now().Sub(r.swept) >= sweepEvery
	known := r.events.Advance(view, func(e *state.Event) {
		if e.Org == "" { // such as the loss of the message bus
			sweep = true
		} else if e.Kind != model.EventHostState {
			r.markPending(e.Org, false)
		}
	})

	if !known {
		for _, orgID := range state.Keys[model.OrganizationRow](view, model.AllOrganizations) {
			r.markPending(orgID, false)
		}
	}

	if !sweep && known {
		return
	}

	changed := view.DifferenceFrom(r.sweptAt)
	halt := haltsIn(view)
	for orgID, p := range r.orgs {
		if r.active[orgID] != nil || (sampleDue && !p.sampled) ||
			(view.Position() != r.sweptAt && p.last.outdated(changed, halt)) {
			r.markPending(orgID, sampleDue)
		}
	}

	r.swept = view.Now()
	r.sweptAt = view.Position()
}

// unreported returns the rows for one commit, the hosts that are reported after it, and whether others are left.
func unreported(f *Fleet, reported []*Host) (rows []*model.HostStateRow, done []*Host, left bool) {
	size := 0
	done = make([]*Host, 0, len(f.hosts))
	for _, h := range f.hosts {
		for len(reported) > 0 && reported[0] != h && reported[0].Summary.UUID <= h.Summary.UUID {
			reported = reported[1:]
		}

		switch {
		case len(reported) > 0 && reported[0] == h:
			reported = reported[1:]
		case size > reportBytes:
			left = true
			continue
		default:
			if row := report(f.view, h); row != nil {
				rows = append(rows, row)
				size = size + rowBytes + len(row.Note)
			}
		}

		done = append(done, h)
	}

	return rows, done, left
}

// report returns the row that reports the summary of a host, or nil if that is reported already.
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

	if row.Drifted || old.Drifted {
		row.LastDrift = r.Now()
	}

	if len(text) > (state.MaxCommit-reportBytes)/2 { // no tenant may stop the reports with a commit that is too large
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
