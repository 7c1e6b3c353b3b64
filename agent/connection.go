package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// prefetch is how many unacknowledged messages the bus may deliver.
	prefetch = 32
	// redeliveryDelay is how long a message that could not be stored is held before it is returned to the
	// queue.
	redeliveryDelay = 5 * time.Second
)

// errConsumerClosed ends a connection whose consumer was canceled by the broker.
var errConsumerClosed = errors.New("the bus stopped delivering orders")

// Connect keeps the agent connected to the cluster's message bus at one of urls, or else at an address that the cluster
// has sent, and reconnects after failures. When ctx ends, it sends a last heartbeat and returns nil. dir is the state
// directory, which holds the CA of the bus. An error means that the configuration is invalid or that retrying is
// pointless, as when Options.Refused returns one.
func (a *Agent) Connect(ctx context.Context, dir string, urls []string) error {
	tlsConfig, err := memberTLS(dir, a.identity, time.Now)
	if err != nil {
		return err
	}

	user := bus.AgentUser(a.identity.Agent)
	conn, err := bus.New(bus.Config{
		URLs:      urls,
		Fallbacks: a.learnedURLs,
		Proxy:     a.proxy,
		TLS:       tlsConfig,
		Log:       a.log,
		Name:      "muster-agent " + a.identity.Agent,
		Refused:   a.handleRefusal,
		Untrusted: a.untrusted,
		Failed:    a.link.setFailure,
		NetDial:   a.netDial,
		// The password is a signed statement with a rising counter, so a recorded login cannot be replayed.
		Login: func(context.Context) (string, string, error) {
			n, err := a.NextLogin()
			if err != nil {
				return "", "", err
			}

			statement, err := a.keys.current().SignLogin(user, n, time.Now())
			return user, statement, err
		},
	})
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}

	// The link starts conn.Run again whenever the agent forces a new connection to test a risky change.
	err = a.link.run(ctx, func(ctx context.Context) error {
		return conn.Run(ctx, func(ctx context.Context, s *bus.Session) error {
			a.refusals.Store(0)
			a.streams.setHubs(conn.Addresses()) // SSH and libvirt streams dial the same addresses
			return a.serveConnection(ctx, s)
		})
	})

	if ctx.Err() != nil {
		return nil //nolint:nilerr // an orderly stop is not an error
	}

	return err
}

// Serve calls Run and Connect until ctx ends or either of them fails. On shutdown, the agent first finishes its current
// step. The connection is closed only afterward, so that the step's result can still be sent.
func (a *Agent) Serve(ctx context.Context, dir string, urls []string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	busCtx, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	defer disconnect()

	var wg sync.WaitGroup
	var connectErr error
	wg.Go(func() {
		connectErr = a.Connect(busCtx, dir, urls)
		cancel()
	})

	err := a.Run(ctx)
	disconnect()
	wg.Wait()
	if err != nil && !errors.Is(err, ErrUpgrade) {
		a.log.Error("the agent failed", "error", err)
	}

	return cmp.Or(err, connectErr)
}

// serveConnection receives messages from the agent's queue and sends its reports over one connection. It returns when
// ctx ends, publishing fails, or the broker cancels the consumer.
func (a *Agent) serveConnection(ctx context.Context, s *bus.Session) error {
	a.link.setFailure(nil)

	// The consumer must use this derived context. The parent ends a moment earlier, so with the parent an orderly stop
	// could be mistaken for a lost consumer.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	deliveries, err := s.Consume(ctx, bus.AgentQueue(a.identity.Agent), prefetch)
	if err != nil {
		return fmt.Errorf("listen for orders: %w", err)
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		for d := range deliveries {
			a.handleDelivery(ctx, d)
		}

		cancel(errConsumerClosed) // no effect if ctx ended first
	}()

	err = a.Report(ctx, &busPublisher{session: s, agent: a.identity.Agent})
	if errors.Is(context.Cause(ctx), errRedial) {
		// The agent is replacing this connection, which a network change may have killed, so don't wait long for it.
		_ = s.CloseWithin(redialClose)
	}

	_ = s.Close() // ends the deliveries
	<-done
	return err
}

// handleDelivery handles a message and acknowledges it, or returns it to the queue after a delay if it could not be
// stored. If the acknowledgment fails, the bus delivers the message again and the agent recognizes the duplicate.
func (a *Agent) handleDelivery(ctx context.Context, d bus.Delivery) {
	if err := a.Deliver(d.Body); err != nil {
		sleep.For(ctx, redeliveryDelay)
		if err := d.Nack(true); err != nil {
			a.log.Debug("could not return a message to the queue", "error", err)
		}

		return
	}

	if err := d.Ack(); err != nil {
		a.log.Debug("could not acknowledge a message", "error", err)
	}
}

// busPublisher implements publisher over AMQP.
type busPublisher struct {
	session *bus.Session
	agent   string
}

// Publish implements publisher.
func (l *busPublisher) Publish(ctx context.Context, kind wire.Kind, envelope []byte) error {
	topic := bus.TopicReply
	switch kind {
	case wire.KindAlert:
		topic = bus.TopicAlert
	case wire.KindDocument:
		topic = bus.TopicFact
	case wire.KindPresence:
		topic = bus.TopicPresence
	}

	return l.session.Publish(ctx, bus.ExchangeAgents, bus.RoutingKey(l.agent, topic), false, envelope)
}
