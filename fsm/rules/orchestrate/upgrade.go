package orchestrate

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// FindAgentBinary returns the version and the digest of this node's agent binary for a processor. Error: Conflict
// (there is none).
type FindAgentBinary func(architecture string) (version, digest string, err error)

// UpgradeAgent queues the replacement of a host's agent. The change contains only the digest of the binary. trial is
// how long the new binary may take to reach the bus. Errors: NotFound, Conflict (the host has no agent, or there is no
// binary for its processor).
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
