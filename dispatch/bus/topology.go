// Package bus connects the orchestrator and the agents to an AMQP 0-9-1 broker.
//
// It defines the exchanges and queues, the access policy that the embedded hub and RabbitMQ enforce, and a client that
// reconnects and waits for publisher confirms. See DESIGN.md.
package bus

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// The exchanges.
const (
	ExchangeOrders    = "muster.orders"    // direct; messages to agents by agent id
	ExchangeBroadcast = "muster.broadcast" // topic; not used yet
	ExchangeAgents    = "muster.agents"    // topic; messages from agents, see RoutingKey
	ExchangeEnroll    = "muster.enroll"    // direct; enrollments, with KeyEnroll
)

// The queues that the orchestrator consumes, and the routing key of enrollments.
const (
	QueueReplies     = "muster.replies"
	QueuePresence    = "muster.presence"
	QueueEnrollments = "muster.enrollments"
	KeyEnroll        = "enroll"
)

// KeyRepeats is the routing key for a list of wire.Repeat. An embedded hub sends such lists to QueuePresence, and the
// leader returns entries through ExchangeOrders. The key is not a valid agent id, so it cannot collide with one.
const KeyRepeats = "muster.repeats"

// Protocol is the first ALPN protocol in every TLS hello of an agent. It is never negotiated, and lets a load balancer
// tell agents from HTTPS clients on the same port.
const Protocol = "muster"

// OrganizationProtocol is the prefix of the last ALPN protocol in an agent's TLS hello, and is followed by the id of
// the agent's organization. It is never negotiated and proves nothing. It only selects the queue in which the
// connection waits for its handshake with an embedded hub.
const OrganizationProtocol = "muster-organization/"

// ServerName is the name in the certificate of every hub. Agents verify it whatever address they use, so hubs can move
// and stand behind a load balancer. Their TLS hello has the name that they dial instead, because proxies filter by it.
const ServerName = "bus.muster"

// HubProduct is the product in the properties of an embedded hub. Such a broker replaces the properties of each message
// from an enrolling machine: the user id is the machine's user, and the application id its address.
const HubProduct = "muster"

// UserOrchestrator is the orchestrator's user name. It cannot log in by the policy: the embedded hub
// identifies the orchestrator by the cluster port, and RabbitMQ has a password for it.
const UserOrchestrator = "orchestrator"

// Limits of the queues. Beyond them the oldest messages are dropped, which is harmless because their senders repeat
// them.
const (
	agentQueueLength   = 64
	agentQueueTTL      = 10 * time.Minute
	repliesQueueLength = 100_000
	presenceLength     = 50_000
	presenceTTL        = 2 * time.Minute
	enrollmentsLength  = 10_000
	enrollmentsTTL     = 10 * time.Minute
)

// Topic is the kind of a message from an agent, and the last word of its routing key. There are few, since
// RabbitMQ asks for permission for each routing key.
type Topic string

// The topics. Messages of TopicPresence go to QueuePresence, the others to QueueReplies.
const (
	TopicReply    Topic = "reply"
	TopicAlert    Topic = "alert"
	TopicFact     Topic = "fact"
	TopicPresence Topic = "presence"
)

func (t Topic) valid() bool {
	return t == TopicReply || t == TopicAlert || t == TopicFact || t == TopicPresence
}

const (
	agentPrefix  = "agent."
	enrollPrefix = "enroll."
)

// AgentUser returns the user name of an agent.
func AgentUser(id string) string { return agentPrefix + id }

// AgentQueue returns the name of the queue with the messages to an agent.
func AgentQueue(id string) string { return agentPrefix + id }

// RoutingKey returns the routing key for a message from an agent to ExchangeAgents.
func RoutingKey(id string, t Topic) string { return agentPrefix + id + "." + string(t) }

// EnrollUser returns the user name for a login with an enrollment token.
func EnrollUser(tokenID string) string { return enrollPrefix + tokenID }

// EnrollReplyQueue returns the name of the queue on which an agent waits for the response to its enrollment.
func EnrollReplyQueue(tokenID, agentID string) string {
	return enrollPrefix + tokenID + "." + agentID
}

// ParseRoutingKey parses a routing key of ExchangeAgents.
func ParseRoutingKey(key string) (id string, t Topic, ok bool) {
	rest, ok := strings.CutPrefix(key, agentPrefix)
	if !ok {
		return "", "", false
	}

	id, last, ok := strings.Cut(rest, ".")
	if !ok || !isValidID(id) || !Topic(last).valid() {
		return "", "", false
	}

	return id, Topic(last), true
}

// isValidID reports whether s is a valid id of an agent or a token: letters, digits, dashes and underscores.
// Dots and wildcards would have a meaning in routing keys.
func isValidID(s string) bool {
	if s == "" || len(s) > 64 {
		return false
	}

	for _, c := range []byte(s) {
		isLetter := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z')
		isDigit := '0' <= c && c <= '9'
		if !isLetter && !isDigit && c != '-' && c != '_' {
			return false
		}
	}

	return true
}

// Declare declares the exchanges, the orchestrator's queues and their bindings. The orchestrator calls it at
// the start of each session, since an embedded hub loses them when it restarts.
func Declare(ctx context.Context, s *Session) error {
	err := s.call(ctx, func(ch *amqp.Channel) error {
		// On RabbitMQ, the shared queues are bound to an alternate exchange, which only receives the messages that no other
		// binding matches. Divert can then take an agent out of them with a single binding.
		shared := ExchangeAgents
		args := map[string]amqp.Table{}
		if s.CanDivert() {
			shared = exchangeShared
			args[ExchangeAgents] = amqp.Table{"alternate-exchange": exchangeShared}
		}

		for _, e := range []struct{ name, kind string }{
			{ExchangeOrders, amqp.ExchangeDirect}, {ExchangeBroadcast, amqp.ExchangeTopic},
			{shared, amqp.ExchangeTopic}, {ExchangeAgents, amqp.ExchangeTopic}, {ExchangeEnroll, amqp.ExchangeDirect},
		} {
			// All exchanges are durable. On a hub, shared is ExchangeAgents, and declaring it twice is harmless.
			if err := ch.ExchangeDeclare(e.name, e.kind, true, false, false, false, args[e.name]); err != nil {
				return fmt.Errorf("exchange %s: %w", e.name, err)
			}
		}

		for _, q := range sharedQueues(shared) {
			if err := q.declare(ch); err != nil {
				return err
			}
		}

		return nil
	})
	if err != nil {
		return fmt.Errorf("declare the bus: %w", err)
	}

	return nil
}

// queueSpec describes a queue and its bindings to an exchange.
type queueSpec struct {
	name      string
	transient bool
	args      amqp.Table
	exchange  string
	keys      []string
	noWait    bool // a later request on the channel gets the error
}

func (q queueSpec) declare(ch *amqp.Channel) error {
	if _, err := ch.QueueDeclare(q.name, !q.transient, false, false, q.noWait, q.args); err != nil {
		return fmt.Errorf("queue %s: %w", q.name, err)
	}

	for _, key := range q.keys {
		if err := ch.QueueBind(q.name, key, q.exchange, q.noWait, nil); err != nil {
			return fmt.Errorf("bind %s to %s by %s: %w", q.name, q.exchange, key, err)
		}
	}

	return nil
}

// bounded returns the arguments of a queue that drops its oldest messages beyond a length or an age.
func bounded(length int, ttl time.Duration) amqp.Table {
	return amqp.Table{"x-max-length": int64(length), "x-overflow": "drop-head", "x-message-ttl": ttl.Milliseconds()}
}

func sharedQueues(fromAgents string) []queueSpec {
	return []queueSpec{
		{
			name:     QueueReplies,
			exchange: fromAgents,
			args:     amqp.Table{"x-queue-type": "quorum", "x-max-length": int64(repliesQueueLength)},
			keys:     []string{RoutingKey("*", TopicReply), RoutingKey("*", TopicAlert), RoutingKey("*", TopicFact)},
		},
		{
			name:      QueuePresence,
			transient: true,
			exchange:  fromAgents,
			args:      bounded(presenceLength, presenceTTL),
			keys:      []string{RoutingKey("*", TopicPresence)},
		},
		{
			name:     QueueEnrollments,
			exchange: ExchangeEnroll,
			args:     bounded(enrollmentsLength, enrollmentsTTL),
			keys:     []string{KeyEnroll},
		},
	}
}

// DeclareAgentQueue declares and binds the queue for the messages to an agent. Only the orchestrator may do so.
func DeclareAgentQueue(ctx context.Context, s *Session, id string) error {
	return DeclareAgentQueues(ctx, s, []string{id})
}

// DeclareAgentQueues declares and binds the queues through which the agents with these ids receive messages. It works
// in batches of 100, so that each batch fits into the session's timeout. After an error, some of the queues may have
// been declared.
func DeclareAgentQueues(ctx context.Context, s *Session, ids []string) error {
	for _, id := range ids {
		if !isValidID(id) {
			return fmt.Errorf("declare queue of agent: invalid id %.40q", id)
		}
	}

	for batch := range slices.Chunk(ids, 100) {
		err := s.call(ctx, func(ch *amqp.Channel) error {
			for i, id := range batch {
				// A restarted hub refuses agents until it has their queues, and is slow while they all retry. Save round trips by
				// waiting only for the last declaration of the batch.
				q := queueSpec{
					name:     AgentQueue(id),
					args:     bounded(agentQueueLength, agentQueueTTL),
					exchange: ExchangeOrders,
					keys:     []string{id},
					noWait:   s.IsHub() && i < len(batch)-1,
				}

				if err := q.declare(ch); err != nil {
					return err
				}
			}

			return nil
		})
		if err != nil {
			return fmt.Errorf("declare queues of agents: %w", err)
		}
	}

	return nil
}

// DeleteAgentQueue deletes the queue of an agent with its messages. A missing queue is not an error.
func DeleteAgentQueue(ctx context.Context, s *Session, id string) error {
	err := s.call(ctx, func(ch *amqp.Channel) error {
		_, err := ch.QueueDelete(AgentQueue(id), false, false, false)
		return err
	})
	if err != nil && !IsNotFound(err) {
		return fmt.Errorf("delete queue of agent %s: %w", id, err)
	}

	return nil
}

// DeclareEnrollReplyQueue declares the queue for the response to an enrollment and returns its name. The queue is
// deleted when the session ends.
func DeclareEnrollReplyQueue(ctx context.Context, s *Session, tokenID, agentID string) (string, error) {
	name := EnrollReplyQueue(tokenID, agentID)
	err := s.call(ctx, func(ch *amqp.Channel) error {
		_, err := ch.QueueDeclare(name, false, false, true, false, nil)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("declare queue %s: %w", name, err)
	}

	return name, nil
}
