package bus

import (
	"context"
	"crypto/rand"
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"
)

// exchangeShared is the alternate exchange of ExchangeAgents on RabbitMQ: it gets the messages that are not diverted.
const exchangeShared = "muster.agents.shared"

// Limits of the queue of a diverted routing key.
const (
	divertedLength   = 1000
	divertedBytes    = 8 << 20
	divertedPrefetch = 16
)

// CanDivert reports whether the broker is RabbitMQ, which needs Divert because it does not slow down single senders.
func (s *Session) CanDivert() bool { return s.conn.Properties["product"] == "RabbitMQ" }

// Divert keeps the messages of one routing key of ExchangeAgents out of the shared queues until ctx or the session
// ends. It delivers them from a short queue of their own, which drops the oldest. It requires CanDivert.
func Divert(ctx context.Context, s *Session, key string) (<-chan Delivery, error) {
	name := "muster.diverted." + rand.Text()
	err := s.call(ctx, func(ch *amqp.Channel) error {
		args := bounded(divertedLength, presenceTTL)

		args["x-max-length-bytes"] = int64(divertedBytes)
		args["x-expires"] = presenceTTL.Milliseconds() // deletes the queue if Consume fails
		if _, err := ch.QueueDeclare(name, false, true, true, false, args); err != nil {
			return err
		}

		return ch.QueueBind(name, key, ExchangeAgents, false, nil)
	})
	if err != nil {
		return nil, fmt.Errorf("divert %s: %w", key, err)
	}

	return s.Consume(ctx, name, divertedPrefetch)
}
