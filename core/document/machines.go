package document

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// placeOf returns the names of a host's organization and environment, and of the host itself. All are empty if the host
// does not exist.
func placeOf(r state.Reader, hostID string) (org, env, host string) {
	h, ok := state.Get[model.HostRow](r, hostID)
	if !ok {
		return "", "", ""
	}

	env = lookup.EnvironmentName(r, h.EnvID())
	return lookup.OrganizationName(r, h.OrgID), env, h.Name
}

// UpcomingPlans returns the organization's deferred plans that have not been processed for a host yet, oldest first.
// They don't necessarily affect the host.
func UpcomingPlans(r state.Reader, orgID, hostID string) []*model.DeferredPlan {
	all := state.List[model.DeferredPlan](r, model.DeferredPlansOf(orgID))
	if len(all) == 0 {
		return nil
	}

	c, ok := state.Get[model.ChangeCounter](r, hostID)
	if !ok {
		return all
	}

	return slices.DeleteFunc(slices.Clone(all), func(p *model.DeferredPlan) bool { return p.Sequence <= c.Planned })
}

// UpcomingChanges describes the deferred plans that will create changes for a host.
func UpcomingChanges(r state.Reader, orgID, hostID string) []model.UpcomingChange {
	out := []model.UpcomingChange{}
	for _, p := range UpcomingPlans(r, orgID, hostID) {
		if !p.Delta.Unsent && IsUpcomingFor(r, p, plan.DeferredScope(r, p), hostID) {
			out = append(out, DescribeDeferred(p))
		}
	}

	return out
}

// PendingRollouts lists the writes whose changes are still being planned, the oldest first. It can return a NotFound
// error.
func PendingRollouts(r state.Reader, orgID string) ([]model.PendingRollout, error) {
	if _, err := lookup.OrganizationByID(r, orgID); err != nil {
		return nil, err
	}

	out := []model.PendingRollout{}
	for _, p := range state.List[model.DeferredPlan](r, model.DeferredPlansOf(orgID)) {
		progress, ok := state.Get[model.DeferredProgress](r, p.Key())
		if !ok {
			progress = &model.DeferredProgress{}
		}

		out = append(out, model.PendingRollout{UpcomingChange: DescribeDeferred(p), Done: progress.Done})
	}

	return out, nil
}

// DescribeDeferred returns the API document of a deferred plan.
func DescribeDeferred(p *model.DeferredPlan) model.UpcomingChange {
	return model.UpcomingChange{Description: p.Description, Created: model.FormatTime(p.Created), Actor: p.Actor}
}

// IsUpcomingFor reports whether a deferred plan with the given scope may have work for a host that it has not reached.
func IsUpcomingFor(r state.Reader, p *model.DeferredPlan, scope *plan.Scope, hostID string) bool {
	hadTurn := p.Released != "" && slices.Contains(revision.PositionOf(r, hostID), p.Released)
	isInTrack := !p.PerTrack || revision.TrackOfHost(r, hostID) == p.Track
	return !hadTurn && isInTrack && !slices.Contains(p.Except, hostID) && scope.Concerns(hostID)
}

// AwaitedRollout returns a rollout in which a host is waiting for its turn and has no change yet, or nil.
func AwaitedRollout(r state.Reader, hostID string) *model.RolloutRow {
	for _, row := range state.List[model.RolloutHostRow](r, model.AwaitedTurnsOf(hostID)) {
		if ro, ok := state.Get[model.RolloutRow](r, row.Rollout); ok && ro.Outcome == "" {
			return ro
		}
	}

	return nil
}

// LeavingReason is what a host waits for while it leaves its host lists before its turn.
const LeavingReason = "waits until the hosts that read its host lists have removed it"

// EnteringReason is what a host waits for while it enters the host lists that it reads itself.
const EnteringReason = "waits to enter the host lists that it reads"

// ListWaitReason returns what a host whose row is marked as Leaving waits for.
func ListWaitReason(row *model.RolloutHostRow) string {
	if row.Order != nil && len(row.Order.Leaves) == 0 {
		return EnteringReason
	}

	return LeavingReason
}

// TurnWaitReason says why a host that is waiting for its turn in a rollout doesn't have it yet.
func TurnWaitReason(r state.Reader, ro *model.RolloutRow, hostID string) string {
	if halt := agents.HaltReason(r, ro); halt != "" {
		return halt
	}

	wave := "waits for its wave of rollout " + ro.ID
	row, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(ro.Key(), hostID))
	if !ok {
		return wave
	}

	if row.Leaving {
		return ListWaitReason(row)
	}

	if why := agents.OnceWaitReason(r, hostID, row.Once); why != "" || row.Order == nil {
		return cmp.Or(why, wave)
	}

	// Which hosts it is waiting for right now depends on all the others, and only the rollout's own page says that.
	first := slicesx.Map(lookup.Roles(r, row.Order.After), func(role *model.RoleRow) string { return role.Name })

	if len(first) > 0 {
		return wave + ", which comes after the hosts of " + strings.Join(first, " and ")
	}

	return wave
}

// isBeingDeleted reports whether a host's environment is being deleted, which deletes the host too.
func isBeingDeleted(r state.Reader, h *model.HostRow) bool {
	e, ok := state.Get[model.EnvironmentRow](r, h.EnvID())
	return ok && e.Deleting != nil
}

// Machine returns the API document of a host's machine, which the API calls an instance. It combines the stored record
// with the agent's presence and the progress of any provisioning or power action. SynapseState is ComodIT's name for
// whether the agent is connected. Machine returns a NotFound error if the host does not exist or has no machine.
func Machine(r state.Reader, orgID, hostID string) (model.Machine, error) {
	h, err := lookup.ByID[model.HostRow](r, orgID, hostID)
	if err != nil {
		return model.Machine{}, err
	}

	machine, ok := state.Get[model.MachineRow](r, hostID)
	if !ok {
		return model.Machine{}, NoMachine(model.NotFound, h)
	}

	doc := model.Machine{
		UUID:         machine.ID,
		Version:      machine.Version,
		Organization: lookup.OrganizationName(r, orgID),
		Host:         h.Name,
		State:        machine.State,
		SynapseState: model.SynapseDown,
		Hostname:     h.Name,
		Locked:       machine.Locked,
		Properties:   slices.Clone(machine.Properties),
		Environment:  lookup.EnvironmentName(r, h.EnvID()),
	}

	if name, ok := machine.Property("hostname"); ok {
		doc.Hostname = name
	}

	if machine.Agentless {
		doc.SynapseState = model.SynapseNone
	}

	if p, ok := lookup.PresenceOf(r, hostID); ok {
		doc.AgentVersion = p.Version
		if p.Up {
			doc.SynapseState = model.SynapseUp
		}
	}

	doc.Waiting = agents.BlockedReason(r, hostID)
	doc.Error = machine.Error
	doc.Reason = machine.Reason
	if doc.Waiting == "" {
		doc.Waiting = machineWaitReason(r, machine)
	}

	// MachineWork is an operation that a driver is performing at the provider, such as creating the machine.
	work, hasWork := state.Get[model.MachineWork](r, machine.ID)
	if hasWork && work.Blocks() {
		doc.Step = work.Stage
	}

	doc.CanProvision = machine.Gone || (hasWork && work.Provisions() && work.Failed)

	// Encode an empty list as [], not null.
	if doc.Properties == nil {
		doc.Properties = []model.Property{}
	}

	return doc, nil
}

// NoMachine returns the error for a host that has no machine.
func NoMachine(code model.Code, h *model.HostRow) error {
	return model.Errorf(code, "host %q has no instance", h.Name)
}

// machineWaitReason describes what provisioning or a power action on a machine is currently waiting for. It returns ""
// if no such work blocks the host.
func machineWaitReason(r state.Reader, i *model.MachineRow) string {
	w, ok := state.Get[model.MachineWork](r, i.ID)
	switch {
	case !ok && i.Provisioning:
		return "its agent is to enroll again, with the token of muster agent reenroll or muster agent separate"
	case !ok || !w.Blocks():
		return ""
	case w.Question != "" && w.Error == "":
		return model.WaitsAtQuestion + w.Question
	case w.Do == model.ActionDestroy && w.Error == "":
		return cmp.Or(w.Progress, "the machine is being destroyed")
	case w.Progress != "" && w.Error == "":
		return w.Progress
	case w.Step == model.StepEnroll && i.Agentless:
		return "the machine is there: its first boot is to report done"
	case w.Step == model.StepEnroll:
		return "the machine is there: its agent is to enroll with the machine's own token"
	case w.Error != "":
		return string(w.Do) + ": it is tried again at " + model.FormatTime(w.Next) + ": " + w.Error
	case w.Step == model.StepBoot && w.Do == model.ActionReboot:
		return "reboot: waiting for the machine and its agent to be back"
	case w.Step == model.StepBoot:
		return string(w.Do) + ": the driver was asked, and is looked after"
	}

	return string(w.Do) + ": the driver is asked"
}
