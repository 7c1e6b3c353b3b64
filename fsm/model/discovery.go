package model

import (
	"net/netip"
	"time"
)

// DiscoveryRow is the row that lets machines without a token ask to join an environment. The machines that wait are not
// in the state.
type DiscoveryRow struct {
	EnvID string `json:"envId"`
	OrgID string `json:"orgId"`
	Name  string `json:"name"` // ORGANIZATION/ENVIRONMENT when it was turned on; it outlasts renames

	// Machines log in with this token. It is derived from Name, so its private key is not secret.
	TokenID   string `json:"tokenId"`
	PublicKey []byte `json:"publicKey"`

	Closed     time.Time      `json:"closed,omitzero"` // when it was turned off; zero: it is on
	AutoAccept []netip.Prefix `json:"autoAccept,omitempty"`
	Rejected   []string       `json:"rejected,omitempty"` // codes of machines, the oldest first

	Observe bool `json:"observe,omitempty"` // every accepted machine becomes an observed host

	// OwnedBy is who last set AutoAccept. Machines are accepted automatically only while that actor may deploy.
	OwnedBy Actor `json:"ownedBy,omitzero"`
}

// On reports whether machines may ask.
func (d *DiscoveryRow) On() bool { return d.Closed.IsZero() }

// Table names the table of discoveries.
func (*DiscoveryRow) Table() string { return "discovery" }

// Key returns the environment's id.
func (d *DiscoveryRow) Key() string { return d.EnvID }

// Ranges returns the discoveries with the same token.
func (d *DiscoveryRow) Ranges() []string { return []string{DiscoveriesWithToken(d.TokenID)} }

// Parent returns the environment.
func (d *DiscoveryRow) Parent() (table, key string) { return "environment", d.EnvID }

// DiscoveriesWithToken returns the range of the discoveries with a token. At most one of them is on.
func DiscoveriesWithToken(tokenID string) string { return "token/" + tokenID }
