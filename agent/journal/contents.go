package journal

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/dispatch/wire"
)

// Begun is the record that a step has started.
type Begun struct {
	Step int             `json:"step"`
	At   int64           `json:"at"` // Unix nanoseconds of the machine's clock
	Note json.RawMessage `json:"note,omitempty"`
}

// Progress is an unfinished order and what has been done of it.
type Progress struct {
	Order wire.Order
	Begun *Begun                  // the step that started but has no outcome, if any
	Ended map[int]wire.StepResult // steps with an outcome; the others changed nothing, or have not run
}

// Message is a result or an alert to be sent.
type Message struct {
	Result *wire.Result
	Alert  *wire.Alert
}

// Sequence returns the number by which a receipt confirms the message.
func (m Message) Sequence() uint64 {
	if m.Result != nil {
		return m.Result.Sequence
	}

	return m.Alert.Sequence
}

// Counts summarizes a journal.
type Counts struct {
	Orders  int    `json:"orders"`  // unfinished
	Results int    `json:"results"` // unconfirmed
	Alerts  int    `json:"alerts"`  // unconfirmed
	Drifted int    `json:"drifted"` // resources whose last alert was not compliant
	Logins  uint64 `json:"logins"`
}

// Key returns the name of a resource that is unique across types.
func Key(resourceType, resource string) string { return resourceType + "/" + resource }

type order struct {
	id      string
	arrival uint64
	body    *wire.Order // nil once finished
	begun   *Begun
	batches [][]int
	ended   map[int]wire.StepResult
	result  *wire.Result // once finished
	entry   wire.HeldOrder
}

func (o *order) progress() Progress {
	p := Progress{Order: *o.body, Ended: maps.Clone(o.ended)}
	if o.begun != nil {
		p.Begun = new(*o.begun)
	}

	return p
}

// steps returns the outcomes of steps, ordered by step.
func (o *order) steps() []wire.StepResult {
	return slices.SortedFunc(maps.Values(o.ended), func(a, b wire.StepResult) int { return cmp.Compare(a.Step, b.Step) })
}

// contents is the state that results from applying all records.
type contents struct {
	orders        map[string]*order
	arrivals      uint64
	outstanding   map[uint64]Message
	fence         Fence
	position      wire.Position
	sequence      uint64
	logins        uint64
	seen          Seen
	alerts        map[string]string
	alertsResetAt uint64 // alerts up to this sequence are ignored by LastAlert; see Resync
	restartsDue   map[string]bool
	history       history
}

func newContents() *contents {
	return &contents{
		orders:      map[string]*order{},
		outstanding: map[uint64]Message{},
		alerts:      map[string]string{},
		restartsDue: map[string]bool{},
	}
}

// checkOpen returns an error if the order is unknown or finished.
func (c *contents) checkOpen(id string) error {
	o, ok := c.orders[id]
	if !ok {
		return fmt.Errorf("order %s is not in the journal", id)
	}

	if o.result != nil {
		return fmt.Errorf("order %s is finished", id)
	}

	return nil
}

// apply updates the journal's in-memory state with one record, which is one line of its file. It is used both for
// replaying the file and after each append. It returns an error if the record is malformed, contradicts the state, or
// is from a newer format.
func (c *contents) apply(r record) error {
	switch r.Kind {
	case kindBegin: // the file's header
		if r.Version != formatVersion {
			return fmt.Errorf("the journal has format %d and this agent reads format %d", r.Version, formatVersion)
		}

		c.history.id = r.ID
	case kindState:
		return c.applyState(r)
	case kindAccepted:
		return c.applyAccepted(r)
	case kindBegun: // a step of an order is about to change the machine
		if r.Begun == nil {
			return fmt.Errorf("a begun record without contents")
		}

		if err := c.checkOpen(r.Order); err != nil {
			return err
		}

		c.orders[r.Order].begun = r.Begun
	case kindCancel:
		if err := c.checkOpen(r.Order); err != nil {
			return err
		}

		c.orders[r.Order].body.Cancel = true
	case kindBatch:
		return c.applyBatch(r)
	case kindStep:
		return c.applyStep(r)
	case kindResult:
		return c.applyResult(r)
	case kindAlert:
		return c.applyAlert(r)
	case kindForget: // a resource is no longer watched for drift
		delete(c.alerts, r.Key)
		c.dropAlerts(r.Key)
	case kindDropped:
		delete(c.restartsDue, r.Key)
	case kindReceipt: // the orchestrator has confirmed these messages
		for _, s := range r.Sequences {
			delete(c.outstanding, s)
		}
	case kindLogin:
		c.logins = max(c.logins, r.Logins)
	default:
		return fmt.Errorf("unknown kind %q: it was written by a newer agent", r.Kind)
	}

	return nil
}

// applyState merges a state record into the journal's in-memory state. Such a record holds everything except orders and
// messages, and is written by compaction and Resync. The counters and the fence (the position of the highest accepted
// order) only ever rise.
func (c *contents) applyState(r record) error {
	if r.State == nil {
		return fmt.Errorf("a state record without contents")
	}

	s := r.State
	c.raiseFence(s.Fence)
	c.advancePosition(s.Position)

	// A restored orchestrator may have lost alerts. Forgetting what was reported makes the agent report it again.
	if s.AlertsResetAt > c.alertsResetAt {
		c.alertsResetAt = s.AlertsResetAt
		clear(c.alerts)
	}

	maps.Copy(c.alerts, s.Alerts)
	maps.Copy(c.restartsDue, s.RestartsDue)
	c.sequence = max(c.sequence, s.Sequence)
	c.logins = max(c.logins, s.Logins)
	c.advanceSeen(s.Seen)
	c.history.apply(s)
	return nil
}

// applyAccepted handles the record that the agent has accepted an order. It adds the order as unfinished, and raises
// the fence to the order's position, so that older orders are refused from then on.
func (c *contents) applyAccepted(r record) error {
	o := r.Accepted
	if o == nil || o.ID != r.Order || o.ID == "" {
		return fmt.Errorf("an accepted record without its order")
	}

	if _, known := c.orders[o.ID]; known {
		return fmt.Errorf("order %s was accepted twice", o.ID)
	}

	c.arrivals++
	c.orders[o.ID] = &order{
		id:      o.ID,
		arrival: c.arrivals,
		body:    o,
		ended:   map[int]wire.StepResult{},
		entry:   historyEntry(o),
	}

	c.history.highest = max(c.history.highest, o.Sequence)
	c.raiseFence(Fence{o.Epoch, o.Term, o.Sequence})
	c.advancePosition(o.Position())
	if r.Seen != nil {
		c.advanceSeen(*r.Seen)
	}

	return nil
}

func (c *contents) applyBatch(r record) error {
	if err := c.checkOpen(r.Order); err != nil {
		return err
	}

	o := c.orders[r.Order]
	o.batches = append(o.batches, r.Batch)
	return nil
}

// applyStep handles the record that one step of an unfinished order has ended. It stores the outcome, and updates which
// service restarts and handlers are pending. Both are in the same record so that a crash cannot separate a change from
// the restart it requires.
func (c *contents) applyStep(r record) error {
	if r.Step == nil {
		return fmt.Errorf("a step record without contents")
	}

	if err := c.checkOpen(r.Order); err != nil {
		return err
	}

	o := c.orders[r.Order]
	if n := r.Step.Step; n < 0 || n >= o.body.Steps() {
		return fmt.Errorf("order %s has no step %d", r.Order, n)
	}

	if _, twice := o.ended[r.Step.Step]; twice {
		return fmt.Errorf("step %d of order %s ended twice", r.Step.Step, r.Order)
	}

	o.ended[r.Step.Step] = *r.Step
	if o.begun != nil && o.begun.Step == r.Step.Step {
		o.begun = nil
	}

	// Handlers that the step has notified share one map with the pending restarts.
	for _, key := range r.Notified {
		c.restartsDue[key] = true
	}

	if r.RestartDebt != nil {
		if r.RestartDebt.Due {
			c.restartsDue[r.RestartDebt.Key] = true
		} else {
			delete(c.restartsDue, r.RestartDebt.Key)
		}
	}

	return nil
}

// applyResult handles the record that an order has finished. It adds the order to the history, frees everything but its
// result, and queues that result for sending to the orchestrator, unless it was confirmed before the journal was
// compacted.
func (c *contents) applyResult(r record) error {
	if r.Result == nil || r.Result.Sequence == 0 || r.Result.Order != r.Order {
		return fmt.Errorf("a result record without contents")
	}

	o, ok := c.orders[r.Order]
	if !ok { // compaction keeps only the result of a finished order
		c.arrivals++
		o = &order{id: r.Order, arrival: c.arrivals}
		c.orders[r.Order] = o
	}

	if o.result != nil {
		return fmt.Errorf("order %s ended twice", r.Order)
	}

	o.result = r.Result
	c.history.finished(o)
	o.body = nil
	o.begun = nil
	o.batches = nil
	o.ended = nil
	c.sequence = max(c.sequence, r.Result.Sequence)
	if !r.Confirmed {
		c.outstanding[r.Result.Sequence] = Message{Result: r.Result}
	}

	return nil
}

func (c *contents) applyAlert(r record) error {
	if r.Alert == nil || r.Alert.Sequence == 0 {
		return fmt.Errorf("an alert record without contents")
	}

	k := Key(r.Alert.Type, r.Alert.Resource)
	c.replaceAlerts(k)
	if r.Alert.Compliant || r.Digest == "" { // an empty digest: Resync has reset the alert
		delete(c.alerts, k)
	} else {
		c.alerts[k] = r.Digest
	}

	c.sequence = max(c.sequence, r.Alert.Sequence)
	c.outstanding[r.Alert.Sequence] = Message{Alert: r.Alert}
	return nil
}

// Limits of the unconfirmed alerts that are kept as the history of enforced resources.
const (
	maxAlertsPerResource = 200  // of one resource
	maxMessages          = 4000 // in all
)

// replaceAlerts makes room for a new alert about a resource by removing its unconfirmed ones. Alerts for an enforced
// resource are the only record of its corrections, so they are kept, and only the oldest is removed when there are too
// many.
func (c *contents) replaceAlerts(key string) {
	var kept []uint64
	for s, m := range c.outstanding {
		switch {
		case m.Alert == nil || Key(m.Alert.Type, m.Alert.Resource) != key:
		case m.Alert.Enforced:
			kept = append(kept, s)
		default:
			delete(c.outstanding, s)
		}
	}

	if len(kept) >= maxAlertsPerResource || (len(kept) > 1 && len(c.outstanding) >= maxMessages) {
		delete(c.outstanding, slices.Min(kept))
	}
}

func (c *contents) dropAlerts(key string) {
	maps.DeleteFunc(c.outstanding, func(_ uint64, m Message) bool {
		return m.Alert != nil && Key(m.Alert.Type, m.Alert.Resource) == key
	})
}

func (c *contents) hasAlert(key string) bool {
	for _, m := range c.outstanding {
		if m.Alert != nil && Key(m.Alert.Type, m.Alert.Resource) == key {
			return true
		}
	}

	return false
}

func (c *contents) raiseFence(f Fence) {
	if c.fence.Below(f) {
		c.fence = f
	}
}

// advancePosition ignores a position without a proof, which the cluster would not accept.
func (c *contents) advancePosition(p wire.Position) {
	if p.Proof != "" && c.position.Before(p) {
		c.position = p
	}
}

func (c *contents) advanceSeen(s Seen) {
	if s.Epoch > c.seen.Epoch || (s.Epoch == c.seen.Epoch && !s.Time.Before(c.seen.Time)) {
		c.seen = s
	}
}

// forgetOld removes finished and confirmed orders except the newest. The fence still rejects a late copy of a
// removed order.
func (c *contents) forgetOld(keep int) {
	var done []*order
	for _, o := range c.orders {
		if o.result != nil && c.outstanding[o.result.Sequence].Result == nil {
			done = append(done, o)
		}
	}

	slices.SortFunc(done, func(a, b *order) int { return cmp.Compare(b.arrival, a.arrival) })
	for i, o := range done {
		if i >= keep {
			delete(c.orders, o.id)
		}
	}
}

// records returns a minimal list of records whose replay rebuilds c, for compaction: the header, the persistent state,
// the orders in order of arrival, and the unconfirmed alerts by sequence.
func (c *contents) records() []record {
	out := []record{{Kind: kindBegin, Version: formatVersion, ID: c.history.id}, {
		Kind: kindState,
		State: &state{
			Fence:         c.fence,
			Position:      c.position,
			Sequence:      c.sequence,
			Logins:        c.logins,
			Seen:          c.seen,
			Alerts:        c.alerts,
			RestartsDue:   c.restartsDue,
			AlertsResetAt: c.alertsResetAt,
			ID:            c.history.id,
			Floor:         c.history.floor,
			Highest:       c.history.highest,
			Before:        c.history.before,
			Done:          c.history.done,
		},
	}}

	orders := slices.Collect(maps.Values(c.orders))
	slices.SortFunc(orders, func(a, b *order) int { return cmp.Compare(a.arrival, b.arrival) })
	for _, o := range orders {
		// An unfinished order has a body and its steps so far. A finished one has only its result.
		if o.body != nil {
			out = append(out, record{Kind: kindAccepted, Order: o.id, Accepted: o.body})
		}

		for _, steps := range o.batches {
			out = append(out, record{Kind: kindBatch, Order: o.id, Batch: steps})
		}

		for _, r := range o.steps() {
			out = append(out, record{Kind: kindStep, Order: o.id, Step: &r})
		}

		if o.result != nil {
			_, unconfirmed := c.outstanding[o.result.Sequence]
			out = append(out, record{Kind: kindResult, Order: o.id, Result: o.result, Confirmed: !unconfirmed})
		}

		if o.begun != nil {
			out = append(out, record{Kind: kindBegun, Order: o.id, Begun: o.begun})
		}
	}

	var alerts []Message
	for _, m := range c.outstanding {
		if m.Alert != nil {
			alerts = append(alerts, m)
		}
	}

	slices.SortFunc(alerts, func(a, b Message) int { return cmp.Compare(a.Sequence(), b.Sequence()) })
	for _, m := range alerts {
		out = append(out, record{
			Kind:   kindAlert,
			Alert:  m.Alert,
			Digest: c.alerts[Key(m.Alert.Type, m.Alert.Resource)],
		})
	}

	return out
}

func (c *contents) counts() Counts {
	n := Counts{Drifted: len(c.alerts), Logins: c.logins}
	for _, o := range c.orders {
		if o.result == nil {
			n.Orders++
		}
	}

	for _, m := range c.outstanding {
		if m.Result != nil {
			n.Results++
		} else {
			n.Alerts++
		}
	}

	return n
}
