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

// AcceptedMachine returns a host's machine with the properties that settings and roles may read, or false if the host
// has no machine. Do not modify it.
func AcceptedMachine(r state.Reader, hostID string) (*model.MachineRow, bool) {
	machine, ok := state.Get[model.MachineRow](r, hostID)
	quarantine := Quarantine(r, hostID)
	if !ok || quarantine == nil {
		return machine, ok
	}

	accepted := *machine
	accepted.Properties = quarantine.Properties
	return &accepted, true
}
