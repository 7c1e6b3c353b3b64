package dispatch

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// verifiedHeartbeat is the last heartbeat of an agent that this leader has verified.
type verifiedHeartbeat struct {
	wire.Presence
	digest            string            // see wire.PeekHeartbeat
	recorded, signing ed25519.PublicKey // the agent's key in the state then, and the one that has signed
}

// onRepeats handles a list of agents whose heartbeat has not changed, which a hub (the broker embedded in a node) sends
// in place of those heartbeats. For each entry it applies the agent's last verified heartbeat again, which saves a
// message and a signature check.
//
// If this leader does not have that heartbeat, for example after an election, it asks the hub to deliver it in full.
// That way neither side has to track what the other has lost.
func (d *Dispatcher) onRepeats(ctx context.Context, l *link, data []byte) error {
	var repeats, unknown []wire.Repeat
	if err := json.Unmarshal(data, &repeats); err != nil {
		return model.Errorf(model.Invalid, "report of the hub %s: %s", l.name, err)
	}

	for _, repeat := range repeats {
		agent, ok := state.Get[model.Agent](d.cfg.Store.Local(), repeat.Agent)
		if !ok {
			continue
		}

		hb, ok := d.presence.lastHeartbeat(agent.ID)

		// If the agent's key was replaced by an unrelated one, the heartbeat has to be verified again.
		sameKey := bytes.Equal(agent.PublicKey, hb.recorded) || bytes.Equal(agent.PublicKey, hb.signing)
		if !ok || hb.digest != repeat.Digest || !sameKey {
			unknown = append(unknown, repeat)
			continue
		}

		// The age of the connection is the only field that differs between repeats.
		hb.Age = repeat.Age
		d.guard().Visit("follow heartbeat", agent.ID, func() { d.followHeartbeat(ctx, l, agent, hb) })
	}

	if len(unknown) == 0 {
		return nil
	}

	err := l.withTimeout(ctx, func(ctx context.Context) error {
		return l.session.Publish(ctx, bus.ExchangeOrders, bus.KeyRepeats, false, model.ToJSON(unknown))
	})
	if err != nil {
		d.log.Debug("failed to request heartbeats from the hub; retrying after its next report", "hub", l.name, "error", err)
	}

	return nil
}

// markers identifies the timestamped messages that the leader sends to itself through a hub's heartbeat queue. When a
// marker arrives, the leader knows that it has handled all earlier heartbeats. That distinguishes a silent agent from a
// leader that is behind.
type markers struct {
	prefix string // other leaders and links have another one
	start  time.Time
}

// markerKey is the routing key of markers. The id of an agent is hexadecimal.
func markerKey() string { return bus.RoutingKey("leader", bus.TopicPresence) }

func newMarkers() markers { return markers{rand.Text() + " ", time.Now()} }

// sentAt returns when a marker was sent, or false if it is not one of these.
func (m markers) sentAt(body []byte) (time.Time, bool) {
	text, mine := strings.CutPrefix(string(body), m.prefix)
	after, err := strconv.ParseInt(text, 10, 64)
	return m.start.Add(time.Duration(after)), mine && err == nil
}

// sendMarkers sends a marker immediately, and then twice per heartbeat interval, until ctx ends.
func (d *Dispatcher) sendMarkers(ctx context.Context, l *link) {
	for range sleep.Every(ctx, d.cfg.Heartbeat/2) {
		body := fmt.Appendf(nil, "%s%d", l.markers.prefix, time.Since(l.markers.start))
		if err := l.session.Publish(ctx, bus.ExchangeAgents, markerKey(), false, body); err != nil && ctx.Err() == nil {
			d.log.Debug("marker not published", "hub", l.name, "error", err)
		}
	}
}
