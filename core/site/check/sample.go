package check

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype/version"
	"github.com/muster-hq/muster/internal/selector"
	"github.com/muster-hq/muster/internal/systems"
)

// sampleName is the name of everything that is made up.
const sampleName = "sample"

// sample describes a host that the site could have, except for its operating system.
type sample struct {
	title        string // for messages, such as "role web in Prod"; "" for an application without a role
	environment  *model.EnvironmentRow
	roles        []*role
	host         *host // nil unless the site declares the host
	applications []*application
}

// samples returns a sample for each role in each of its environments, for each distinct host with something of its own,
// and for each application that none of them has.
func (c *checker) samples() []*sample {
	if len(c.environments) == 0 {
		c.addEnvironment(sampleName)
	}

	var all []*sample
	for _, r := range c.roles {
		all = append(all, c.samplesOfRole(r)...)
	}

	all = append(all, c.samplesOfHosts()...)
	for _, app := range c.applications {
		isAssigned := slices.ContainsFunc(all, func(s *sample) bool { return slices.Contains(s.applications, app) })
		if isAssigned || app.row == nil {
			continue
		}

		for _, env := range c.environments {
			all = append(all, &sample{environment: env, applications: []*application{app}})
		}
	}

	return all
}

func (c *checker) samplesOfRole(r *role) []*sample {
	var all []*sample
	for _, env := range c.environments {
		if !r.row.Assigned || !selector.CanMatch(r.selector, decider(env, nil)) {
			continue
		}

		s := &sample{title: r.Title(), environment: env}
		if len(c.environments) > 1 {
			s.title += " in " + env.Name
		}

		// A host of this role also has every role that can't fail to match it.
		for _, other := range c.roles {
			isCertain := other.row.Assigned && (other.row.Selector == r.row.Selector ||
				!selector.CanMatch(selector.Not{Node: other.selector}, decider(env, nil)))
			if isCertain {
				s.roles = append(s.roles, other)
			}
		}

		all = append(all, c.complete(s))
	}

	return all
}

func (c *checker) samplesOfHosts() []*sample {
	var all []*sample
	matcher := fleet.NewRoleMatcher(c.rows, c.org.ID)
	seen := map[string]bool{}
	for _, h := range c.hosts {
		s := &sample{title: h.Title(), environment: h.environment, host: h}
		identity := fmt.Sprint(h.environment.ID, h.applications, string(model.ToJSON(h.Doc.Get("settings"))))
		matches := matcher.Match(c.rows, h.row)
		for _, r := range c.roles {
			if matches[r.row.ID] == fleet.Matches {
				s.roles = append(s.roles, r)
				identity += r.row.ID
			}
		}

		hasApplicationSettings := len(slices.Concat(slices.Collect(maps.Values(h.byApplication))...)) > 0
		if !seen[identity] || hasApplicationSettings {
			seen[identity] = true
			all = append(all, c.complete(s))
		}
	}

	return all
}

// complete adds the applications of a sample's roles and host, and reports settings on which its roles disagree.
func (c *checker) complete(s *sample) *sample {
	var names []string
	for i, r := range s.roles {
		names = append(names, r.applications...)
		for _, other := range s.roles[:i] {
			c.checkRolesAgree(other, r)
		}
	}

	if s.host != nil {
		names = append(names, s.host.applications...)
	}

	for _, name := range names {
		if app := c.application(name); app != nil && app.row != nil && !slices.Contains(s.applications, app) {
			s.applications = append(s.applications, app)
		}
	}

	return s
}

// checkRolesAgree reports each setting about which two roles that share hosts disagree.
func (c *checker) checkRolesAgree(first, second *role) {
	if first.row.Priority != second.row.Priority {
		return
	}

	for _, own := range second.settings {
		i := slices.IndexFunc(first.settings, func(other *setting) bool { return other.Key == own.Key })
		if i < 0 || !own.isComparableTo(first.settings[i]) {
			continue
		}

		if conflict := delivery.RoleSettingConflict(c.rows, first.settings[i].written, own.written); conflict != nil {
			c.fail(own.node, "%s, and they share hosts: %s", conflict.Reason, conflict.Advice)
		}
	}
}

// isComparableTo reports whether the site shows if two settings differ. It doesn't have the values of secrets.
func (s *setting) isComparableTo(other *setting) bool {
	isMasked := string(s.row.Value) == lookup.Mask || string(other.row.Value) == lookup.Mask
	return !isMasked || s.Hosts != other.Hosts
}

// decider returns a function for selector.CanMatch that decides the terms about the environment, and about the
// operating system if facts is not nil.
func decider(env *model.EnvironmentRow, facts map[string]any) func(selector.Term) (matches, known bool) {
	return func(term selector.Term) (bool, bool) {
		name, isFact := strings.CutPrefix(term.Key, "fact.")
		name, _ = inventory.FactName(name)
		var values []string
		switch {
		case term.Key == "" && slices.Contains(term.Values, selector.Value{Text: "*", Pattern: true}):
			return true, true
		case term.Key == "env" || term.Key == "environment":
			values = []string{env.Name}
			if env.Name == sampleName {
				return false, false
			}
		case facts == nil || !strings.HasPrefix(name, "os"):
			return false, false
		case !isFact:
			values = []string{fmt.Sprint(facts["os"]), fmt.Sprint(facts["os"], " ", facts["osVersion"])}
		default:
			values = []string{fmt.Sprint(facts[name])}
		}

		return slices.ContainsFunc(values, func(value string) bool { return holds(term, value) }), true
	}
}

// holds reports whether a value satisfies a term.
func holds(term selector.Term, value string) bool {
	return slices.ContainsFunc(term.Values, func(wanted selector.Value) bool {
		if term.Operator != selector.Equal {
			return term.Operator.Holds(version.Debian(value, wanted.Text))
		}

		return selector.Match(strings.ToLower(wanted.Text), strings.ToLower(value))
	})
}

// systems returns the supported systems that the selectors of a sample's roles allow.
func (s *sample) systems() []systems.System {
	return slices.DeleteFunc(systems.Supported(), func(system systems.System) bool {
		return slices.ContainsFunc(s.roles, func(r *role) bool {
			return !selector.CanMatch(r.selector, decider(s.environment, system.SampleFacts()))
		})
	})
}

// sampleFacts returns the facts of a system, with stand-ins for all others that templates name.
func (c *checker) sampleFacts(system systems.System) map[string]any {
	facts := system.SampleFacts()
	for _, app := range c.applications {
		for _, t := range app.templates {
			for _, ref := range t.references {
				if ref.Name == plan.FactsVariable && ref.Member != "" && !isSampleFact(ref.Member) {
					kind, _, _ := strings.Cut(ref.Member, ".")
					facts[ref.Member] = cmp.Or(facts[kind+".eth0"], any(sampleName))
				}
			}
		}
	}

	return facts
}

// isSampleFact reports whether the samples know a fact. A system that lacks such a fact really doesn't report it.
func isSampleFact(name string) bool { return systems.Supported()[0].SampleFacts()[name] != nil }

// addSampleHost adds the rows of a host with a sample's environment, roles and settings, but without applications.
func (c *checker) addSampleHost(s *sample, factsDigest string) *model.HostRow {
	row := &model.HostRow{Object: model.NewObject(c.org.ID, s.environment.ID, sampleName)}
	membership := &model.MembershipRow{OrgID: c.org.ID, HostID: row.ID}
	for _, r := range s.roles {
		membership.Roles = append(membership.Roles, r.row.ID)
	}

	if s.host != nil {
		row.Name = s.host.Name
		c.copySettings(s.host.settings, lookup.OwnerOf(row))
	}

	c.rows.Add(row, membership, &model.FactsRow{OrgID: c.org.ID, HostID: row.ID, Digest: factsDigest})
	return row
}

func (c *checker) copySettings(settings []*setting, to model.Owner) {
	for _, s := range settings {
		row := *s.row
		row.Owner = to
		c.rows.Add(&row)
		c.byRow[&row] = s
	}
}
