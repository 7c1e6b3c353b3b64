package lookup

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// DeletedHostTimeline returns the provisioning timeline of the most recently deleted host with a name in an
// environment, or nil if there is none.
func DeletedHostTimeline(r state.Reader, envID, name string) (last *model.MachineTimeline) {
	for _, t := range state.List[model.MachineTimeline](r, model.EndedTimelinesOf(envID, name)) {
		if _, exists := state.Get[model.HostRow](r, t.HostID); !exists && (last == nil || t.Ended.After(last.Ended)) {
			last = t
		}
	}

	return last
}
