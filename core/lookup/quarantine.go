package lookup

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Quarantine returns the quarantine of a host, or nil if the host uses what its machine reports.
func Quarantine(r state.Reader, hostID string) *model.Quarantine {
	if row, ok := state.Get[model.FactsRow](r, hostID); ok {
		return row.Quarantine
	}

	return nil
}

// AcceptedInstance returns a host's instance with the properties that settings and roles may read, or false if the host
// has no machine. Do not modify it.
func AcceptedInstance(r state.Reader, hostID string) (*model.InstanceRow, bool) {
	instance, ok := state.Get[model.InstanceRow](r, hostID)
	quarantine := Quarantine(r, hostID)
	if !ok || quarantine == nil {
		return instance, ok
	}

	accepted := *instance
	accepted.Properties = quarantine.Properties
	return &accepted, true
}
