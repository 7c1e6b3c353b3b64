// Package limits keeps one agent, token, organization or network address from using up resources that all of them
// share. Every limit is a field of Limits, so that the limits can be compared and documented together. Slots, Rates and
// Shares enforce them. The package calls whoever is being limited a party.
package limits

// Limits holds the limits of one node. docs/reference/limits.md is generated from the comments of its fields.
//
// A limit marked "shared" is divided as Shares describes: each party may use only as much as remains free.
type Limits struct {
	// The REST API. Requests beyond a concurrency limit wait, or receive status 429.

	// Renderings limits concurrent requests that render templates or read many objects. Each organization gets one at a
	// time.
	Renderings int
	// Writes limits an organization's changes that are being computed or committed. The node allows twice as many in
	// total.
	Writes int
	// Transfers limits an organization's concurrent large or compressed bodies, and responses above 1 MiB.
	Transfers int
	// RequestBytes limits the memory for unpacked bodies and responses. It is shared among organizations.
	RequestBytes int
	// PlatformBytes limits the memory for data received from platforms. It is shared among organizations.
	PlatformBytes int
	// PlatformCalls limits concurrent calls to platforms.
	PlatformCalls int
	// PlatformCallsAtOnce limits an organization's concurrent calls to platforms.
	PlatformCallsAtOnce int
	// Requests limits a user's or key's concurrent requests that do not wait for changes.
	Requests int
	// Watches limits a user's or key's event streams and other requests that wait for changes.
	Watches int
	// RequestsWaiting limits how many of an organization's requests may queue for each concurrency limit.
	RequestsWaiting int
	// APIConnections limits the open connections from an address that is not a trusted proxy.
	APIConnections int
	// AccountWrites limits an account's changes per second on each route outside organizations. The burst is 100 times as
	// large.
	AccountWrites float64
	// ErrorsPerSecond limits the error responses sent without delay to a user, key or address. The burst is twice as
	// large.
	ErrorsPerSecond float64
	// Passwords limits concurrent password hashing, with one hash at a time for each address. Accounts that have logged in
	// from their address before have a separate pool of the same size.
	Passwords int
	// PasswordsWaiting limits how many passwords from one address may queue for hashing.
	PasswordsWaiting int

	// Webhooks and notification channels.

	// Deliveries limits concurrent deliveries to webhooks and notification channels.
	Deliveries int
	// DeliveriesAtOnce limits an organization's concurrent deliveries.
	DeliveriesAtOnce int
	// DeliveriesWaiting limits an organization's queued deliveries.
	DeliveriesWaiting int
	// WebhookRuns limits an organization's concurrent webhook runs that a caller waits for.
	WebhookRuns int

	// The embedded broker.

	// Connections limits the connections of agents that have logged in. It is shared among organizations.
	Connections int
	// ConnectionsPerAgent limits one agent's connections.
	ConnectionsPerAgent int
	// ConnectionsPerToken limits the connections of machines that enroll with one token.
	ConnectionsPerToken int
	// SilentConnections limits connections that have not logged in yet. It is shared among addresses, and an address that
	// exceeds its share loses its oldest connection. The same number may queue for login.
	SilentConnections int
	// LoginsPerSecond limits how many agent logins start per second. Organizations take turns, as do the addresses
	// within each.
	LoginsPerSecond float64
	// LoginsPerUser limits the logins per second of one agent or token from one address.
	LoginsPerUser float64
	// Channels limits the AMQP channels of a connection.
	Channels int
	// QueuesPerConnection limits the queues that an enrolling machine may declare.
	QueuesPerConnection int
	// ConsumersPerQueue limits the consumers of an agent's queue.
	ConsumersPerQueue int
	// UnackedMessages limits the unacknowledged messages on an agent's channel.
	UnackedMessages int
	// MessageBytes limits the size of one message.
	MessageBytes int
	// QueueBytes limits the total size of the messages to one agent, including unacknowledged ones.
	QueueBytes int
	// BrokerBytes limits the total size of the messages from agents, and separately to agents. It is shared among
	// organizations and their agents.
	BrokerBytes int

	// What one agent or token may send. The broker stops reading from a sender that exceeds these rates, and the leader
	// drops the excess.

	// MessagesPerSecond limits one agent's messages per second.
	MessagesPerSecond float64
	// BytesPerSecond limits one agent's data per second.
	BytesPerSecond int
	// HeartbeatsPerSecond limits one agent's heartbeats per second.
	HeartbeatsPerSecond float64

	// Streams to agents that callers on this node have open or are opening.

	// Streams limits the streams to agents, for sessions and hypervisors. It is shared among organizations.
	Streams int
	// StreamsPerAgent limits the streams to one agent. A hypervisor needs one for each console that is recorded.
	StreamsPerAgent int

	// The leader.

	// FetchedMessages limits the agent messages that wait for the leader to record them. It is shared among
	// organizations and their agents.
	FetchedMessages int
	// Queries limits the unanswered queries to agents for files and states. It is shared among organizations.
	Queries int
	// DriftedResources limits the drifted resources that are listed for one host.
	DriftedResources int
	// DriftBytes limits the total size of the states in a host's drift reports.
	DriftBytes int
}

// Default returns the limits that suit an ordinary node. The fields of Limits document each limit's unit and scope.
func Default() Limits {
	return Limits{
		Renderings:          2,
		Writes:              16,
		Transfers:           8,
		Requests:            500,
		Watches:             20_000,
		RequestsWaiting:     100,
		APIConnections:      4_000,
		Passwords:           2,
		PasswordsWaiting:    200,
		RequestBytes:        160 << 20,
		AccountWrites:       1,
		ErrorsPerSecond:     200,
		PlatformBytes:       64 << 20,
		PlatformCalls:       64,
		PlatformCallsAtOnce: 8,
		Deliveries:          64,
		DeliveriesAtOnce:    8,
		DeliveriesWaiting:   5_000,
		WebhookRuns:         8,
		Connections:         50_000,
		ConnectionsPerAgent: 8,
		ConnectionsPerToken: 512,
		SilentConnections:   4_000,
		LoginsPerSecond:     200,
		LoginsPerUser:       20,
		Channels:            32,
		QueuesPerConnection: 4,
		ConsumersPerQueue:   64,
		UnackedMessages:     4096,
		MessageBytes:        20 << 20,
		QueueBytes:          64 << 20,
		BrokerBytes:         256 << 20,
		MessagesPerSecond:   100,
		BytesPerSecond:      4 << 20,
		HeartbeatsPerSecond: 1,
		Streams:             1024,
		StreamsPerAgent:     256,
		FetchedMessages:     20_000,
		Queries:             256,
		DriftedResources:    1_000,
		DriftBytes:          1 << 20,
	}
}
