package document

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// HostState returns the state of a host, as defined in section 4.1 of docs/reference/api-contract.md.
func HostState(r state.Reader, hostID string) model.HostState {
	var doc model.Host
	setState(r, &doc, hostID)
	return doc.State
}

// setState sets the State, Sync, Reason and Failed fields of a host's document. It combines the host's own state with
// the work that deferred plans still have for it.
func setState(r state.Reader, doc *model.Host, hostID string) {
	doc.FactReview = lookup.Quarantine(r, hostID).State()
	if idle := SetOwnState(r, doc, hostID); idle {
		machine, _ := state.Get[model.MachineRow](r, hostID)
		Awaited{
			Changes:    len(UpcomingChanges(r, machine.OrgID, hostID)) > 0,
			Comparison: awaitsComparison(r, machine),
		}.AddTo(doc)
	}
}

// Awaited describes the work that deferred plans still have for a host. A request that affects many hosts is stored as
// a deferred plan, which the leader processes host by host. Changes means that the host will get changes, and
// Comparison that its desired state has yet to be compared with what was applied.
type Awaited struct{ Changes, Comparison bool }

// AddTo updates the document of an idle host, as set by SetOwnState, to show the awaited work. Drift takes precedence
// over a pending sync status.
func (a Awaited) AddTo(doc *model.Host) {
	drifted := doc.Sync == model.SyncDrifted || doc.Sync == model.SyncUnchecked
	switch {
	case a.Changes:
		doc.State = model.HostUpdating
		doc.Reason = upcomingChangesReason
		doc.Failed = nil
	case a.Comparison && !drifted:
		doc.Reason = strings.TrimPrefix(doc.Reason+"; its new desired state is being compared with what was applied",
			"; ")
	default:
		return
	}

	if !drifted {
		doc.Sync = model.SyncPending
	}
}

// SetOwnState sets the State, Sync, Reason and Failed fields of a host's document from the host's own rows. It ignores
// deferred plans (edits whose changes have yet to be computed for the host), which Awaited.AddTo adds. It reports
// whether the host is idle, which means that it has a working machine with an agent, no open change and no
// turn to wait for.
//
// The checks go from the most fundamental condition to the least, and the first one that applies decides the state.
func SetOwnState(r state.Reader, doc *model.Host, hostID string) (idle bool) {
	// Without a machine, the host is only defined.
	machine, ok := state.Get[model.MachineRow](r, hostID)
	if !ok {
		doc.State = model.HostDefined
		return false
	}

	// drift is empty if nothing has drifted. Otherwise it takes precedence over the other values of Sync.
	drift, driftReasons := driftOf(r, hostID)
	doc.Sync = cmp.Or(drift, model.SyncPending)

	// setMachineState returns true if the condition of the machine alone decides the state.
	if setMachineState(r, doc, machine) {
		return false
	}

	if problem := agents.Problem(r, hostID); problem != "" {
		doc.State = model.HostError
		doc.Reason = problem
		doc.Sync = cmp.Or(drift, model.SyncUnknown)

		// The error of a failed change often explains the problem, as after an upgrade of the agent.
		failed, _ := failedChanges(r, machine)
		for _, change := range failed {
			doc.Failed = append(doc.Failed, change.OrderNum)
		}

		return false
	}

	if first := agents.FirstOpen(r, hostID); first != nil {
		doc.State = model.HostUpdating
		if isInstalling(r, machine) {
			doc.State = model.HostProvisioning
		}

		doc.Reason = fmt.Sprintf("change %d: %s", first.OrderNum, agents.ChangeWaitReason(r, nil, first))
		return false
	}

	// The host gets its change only in its turn, but it is not in sync with the latest state until then.
	if ro := AwaitedRollout(r, hostID); ro != nil {
		doc.State = model.HostUpdating
		doc.Reason = agents.WithAgentReason(r, hostID, TurnWaitReason(r, ro, hostID))
		return false
	}

	setIdleState(r, doc, machine, drift, driftReasons)
	return true
}

// setMachineState sets a host's state if its machine alone decides it, because the machine is gone, is being
// provisioned or has no agent. It reports whether it did.
func setMachineState(r state.Reader, doc *model.Host, machine *model.MachineRow) bool {
	switch {
	case machine.Gone:
		doc.State = model.HostError
		doc.Reason = machine.Error
		doc.Sync = model.SyncUnknown
	case machine.Provisioning:
		doc.State = model.HostProvisioning
		doc.Reason = cmp.Or(machineWaitReason(r, machine), agents.HostWaitReason(r, machine.HostID))
		if machine.State == model.MachineError {
			doc.State = model.HostError
			doc.Reason = "its machine could not be created: " + machine.Error
			doc.Sync = model.SyncUnknown
		}
	case machine.Agentless:
		doc.State = model.HostReady
		doc.Sync = model.SyncUnknown
		doc.Reason = agentlessReason(r, machine)
	default:
		return false
	}

	return true
}

// setIdleState sets the state of a host that has an agent and no open change. The host is ready unless it has
// unresolved failed changes or drift that is not waived. Its reason lists everything that keeps it from being in sync
// or from receiving changes. drift and driftReasons are the results of driftOf.
func setIdleState(
	r state.Reader,
	doc *model.Host,
	machine *model.MachineRow,
	drift model.Sync,
	driftReasons []string,
) {
	hostID := machine.HostID

	// missesActions means that a failed change still has actions to run, such as a restart.
	failed, missesActions := failedChanges(r, machine)
	doc.Failed = nil

	// The quarantine comes first, because it can be the cause of the failures.
	var reasons []string
	quarantine := lookup.Quarantine(r, hostID)
	if quarantine != nil {
		reasons = append(reasons, "not applied: "+quarantine.Reason())
	}

	for _, change := range failed {
		doc.Failed = append(doc.Failed, change.OrderNum)
		reasons = append(reasons, change.reason())
	}

	doc.State = model.HostReady
	if len(failed) > 0 || len(UnwaivedDrift(r, hostID)) > 0 {
		doc.State = model.HostError
	}

	reasons = append(reasons, driftReasons...)

	// This row exists if part of the desired state has not reached the machine.
	notApplied, isBehind := state.Get[model.NotAppliedRow](r, hostID)
	if isBehind {
		reasons = append(reasons, notApplied.Message)
	}

	roleProblems := roleReasons(r, hostID)
	reasons = append(reasons, roleProblems...)
	if work, ok := state.Get[model.MachineWork](r, machine.ID); ok && work.Do == model.ActionDestroy && work.Error != "" {
		reasons = append(reasons, "its machine could not be destroyed: "+work.Error)
	}

	reasons = appendPauseReasons(reasons, r, hostID)
	waitReason := agents.HostWaitReason(r, hostID)
	if waitReason != "" {
		reasons = append(reasons, waitReason)
	}

	doc.Reason = strings.Join(reasons, "; ")
	switch {
	case drift != "":
		doc.Sync = drift
	case isBehind || missesActions || len(roleProblems) > 0 || quarantine != nil:
		doc.Sync = model.SyncNotApplied
	// No difference is known, but an agent that cannot be reached could not report one.
	case waitReason != "":
		doc.Sync = model.SyncUnknown
	default:
		doc.Sync = model.InSync
	}
}

// appendPauseReasons appends descriptions of a host's pauses, whether they were set through the API or on the host
// itself.
func appendPauseReasons(reasons []string, r state.Reader, hostID string) []string {
	if h, ok := state.Get[model.HostRow](r, hostID); ok && h.Pause != nil {
		reasons = append(reasons, h.Pause.String())
	}

	if pause := agents.LocalPause(r, hostID); pause != "" {
		reasons = append(reasons, pause)
	}

	return reasons
}

// agentlessReason describes the state of a provisioned host without an agent.
func agentlessReason(r state.Reader, i *model.MachineRow) string {
	reasons := []string{model.NoAgent}
	if i.State != model.MachineRunning {
		reasons = append(reasons, "its machine is "+string(i.State))
	}

	return strings.Join(append(reasons, roleReasons(r, i.HostID)...), "; ")
}

// roleReasons says why a host does not have exactly the roles that it matches.
func roleReasons(r state.Reader, hostID string) (reasons []string) {
	m := lookup.Membership(r, hostID)
	for _, role := range lookup.Roles(r, m.Kept) {
		reasons = append(reasons, fmt.Sprintf(
			"not applied: its facts no longer match the role %q, whose %s", role.Name, lookup.KeptParts(r, role)))
	}

	if m.Problem != "" {
		reasons = append(reasons, "not applied: "+m.Problem)
	}

	return reasons
}

// upcomingChangesReason is the reason that is shown while a deferred plan has yet to create a host's changes.
const upcomingChangesReason = "its changes are being planned, one host after the other"
