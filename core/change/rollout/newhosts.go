package rollout

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// newcomer is a host that may enroll later. It resembles an existing host, but has no settings of its own.
type newcomer struct {
	lacksRoles, lacksApps []string // IDs of what only the existing host has
}

// partForNewHosts is like repeatedPart for the hosts that would enroll after the release. They receive an unreleased
// setting that only an exception hides from the failed host.
func (e *evidence) partForNewHosts(f failure) string {
	unreleased, ok := state.Get[model.UnreleasedRow](e.r, e.s.Key())
	if !ok || e.witnesses[f.row.HostID] == nil {
		return ""
	}

	edited := state.MustRowSet(e.r, e.s.OrgID, unreleased.Before)
	for _, host := range newcomersLike(revision.Next(e.r, f.row.HostID, unreleased)) {
		var to plan.HostValues
		err := state.DryRun(state.Committed(e.r), "").Try(func(tx *state.Tx) (err error) {
			to, err = plan.InheritedValues(tx, revision.Next(tx, f.row.HostID, unreleased), host.lacksRoles)
			return err
		})
		if err != nil {
			return "the values for new hosts are unknown"
		}

		maps.DeleteFunc(to, func(appID string, _ plan.Values) bool { return slices.Contains(host.lacksApps, appID) })

		// Only the settings that the rollout edits would be new for such a host.
		from := plan.HostValues{}
		for appID, values := range to {
			values.Settings = maps.Clone(values.Settings)
			maps.DeleteFunc(values.Settings, func(_ string, value plan.Value) bool { return edited.Has(value.Source) })
			from[appID] = values
		}

		if culprit := e.repeatedPart(f, from, to); culprit != "" {
			return culprit
		}
	}

	return ""
}

// newcomersLike returns a newcomer with all roles of a view's host, and one for each variant that would lack some. The
// setting of a role that every variant with the application joins is a correction, and not an exception.
func newcomersLike(view revision.View) []newcomer {
	all := []newcomer{{}}
	host, ok := state.Get[model.HostRow](view, view.HostID())
	if !ok {
		return all
	}

	matcher := fleet.NewRoleMatcher(view, host.OrgID)
	own := matcher.Match(view, host)
	for _, variant := range variantsOf(host) {
		var other newcomer
		var assigned []string
		matches := matcher.Match(view, variant)
		for _, role := range matcher.Roles {
			if matches[role.ID] != fleet.NoMatch {
				assigned = append(assigned, role.AppIDs...)
			} else if own[role.ID] != fleet.NoMatch {
				other.lacksRoles = append(other.lacksRoles, role.ID)
			}
		}

		installed := slicesx.Map(plan.InstallationsByPosition(view, host.ID),
			func(row *model.InstallationRow) string { return row.AppID })
		other.lacksApps = slices.DeleteFunc(installed, func(id string) bool { return slices.Contains(assigned, id) })
		if len(other.lacksRoles) > 0 {
			all = append(all, other)
		}
	}

	return all
}

// variantsOf returns copies of a host without something by which a role can single it out.
func variantsOf(host *model.HostRow) []*model.HostRow {
	renamed := *host
	renamed.Name += "0" // it still matches a pattern such as web*
	variants := []*model.HostRow{&renamed}
	for _, key := range slices.Sorted(maps.Keys(host.Labels)) {
		variants = append(variants, delivery.Relabeled(host, map[string]*string{key: nil}))
	}

	return variants
}
