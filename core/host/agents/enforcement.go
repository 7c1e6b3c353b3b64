package agents

import (
	"cmp"
	"fmt"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// HostDrift returns the drift rule that the applications of a host inherit. The host's rule overrides the
// environment's, which overrides the organization's. An observed host only reports drift.
func HostDrift(r state.Reader, h *model.HostRow) model.EffectiveDrift {
	rule := model.DefaultDrift()
	if o, ok := state.Get[model.OrganizationRow](r, h.OrgID); ok {
		rule = rule.With("organization", o.DriftRule)
	}

	if e, ok := state.Get[model.EnvironmentRow](r, h.EnvID()); ok {
		rule = rule.With("environment", e.DriftRule)
	}

	rule = rule.With("host", h.DriftRule)
	if h.Observed {
		return rule.With("host", model.DriftRule{Drift: model.DriftReportOnly})
	}

	return rule
}

// ResourceDrift returns the rule of an application's resource on a host.
func ResourceDrift(host model.EffectiveDrift, a *model.Application, res model.Resource) model.EffectiveDrift {
	return host.With("application", a.DriftRule).With("resource", res.Handled().DriftRule)
}

// Applications returns the applications of a host, expanded for that host, in order of installation.
func Applications(latest state.Reader, hostID string) (out []*model.ApplicationRow) {
	r := revision.ViewOf(latest, hostID)
	for _, installation := range plan.InstallationsByPosition(r, hostID) {
		if a, ok := plan.ApplicationOn(r, installation); ok {
			out = append(out, a)
		}
	}

	return out
}

// Enforcement describes how drift is handled on a host: its drift rule, whether it is paused, and whether its agent is
// connected. If resources is true, the result also lists the rule of each resource.
func Enforcement(r state.Reader, h *model.HostRow, resources bool) model.Enforcement {
	out := model.Enforcement{
		EffectiveDrift: HostDrift(r, h),
		Agent:          "none",
		Pause:          h.Pause,
		LocalPause:     LocalPause(r, h.ID),
		Resources:      []model.EnforcedResource{},
	}

	if p, ok := lookup.PresenceOf(r, h.ID); ok {
		out.Agent = "disconnected"
		if p.Up {
			out.Agent = "connected"
		}

		out.PauseConfirmed = h.Pause != nil && p.Pause.Until == h.Pause.Until.UnixNano()
	}

	if resources {
		out.Resources = enforcedResources(r, h, out.EffectiveDrift)
	}

	return out
}

// enforcedResources returns the drift rule of each resource of a host, which says whether the agent only reports drift
// or enforces the desired state by correcting it. hostRule is the host's rule, which applications and resources can
// override. A resource whose rule is to enforce gets a note if something keeps the agent from doing so: a failed
// correction, a suspension, or another application that declares the same resource without enforcing it. The result is
// not nil.
func enforcedResources(r state.Reader, h *model.HostRow, hostRule model.EffectiveDrift) []model.EnforcedResource {
	notes := map[string]string{} // by resourceID
	for _, c := range state.List[model.DriftRow](r, model.DriftOf(h.ID)) {
		if c.Correction.Hindered() {
			notes[c.Resource] = c.Correction.String()
		}
	}

	for _, s := range Suspensions(r, h.ID) {
		notes[resourceID(s.Type, s.ID)] = "its drift is waived or being adopted"
	}

	resources := []model.EnforcedResource{}
	var ids []string
	for _, a := range Applications(r, h.ID) {
		for _, res := range a.Document.Resources() {
			ref := res.Ref()
			rule := ResourceDrift(hostRule, &a.Document, res)
			origin := model.Origin{Application: a.Name, Type: ref.Type, Name: ref.Name}
			id := resourceID(ref.Type, ref.Key)
			if rule.Drift != model.DriftEnforce {
				notes[id] = "application " + a.Name + " declares it too, and does not enforce it"
			}

			ids = append(ids, id)
			resources = append(resources, model.EnforcedResource{ID: origin.ID(), EffectiveDrift: rule})
		}
	}

	// A later application can add a note about an earlier resource, so the notes are attached last.
	for i, id := range ids {
		if resources[i].Drift == model.DriftEnforce {
			resources[i].Note = notes[id]
		}
	}

	return resources
}

// LocalPause describes a pause that someone started on the host's machine itself, or returns "" if there is none or the
// agent is offline.
func LocalPause(r state.Reader, hostID string) string {
	if p, ok := lookup.PresenceOf(r, hostID); ok && p.Up {
		return p.Pause.Local
	}

	return ""
}

// recordPause copies the pauses that a heartbeat reports to p, and logs when a pause on the machine starts or ends.
func recordPause(tx *state.Tx, p *model.Presence, t Transition) error {
	if t.Version == "" {
		return nil
	}

	old := p.Pause
	p.Pause = t.Pause
	a, ok := state.Get[model.Agent](tx.Untracked(), t.AgentID)
	if !ok || old.Local == t.Pause.Local {
		return nil
	}

	return notify.Host(tx, model.NotificationLogOf, "", a.HostID,
		cmp.Or(t.Pause.Local, "the pause on the machine has ended"))
}

// addCorrection appends the agent's failed attempts at correcting drift to the message of a drift record. It logs the
// first failure, and again when the agent gives up. old is the previous version of the record, or nil.
func addCorrection(tx *state.Tx, o Observation, row, old *model.DriftRow) error {
	c := row.Correction
	if !c.Hindered() {
		return nil
	}

	row.Message += "; " + c.String()
	if old != nil && old.Correction.Hindered() && old.Correction.GaveUp == c.GaveUp {
		return nil
	}

	action := ""
	if c.GaveUp {
		action = model.NoticeError
	}

	text := o.Origin.Title(row.Path) + " is not corrected: " + c.String()
	return notify.Resource(tx, action, row.HostID, text)
}

// reportCompliant logs that a resource no longer drifts. If the agent corrected it, the message has the machine's time,
// because the correction may have happened while the agent was offline.
func reportCompliant(tx *state.Tx, hostID string, o Observation, path string) error {
	if o.Correction.Attempts <= 0 {
		return notify.Compliant(tx, hostID, o.Origin, path)
	}

	text := fmt.Sprintf("%s was corrected by the agent at %s", o.Origin.Title(path), o.At.UTC().Format(time.RFC3339))
	return notify.Resource(tx, model.NoticeCompliant, hostID, text)
}
