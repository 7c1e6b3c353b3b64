package model

import (
	"bytes"
	"time"
)

// Agent is the row of a machine's agent, with the keys that it generated.
type Agent struct {
	ID         string    `json:"id"` // derived from its first public key: 32 hexadecimal digits
	OrgID      string    `json:"orgId"`
	EnvID      string    `json:"envId"`
	HostID     string    `json:"hostId"`
	PublicKey  []byte    `json:"publicKey"`  // Ed25519: replies, logins and SSH sessions
	SealingKey []byte    `json:"sealingKey"` // X25519, to encrypt for the agent
	TokenID    string    `json:"tokenId"`    // the token with which it enrolled
	Enrolled   time.Time `json:"enrolled"`

	// Ephemeral is how long the agent may be offline before its host is retired, such as "15m", or "" for no limit.
	Ephemeral string `json:"ephemeral,omitempty"`

	SealingSerial uint64        `json:"sealingSerial,omitempty"` // rises with each new SealingKey
	OrgKeys       OrgPublicKeys `json:"orgKeys"`                 // organization keys that the agent last reported trusting

	KeyRound uint64 `json:"keyRound,omitempty"` // OrgKey.AgentRound when PublicKey was recorded
	// CA is the fingerprint of the CA that the agent pins. It is recorded only after the CA has been rotated.
	CA string `json:"ca,omitempty"`
}

// BusCA is the public part of the certificate authority that agents pin.
type BusCA struct {
	Pin      string   `json:"pin"`                // SHA-256 of Cert in hexadecimal
	Cert     []byte   `json:"cert,omitempty"`     // DER
	Replaced []string `json:"replaced,omitempty"` // the pins that agents must give up for this one
}

// Table names the table of agents.
func (*Agent) Table() string { return "agent" }

// Key returns the agent's id.
func (a *Agent) Key() string { return a.ID }

// Ranges lists the agent among all agents, under its organization and its host, and among the ephemeral agents.
func (a *Agent) Ranges() []string {
	ranges := []string{AllAgents, AgentsOf(a.OrgID), AgentOfHost(a.HostID)}
	if a.Ephemeral != "" {
		ranges = append(ranges, EphemeralAgents, EphemeralAgentsOf(a.OrgID))
	}

	return ranges
}

// Parent returns the host that the agent stands for.
func (a *Agent) Parent() (table, key string) { return "host", a.HostID }

// AllAgents is the range of all agents.
const AllAgents = "all"

// EphemeralAgents is the range of the agents of all ephemeral hosts.
const EphemeralAgents = "ephemeral"

// EphemeralAgentsOf returns the range of the agents of an organization's ephemeral hosts.
func EphemeralAgentsOf(orgID string) string { return "ephemeral/" + orgID }

// AgentsOf returns the range of an organization's agents.
func AgentsOf(orgID string) string { return "org/" + orgID }

// AgentOfHost returns the unique range of a host's agent.
func AgentOfHost(hostID string) string { return "host/" + hostID }

// AgentSync is the row that tracks an agent's progress through its orders. It is separate from Agent because it changes
// with every order.
type AgentSync struct {
	AgentID      string `json:"agentId"`
	LastSequence uint64 `json:"lastSequence"` // sequence number of the newest order

	// Epoch is the epoch in which the agent enrolled or last reported its sync state.
	Epoch   uint64 `json:"epoch"`
	Journal string `json:"journal,omitempty"` // id of the agent's journal; "": not reported yet
}

// Table names the table of sync states.
func (*AgentSync) Table() string { return "agentsync" }

// Key returns the agent's id.
func (l *AgentSync) Key() string { return l.AgentID }

// Ranges returns none.
func (*AgentSync) Ranges() []string { return nil }

// Parent returns the agent.
func (l *AgentSync) Parent() (table, key string) { return "agent", l.AgentID }

// Presence is the row that records whether an agent is connected. Only changes are committed.
type Presence struct {
	AgentID string     `json:"agentId"`
	Up      bool       `json:"up"`
	Since   time.Time  `json:"since"`
	Version string     `json:"version,omitempty"`
	Schema  uint32     `json:"schema,omitempty"`  // the newest that the agent knows, or 0 if it has not said
	Copied  bool       `json:"copied,omitempty"`  // two machines run the agent, with the same keys
	Problem string     `json:"problem,omitempty"` // why the agent cannot work, in its own words
	Pause   AgentPause `json:"pause,omitzero"`

	ReportedOffline bool `json:"reportedOffline,omitempty"` // people have been notified that it is not connected
	Accepted        bool `json:"accepted,omitempty"`        // a person has accepted it, and it has not connected since

	Started   time.Time `json:"started,omitzero"`   // when the agent's process started, by the machine's clock
	Restarted time.Time `json:"restarted,omitzero"` // when Started last changed
}

// Table names the table of presence.
func (*Presence) Table() string { return "presence" }

// Key returns the agent's id.
func (p *Presence) Key() string { return p.AgentID }

// SilentAgents is the range of the disconnected agents that have not been reported as offline yet.
const SilentAgents = "silent"

// Ranges returns SilentAgents if the agent belongs there.
func (p *Presence) Ranges() []string {
	if p.Up || p.ReportedOffline {
		return nil
	}

	return []string{SilentAgents}
}

// Parent returns the agent.
func (p *Presence) Parent() (table, key string) { return "agent", p.AgentID }

// AlertMark is the row of the last recorded alert of a resource. Brokers repeat and reorder messages, and an older
// alert must not replace a newer one.
type AlertMark struct {
	AgentID  string    `json:"agentId"`
	Resource string    `json:"resource"` // digest of type and resource
	Sequence uint64    `json:"sequence"`
	At       time.Time `json:"at"` // by the machine's clock
}

// Table names the table of alert marks.
func (*AlertMark) Table() string { return "alertmark" }

// Key is made of the agent's id and the resource's digest.
func (m *AlertMark) Key() string { return m.AgentID + "/" + m.Resource }

// Ranges returns the marks of the agent.
func (m *AlertMark) Ranges() []string { return []string{AlertMarksOf(m.AgentID)} }

// Parent returns the agent.
func (m *AlertMark) Parent() (table, key string) { return "agent", m.AgentID }

// AlertMarksOf returns the range of an agent's alert marks.
func AlertMarksOf(agentID string) string { return "agent/" + agentID }

// EnrollToken is the row of a token that lets machines enroll in one environment. It contains only the public key of
// the token.
type EnrollToken struct {
	ID        string    `json:"id"`
	OrgID     string    `json:"orgId"`
	EnvID     string    `json:"envId"`
	PublicKey []byte    `json:"publicKey"` // Ed25519
	Uses      int       `json:"uses"`      // how many agents may enroll with it; 0: any number
	Used      int       `json:"used"`
	Expires   time.Time `json:"expires,omitzero"` // zero: never
	Created   time.Time `json:"created"`
	Creator   string    `json:"creator"`
	Labels    Labels    `json:"labels,omitempty"` // labels for the hosts that enroll with it
	AppIDs    []string  `json:"appIds,omitempty"` // installed on its hosts, in this order

	// OwnedBy is who received the token's secret. The token works only while that actor may deploy.
	OwnedBy Actor `json:"ownedBy,omitzero"`

	TakeOver bool `json:"takeOver,omitempty"` // machines may become hosts that have secrets or other labels, by their name

	Observe bool `json:"observe,omitempty"` // its hosts are observed

	Ephemeral string `json:"ephemeral,omitempty"` // becomes Agent.Ephemeral

	// HostID restricts the token to one host's machine. If it is empty, any host in the environment can use the token.
	HostID    string `json:"hostId,omitempty"`
	MachineID string `json:"instanceId,omitempty"` // ID of that host's machine; "" if it has none yet
}

// Table names the table of enrollment tokens.
func (*EnrollToken) Table() string { return "enrolltoken" }

// Key returns the token's id.
func (t *EnrollToken) Key() string { return t.ID }

// Ranges returns the tokens of the environment.
func (t *EnrollToken) Ranges() []string { return []string{EnrollTokensOf(t.EnvID)} }

// Parent returns the environment.
func (t *EnrollToken) Parent() (table, key string) { return "environment", t.EnvID }

// EnrollTokensOf returns the range of an environment's enrollment tokens.
func EnrollTokensOf(envID string) string { return ObjectsOf(envID) }

// OrgKey is the row with the keys that an organization uses to communicate with its agents. All keys except Public are
// secret and must never be shown, logged or exported.
type OrgKey struct {
	OrgID  string        `json:"orgId"`
	Public OrgPublicKeys `json:"public"`
	// Seed never changes. Salts, machine tokens and Secrets are derived from it.
	Seed []byte `json:"seed"`
	// Secrets are the secrets for the signing keys, one per cluster key. The first is the current one.
	Secrets     [][]byte `json:"secrets"`
	SealingKeys [][]byte `json:"sealingKeys"` // X25519, newest first

	AgentRound uint64 `json:"agentRound,omitempty"` // how often all agents were asked to replace their own keys
}

// OrgPublicKeys are the public keys of one generation.
type OrgPublicKeys struct {
	Generation uint64 `json:"generation,omitempty"`
	Signing    []byte `json:"signing"`
	Sealing    []byte `json:"sealing,omitempty"`
}

// Equal reports whether all keys and the generation are the same.
func (k OrgPublicKeys) Equal(o OrgPublicKeys) bool {
	return k.Generation == o.Generation && bytes.Equal(k.Signing, o.Signing) && bytes.Equal(k.Sealing, o.Sealing)
}

// OrgKeysInRotation is the range of the rows that have earlier sealing keys.
const OrgKeysInRotation = "rotating"

// Table names the table of signing keys.
func (*OrgKey) Table() string { return "orgkey" }

// Key returns the organization's id.
func (k *OrgKey) Key() string { return k.OrgID }

// Ranges returns OrgKeysInRotation or none.
func (k *OrgKey) Ranges() []string {
	if len(k.SealingKeys) > 1 {
		return []string{OrgKeysInRotation}
	}

	return nil
}

// Parent returns the organization.
func (k *OrgKey) Parent() (table, key string) { return "organization", k.OrgID }

// Order is the row of the message that tells an agent to run one change. It is written before the order is published,
// and contains what a later leader needs to publish it again.
type Order struct {
	ID       string    `json:"id"`
	AgentID  string    `json:"agentId"`
	HostID   string    `json:"hostId"`
	OrgID    string    `json:"orgId"`
	ChangeID string    `json:"changeId"`
	Epoch    uint64    `json:"epoch"`
	Term     uint64    `json:"term"`
	Sequence uint64    `json:"sequence"`
	Issued   time.Time `json:"issued"`
	Expires  time.Time `json:"expires"`
	Answered bool      `json:"answered,omitempty"` // the agent has replied at least once
	Cancel   bool      `json:"cancel,omitempty"`
	Done     bool      `json:"done,omitempty"`

	Concurrency int `json:"concurrency,omitempty"` // see dispatch/wire.Order

	OrderProgress
}

// OrderProgress is what an agent has reported about a running order. See dispatch/wire.Result.
type OrderProgress struct {
	Reached    int  `json:"reached,omitempty"`
	Undoing    bool `json:"undoing,omitempty"`
	FailedStep *int `json:"failedStep,omitempty"`
}

// Table names the table of orders.
func (*Order) Table() string { return "order" }

// Key returns the order's id.
func (o *Order) Key() string { return o.ID }

// Ranges lists the order under its host. Until it is done, it is also listed among the open orders of the cluster, of
// the organization and of the host.
func (o *Order) Ranges() []string {
	if o.Done {
		return []string{OrdersOf(o.HostID)}
	}

	return []string{OrdersOf(o.HostID), OpenOrders, OpenOrdersIn(o.OrgID), OpenOrderOf(o.HostID)}
}

// Parent returns the host.
func (o *Order) Parent() (table, key string) { return "host", o.HostID }

// OpenOrders is the range of all open orders.
const OpenOrders = "open"

// OpenOrdersIn returns the range of an organization's open orders.
func OpenOrdersIn(orgID string) string { return "openorg/" + orgID }

// OrdersOf returns the range of a host's orders.
func OrdersOf(hostID string) string { return "host/" + hostID }

// OpenOrderOf returns the range of the open order of a host. After a restore there may be several.
func OpenOrderOf(hostID string) string { return "openhost/" + hostID }
