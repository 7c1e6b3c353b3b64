package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unique"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/selector"
)

// Limits of counts.
const (
	maxFacetValues = 200
	maxGroups      = 10000
	hostsInGroup   = 5 // host names that a group lists as examples
)

func facetKeys() []string {
	return []string{keyState, keyEnvironment, keyApplication, keyOS, keyPlatform, keyAgent, keyUpdates, keyReboot}
}

// distinctOf returns a host's values, sorted and without duplicates. It reuses buffer, and returns nil once the
// matcher's work budget is used up.
func (m *matcher) distinctOf(values valuesFunc, h *Host, buffer []string) []string {
	if m.work < 0 {
		return nil
	}

	buffer = values(h, buffer[:0])
	if len(buffer) < 2 {
		m.spend(0)
		return buffer
	}

	m.spend(len(buffer) * workPerValue)
	slices.Sort(buffer)
	return slices.Compact(buffer)
}

// count returns how many hosts have each of the first maxGroups values.
func (m *matcher) count(values valuesFunc, hosts []*Host) map[string]int {
	counts := map[string]int{}
	var buffer []string
	for _, h := range hosts {
		buffer = m.distinctOf(values, h, buffer)
		for _, value := range buffer {
			if len(counts) < maxGroups || counts[value] > 0 {
				counts[value]++
			}
		}
	}

	return counts
}

// Facets counts the selected hosts by state, environment, application, operating system, platform, agent, updates and
// reboot status. Each facet except the application ignores the selector's terms for its own key, so that it shows how
// many hosts the other values would select.
func (s *Selection) Facets() map[string][]model.Facet {
	all := map[string][]model.Facet{}
	matching := classify(s.Hosts)
	for _, key := range facetKeys() {
		f, _ := s.matcher.field(key) // the keys are known
		facets := []model.Facet{}
		counts := map[string]int{}
		for _, c := range append(classify(s.nearMisses[key]), matching...) {
			for _, value := range f.values(c.example, nil) {
				counts[value] += c.hosts
			}
		}

		for value, count := range counts {
			facets = append(facets, model.Facet{Value: value, Count: count, Selector: model.Term(key, value)})
		}

		slices.SortFunc(facets, func(a, b model.Facet) int { return compareFacets(key, a, b) })
		all[key] = facets[:min(len(facets), maxFacetValues)]
	}

	return all
}

// classCount is the number of hosts of one class.
type classCount struct {
	example *Host
	hosts   int
}

func classify(hosts []*Host) (counts []classCount) {
	index := map[unique.Handle[class]]int{}
	for _, h := range hosts {
		i, ok := index[h.class]
		if !ok {
			i = len(counts)
			counts = append(counts, classCount{example: h})
			index[h.class] = i
		}

		counts[i].hosts++
	}

	return counts
}

// compareFacets orders states by urgency, and other values by their number of hosts.
func compareFacets(key string, a, b model.Facet) int {
	if key == keyState {
		return urgency(model.HostStatus(a.Value)) - urgency(model.HostStatus(b.Value))
	}

	return cmp.Or(b.Count-a.Count, strings.Compare(a.Value, b.Value))
}

func urgency(status model.HostStatus) int { return slices.Index(model.HostStatuses(), status) }

// GroupBy counts the selected hosts for each value of a selector key, such as os or label.tier. A host with several
// values counts in each of their groups, and hosts without a value form the group "". Each group includes the selector
// term that selects its hosts. States are sorted by urgency, and other groups by size. GroupBy returns an Invalid error
// for an unknown key, for too many groups, or if the matcher has exceeded its limit on computation.
func (s *Selection) GroupBy(key string) ([]*model.HostCount, error) {
	f, err := s.matcher.groupField(key)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "group: %v", err)
	}

	groups := map[model.Facet]*model.HostCount{}

	// count adds h to the group for value. An empty selector stands for the usual term, key:value.
	count := func(value, selector string, h *Host) {
		id := model.Facet{Value: value, Selector: selector}
		g := groups[id]
		if g == nil {
			g = &model.HostCount{
				Facet:  model.Facet{Value: shorten(value), Selector: cmp.Or(selector, model.Term(f.key, shorten(value)))},
				States: model.StatusCounts{},
			}

			groups[id] = g
		}

		addToCount(g, &h.Summary)
		if f.key == keyReason && g.Hosts[0] == h.Summary.Name {
			g.Failure = h.SummaryFor(s.matcher.access.Output).Failure
		}
	}

	var values []string

	// This selector term means "has no value for the key".
	withoutValue := "-" + f.key + ":*"
	for _, h := range s.Hosts {
		values = s.matcher.distinctOf(f.values, h, values)
		if len(values) == 0 {
			count("", withoutValue, h)
		}

		for _, value := range values {
			count(value, "", h)
			if len(groups) > maxGroups {
				return nil, model.Errorf(model.Invalid, "group: %s has more than %d values: select fewer hosts", f.key, maxGroups)
			}
		}
	}

	sorted := slices.SortedFunc(maps.Values(groups), func(a, b *model.HostCount) int {
		return cmp.Or(compareFacets(f.key, a.Facet, b.Facet), strings.Compare(a.Selector, b.Selector))
	})
	return sorted, s.matcher.checkWork()
}

// groupField returns the field to group by. A host has no list of all its roles, because a role that assigns nothing
// is only a selector, so grouping by role tests each host against each role.
func (m *matcher) groupField(key string) (*field, error) {
	if key != keyRole {
		return m.field(key)
	}

	if !m.access.Read("", "") {
		return nil, errors.New("roles belong to the organization, which you may not read")
	}

	names := objectNames[model.RoleRow](m, nil)
	hasRole := make([]predicate, len(names))
	for i, name := range names {
		var err error
		if hasRole[i], err = m.role(selector.Value{Text: name}); err != nil {
			return nil, fmt.Errorf("role %s: %w", name, err)
		}
	}

	values := func(h *Host, list []string) []string {
		for i, name := range names {
			if hasRole[i](h) {
				list = append(list, name)
			}
		}

		return list
	}

	return &field{key: keyRole, values: values}, nil
}

func addToCount(g *model.HostCount, h *model.HostSummary) {
	g.Count++
	g.States[h.Status]++
	g.Environments = insertSorted(g.Environments, h.Environment)
	if len(g.Hosts) < hostsInGroup || h.Name < g.Hosts[hostsInGroup-1] {
		g.Hosts = insertSorted(g.Hosts, h.Name)
		g.Hosts = g.Hosts[:min(len(g.Hosts), hostsInGroup)]
	}

	if h.Since != "" && (g.Since == "" || h.Since < g.Since) {
		g.Since = h.Since
	}
}

// insertSorted adds a string to a sorted set.
func insertSorted(set []string, text string) []string {
	if i, found := slices.BinarySearch(set, text); !found {
		return slices.Insert(set, i, text)
	}

	return set
}
