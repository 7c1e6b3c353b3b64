// Package limits bounds what an agent, a token, an organization or an address may use of what all of them share. All
// bounds are fields of Limits, so that they can be compared and documented together; Turns, Rates and Shares enforce
// them.
package limits

// Limits are the bounds of one node. docs/reference/cluster.md lists them for operators.
type Limits struct {
	// The REST API. What is more than may run at once waits, or is answered with 429.
	Renderings          int     // requests at once that render templates or read many objects; one of each organization
	Transfers           int     // large or compressed bodies, and responses above 1 MiB, at once; of an organization
	RequestBytes        int     // of unpacked bodies and of responses in memory; an organization may use as many as are left
	PlatformBytes       int     // received from platforms and in memory; an organization may use as many as are left
	PlatformCalls       int     // questions to platforms at once
	PlatformCallsAtOnce int     // of an organization
	Requests            int     // at once that do not wait for changes; of a user or key
	Watches             int     // event streams, and other requests that wait for changes; of a user or key
	RequestsWaiting     int     // of an organization, for each of the above
	APIConnections      int     // open; of an address that is no trusted proxy
	AccountWrites       float64 // per second outside of organizations, of an account at one route; a hundred times as many at once
	ErrorsPerSecond     float64 // responses with errors that are sent at once, twice as many in a burst; to a user, a key or an address
	Passwords           int     // hashed at once, one of each address; as many again for accounts at addresses where they logged in before
	PasswordsWaiting    int     // of an address

	// Webhooks and notification channels.
	Deliveries        int // sent at once
	DeliveriesAtOnce  int // sent at once; of an organization
	DeliveriesWaiting int // of an organization, to be sent
	WebhookRuns       int // that callers wait for at once; of an organization

	// The embedded broker.
	Connections         int     // logged in; an organization may use as many as are left
	ConnectionsPerAgent int     // logged in
	ConnectionsPerToken int     // of machines that enroll with one token
	SilentConnections   int     // not logged in yet; an address may use as many as are left, then its oldest ends. As many may wait to log in
	LoginsPerSecond     float64 // begun; organizations take turns, and in each of them addresses do
	LoginsPerUser       float64 // per second, of one user from one address
	Channels            int     // of a connection
	QueuesPerConnection int     // declared by an enrolling machine
	ConsumersPerQueue   int     // of an agent
	UnackedMessages     int     // of a channel of an agent
	MessageBytes        int     // of one message
	QueueBytes          int     // of all messages to one agent, unacknowledged ones included
	BrokerBytes         int     // of all messages from agents, and again of all messages to agents; each may use as much as is left

	// What one agent or token may send. The broker stops reading from those that send more, and the leader drops the
	// excess.
	MessagesPerSecond   float64
	BytesPerSecond      int
	HeartbeatsPerSecond float64

	// Streams to agents that callers on this node have open or are opening.
	Streams         int // an organization may use as many as are left
	StreamsPerAgent int // a hypervisor needs one for each console that is recorded

	// The leader.
	FetchedMessages  int // of agents, to be recorded; an organization, and in it an agent, may use as many as are left
	Queries          int // to agents for files and states, without a response yet; an organization may use as many as are left
	ComplianceErrors int // of a host
	ComplianceBytes  int // of the states in all compliance errors of a host
}

// Default returns the bounds of an ordinary node.
func Default() Limits {
	return Limits{
		Renderings:          2,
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
		ComplianceErrors:    1_000,
		ComplianceBytes:     1 << 20,
	}
}
