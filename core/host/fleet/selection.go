package fleet

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/selector"
)

// Access describes what a caller may see. Read and Secrets take the IDs of an environment and a host. An empty host ID
// asks about the environment, and two empty IDs ask about the organization.
type Access struct {
	Read     func(envID, hostID string) bool
	Secrets  func(envID, hostID string) bool
	Settings resolve.See
	Output   resolve.See // for the output of machines, whose known secrets are already masked; nil hides all secrets
	Complete bool        // nothing in the organization is hidden, except perhaps secrets
}

// FullAccess returns an Access that hides nothing, for the server's own use.
func FullAccess() Access {
	all := func(string, string) bool { return true }
	return Access{Read: all, Secrets: all, Settings: resolve.SeeAll, Complete: true}
}

// Selection holds the hosts that a selector matches. It is not safe for concurrent use.
type Selection struct {
	Hosts []*Host
	All   int // number of hosts that the caller may read
	// NeedsConfirmation means that an action on the selection must be confirmed. Either the selector matches parts of
	// names, or a warning explains why it may match other hosts than intended.
	NeedsConfirmation bool
	// Unsafe is a stronger form of NeedsConfirmation. The selector may match hosts that were meant to be excluded, so runs
	// must not use it.
	Unsafe   bool
	Warnings []string

	matcher *matcher
	// nearMisses are the hosts that fail only terms of one facet, by the key of the facet.
	nearMisses map[string][]*Host
}

// condition is a top-level part of a selector.
type condition struct {
	matches predicate
	facet   string // the key of the facet that is counted without it, or ""
}

func (f *Fleet) newMatcher(access Access) *matcher {
	m := &matcher{own: f.view, shared: f.view, orgID: f.orgID, access: access, hosts: f.hosts, work: maxWork}
	if !access.Complete {
		m.hosts = slices.DeleteFunc(slices.Clone(f.hosts), func(h *Host) bool {
			return !access.Read(h.profile.environment, h.Summary.UUID)
		})
	}

	return m
}

// Select returns the readable hosts that a selector matches, in the order of their ids. An empty selector matches all.
// It returns an Invalid error for an invalid selector or too much work.
func (f *Fleet) Select(text string, access Access) (*Selection, error) {
	return f.newMatcher(access).selectHosts(text)
}

// selectHosts compiles the selector text and evaluates it for each host that m may read. Along the way it determines
// whether an exclusion (a negated term) might have missed a host, because the host has not reported the necessary data.
// The result's NeedsConfirmation, Unsafe and Warnings report such doubts. It returns an Invalid error for an invalid
// selector or if the work budget is exceeded.
func (m *matcher) selectHosts(text string) (*Selection, error) {
	conditions, err := m.conditions(text)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "q: %v", err)
	}

	s := &Selection{All: len(m.hosts), matcher: m, nearMisses: map[string][]*Host{}}
	for _, h := range m.hosts {
		// Evaluating the conditions sets this field if an exclusion needs data that the host has not reported.
		m.missingForExclusion = ""
		if selected := s.add(h, conditions); selected && m.missingForExclusion != "" {
			level := unsafe
			if h.machine == nil { // it has no machine to harm yet
				level = unusual
			}

			m.doubt(level,
				fmt.Sprintf("some hosts are selected only because they have not reported %s, which an exclusion needs",
					m.missingForExclusion))
		}
	}

	s.NeedsConfirmation = m.doubts >= unusual
	s.Unsafe = m.doubts == unsafe
	s.Warnings = m.warnings
	return s, m.checkWork()
}

// add adds a host to the matches, to the near misses of a facet, or to neither. It reports whether the host matches.
func (s *Selection) add(h *Host, conditions []condition) bool {
	missed := ""
	for _, c := range conditions {
		if c.matches(h) {
			continue
		}

		if c.facet == "" || (missed != "" && missed != c.facet) {
			return false
		}

		missed = c.facet
	}

	if missed == "" {
		s.Hosts = append(s.Hosts, h)
	} else {
		s.nearMisses[missed] = append(s.nearMisses[missed], h)
	}

	return missed == ""
}

// conditions parses a selector and compiles each of its top-level parts separately. A host must match all of them.
// Keeping them apart lets Facets, which computes the counts next to the filters of a host list, count the hosts that
// fail only the terms for one key. It warns about terms like "env:a env:b", whose author probably meant either value.
func (m *matcher) conditions(text string) ([]condition, error) {
	tree, err := selector.Parse(text)
	if err != nil {
		return nil, err
	}

	nodes, ok := tree.(selector.And)
	if !ok {
		nodes = selector.And{tree}
	}

	conditions := make([]condition, len(nodes))
	seen := map[string]string{}
	for i, node := range nodes {
		if conditions[i].matches, err = m.compile(node); err != nil {
			return nil, err
		}

		// For a node that is not a plain term, the key is empty and is skipped. Applications are skipped because a host has
		// several, so "app:a app:b" makes sense.
		term, _ := node.(selector.Term)
		key := canonicalKey(term.Key)
		if key == keyApplication || !slices.Contains(facetKeys(), key) {
			continue
		}

		conditions[i].facet = key
		value := term.Values[0].Text
		if other, ok := seen[key]; ok && other != value {
			m.warn(fmt.Sprintf("hosts must match both terms with %s: for either value, write %s",
				term.Key, model.Term(term.Key, other, value)))
		}

		seen[key] = value
	}

	return conditions, nil
}
