package outcome

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/siterecord"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxNamed limits both the rollouts and the paths of a scope.
const maxNamed = 100

// host is a host of the organization, which need not be in the scope.
type host struct {
	*fleet.Host
	isVisible  bool
	isSelected bool // it matches the scope's environment, object or selector
}

func (h *host) name() string { return h.Summary.Environment + "/" + h.Summary.Name }

// checkScope validates the scope and the caller's permission for it, and sets envID. Hidden hosts are only selected by
// objects that the caller may read, because a selector could be used to guess their names and labels.
func (j *judge) checkScope() error {
	s := j.scope
	kind, name, _ := strings.Cut(s.Of, ":")
	kinds := []string{"environment", "role", "application", "platform", "distribution"}
	switch {
	case max(len(s.Rollouts), len(s.Only)) > maxNamed:
		return model.Errorf(model.Invalid, "specify at most %d rollouts and %[1]d paths", maxNamed)
	case (s.Of != "" && s.Selector != "") || (s.Of+s.Selector != "" && j.isDeployment()):
		return model.Errorf(model.Invalid, "of and q cannot be combined with each other, or with site or environment")
	case s.Site == "" && len(s.Only)+len(s.Machines) > 0:
		return model.Errorf(model.Invalid, "only and machine describe a site: also specify site")
	case s.Of != "" && s.Of != "organization" && (name == "" || !slices.Contains(kinds, kind)):
		return model.Errorf(model.Invalid, "of is %.40q: specify organization, or an object such as role:web", s.Of)
	case kind != "environment":
		name = s.Environment
	}

	// The error is the same for a hidden environment as for a missing one.
	if env, err := lookup.ByName[model.EnvironmentRow](j.State, j.OrgID, name); err == nil {
		j.envID = env.ID
	}

	needsOrganization := s.Site != "" || (s.Of != "" && name == "")
	mayReadEnvironment := j.envID != "" && j.Access.Read(j.envID, "")
	if (needsOrganization && !j.Access.Read("", "")) || (name != "" && !mayReadEnvironment) {
		return model.Errorf(model.Forbidden, "you don't have permission to see the outcome on these hosts")
	}

	return nil
}

// isDeployment reports whether the scope is an apply or a promotion, which answer only for some applications.
func (j *judge) isDeployment() bool { return j.scope.Site+j.scope.Environment != "" }

// selectHosts fills in j.hosts, and returns the selected hosts by name.
func (j *judge) selectHosts() (selected []*host, err error) {
	hosts := j.Fleet.Get(j.State, j.OrgID)
	for _, h := range hosts.All() {
		if !j.leaving[h.Row.ID] {
			j.hosts[h.Row.ID] = &host{Host: h, isVisible: j.Access.Read(h.Row.EnvID(), h.Row.ID)}
		}
	}

	// Only a selector from the caller is limited to the hosts that the caller may read.
	access := j.Access
	selector := j.scope.Selector
	if selector == "" {
		access.Read = func(envID, hostID string) bool { return hostID != "" || j.Access.Read(envID, "") }
	}

	if kind, name, ok := strings.Cut(j.scope.Of, ":"); ok && j.envID == "" {
		selector = model.Term(kind, name)
	}

	matching, err := hosts.Select(selector, access)
	if err != nil || !j.scope.HasHosts() {
		return nil, err
	}

	matching.SortByName()
	for _, match := range matching.Hosts {
		if h := j.hosts[match.Row.ID]; h != nil && j.includes(h) {
			h.isSelected = true
			selected = append(selected, h)
		}
	}

	return selected, nil
}

// includes reports whether a host that matches the scope's selector or object is selected.
func (j *judge) includes(h *host) bool {
	switch {
	case j.envID != "":
		return h.Row.EnvID() == j.envID
	case j.scope.Of != "":
		return h.isVisible || !j.isPromoted(h)
	case j.scope.Site != "":
		return true
	}

	// An action skips the hosts whose desired state it doesn't edit. Only "set" doesn't.
	return !slices.ContainsFunc(j.own, func(ro *model.RolloutRow) bool {
		row, ok := state.Get[model.RolloutHostRow](j.State, model.RolloutHostKey(ro.Key(), h.Row.ID))
		isSet := ro.Action != nil && ro.Action.Action == "set"
		return ok && (len(row.Changes) > 0 || (row.State != model.RolloutSkipped && !isSet))
	})
}

// isPromoted reports whether shared changes reach a host only when someone promotes them.
func (j *judge) isPromoted(h *host) bool {
	return revision.TrackOf(j.State, h.Row.EnvID()) != model.MainTrack
}

// isJudged reports whether a host's present state counts. On other selected hosts, only the work counts that the site
// or the promotions have delivered.
func (j *judge) isJudged(h *host) bool {
	if j.scope.Site == "" {
		return h.isSelected
	}

	return h.isSelected && !j.isPromoted(h) && (j.owns(h, h.Row.ID) || len(j.assigned(h)) > 0)
}

// answersFor reports whether the scope answers for the present state of an application on a host.
func (j *judge) answersFor(h *host, appID string) bool {
	return !j.isDeployment() || (j.isJudged(h) && slices.Contains(j.assigned(h), appID))
}

// assigned returns the IDs of the applications that the scope's site assigns to a host, or that any site does if the
// scope has none.
func (j *judge) assigned(h *host) []string {
	return siterecord.Assigned(j.State, h.Row.ID, func(id string) bool { return j.owns(h, id) })
}

// owns reports whether the selected part of the scope's site, or any site if the scope has none, owns an object that
// concerns a host.
func (j *judge) owns(h *host, id string) bool {
	return slices.ContainsFunc(j.sites, func(site *model.SiteRow) bool {
		return site.Name == cmp.Or(j.scope.Site, site.Name) && site.Owns(id) && j.isInPaths(h, id)
	})
}

// isInPaths reports whether the scope's paths include a host, or a role, application or installation that concerns it.
func (j *judge) isInPaths(h *host, id string) bool {
	if len(j.scope.Only) == 0 {
		return true
	}

	var place lookup.Place
	tables := []state.Row{&model.HostRow{}, &model.RoleRow{}, &model.ApplicationRow{}, &model.InstallationRow{}}
	for _, table := range tables {
		if row, ok := state.GetRow(j.State, table.Table(), id); ok {
			place, _ = lookup.PlaceOf(row, j.State)
		}
	}

	// A path must not confirm the name of a hidden host.
	return (h.isVisible || place.HostID == "") && slices.ContainsFunc(j.scope.Only, func(path string) bool {
		return strings.HasPrefix(place.Path+"/", strings.Trim(path, "/")+"/")
	})
}

// originOf returns the origin of the rollout with a key, which is zero if the rollout has expired.
func (j *judge) originOf(key string) rollout.Origin {
	if _, isKnown := j.origins[key]; !isKnown {
		if ro, ok := state.Get[model.RolloutRow](j.State, key); ok {
			j.origins[key] = rollout.OriginOf(j.State, ro)
		}
	}

	return j.origins[key]
}

// isDelivery reports whether the rollout with a key delivers work of the scope's environment, or else of its site.
func (j *judge) isDelivery(key string) bool {
	return j.isDeployment() && j.originOf(key).Includes(j.scope.Site, j.envID, j.handover)
}

// hasDelivered reports whether one of some rollouts is a delivery, and its result on a host is in the scope.
func (j *judge) hasDelivered(h *host, keys ...string) bool {
	return h.isSelected && slices.ContainsFunc(keys, j.isDelivery) && j.isInPaths(h, h.Row.ID)
}
