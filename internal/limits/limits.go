// Package limits keeps one agent, token, organization or network address from using up resources that all of them
// share. Every limit is a field of Limits, so that the limits can be compared and documented together. Turns, Rates and
// Shares enforce them. The package calls whoever is being limited a party.
package limits

// Limits holds the limits of one node. docs/reference/cluster.md lists them for operators.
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
	// RequestsWaiting limits how many of an organization's requests may queue for each of the limits above.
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
	Deliveries        int // concurrent deliveries
	DeliveriesAtOnce  int // concurrent deliveries per organization
	DeliveriesWaiting int // queued deliveries per organization
	WebhookRuns       int // concurrent runs that a caller waits for, per organization

	// The embedded broker.
	Connections         int // logged-in connections; shared among organizations
	ConnectionsPerAgent int // logged-in connections per agent
	ConnectionsPerToken int // connections of machines that enroll with one token
	// SilentConnections limits connections that have not logged in yet. It is shared among addresses, and an address that
	// exceeds its share loses its oldest connection. The same number may queue for login.
	SilentConnections   int
	LoginsPerSecond     float64 // logins started; organizations take turns, as do the addresses within each
	LoginsPerUser       float64 // logins per second by one user from one address
	Channels            int     // channels per connection
	QueuesPerConnection int     // queues that an enrolling machine may declare
	ConsumersPerQueue   int     // consumers of an agent's queue
	UnackedMessages     int     // unacknowledged messages per channel of an agent
	MessageBytes        int     // size of one message
	QueueBytes          int     // total size of the messages to one agent, including unacknowledged ones
	BrokerBytes         int     // total size of the messages from agents, and separately to agents; shared

	// What one agent or token may send. The broker stops reading from a sender that exceeds these rates, and the leader
	// drops the excess.
	MessagesPerSecond   float64
	BytesPerSecond      int
	HeartbeatsPerSecond float64

	// Streams to agents that callers on this node have open or are opening.
	Streams         int // shared among organizations
	StreamsPerAgent int // a hypervisor needs one for each console that is recorded

	// The leader.
	FetchedMessages  int // agent messages waiting to be recorded; shared among organizations and their agents
	Queries          int // unanswered queries to agents for files and states; shared among organizations
	ComplianceErrors int // compliance errors per host
	ComplianceBytes  int // total size of the states in a host's compliance errors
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
		ComplianceErrors:    1_000,
		ComplianceBytes:     1 << 20,
	}
}
