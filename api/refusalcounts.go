package api

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// Limits of the refusals that one node records in one interval. Beyond a limit, refusals are still counted, but in a
// record with fewer details.
const (
	refusalInterval   = time.Minute
	maxActorRecords   = 8    // with details, for one actor in one log
	maxLogRecords     = 200  // that name an actor, in one log
	maxRefusalRecords = 2000 // in all logs

	refusalsPerCommit = 25 // a record may have 8 KiB
)

// refusalCounts sums up refusals in memory until they are written to the audit logs. It is safe for concurrent use.
type refusalCounts struct {
	mu      sync.Mutex
	sums    map[refusalKey]*refusalSum
	byActor map[refusalKey]int // number of sums; the keys have no details
	byLog   map[string]int     // number of sums
}

// refusalKey identifies the refusals that share a record.
type refusalKey struct {
	orgID, kind, actor string
	details            string
}

// refusalSum is the first of several similar refusals, with their number in record.Refused.
type refusalSum struct {
	refusal
	first, last time.Time
}

func (r *refusal) key() refusalKey {
	details := []string{r.record.Action, r.record.Message, r.record.Address, r.record.HostID}
	for _, host := range r.record.Changes {
		details = append(details, host.HostID)
	}

	return refusalKey{r.orgID, r.record.Kind, r.record.Actor, strings.Join(details, "\x00")}
}

func (r *refusal) actorKey() refusalKey {
	return refusalKey{orgID: r.orgID, kind: r.record.Kind, actor: r.record.Actor}
}

// withoutDetails returns a refusal that says only who was refused.
func (r refusal) withoutDetails() refusal {
	rec := model.AuditRecord{
		Actor:   r.record.Actor,
		Kind:    r.record.Kind,
		Refused: r.record.Refused,
		Action:  actionRefused,
		Message: "was refused other requests",
	}

	if r.record.Action == actionFailedLogin {
		rec.Action = actionFailedLogin
		rec.Message = "failed to log in from other addresses"
	}

	if r.hidden {
		return refusal{record: rec}
	}

	return refusal{orgID: r.orgID, record: rec}
}

// withoutActor returns a refusal that only counts, in the log of orgID.
func (r refusal) withoutActor(orgID string) refusal {
	return refusal{orgID: orgID, record: model.AuditRecord{
		Kind:    model.ActorOpen,
		Refused: r.record.Refused,
		Action:  actionRefused,
		Message: "other callers were refused or failed to log in",
	}}
}

// add counts one refusal.
func (c *refusalCounts) add(r refusal) {
	now := time.Now()
	r.record.Refused = 1
	c.merge(refusalSum{refusal: r, first: now, last: now})
}

// merge adds a sum to the most detailed record that exists already or that the limits allow.
func (c *refusalCounts) merge(sum refusalSum) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sums == nil {
		c.sums = map[refusalKey]*refusalSum{}
		c.byActor = map[refusalKey]int{}
		c.byLog = map[string]int{}
	}

	hasRoom := len(c.sums) < maxRefusalRecords
	brief := sum.withoutDetails()
	switch {
	case c.sums[sum.key()] != nil:
	case hasRoom && c.byLog[sum.orgID] < maxLogRecords/2 && c.byActor[sum.actorKey()] < maxActorRecords:
	case c.sums[brief.key()] != nil, hasRoom && c.byLog[brief.orgID] < maxLogRecords:
		sum.refusal = brief
	case hasRoom:
		sum.refusal = sum.withoutActor(brief.orgID)
	default:
		sum.refusal = sum.withoutActor("")
	}

	if existing := c.sums[sum.key()]; existing != nil {
		existing.record.Refused += sum.record.Refused
		existing.first = slices.MinFunc([]time.Time{existing.first, sum.first}, time.Time.Compare)
		existing.last = slices.MaxFunc([]time.Time{existing.last, sum.last}, time.Time.Compare)
		return
	}

	c.sums[sum.key()] = &sum
	c.byActor[sum.actorKey()]++
	c.byLog[sum.orgID]++
}

// take removes and returns all sums, oldest first.
func (c *refusalCounts) take() []*refusalSum {
	c.mu.Lock()
	defer c.mu.Unlock()

	sums := slices.SortedFunc(maps.Values(c.sums), func(a, b *refusalSum) int { return a.first.Compare(b.first) })
	c.sums = nil
	return sums
}

// auditRecord returns the sum's record. It is written up to a minute late, so the message has the time.
func (s *refusalSum) auditRecord() model.AuditRecord {
	rec := s.record
	first := s.first.UTC().Format(time.TimeOnly)
	if rec.Refused == 1 {
		rec.Message += " (at " + first + " UTC)"
	} else {
		rec.Message += fmt.Sprintf(" (%d times from %s to %s UTC)", rec.Refused, first, s.last.UTC().Format(time.TimeOnly))
	}

	return rec
}

// FlushRefusals writes the refusals and failed logins that this node has counted to the audit logs. If that fails, it
// keeps the rest for the next call.
func (s *Server) FlushRefusals(ctx context.Context) error {
	pending := s.refusals.take()
	for sums := range slices.Chunk(pending, refusalsPerCommit) {
		if err := s.cfg.Store.Update(ctx, func(tx *state.Tx) error { return appendRefusals(tx, sums) }); err != nil {
			for _, sum := range pending {
				s.refusals.merge(*sum)
			}

			return err
		}

		pending = pending[len(sums):]
	}

	return nil
}

func appendRefusals(tx *state.Tx, sums []*refusalSum) error {
	for _, sum := range sums {
		if err := notify.AppendAudit(tx, sum.orgID, sum.auditRecord()); err != nil {
			return err
		}
	}

	return nil
}

// lastFlushTimeout is how long a node that stops waits for its last refusals to be committed.
const lastFlushTimeout = 2 * time.Second

// RecordRefusals calls FlushRefusals once a minute, and a last time when ctx ends. Every node must run it.
func (s *Server) RecordRefusals(ctx context.Context) {
	flush := func(ctx context.Context, timeout time.Duration) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if err := s.FlushRefusals(ctx); err != nil {
			s.cfg.Log.Warn("refused requests could not be recorded in the audit log", "error", err)
		}
	}

	for sleep.For(ctx, refusalInterval) {
		flush(ctx, s.cfg.Timeout)
	}

	flush(context.WithoutCancel(ctx), lastFlushTimeout)
}
