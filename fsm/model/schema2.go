//go:build muster_schema2

package model

// futureFields has a field that released versions don't know: see TestUpgradeKeepsHostsAndAgents.
type futureFields struct {
	Future bool `json:"future,omitempty" since:"2"`
}
