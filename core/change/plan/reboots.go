package plan

import (
	"path"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// rebootWarnings returns a warning for each running command that would hold up a reboot among tasks.
func (o *HostPlan) rebootWarnings(tasks []model.Task) (warnings []string) {
	if !slices.ContainsFunc(tasks, func(task model.Task) bool { return task.Verb == patch.VerbReboot }) {
		return nil
	}

	agent, ok := state.Find[model.Agent](o.After, model.AgentOfHost(o.Host.ID))
	if !ok {
		return nil
	}

	ofAgent := model.OpenExecution(agent.ID, "")
	for e := range state.InOrder[model.ExecutionRow](o.After, model.OpenExecutions, ofAgent, "") {
		if !e.Started.IsZero() {
			warnings = append(warnings, "a command is running in rollout "+path.Base(e.Rollout)+
				": the reboot waits up to a minute for it to end, and otherwise fails")
		}
	}

	return warnings
}
