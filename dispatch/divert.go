package dispatch

import (
	"context"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
)

const (
	divertFor   = 10 * time.Minute
	maxDiverted = 1000 // routing keys; each takes one of the 2,047 channels of a connection
)

// divert isolates an agent that floods RabbitMQ. For divertFor, messages with the routing key of m go to a separate
// queue, from which a background consumer passes them to take. In the shared queue, all other agents would have to wait
// until the excess had been delivered and dropped.
//
// divert does not block. It does nothing if the key is already diverted, if too many keys are, or if the broker is an
// embedded hub, which slows the sender down instead.
func (d *Dispatcher) divert(
	ctx context.Context, l *link, m bus.Delivery, take func(context.Context, bus.Delivery) bool,
) {
	if _, _, ok := bus.ParseRoutingKey(m.Key); !ok || !l.session.CanDivert() {
		return
	}

	if _, already := l.diverted.LoadOrStore(m.Key, true); already {
		return
	}

	// TryGo fails if maxDiverted keys are diverted already.
	started := l.diversions.TryGo(func() error {
		defer l.diverted.Delete(m.Key)

		period, cancel := context.WithTimeout(ctx, divertFor)
		defer cancel()

		deliveries, err := bus.Divert(period, l.session, m.Key)
		if err != nil {
			d.log.Log(ctx, d.levelFor(m.Key),
				"the messages of an agent that sends too much stay in the shared queue", "error", err)
			return nil
		}

		for m := range deliveries {
			// The result says whether the sender is over its limit, which no longer matters here.
			take(ctx, m)
		}

		return nil
	})

	if !started {
		l.diverted.Delete(m.Key)
	}
}
