package model

import "time"

// BrokerFault classifies why a message broker does not work.
type BrokerFault string

// The faults of a broker.
const (
	BrokerUnreachable BrokerFault = "unreachable"
	// BrokerBlocked means that the broker accepts no messages, for example because its memory or disk is nearly full.
	BrokerBlocked BrokerFault = "blocked"
	BrokerSilent  BrokerFault = "silent" // it is connected and does not answer
)

// BrokerProblem is a broker that does not work.
type BrokerProblem struct {
	Name   string      `json:"name"`             // unique name of the connection
	Broker string      `json:"broker"`           // as people call it, such as "the hub of node n2"
	Remedy string      `json:"remedy,omitempty"` // what to do if it is unreachable or silent
	Fault  BrokerFault `json:"fault"`
	Detail string      `json:"detail,omitempty"` // the error of the connection, or the broker's reason
	Since  time.Time   `json:"since"`
}

// BusRow is the only row of its table. It holds what the leader found out about the brokers, which only the leader is
// connected to.
type BusRow struct {
	Problems []BrokerProblem `json:"problems,omitempty"` // by name
	Down     bool            `json:"down,omitempty"`     // no broker works
}

// BusKey is the key of the BusRow.
const BusKey = "bus"

// Table names the table.
func (*BusRow) Table() string { return "bus" }

// Key returns BusKey.
func (*BusRow) Key() string { return BusKey }

// Ranges returns none.
func (*BusRow) Ranges() []string { return nil }

// Parent returns none.
func (*BusRow) Parent() (table, key string) { return "", "" }
