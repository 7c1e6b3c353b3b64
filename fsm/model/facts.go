package model

import "time"

// FactsRow holds the facts that are used to expand a host's applications. They are updated to the agent's latest facts
// only once the resulting change has been planned. If a host has no such row, the latest facts are used.
type FactsRow struct {
	OrgID   string               `json:"orgId"`
	HostID  string               `json:"hostId"`
	Digest  string               `json:"digest,omitempty"`  // digest of the facts; "" if there are none
	Held    map[string]HeldFacts `json:"held,omitempty"`    // keyed by application context ID
	Pending bool                 `json:"pending,omitempty"` // the reported facts are to be planned
	Planned time.Time            `json:"planned,omitzero"`  // when that was last done
}

// HeldFacts are earlier facts and properties that an application keeps, because the new ones would release a resource
// or cannot be expanded.
type HeldFacts struct {
	Digest string `json:"digest"`
	Why    string `json:"why"`
	// Values holds the JSON values of settings that read machine properties, by key and property. An empty string means
	// that the setting had no value.
	Values map[string]string `json:"values,omitempty"`
}

// PendingFacts is the range of the rows whose facts are to be planned.
const PendingFacts = "pending"

// Table names the table of facts.
func (*FactsRow) Table() string { return "facts" }

// Key returns the host's id.
func (f *FactsRow) Key() string { return f.HostID }

// Ranges returns PendingFacts, or none.
func (f *FactsRow) Ranges() []string {
	if f.Pending {
		return []string{PendingFacts}
	}

	return nil
}

// Parent returns the host.
func (f *FactsRow) Parent() (table, key string) { return "host", f.HostID }
