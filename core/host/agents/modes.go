package agents

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A host's mode is switched by a change, and HostRow.Observed follows only when the agent reports that it has switched.
// A switch that is held, canceled or stopped by a guard therefore leaves the mode as it was, and the server never
// claims that a host is observed while its agent still corrects drift.

// observedReason is why a rollout has skipped an observed host.
const observedReason = "it is observed, so nothing was changed"

// NextMode returns the mode that a host will be in after its open changes.
func NextMode(r state.Reader, host *model.HostRow) model.HostMode {
	mode := model.ModeOf(host.Observed)
	for _, change := range ByNumber(state.List[model.Change](r, model.OpenChangesOf(host.ID))) {
		mode = cmp.Or(change.Switch, mode)
	}

	return mode
}

// SetMode stores the mode of a host. Call it directly only for a host whose machine has received no order.
func SetMode(tx *state.Tx, hostID string, mode model.HostMode) error {
	host, ok := state.Edit[model.HostRow](tx, hostID)
	if !ok || model.ModeOf(host.Observed) == mode {
		return nil
	}

	host.Observed = mode == model.ModeObserved
	host.Version++
	if err := state.Put(tx, host); err != nil {
		return err
	}

	return notify.Host(tx, model.NotificationLogOf, "", hostID, "the host is now "+string(mode))
}

// isForObservedHost reports whether a change that is about to be sent only tells its agent what to watch.
func isForObservedHost(r state.Reader, c *model.Change) bool {
	return c.Switch == "" && isObservedHost(r, c.HostID)
}

func isObservedHost(r state.Reader, hostID string) bool {
	host, ok := state.Get[model.HostRow](r, hostID)
	return ok && host.Observed
}

// recordSwitch updates a host's mode after its agent has reported on a change.
func recordSwitch(tx *state.Tx, c *model.Change) error {
	// Any order starts observe mode. An agent ends it only after the guards, right before the first other task.
	hasStarted := func(t model.Task) bool {
		return !t.Guard && (t.Outcome == model.OutcomeOK || t.Outcome == model.OutcomeUndone || t.IsInterrupted())
	}
	if c.Switch == "" || (c.Switch == model.ModeManaged && !slices.ContainsFunc(c.Tasks, hasStarted)) {
		return nil
	}

	host, ok := state.Get[model.HostRow](tx, c.HostID)
	if !ok || model.ModeOf(host.Observed) == c.Switch {
		return nil
	}

	err := editApplied(tx, host.ID, func(applied *model.AppliedRow) (err error) {
		if c.Switch == model.ModeObserved {
			applied.Installed = installedApplications(revision.ViewOf(tx.Untracked(), host.ID))
			applied.BeforeObserving = applied.Catalogs
			return nil
		}

		// The agent has forgotten the resources that it only observed, because they were never applied. But a resource
		// that was removed from the desired state meanwhile is still on the machine, and must not be forgotten.
		applied.Catalogs, err = putCatalogs(tx, applied.OrgID, plan.UnreleasedTasks(tx, applied, c.Tasks))
		applied.Installed = nil
		applied.BeforeObserving = nil
		applied.Compare = true
		return err
	})
	if err != nil {
		return err
	}

	return SetMode(tx, host.ID, c.Switch)
}

// installedApplications returns the IDs of the applications that a host has finished installing.
func installedApplications(view revision.View) (ids []string) {
	for _, installed := range plan.InstallationsByPosition(view, view.HostID()) {
		if plan.HasInstalled(view, []string{installed.AppID}) {
			ids = append(ids, installed.AppID)
		}
	}

	return ids
}
