package plan

import (
	"cmp"
	"fmt"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Holds returns, by installation ID, the applications that must keep their earlier facts and properties instead of
// following a machine's report. A machine must not be able to release a resource, or to make an expansion fail. If
// obstacle is not nil, it holds every application that would change. The caller sets HeldFacts.Digest.
func (t *Transition) Holds(obstacle error) map[string]model.HeldFacts {
	holds := map[string]model.HeldFacts{}
	for _, in := range t.To {
		if _, wasPlanned := t.From.find(in.AppID); !wasPlanned || t.isUntouched(in) {
			continue
		}

		s := t.step(in)
		if why := s.holdReason(obstacle); why != "" {
			properties := s.old.ChangedProperties(t.View, &s.current.Inputs)
			holds[t.installed(in.AppID).ID] = model.HeldFacts{Why: why, Values: properties}
		}
	}

	return holds
}

// holdReason returns why an application must not follow a machine's report, or "".
func (s step) holdReason(obstacle error) string {
	if !s.current.app.Document.IsTemplate() || (s.from.hasFailed() && s.to.hasFailed()) {
		return ""
	}

	what, names := s.describeReport()
	expanded, err := Expansion(s.View, s.installed(s.to.AppID))
	if err != nil {
		return fmt.Sprintf("it keeps the earlier %s (%s), since the new ones fail: %v", what, names, err)
	}

	draft := s.draft()
	if released := cmp.Or(draft.FirstRelease(), s.firstDropped(expanded)); released != "" {
		return fmt.Sprintf("it keeps the earlier %s (%s), since the new ones would remove %s: "+
			"keep it with a setting, or accept that with muster host reapply HOST APPLICATION --force", what, names, released)
	}

	if obstacle != nil && len(draft.Tasks) > 0 {
		return "it keeps the earlier facts: " + obstacle.Error()
	}

	return ""
}

// firstDropped names a resource that a new expansion no longer declares, or returns "". Unlike FirstRelease, it also
// finds a resource that another application shares, which is not released now but would be along with that application.
func (s step) firstDropped(expanded *model.ApplicationRow) string {
	if s.from.working() == "" {
		return ""
	}

	old, _ := s.load(s.to.AppID, s.from.working()).expansion(s.View) // after an error, it declares nothing
	declared := declaredKeys(&expanded.Document)
	for _, res := range old.Document.Resources() {
		if ref := res.Ref(); !declared[resourceKey{ref.Type, ref.Key}] {
			return ref.Label()
		}
	}

	return ""
}

// heldFactsReason returns why an installation keeps earlier facts, or "".
func heldFactsReason(r state.Reader, installation *model.InstallationRow) string {
	if row, ok := state.Get[model.FactsRow](r, installation.HostID); ok {
		return row.Held[installation.ID].Why
	}

	return ""
}
