package dispatch

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// brokerHealth holds what this leader knows of each broker.
type brokerHealth struct {
	mu    sync.Mutex
	known map[string]brokerFault // by hub name; a hub that was not tried yet is missing
}

// brokerFault is the current problem of a broker. The zero value means that the broker works.
type brokerFault struct {
	fault     model.BrokerFault
	detail    string
	since     time.Time // when the broker stopped working
	kindSince time.Time // when this fault began, which may have followed another
}

// report records the result of an attempt to use a broker. An empty fault means that the broker confirmed a message.
// Only that ends a problem, because a blocked broker still accepts new connections.
func (b *brokerHealth) report(hub string, fault model.BrokerFault, detail string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.known[hub]
	switch {
	case fault == "":
		b.known[hub] = brokerFault{}
	case old.fault == "":
		b.known[hub] = brokerFault{fault, detail, time.Now(), time.Now()}
	case old.fault != fault:
		b.known[hub] = brokerFault{fault, detail, old.since, time.Now()}
	}
}

// condition returns the row that describes the current problems of the hubs (the message brokers), given the row that
// is stored now. The leader commits the result, so that every node can warn about them. A problem is only listed after
// it has lasted for grace, so that restarting a node raises no warning. A hub that this leader has not tried yet keeps
// the problem that the previous leader stored.
func (b *brokerHealth) condition(hubs []Hub, old model.BusRow, grace time.Duration) model.BusRow {
	b.mu.Lock()
	defer b.mu.Unlock()

	var row model.BusRow
	for _, hub := range hubs {
		current, tried := b.known[hub.Name]
		failing := current.fault != ""
		problem := model.BrokerProblem{
			Name:   hub.Name,
			Broker: hub.Title,
			Remedy: hub.Remedy,
			Fault:  current.fault,
			Detail: current.detail,
			Since:  current.since.UTC(),
		}

		i := slices.IndexFunc(old.Problems, func(p model.BrokerProblem) bool { return p.Name == hub.Name })
		if i < 0 {
			if failing && time.Since(current.since) >= grace {
				row.Problems = append(row.Problems, problem)
			}

			continue
		}

		// The hub already has a stored problem. Another kind of failure replaces it only after the grace period.
		// If no case matches, the hub has recovered and is left out.
		stored := old.Problems[i]
		switch {
		case !tried, current.fault == stored.Fault, failing && time.Since(current.kindSince) < grace:
			row.Problems = append(row.Problems, stored)
		case failing:
			problem.Since = stored.Since
			row.Problems = append(row.Problems, problem)
		}
	}

	slices.SortFunc(row.Problems, func(p, q model.BrokerProblem) int { return strings.Compare(p.Name, q.Name) })
	row.Down = len(hubs) > 0 && len(row.Problems) == len(hubs)
	return row
}

// runBrokerHealth commits and logs when a broker stops working, and when it works again.
func (d *Dispatcher) runBrokerHealth(ctx context.Context) error {
	for range sleep.Every(ctx, d.cfg.ProbeInterval/4) {
		d.recordBrokers(ctx)
	}

	return nil
}

// recordBrokers commits and logs the brokers' problems if they differ from the stored ones.
func (d *Dispatcher) recordBrokers(ctx context.Context) {
	old := agents.Bus(d.cfg.Store.Local())
	current := d.brokers.condition(d.cfg.Hubs(), old, d.cfg.ProbeInterval)
	if reflect.DeepEqual(current, old) {
		return
	}

	if err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error { return state.Put(tx, &current) }); err != nil {
		d.log.Debug("the state of the brokers is not recorded yet", "error", err)
		return
	}

	d.logBrokers(old, current)
}

// logBrokers logs the differences between two rows: brokers with a new problem, and brokers that have recovered.
func (d *Dispatcher) logBrokers(old, now model.BusRow) {
	has := func(in model.BusRow, p model.BrokerProblem, sameFault bool) bool {
		return slices.ContainsFunc(in.Problems, func(q model.BrokerProblem) bool {
			return q.Name == p.Name && (!sameFault || q.Fault == p.Fault)
		})
	}

	for _, p := range now.Problems {
		if !has(old, p, true) {
			d.log.Warn("a broker does not work", "hub", p.Name, "broker", p.Broker,
				"fault", p.Fault, "detail", p.Detail, "since", p.Since)
		}
	}

	for _, p := range old.Problems {
		if !has(now, p, false) {
			d.log.Info("the problem of a broker ended", "hub", p.Name, "broker", p.Broker)
		}
	}
}

// probeKey is the routing key of messages that only test whether a broker accepts messages. No queue has it.
const probeKey = "probe"

// probe tests whether a broker accepts messages, and reports each result to d.brokers. It publishes a test message
// immediately and then every ProbeInterval, because RabbitMQ only tells publishers that it is blocked. At most one test
// message is in flight, and an interval without a confirm counts as a failure. probe returns when ctx ends.
func (d *Dispatcher) probe(ctx context.Context, l *link) error {
	ticks := time.Tick(d.cfg.ProbeInterval)
	var inFlight chan error // result of the message that was published last; nil once it is known
	for {
		if inFlight == nil {
			result := make(chan error, 1)
			inFlight = result

			// Publish can block beyond its timeout if the broker has stopped reading, so don't wait for it here.
			go func() {
				tctx, cancel := context.WithTimeout(ctx, publishTimeout)
				defer cancel()

				// No queue is bound to probeKey, so the broker confirms the message and drops it.
				result <- l.session.Publish(tctx, bus.ExchangeOrders, probeKey, false, nil)
			}()
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		// Report the result, and wait for the next tick before publishing again.
		case err := <-inFlight:
			d.reportProbe(ctx, l, err == nil)
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-ticks:
				inFlight = nil
			}
		case <-ticks:
			d.reportProbe(ctx, l, false)
		}
	}
}

// reportProbe records whether a broker confirmed a test message. It ignores a failure on a closed connection, which
// runLink reports with a better cause.
func (d *Dispatcher) reportProbe(ctx context.Context, l *link, confirmed bool) {
	reason, blocked := l.session.Blocked()
	switch {
	case confirmed:
		d.brokers.report(l.name, "", "")
	case ctx.Err() != nil || l.session.Err() != nil:
	case blocked:
		d.brokers.report(l.name, model.BrokerBlocked, reason)
	default:
		d.brokers.report(l.name, model.BrokerSilent, "")
	}
}

// onOneLine joins the lines of an error.
func onOneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
