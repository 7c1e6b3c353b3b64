package document

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

const unlistedText = "reports of drift were deleted or too many to list, and their resources were not reapplied"

func hasUnlistedDrift(r state.Reader, hostID string) bool {
	return len(state.Keys[model.UnlistedDrift](r, model.UnlistedDriftOf(hostID))) > 0
}

// UnwaivedDrift returns the compliance errors that count for the state of a host.
func UnwaivedDrift(r state.Reader, hostID string) []*model.ComplianceRow {
	all := slices.Clone(state.List[model.ComplianceRow](r, model.ComplianceOf(hostID)))
	return slices.DeleteFunc(all, func(c *model.ComplianceRow) bool { return c.Sync == model.SyncWaived })
}

// driftOf returns what the agent of a host has reported: SyncDrifted, SyncUnchecked or "", and the reasons in words.
func driftOf(r state.Reader, hostID string) (sync model.Sync, reasons []string) {
	count := map[model.Sync]int{}
	givenUp := 0
	for _, c := range state.List[model.ComplianceRow](r, model.ComplianceOf(hostID)) {
		count[c.Sync]++
		if c.Correction.GaveUp {
			givenUp++
		}
	}

	add := func(kind model.Sync, one, many string) {
		if n := count[kind]; n == 1 {
			sync = cmp.Or(sync, kind)
			reasons = append(reasons, "a resource "+one)
		} else if n > 1 {
			sync = cmp.Or(sync, kind)
			reasons = append(reasons, fmt.Sprintf("%d resources %s", n, many))
		}
	}

	add(model.SyncDrifted, "has drifted", "have drifted")
	if givenUp > 0 {
		reasons = append(reasons, fmt.Sprintf("the agent gave up correcting %d", givenUp))
	}

	add(model.SyncUnchecked, "cannot be checked", "cannot be checked")
	add(model.SyncWaived, "is waived", "are waived")
	if sync == model.SyncWaived {
		sync = ""
	}

	if hasUnlistedDrift(r, hostID) {
		return cmp.Or(sync, model.SyncDrifted), append(reasons, unlistedText)
	}

	return sync, reasons
}

// awaitsComparison reports whether a large write that sends nothing may have changed the description of a host, and has
// not reached it yet.
func awaitsComparison(r state.Reader, i *model.InstanceRow) bool {
	return slices.ContainsFunc(UpcomingPlans(r, i.OrgID, i.HostID), func(p *model.DeferredPlan) bool {
		return p.Unsent && plan.NewScope(r, r, p).Concerns(i.HostID, false)
	})
}

// Sync lists why a host is not in sync. It renders the files of a host with resources that are not applied. These are
// not named if that would tell something about secrets that see hides.
func Sync(r state.Reader, h *model.HostRow, see plan.See) model.SyncStatus {
	var host model.Host
	host.Organization, host.Environment, host.Name = placeOf(r, h.ID)
	setState(r, &host, h.ID)
	out := model.SyncStatus{Sync: host.Sync, Reason: host.Reason, Resources: []model.SyncResource{}}
	instance, ok := state.Get[model.InstanceRow](r, h.ID)
	if !ok {
		return out
	}

	rebuild := "muster host reapply --wait " + host.Arguments()
	enforced := enforcedResources(r, h)
	for _, c := range state.List[model.ComplianceRow](r, model.ComplianceOf(h.ID)) {
		if c.Output != (model.DriftOutput{}) && see.Secrets(plan.HostSecrets(r, h.ID)) {
			c = agents.WithOutput(c)
		}

		o := model.Origin{Application: cmp.Or(lookup.ApplicationName(r, c.AppID), c.Application), Type: c.Type, Name: c.Name}
		res := model.SyncResource{ID: o.ID(), Sync: c.Sync, Message: agents.DriftText(r, c)}
		if c.Sync == model.SyncDrifted {
			res.Command = "muster drift reapply --wait " + host.Arguments()
		}

		if enforced[res.ID] {
			res.Message += "; its drift mode is enforce"
		}

		out.Resources = append(out.Resources, res)
	}

	applied, ok := state.Get[model.AppliedRow](r, h.ID)
	if !ok {
		applied = &model.AppliedRow{OrgID: h.OrgID, HostID: h.ID}
	}

	if hasUnlistedDrift(r, h.ID) {
		out.Resources = append(out.Resources, model.SyncResource{
			Sync:    model.SyncDrifted,
			Message: unlistedText,
			Command: rebuild,
		})
	}

	var behind []model.SyncResource
	visible := true
	add := func(u plan.Unapplied, command string) {
		visible = visible && see.Secrets(u.Secret)
		behind = append(behind, model.SyncResource{
			ID:      u.Origin.ID(),
			Sync:    model.SyncNotApplied,
			Message: u.Sentence(),
			Command: command,
		})
	}

	if _, ok := state.Get[model.NotAppliedRow](r, h.ID); ok || applied.Compare {
		for _, u := range plan.NotApplied(r, applied) {
			if u.Conflict { // no command repairs it
				out.Resources = append(out.Resources, model.SyncResource{Sync: model.SyncNotApplied, Message: u.Sentence()})
				continue
			}

			add(u, rebuild)
		}
	}

	for _, f := range plan.Failures(r, instance) {
		if f.Action != nil {
			add(*f.Action, fmt.Sprintf("muster change retry %d --wait %s", f.Num, host.Flags()))
		}
	}

	if !visible {
		behind = []model.SyncResource{{Sync: model.SyncNotApplied, Message: plan.SecretsNotApplied, Command: rebuild}}
	}

	out.Resources = append(out.Resources, behind...)
	slices.SortFunc(out.Resources, func(a, b model.SyncResource) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Sync, b.Sync), cmp.Compare(a.Message, b.Message))
	})
	return out
}

// enforcedResources returns the ids of the resources whose mode is enforce, if the host has compliance errors.
func enforcedResources(r state.Reader, h *model.HostRow) map[string]bool {
	ids := map[string]bool{}
	drifted := len(state.Keys[model.ComplianceRow](r, model.ComplianceOf(h.ID))) > 0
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
