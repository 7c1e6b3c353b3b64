package fleet

import (
	"context"
	"fmt"
	"maps"
	"math"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// The pace of a Reporter.
const (
	gatherFor   = 30 * time.Millisecond // before a step, so that it covers a burst of writes
	restFactor  = 4                     // the pause after a step, in multiples of the time that it computed
	maxRest     = time.Second
	sweepEvery  = 15 * time.Second // all organizations are checked, for changes that caused no event
	reportBytes = 160 << 10        // of one commit
	rowBytes    = 512              // of a report in a commit, without its note
)

// Store is the leader's store.
type Store interface {
	View(ctx context.Context) (*state.View, error)
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
}

// Reporter turns changes of the summaries of hosts into events, and samples the numbers of hosts. What it has reported is in rows, so
// the next leader continues without gaps or repeats. It is not safe for concurrent use.
type Reporter struct {
	store    Store
	index    *Index
	seen     state.Version      // of the last event
	swept    time.Time          // when all organizations were last checked
	pending  map[string]bool    // ids of the organizations to check
	reported map[string][]*Host // by organization, sorted by id: hosts that need no report while the index returns them
	computed time.Duration      // by the last step
}

// NewReporter returns a Reporter for one term of leadership.
func NewReporter(store Store, index *Index) *Reporter {
	return &Reporter{store: store, index: index, pending: map[string]bool{}, reported: map[string][]*Host{}}
}

// Run reports until ctx ends or the store fails.
func (r *Reporter) Run(ctx context.Context) error {
	for {
		view, err := r.store.View(ctx)
		if err != nil {
			return err
		}
		more, err := r.Step(ctx, view)
		if err != nil {
			return err
		}
		rested := time.Now().Add(min(restFactor*r.computed, maxRest))
		if !more {
			ws := state.NewWatchSet()
			ws.AddEvents(view)
			idle, cancel := context.WithTimeout(ctx, sweepEvery)
			_ = ws.Wait(idle) // after the timeout, a sweep is due
			cancel()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(max(gatherFor, time.Until(rested))):
		}
	}
}

// Step makes at most one commit of events for each organization, and reports whether another step is needed even without a new event.
func (r *Reporter) Step(ctx context.Context, view *state.View) (more bool, err error) {
	quarter := view.Now().Truncate(sampleEvery)
	sampleDue := quarter.After(r.swept)
	r.findPending(view, sampleDue)
	r.computed = 0
	for orgID := range r.pending {
		if !lookup.OrganizationThere(view, orgID) {
			delete(r.pending, orgID)
			delete(r.reported, orgID)
			continue
		}
		began := time.Now()
		f := r.index.Get(view, orgID)
		rows, done, left := unreported(f, r.reported[orgID])
		r.computed += time.Since(began)
		if len(rows) > 0 {
			err = r.store.Update(ctx, func(tx *state.Tx) error { return putReports(tx, rows) })
		}
		if sampleDue && err == nil {
			sample := f.counts()
			sample.Time = quarter
			err = r.store.Update(ctx, func(tx *state.Tx) error { return putSample(tx, sample) })
		}
		if err != nil && model.CodeOf(err) != model.NotFound { // the organization may have been deleted since
			return true, fmt.Errorf("report the hosts of organization %s: %w", orgID, err)
		}
		// The progress of deferred plans changes summaries without events.
		planning := len(state.Keys[model.DeferredPlan](view, model.DeferredPlansOf(orgID))) > 0
		r.reported[orgID], r.pending[orgID], err = done, left || planning, nil
	}
	maps.DeleteFunc(r.pending, func(_ string, pending bool) bool { return !pending })
	return len(r.pending) > 0, nil
}

// findPending notes the organizations that have had events since the last step.
func (r *Reporter) findPending(view *state.View, all bool) {
	_, _, err := state.Events(view, r.seen, math.MaxInt, func(e *state.Event) bool {
		if e.Org == "" { // such as the loss of the message bus
			all = true
		} else if e.Kind != model.EventHostState {
			r.pending[e.Org] = true
		}
		return false
	})
	r.seen = state.EventsEnd(view)
	if all || err != nil || view.Now().Sub(r.swept) >= sweepEvery {
		r.swept = view.Now()
		for _, org := range lookup.Organizations(view) {
			r.pending[org.ID] = true
		}
	}
}

// unreported returns the rows for one commit, the hosts that are reported after it, and whether others are left.
func unreported(f *Fleet, reported []*Host) (rows []*model.HostStateRow, done []*Host, left bool) {
	size, done := 0, make([]*Host, 0, len(f.hosts))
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
				rows, size = append(rows, row), size+rowBytes+len(row.Note)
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
		OrgID: h.Row.OrgID, HostID: h.Row.ID, Status: summary.Status, Digest: state.Digest(text), Drifted: summary.Drift > 0, LastDrift: old.LastDrift,
	}
	if row.Digest == old.Digest {
		return nil
	}
	if row.Drifted || old.Drifted {
		row.LastDrift = r.Now()
	}
	if len(text) > (state.MaxCommit-reportBytes)/2 { // no tenant may stop the reports with a commit that is too large
		summary.Applications, summary.Labels = []string{}, nil
	}
	row.Note = string(model.ToJSON(model.EventNote{Environment: summary.Environment, Host: summary.Name, Summary: &summary, Previous: old.Status}))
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
