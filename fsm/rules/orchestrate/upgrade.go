package orchestrate

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// FindAgentBinary returns the version and digest of this node's agent binary for a CPU architecture. Error: Conflict
// (there is none).
type FindAgentBinary func(architecture string) (version, digest string, err error)

// UpgradeAgent queues a change that replaces a host's agent with the binary that find returns. The change contains only
// the binary's digest. trial is how long the new agent has to connect to the bus. Errors: NotFound, Conflict (the host
// has no agent, or there is no binary for its architecture).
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

	i, _ := state.Get[model.InstanceRow](tx, hostID)
	architecture, _ := i.Property("architecture")
	version, digest, err := find(architecture)
	if err != nil {
		return nil, err
	}

	what := "Upgrade the agent to version " + version
	return QueueChange(tx, hostID, plan.Draft{
		Description: what,
		Tasks: []model.Task{{
			Description: what,
			Status:      model.TaskPending,
			Collection:  "agent",
			Resource:    "muster-agent",
			Verb:        "upgrade",
			// see wire.Upgrade
			Args: model.ToJSON(map[string]any{
				"version":      version,
				"architecture": architecture,
				"digest":       digest,
				"trial":        trial,
			}),
		}},
	})
}
