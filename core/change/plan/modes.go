package plan

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// EmptyDraft returns a draft with one task that does nothing, for a change that has its effect in another way.
func EmptyDraft(description string) Draft {
	return Draft{
		Description: description,
		Tasks: []model.Task{{
			Description: description,
			Type:        "agent",
			Resource:    "mode",
			Verb:        verbForget,
		}},
	}
}

// Observe plans to put a host into observe mode.
func Observe() Draft { return EmptyDraft("Start observing the host") }

// Manage plans to end the observe mode of a host, and to apply its whole desired state. The _install handlers run for
// the applications that the host didn't have before it was observed.
func Manage(view revision.View) Draft {
	applied, ok := state.Get[model.AppliedRow](view, view.HostID())
	if !ok {
		applied = &model.AppliedRow{}
	}

	drafts := []Draft{EmptyDraft("Start managing the host")}
	for _, installed := range InstallationsByPosition(view, view.HostID()) {
		if slices.Contains(applied.Installed, installed.AppID) {
			drafts = append(drafts, Converge(view, installed, nil))
		} else {
			drafts = append(drafts, Install(view, installed))
		}
	}

	draft := Join(drafts...)
	draft.Description = drafts[0].Description
	if left := UnreleasedTasks(view, applied, draft.Tasks); len(left) > 0 {
		what := ResourceTitle(left[0].Type, left[0].Resource)
		if len(left) > 1 {
			what += fmt.Sprintf(" and %d more", len(left)-1)
		}

		draft.Warnings = append(draft.Warnings, "what was removed from the desired state while the host was observed "+
			"stays on the machine until you run muster host reapply: "+model.PlainText(what))
	}

	return draft
}

// UnreleasedTasks returns the last task of each resource that was applied before a host was observed, except for the
// resources of planned, the tasks that end observe mode.
func UnreleasedTasks(r state.Reader, applied *model.AppliedRow, planned []model.Task) []model.Task {
	isPlanned := map[resourceKey]bool{}
	for i := range planned {
		isPlanned[keyOfTask(&planned[i])] = true
	}

	earlier := AppliedTasks(r, &model.AppliedRow{OrgID: applied.OrgID, Catalogs: applied.BeforeObserving})
	return slices.DeleteFunc(earlier, func(t model.Task) bool { return isPlanned[keyOfTask(&t)] })
}
