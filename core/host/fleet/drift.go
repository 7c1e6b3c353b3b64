package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// Limits of what a group of drifted resources lists.
const (
	differencesInGroup = 20
	hostsInDifference  = 50
)

// The groupings of drifted resources.
const (
	byResource    = "resource"
	byHost        = "host"
	byEnvironment = "environment"
	byNothing     = "none"
)

// finding is a drifted resource of a host.
type finding struct {
	*model.DriftRow
	host     *Host
	resource string // its id
}

// resourceIDs returns a function that returns the API identifier of a drifted resource.
func (m *matcher) resourceIDs() func(c *model.DriftRow) string {
	id := memoize(func(o model.Origin) string {
		o.Application = cmp.Or(lookup.ApplicationName(m.shared, o.Application), o.Application)
		return o.ID()
	})

	return func(c *model.DriftRow) string {
		return id(model.Origin{Application: cmp.Or(c.AppID, c.Application), Type: c.Type, Name: c.Name})
	}
}

// Drift returns one page of the drift (deviations from the desired state) on the selected hosts. The parameter by says
// how to group the drifted resources: by "resource" (the default), "host", "environment" or "none". By default, the
// groups with the most hosts come first. If resource is not empty, only resources with that ID, name or path are
// included.
//
// The result's Cursor is the position of the next page. If there is no drift, LastDrift says when there last was some.
// Drift returns an Invalid error for an unknown grouping or sort order, or if the work budget is exceeded.
func (s *Selection) Drift(by, resource string, req PageRequest) (model.DriftList, error) {
	list := model.DriftList{All: len(s.Hosts), Items: []model.DriftGroup{}, Warnings: s.Warnings}
	by = cmp.Or(by, byResource)
	req.Sort = cmp.Or(req.Sort, "-hosts")
	if known := []string{byResource, byHost, byEnvironment, byNothing}; !slices.Contains(known, by) {
		return list, model.Errorf(model.Invalid, "group: %v", unknown("grouping", by, known))
	}

	order := strings.TrimPrefix(req.Sort, "-")
	if known := []string{"hosts", "errors", "since", "name"}; !slices.Contains(known, order) {
		return list, model.Errorf(model.Invalid, "sort: %v", unknown("order", order, known))
	}

	resourceID := s.matcher.resourceIDs()
	groups := map[string][]finding{}
	wanted := func(c *model.DriftRow) bool {
		return resource == "" || resource == c.Name || resource == c.Path || resource == resourceID(c)
	}
	drifted := s.narrowed(func(h *Host) bool { return slices.ContainsFunc(h.drift, wanted) })
	drifted.SortByName() // extent needs the findings of each host to be adjacent.
	for _, h := range drifted.Hosts {
		for _, c := range h.drift {
			// Once the matcher has used up its budget, spend returns false, and checkWork reports that below.
			if f := (finding{c, h, resourceID(c)}); wanted(c) && s.matcher.spend(len(f.resource)) {
				group := f.group(by)
				groups[group] = append(groups[group], f)
				list.Errors++
			}
		}
	}

	all := make([]Placed[[]finding], 0, len(groups))
	for group, findings := range groups {
		all = append(all, Placed[[]finding]{driftSortValue(order, group, findings), group, findings})
	}

	shown, next := Paginate(all, req)
	for _, findings := range shown {
		list.Items = append(list.Items, s.describeDrift(by, findings))
	}

	list.Count = len(shown)
	list.Total = len(groups)
	list.Hosts = len(drifted.Hosts)
	list.Cursor = next
	list.Facets = drifted.Facets()
	if list.Errors == 0 {
		list.LastDrift = model.FormatTime(s.lastDrift())
	}

	return list, s.matcher.checkWork()
}

// narrowed returns the selection with one more condition.
func (s *Selection) narrowed(matches predicate) *Selection {
	out := &Selection{
		matcher:    s.matcher,
		Hosts:      slices.DeleteFunc(slices.Clone(s.Hosts), selector.Negate(matches)),
		nearMisses: map[string][]*Host{},
	}

	for key, hosts := range s.nearMisses {
		out.nearMisses[key] = slices.DeleteFunc(slices.Clone(hosts), selector.Negate(matches))
	}

	return out
}

// group returns the id of the finding's group.
func (f finding) group(by string) string {
	switch host := &f.host.Summary; by {
	case byResource:
		return f.resource
	case byEnvironment:
		return host.Environment
	case byHost:
		return host.Environment + "/" + host.Name
	default:
		return host.Environment + "/" + host.Name + "/" + f.resource
	}
}

func driftSortValue(order, group string, findings []finding) string {
	switch hosts, since := extent(findings); order {
	case "hosts":
		return sortableNumber(float64(hosts))
	case "errors":
		return sortableNumber(float64(len(findings)))
	case "since":
		return model.FormatTime(since)
	}

	return sortableText(group)
}

// extent returns the number of hosts and the earliest time of findings that are sorted by host.
func extent(findings []finding) (hosts int, since time.Time) {
	for i, f := range findings {
		if i == 0 || f.host != findings[i-1].host {
			hosts++
		}

		if i == 0 || f.Since.Before(since) {
			since = f.Since
		}
	}

	return hosts, since
}

// describeDrift summarizes one group of drifted resources for the API. Each finding is one resource on one host.
// findings must not be empty and must be sorted by host. The parameter by names the grouping, which decides which
// details all findings share and can therefore be shown, how the message is worded, and which selector leads to the
// affected hosts.
func (s *Selection) describeDrift(by string, findings []finding) model.DriftGroup {
	first := findings[0]
	host := &findings[0].host.Summary
	hosts, since := extent(findings)
	g := model.DriftGroup{
		ID:          first.group(by),
		Hosts:       hosts,
		Errors:      len(findings),
		Since:       model.FormatTime(since),
		Differences: differences(findings),
	}

	for _, f := range findings {
		g.Environments = insertSorted(g.Environments, f.host.Summary.Environment)
	}

	// With byNothing, each group is a single finding, so it has both one resource and one host.
	if by == byResource || by == byNothing {
		g.Path = first.Path
		g.Name = first.Name
		g.Type = first.Type

		// Prefer the application's current name to the one that was stored with the report.
		g.Application = cmp.Or(lookup.ApplicationName(s.matcher.shared, first.AppID), first.Application)
	}

	if by == byHost || by == byNothing {
		g.Host = host.Name
		g.Environment = host.Environment
		g.Selector = model.Term(keyID, host.UUID)
	}

	switch by {
	case byResource:
		verb := "cannot be checked"
		if slices.ContainsFunc(findings, func(f finding) bool { return f.Sync != model.SyncUnchecked }) {
			verb = "differs"
		}

		g.Message = fmt.Sprintf("%s %s on %s", first.Title(), verb, model.Quantity(hosts, "host"))
		g.Selector = model.Term(keyDrift, first.resource)
	case byHost:
		g.Name = host.Name
		g.Message = g.ID + " has " + model.Quantity(len(findings), "drifted resource")
	case byEnvironment:
		g.Name = host.Environment
		g.Message = g.ID + " has " + model.Quantity(hosts, "drifted host")
		g.Selector = model.Term(keyEnvironment, host.Environment) + " drift:*"
	default:
		g.Message = first.Message
	}

	return g
}

// differences merges the findings that have the same resource, expected value and observed value, and returns the most
// frequent ones.
func differences(findings []finding) []*model.DriftDifference {
	var all []*model.DriftDifference
	known := map[string]*model.DriftDifference{}
	var key []byte
	for _, f := range findings {
		key = append(append(append(key[:0], f.resource...), f.Expected...), f.Observed...)
		d := known[string(key)]
		if d == nil {
			d = &model.DriftDifference{Resource: f.resource, Message: f.Message, Sync: f.Sync, Cause: f.Cause}
			known[string(key)] = d
			all = append(all, d)
		}

		d.Count++
		if d.Count <= hostsInDifference {
			d.Hosts = append(d.Hosts, model.HostName{Environment: f.host.Summary.Environment, Name: f.host.Summary.Name})
		}
	}

	slices.SortStableFunc(all, func(a, b *model.DriftDifference) int {
		return cmp.Or(b.Count-a.Count, strings.Compare(a.Resource, b.Resource))
	})
	return all[:min(len(all), differencesInGroup)]
}

// lastDrift returns when one of the hosts last had drift.
func (s *Selection) lastDrift() (last time.Time) {
	times := map[string]time.Time{}
	for _, row := range state.List[model.HostStateRow](s.matcher.shared, model.EverDriftedIn(s.matcher.orgID)) {
		times[row.HostID] = row.LastDrift
	}

	for _, h := range s.Hosts {
		if t := times[h.Summary.UUID]; t.After(last) {
			last = t
		}
	}

	return last
}
