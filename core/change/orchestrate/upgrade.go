package orchestrate

import (
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// FindAgentBinary returns the version and digest of this node's agent binary for a CPU architecture. It returns a
// Conflict error if there is none.
type FindAgentBinary func(architecture string) (version, digest string, err error)

// UpgradeAgent queues a change that replaces a host's agent with the binary that find returns. The change contains only
// the binary's digest. trial is how long the new agent has to connect to the bus. It can fail with a NotFound error, or
// a Conflict error if the host has no agent, or there is no binary for its architecture.
func UpgradeAgent(
	tx *state.Tx, orgID, hostID string, trial time.Duration, find FindAgentBinary,
) (*model.Change, error) {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	if err := instances.CheckHasAgent(tx, h); err != nil {
		return nil, err
	}

	// CheckHasAgent has found the machine. If it has no architecture, find receives "".
	machine, _ := state.Get[model.MachineRow](tx, hostID)
	architecture, _ := machine.Property("architecture")
	version, digest, err := find(architecture)
	if err != nil {
		return nil, err
	}

	description := "Upgrade the agent to version " + version
	return delivery.QueueChange(tx, hostID, plan.Draft{
		Kind:        model.ChangeAction,
		Description: description,
		Tasks: []model.Task{{
			Description: description,
			Type:        plan.TypeAgent,
			Resource:    "muster-agent",
			Verb:        "upgrade",
			// The agent decodes these arguments as a wire.Upgrade.
			Args: model.ToJSON(map[string]any{
				"version":      version,
				"architecture": architecture,
				"digest":       digest,
				"trial":        trial,
			}),
		}},
	})
}
