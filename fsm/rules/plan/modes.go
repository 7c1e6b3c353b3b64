package plan

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/revision"
	"github.com/muster-hq/muster/fsm/state"
)

// switchDraft returns a draft with one task that does nothing. The order that carries it switches the agent's mode.
func switchDraft(description string) Draft {
	return Draft{
		Description: description,
		Tasks: []model.Task{{
			Description: description,
			Status:      model.TaskPending,
			Collection:  "agent",
			Resource:    "mode",
			Verb:        verbForget,
		}},
	}
}

// Observe plans to put a host into observe mode.
func Observe() Draft { return switchDraft("Start observing the host") }

// Manage plans to end the observe mode of a host, and to apply its whole desired state. The _install handlers run for
// the applications that the host didn't have before it was observed.
func Manage(view revision.View) Draft {
	var installedBefore []string
	if applied, ok := state.Get[model.AppliedRow](view, view.HostID()); ok {
		installedBefore = applied.Installed
	}

	drafts := []Draft{switchDraft("Start managing the host")}
	for _, installed := range ContextsByPosition(view, view.HostID()) {
		if slices.Contains(installedBefore, installed.AppID) {
			drafts = append(drafts, Converge(view, installed, nil))
		} else {
			drafts = append(drafts, Install(view, installed))
		}
	}

	draft := Join(drafts...)
	draft.Description = drafts[0].Description
	return draft
}
