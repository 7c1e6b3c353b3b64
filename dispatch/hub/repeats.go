package hub

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
)

const (
	// maxKeptHeartbeat is the size in bytes up to which a connection keeps its last heartbeat.
	maxKeptHeartbeat = 4 << 10
	// repeatsPerReport is the number of repeats in one message.
	repeatsPerReport = 1000
)

// heartbeat is a message of an agent with the topic bus.TopicPresence.
type heartbeat struct {
	message *message // nil once the leader has asked for it
	wire.Repeat
}

// peekHeartbeat returns nil unless m is a heartbeat, and the hub reports repeats. The digest is "" if m is too large or
// invalid.
func (c *conn) peekHeartbeat(m *message) *heartbeat {
	if c.hub.cfg.ReportRepeats == 0 || c.identity.Role != bus.RoleAgent ||
		m.key != bus.RoutingKey(c.identity.ID, bus.TopicPresence) {
		return nil
	}

	if m.size() > maxKeptHeartbeat {
		return &heartbeat{}
	}

	b := &heartbeat{m, wire.Repeat{Agent: c.identity.ID}}
	b.Digest, b.Age = wire.PeekHeartbeat(m.body)
	return b
}

// holdRepeat holds back a heartbeat that is the same as the connection's previous one, and reports whether it did. The
// leader then learns about it from the next summary, which is much cheaper than a signed message. A second heartbeat
// before that summary is not held, so the leader still notices agents that send too many. The caller holds Hub.mu.
func (h *Hub) holdRepeat(c *conn, b *heartbeat) bool {
	repeats := b.Digest != "" && b.Digest == c.lastBeat.Digest && !h.repeating[c]
	c.lastBeat = *b
	if !repeats {
		delete(h.repeating, c) // the report must not undo this heartbeat
		return false
	}

	h.repeating[c] = true
	if !h.reportDue {
		h.reportDue = true
		time.AfterFunc(h.cfg.ReportRepeats, h.reportRepeats)
	}

	return true
}

// reportRepeats puts the repeats since the last report into the queue of heartbeats.
func (h *Hub) reportRepeats() {
	h.mu.Lock()
	defer h.mu.Unlock()

	all := make([]wire.Repeat, 0, len(h.repeating))
	for c := range h.repeating {
		all = append(all, c.lastBeat.Repeat)
	}

	clear(h.repeating)
	h.reportDue = false
	q := h.queues[bus.QueuePresence]
	if q == nil {
		return
	}

	for part := range slices.Chunk(all, repeatsPerReport) {
		body, _ := json.Marshal(part) // strings and numbers
		h.enqueue(q, &message{key: bus.KeyRepeats, props: (&encoder{}).short(0).b, body: body})
	}
}

// routeRepeated handles the leader's request for heartbeats that it only knows from a summary, by routing the stored
// originals. The caller holds Hub.mu.
func (h *Hub) routeRepeated(request *message) {
	var unknown []wire.Repeat
	if err := json.Unmarshal(request.body, &unknown); err != nil {
		h.cfg.Log.Warn("hub: invalid request for heartbeats", "error", err)
		return
	}

	for _, r := range unknown {
		for c := range h.users[bus.AgentUser(r.Agent)] {
			if last := c.lastBeat; last.message != nil && last.Digest == r.Digest {
				delete(h.repeating, c)
				c.lastBeat.message = nil // a new leader asks once for each report that has waited
				h.enqueueAll(last.message, h.targets(last.message))
			}
		}
	}
}
