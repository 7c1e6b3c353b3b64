package dispatch

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/state"
)

// brokerHealth holds what this leader knows of each broker.
type brokerHealth struct {
	mu    sync.Mutex
	known map[string]brokerFault // by hub name; a hub that was not tried yet is missing
}

// brokerFault is the present fault of a broker; the zero value is none.
type brokerFault struct {
	fault  model.BrokerFault
	detail string
	since  time.Time // when the broker stopped working
	began  time.Time // when this fault began, which may have followed another
}

// report records the result of an attempt to use a broker. Only a confirmed message, with fault "", ends a problem: a
// blocked broker accepts new connections.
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

// condition returns the row for the present state of the hubs. A problem counts once it has lasted for grace, so that a
// restart of a node is none. What is not known yet stays as the previous leader found it.
func (b *brokerHealth) condition(hubs []Hub, old model.BusRow, grace time.Duration) model.BusRow {
	b.mu.Lock()
	defer b.mu.Unlock()

	var now model.BusRow
	for _, h := range hubs {
		before := slices.IndexFunc(old.Problems, func(p model.BrokerProblem) bool { return p.Name == h.Name })
		f, known := b.known[h.Name]
		switch {
		case before >= 0 &&
			(!known || f.fault == old.Problems[before].Fault || (f.fault != "" && time.Since(f.began) < grace)):
			now.Problems = append(now.Problems, old.Problems[before])
		case f.fault != "" && (before >= 0 || time.Since(f.since) >= grace):
			p := model.BrokerProblem{
				Name:   h.Name,
				Broker: h.Title,
				Remedy: h.Remedy,
				Fault:  f.fault,
				Detail: f.detail,
				Since:  f.since.UTC(),
			}

			if before >= 0 {
				p.Since = old.Problems[before].Since
			}

			now.Problems = append(now.Problems, p)
		}
	}

	slices.SortFunc(now.Problems, func(p, q model.BrokerProblem) int { return strings.Compare(p.Name, q.Name) })
	now.Down = len(hubs) > 0 && len(now.Problems) == len(hubs)
	return now
}

// runBrokerHealth commits and logs when a broker stops working, and when it works again.
func (d *Dispatcher) runBrokerHealth(ctx context.Context) error {
	ticker := time.NewTicker(d.cfg.ProbeInterval / 4)
	defer ticker.Stop()
	for {
		d.recordBrokers(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

func (d *Dispatcher) recordBrokers(ctx context.Context) {
	old := agents.Bus(d.cfg.Store.Local())
	now := d.brokers.condition(d.cfg.Hubs(), old, d.cfg.ProbeInterval)
	if reflect.DeepEqual(now, old) {
		return
	}

	if err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error { return state.Put(tx, &now) }); err != nil {
		d.log.Debug("the state of the brokers is not recorded yet", "error", err)
		return
	}

	d.logBrokers(old, now)
}

// logBrokers logs each broker whose fault is new, and each that has none any more.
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

// probe publishes a message at once and then at each interval, since RabbitMQ reports that it is blocked only to those
// who publish. It returns when ctx ends.
func (d *Dispatcher) probe(ctx context.Context, l *link) error {
	ticker := time.NewTicker(d.cfg.ProbeInterval)
	defer ticker.Stop()
	var done chan error // result of the message that was published last; nil once it is known
	for {
		if done == nil {
			result := make(chan error, 1)
			done = result
			go func() { // it may ignore its time limit while the connection takes no bytes
				tctx, cancel := context.WithTimeout(ctx, publishTimeout)
				defer cancel()
				result <- l.session.Publish(tctx, bus.ExchangeOrders, probeKey, false, nil)
			}()
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-done:
			d.reportProbe(ctx, l, err == nil)
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-ticker.C:
				done = nil
			}
		case <-ticker.C:
			d.reportProbe(ctx, l, false)
		}
	}
}

// reportProbe records whether a broker confirmed a message. The end of a connection is reported elsewhere, with its
// cause.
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
