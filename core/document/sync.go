package document

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const unlistedText = "reports of drift were deleted or too many to list, and their resources were not reapplied"

func hasUnlistedDrift(r state.Reader, hostID string) bool {
	return state.Any[model.UnlistedDrift](r, model.UnlistedDriftOf(hostID))
}

// UnwaivedDrift returns a host's drifted resources, except the waived ones, which don't affect its state.
func UnwaivedDrift(r state.Reader, hostID string) []*model.DriftRow {
	all := slices.Clone(state.List[model.DriftRow](r, model.DriftOf(hostID)))
	return slices.DeleteFunc(all, func(c *model.DriftRow) bool { return c.Sync == model.SyncWaived })
}

// driftOf summarizes the drift (deviations from the desired state) that a host's agent has reported. sync is
// SyncDrifted if any resource has drifted, otherwise SyncUnchecked if one cannot be checked, and otherwise "". Drift
// whose individual reports are not stored counts last, as SyncDrifted. reasons has a phrase for each kind of report,
// including drift that a user has waived (accepted), which does not affect sync.
func driftOf(r state.Reader, hostID string) (sync model.Sync, reasons []string) {
	titles := map[model.Sync][]string{}
	givenUp := 0
	for _, c := range state.List[model.DriftRow](r, model.DriftOf(hostID)) {
		title := plan.ResourceTitle(c.Type, c.Title())
		if c.IsOutage() {
			title += " (not working)"
		}

		titles[c.Sync] = append(titles[c.Sync], title)
		if c.Correction.GaveUp {
			givenUp++
		}
	}

	addReason := func(kind model.Sync, singular, plural string) {
		slices.Sort(titles[kind]) // the rows are ordered by a hash of random IDs
		if n := len(titles[kind]); n == 1 {
			reasons = append(reasons, titles[kind][0]+" "+singular)
		} else if n > 1 {
			reasons = append(reasons, model.SomeNames(titles[kind])+" "+plural)
		}
	}

	addReason(model.SyncDrifted, "has drifted", "have drifted")
	if givenUp > 0 {
		reasons = append(reasons, fmt.Sprintf("the agent gave up correcting %d", givenUp))
	}

	addReason(model.SyncUnchecked, "cannot be checked", "cannot be checked")
	addReason(model.SyncWaived, "is waived", "are waived")

	switch {
	case len(titles[model.SyncDrifted]) > 0:
		sync = model.SyncDrifted
	case len(titles[model.SyncUnchecked]) > 0:
		sync = model.SyncUnchecked
	}

	// The host has more drift than the limit allows to be stored in detail.
	if hasUnlistedDrift(r, hostID) {
		return cmp.Or(sync, model.SyncDrifted), append(reasons, unlistedText)
	}

	return sync, reasons
}

// awaitsComparison reports whether a deferred plan that sends no changes may have altered a host's desired state, and
// has not been processed for that host yet.
func awaitsComparison(r state.Reader, i *model.MachineRow) bool {
	return slices.ContainsFunc(UpcomingPlans(r, i.OrgID, i.HostID), func(p *model.DeferredPlan) bool {
		return p.Delta.Unsent && IsUpcomingFor(r, p, plan.DeferredScope(r, p), i.HostID)
	})
}

// Sync returns a host's sync status, and lists each resource that is not in sync together with a command that fixes it,
// if there is one. If resources are not applied, it renders the host's files to find them. see says which secrets the
// caller may learn about.
func Sync(r state.Reader, h *model.HostRow, see resolve.See) model.SyncStatus {
	var host model.Host
	host.Organization, host.Environment, host.Name = placeOf(r, h.ID)
	setState(r, &host, h.ID)
	out := model.SyncStatus{Sync: host.Sync, Reason: host.Reason, Resources: []model.SyncResource{}}
	machine, ok := state.Get[model.MachineRow](r, h.ID)
	if !ok {
		return out
	}

	out.Resources = append(out.Resources, driftedResources(r, h, &host, see)...)
	out.Resources = append(out.Resources, unappliedResources(r, h, &host, machine, see)...)
	slices.SortFunc(out.Resources, func(a, b model.SyncResource) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Sync, b.Sync), cmp.Compare(a.Message, b.Message))
	})
	return out
}

// reapplyCommand returns the command that applies a host's whole desired state again.
func reapplyCommand(host *model.Host) string { return "muster host reapply " + host.Arguments() }

// driftedResources lists the resources that a host's agent has reported as drifted, waived (accepted by a user) or
// impossible to check. host supplies the names for the suggested commands, and see says which secrets the caller may
// see.
func driftedResources(r state.Reader, h *model.HostRow, host *model.Host, see resolve.See) []model.SyncResource {
	var resources []model.SyncResource
	enforced := enforcedResources(r, h)
	for _, c := range state.List[model.DriftRow](r, model.DriftOf(h.ID)) {
		// Output from the host could contain any of its secrets.
		if c.Output != (model.DriftOutput{}) && see.Secrets(resolve.HostSecrets(r, h.ID)) {
			c = agents.WithOutput(c)
		}

		o := model.Origin{Application: cmp.Or(lookup.ApplicationName(r, c.AppID), c.Application), Type: c.Type, Name: c.Name}
		res := model.SyncResource{ID: o.ID(), Sync: c.Sync, Message: agents.DriftText(r, c)}
		switch {
		case c.Sync != model.SyncDrifted:
		case h.Observed:
			res.Command = "muster host manage " + host.Arguments()
		default:
			res.Command = "muster drift reapply " + host.Arguments()
		}

		if enforced[res.ID] {
			res.Message += "; its drift mode is enforce"
		}

		resources = append(resources, res)
	}

	// Drift beyond the host's limit is stored without details, so it gets one entry.
	if hasUnlistedDrift(r, h.ID) {
		resources = append(resources, model.SyncResource{
			Sync:    model.SyncDrifted,
			Message: unlistedText,
			Command: reapplyCommand(host),
		})
	}

	return resources
}

// unappliedResources lists the parts of a host's desired state that have not reached its machine, and the actions of
// failed changes that have yet to run, such as restarts. If any of them depends on a secret that the caller may not
// see, according to the parameter see, all are replaced with one generic entry, because the list itself could reveal
// something about the secret. Conflicts in the desired state are always listed.
func unappliedResources(
	r state.Reader, h *model.HostRow, host *model.Host, machine *model.MachineRow, see resolve.See,
) []model.SyncResource {
	// The AppliedRow records which tasks have reached the machine. Without one, none has.
	applied, ok := state.Get[model.AppliedRow](r, h.ID)
	if !ok {
		applied = &model.AppliedRow{OrgID: h.OrgID, HostID: h.ID}
	}

	var conflicts, unapplied []model.SyncResource
	reapply := reapplyCommand(host)
	visible := true
	add := func(u plan.Unapplied, command string) {
		visible = visible && see.Secrets(u.Secret)
		unapplied = append(unapplied, model.SyncResource{
			ID:      u.Origin.ID(),
			Sync:    model.SyncNotApplied,
			Message: u.Sentence(),
			Command: command,
		})
	}

	// NotApplied renders files, so call it only if the host is known to be behind or needs a comparison.
	if _, isBehind := state.Get[model.NotAppliedRow](r, h.ID); isBehind || applied.Compare {
		for _, u := range plan.NotApplied(r, applied) {
			if u.Conflict { // No command fixes a conflict.
				conflicts = append(conflicts, model.SyncResource{Sync: model.SyncNotApplied, Message: u.Sentence()})
				continue
			}

			add(u, reapply)
		}
	}

	for _, f := range plan.Failures(r, machine) {
		if f.Action != nil {
			add(*f.Action, "muster rollout retry "+host.Flags())
		}
	}

	if !visible {
		unapplied = []model.SyncResource{{Sync: model.SyncNotApplied, Message: plan.SecretsNotApplied, Command: reapply}}
	}

	return append(conflicts, unapplied...)
}

// enforcedResources returns the ids of the resources whose mode is enforce, if the host has drifted resources.
func enforcedResources(r state.Reader, h *model.HostRow) map[string]bool {
	ids := map[string]bool{}
	drifted := state.Any[model.DriftRow](r, model.DriftOf(h.ID))
	for _, res := range agents.Enforcement(r, h, drifted).Resources {
		ids[res.ID] = res.Drift == model.DriftEnforce
	}

	return ids
}

// EventNote returns the note of an event about a host that is not in sync, for model.ParseEventNote.
func EventNote(r state.Reader, hostID string, sync model.Sync, message string) string {
	_, env, host := placeOf(r, hostID)
	return string(model.ToJSON(model.EventNote{Environment: env, Host: host, Sync: sync, Message: message}))
}
