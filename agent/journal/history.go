package journal

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// maxHistory is how many finished orders are remembered by their outcomes, maxErrorText how many bytes of an
// error.
const (
	maxHistory   = 256
	maxErrorText = 512
)

// history remembers finished orders for the sync state. See DESIGN.md.
type history struct {
	id      string
	floor   uint64           // finished orders up to this sequence may have been removed
	highest uint64           // sequence of the highest accepted order
	before  string           // digest of the removed orders
	done    []wire.HeldOrder // the newest finished orders
	ends    []string         // the digest after each of done
}

// historyEntry returns the entry of an order without outcomes.
func historyEntry(o *wire.Order) wire.HeldOrder {
	return wire.HeldOrder{
		ID:           o.ID,
		ChangeID:     o.ChangeID,
		ChangeNum:    o.ChangeNum,
		ChangeDigest: o.ChangeDigest,
		Epoch:        o.Epoch,
		Term:         o.Term,
		Sequence:     o.Sequence,
		Issued:       o.Issued,
		Expires:      o.Expires,
	}
}

func (m *history) apply(s *state) {
	if s.ID != "" {
		m.id = s.ID
	}

	m.floor = max(m.floor, s.Floor)
	m.highest = max(m.highest, s.Highest)
	if s.Before != "" || len(s.Done) > 0 {
		m.before = s.Before
		m.done = nil
		m.ends = nil
		for _, h := range s.Done {
			m.add(h)
		}
	}
}

// finished adds an order whose result was journaled.
func (m *history) finished(o *order) {
	if o.body != nil {
		m.add(o.historyEntry())
	}
}

func (m *history) add(h wire.HeldOrder) {
	if len(m.done) >= maxHistory {
		m.before = m.ends[0]
		m.floor = max(m.floor, m.done[0].Sequence)
		m.done = slices.Delete(m.done, 0, 1)
		m.ends = slices.Delete(m.ends, 0, 1)
	}

	m.done = append(m.done, h)
	m.ends = append(m.ends, wire.ChainDigest(m.digest(), h))
}

// digest returns the digest of all finished orders.
func (m *history) digest() string {
	if len(m.ends) == 0 {
		return m.before
	}

	return m.ends[len(m.ends)-1]
}

// historyEntry summarizes an order for an orchestrator that was restored from a snapshot and may not know its outcome.
// The summary has one letter per step for its outcome so far, and the error of the first step that did not succeed.
// o.body must not be nil.
func (o *order) historyEntry() wire.HeldOrder {
	h := o.entry
	ended := o.steps()
	if o.result != nil {
		h.Done = true
		h.Expires = time.Time{} // a finished order cannot expire
		h.Steps = o.result.Outcomes
		ended = o.result.StepResults()
	} else {
		steps := bytes.Repeat([]byte{byte(wire.OutcomePending)}, o.body.Steps())
		for _, r := range ended {
			steps[r.Step] = byte(wire.OutcomeOf(r))
		}

		h.Steps = string(steps)
	}

	for _, r := range ended {
		if r.Status != wire.StatusOK {
			h.Error = truncate(r.Error)
			break
		}
	}

	return h
}

// truncate shortens a string to maxErrorText bytes.
func truncate(s string) string {
	if len(s) > maxErrorText {
		s = s[:maxErrorText] + " ..."
	}

	return strings.ToValidUTF8(s, "")
}

// ID returns the random id of the journal, which changes if the journal is lost and created again.
func (j *Journal) ID() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.contents.history.id
}

// Resync raises the fence to a new epoch after the orchestrator was restored, so that no order of an earlier epoch can
// run after SyncState has answered. It also makes LastAlert forget earlier alerts, because the restore may have lost
// them.
func (j *Journal) Resync(request wire.Position, seen Seen) error {
	j.mu.Lock()
	defer j.mu.Unlock()

	f := Fence{Epoch: request.Epoch}
	if !j.contents.fence.Below(f) {
		return nil
	}

	next := &state{Fence: f, Position: request, Seen: seen, AlertsResetAt: j.contents.sequence}
	return j.append(record{Kind: kindState, State: next}, true)
}

// SyncState tells an orchestrator that was restored from a snapshot which orders (changes) this agent has run. It lists
// the finished orders whose sequence number is greater than above, followed by all unfinished ones. Its chained
// digests, from before the first listed order and after the last finished one, let the orchestrator detect a gap. The
// caller sets Agent and Epoch.
func (j *Journal) SyncState(above uint64) wire.SyncState {
	j.mu.Lock()
	defer j.mu.Unlock()

	m := &j.contents.history
	s := wire.SyncState{
		Above:       above,
		Journal:     m.id,
		Floor:       m.floor,
		Highest:     m.highest,
		Before:      m.before,
		Digest:      m.digest(),
		Orders:      []wire.HeldOrder{},
		AlertsReset: j.contents.alertsResetAt,
	}

	// Skip the leading orders that the orchestrator already knows. Before then covers them too.
	for i, h := range m.done {
		if len(s.Orders) == 0 && h.Sequence <= above {
			s.Before = m.ends[i]
			continue
		}

		s.Orders = append(s.Orders, h)
	}

	var open []*order
	for _, o := range j.contents.orders {
		if o.result == nil {
			open = append(open, o)
		}
	}

	slices.SortFunc(open, func(a, b *order) int { return cmp.Compare(a.arrival, b.arrival) })
	for _, o := range open {
		s.Orders = append(s.Orders, o.historyEntry())
	}

	return s
}
