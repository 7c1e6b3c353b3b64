package document

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// HostState returns the state of a host (contract section 4.1).
func HostState(r state.Reader, hostID string) model.HostState {
	var doc model.Host
	setState(r, &doc, hostID)
	return doc.State
}

// setState sets the state of a host (contract section 4.1), whether it is in sync, the reason for both, and the changes
// that failed.
func setState(r state.Reader, doc *model.Host, hostID string) {
	if idle := SetOwnState(r, doc, hostID); idle {
		instance, _ := state.Get[model.InstanceRow](r, hostID)
		Awaited{
			Changes:    len(UpcomingChanges(r, instance.OrgID, hostID)) > 0,
			Comparison: awaitsComparison(r, instance),
		}.AddTo(doc)
	}
}

// Awaited is what a host is still to get from writes that concern many hosts.
type Awaited struct{ Changes, Comparison bool }

// AddTo changes the state of an idle host.
func (a Awaited) AddTo(doc *model.Host) {
	drifted := doc.Sync == model.SyncDrifted || doc.Sync == model.SyncUnchecked
	switch {
	case a.Changes:
		doc.State = model.HostUpdating
		doc.Reason = upcomingWaits
		doc.Failed = nil
	case a.Comparison && !drifted:
		doc.Reason = strings.TrimPrefix(doc.Reason+"; its description changed, and is being compared with what was applied",
			"; ")
	default:
		return
	}

	if !drifted {
		doc.Sync = model.SyncPending
	}
}

// SetOwnState sets the state of a host without what it awaits. The host is idle if it has a working machine with an
// agent, and no open change.
func SetOwnState(r state.Reader, doc *model.Host, hostID string) (idle bool) {
	instance, ok := state.Get[model.InstanceRow](r, hostID)
	if !ok {
		doc.State = model.HostDefined
		return false
	}

	drift, found := driftOf(r, hostID)
	doc.Sync = cmp.Or(drift, model.SyncPending)
	if instance.Gone {
		doc.State = model.HostError
		doc.Reason = instance.Error
		doc.Sync = model.SyncUnknown
		return false
	}

	if instance.Provisioning {
		doc.State = model.HostProvisioning
		doc.Reason = cmp.Or(machineWaits(r, instance), agents.HostWaits(r, hostID))
		if instance.State == model.InstanceError {
			doc.State = model.HostError
			doc.Reason = "its machine could not be made: " + instance.Error
			doc.Sync = model.SyncUnknown
		}

		return false
	}

	if instance.Agentless {
		doc.State = model.HostReady
		doc.Sync = model.SyncUnknown
		doc.Reason = agentlessReason(r, instance)
		return false
	}

	if why := agents.Problem(r, hostID); why != "" {
		doc.State = model.HostError
		doc.Reason = why
		doc.Sync = cmp.Or(drift, model.SyncUnknown)
		return false
	}

	if first := agents.FirstOpen(r, hostID); first != nil {
		doc.State = model.HostUpdating
		if installs(r, instance) {
			doc.State = model.HostProvisioning
		}

		doc.Reason = fmt.Sprintf("change %d: %s", first.OrderNum, agents.ChangeWaits(r, nil, first))
		return false
	}

	var reasons []string
	failed, actions := failedChanges(r, instance)
	doc.State = model.HostReady
	doc.Failed = failed
	for _, num := range doc.Failed {
		if c, ok := state.Find[model.Change](r, model.ChangeNumbered(hostID, num)); ok {
			reasons = append(reasons, failureReason(r, c))
		}
	}

	if len(reasons) > 0 || len(UnwaivedDrift(r, hostID)) > 0 {
		doc.State = model.HostError
	}

	reasons = append(reasons, found...)
	behind, isBehind := state.Get[model.NotAppliedRow](r, hostID)
	if isBehind {
		reasons = append(reasons, behind.Message)
	}

	ofRoles := roleReasons(r, hostID)
	reasons = append(reasons, ofRoles...)
	if h, ok := state.Get[model.HostRow](r, hostID); ok && h.Pause != nil {
		reasons = append(reasons, h.Pause.String())
	}

	if pause := agents.LocalPause(r, hostID); pause != "" {
		reasons = append(reasons, pause)
	}

	waits := agents.HostWaits(r, hostID)
	if waits != "" {
		reasons = append(reasons, waits)
	}

	switch {
	case drift != "":
	case isBehind || actions || len(ofRoles) > 0:
		doc.Sync = model.SyncNotApplied
	case waits != "":
		doc.Sync = model.SyncUnknown
	default:
		doc.Sync = model.InSync
	}

	doc.Reason = strings.Join(reasons, "; ")
	return true
}

// agentlessReason describes the state of a provisioned host without an agent.
func agentlessReason(r state.Reader, i *model.InstanceRow) string {
	reasons := []string{model.NoAgent}
	if i.State != model.InstanceRunning {
		reasons = append(reasons, "its machine is "+string(i.State))
	}

	return strings.Join(append(reasons, roleReasons(r, i.HostID)...), "; ")
}

// roleReasons says why a host does not have exactly the roles that it matches.
func roleReasons(r state.Reader, hostID string) (reasons []string) {
	m := lookup.Membership(r, hostID)
	for _, role := range lookup.Roles(r, m.Kept) {
		reasons = append(reasons, fmt.Sprintf(
			"not applied: its facts no longer match the role %q, whose applications stay until you uninstall them", role.Name))
	}

	if m.Problem != "" {
		reasons = append(reasons, "not applied: "+m.Problem)
	}

	return reasons
}

// failureReason names a failed change, and says why the agent undid it.
func failureReason(r state.Reader, c *model.Change) string {
	text := fmt.Sprintf("change %d failed (%s)", c.OrderNum, c.Description)
	if undone := lookup.WithTasks(r, c).UndoneSummary(); undone != "" {
		text += " and was " + undone
	}

	return text
}

// upcomingWaits is why a host waits for the changes of a write that concerns many hosts.
const upcomingWaits = "its changes are being planned, one host after the other"

// failedChanges returns the numbers of the changes with failures that nothing has resolved yet, in ascending order.
// actions reports whether the machine lacks an action of one, such as a restart.
func failedChanges(r state.Reader, i *model.InstanceRow) (nums []int, actions bool) {
	for _, f := range plan.Failures(r, i) {
		nums = append(nums, f.Num)
		actions = actions || f.Action != nil
	}

	slices.Sort(nums)
	return slices.Compact(nums), actions
}
