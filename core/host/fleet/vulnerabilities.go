package fleet

import (
	"fmt"

	"github.com/muster-hq/muster/core/host/advisory"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/internal/selector"
	"github.com/muster-hq/muster/internal/vuln"
)

// The values of the key vulns, besides the severities.
const (
	vulnsFixable   = "fixable"
	vulnsUncovered = "uncovered"
	vulnsUnknown   = "unknown"
)

// missingAdvisories completes the warning about hosts that an exclusion can't judge.
const missingAdvisories = "packages that current advisories cover"

// newJudge returns the judge for a term with a key. It returns an error in the selector of a role, because summaries
// and memberships are not evaluated again when the advisories change or age.
func (m *matcher) newJudge(key string) (*advisory.Judge, error) {
	if !m.isFromCaller() {
		return nil, fmt.Errorf("a role cannot select by %s, because advisories change without a review: "+
			"use that term in the command instead", key)
	}

	return advisory.NewJudge(m.own, m.orgID), nil
}

// cve compiles the term cve:ID, which matches the hosts that are known to be affected.
func (m *matcher) cve(id selector.Value) (predicate, error) {
	m.noteKey(keyCVE)
	judge, err := m.newJudge(keyCVE)
	if err != nil {
		return nil, err
	}

	if id.Pattern {
		return nil, fmt.Errorf("%s takes no pattern: specify an ID, or write %s:%s", keyCVE, keyVulns, vulnsFixable)
	}

	filter, err := judge.Filter(id.Text)
	if err != nil {
		return nil, err
	}

	warning := fmt.Sprintf("some hosts may have %s, but can't be judged: see muster vuln show %[1]s", filter.ID)
	return func(h *Host) bool {
		if !m.spend(0) {
			return false
		}

		host := judge.Host(h.Row.ID)
		m.spend(4 * (host.Size() + len(filter.CVEs)))
		verdict := host.Verdict(filter)
		if verdict == vuln.Unknown {
			m.noteMissing(true, missingAdvisories)
			m.warn(warning)
		}

		return verdict == vuln.Affected
	}, nil
}

// vulnsField returns the field for the key vulns. A host has a value for each severity among its findings.
func (m *matcher) vulnsField() (*field, error) {
	judge, err := m.newJudge(keyVulns)
	values := func(h *Host, list []string) []string {
		host := judge.Host(h.Row.ID)
		m.noteMissing(host.Unknown != "" || host.IsIncomplete, missingAdvisories)
		add := func(value string, applies bool) {
			if applies {
				list = append(list, value)
			}
		}

		for _, severity := range vuln.Severities() {
			add(severity.String(), host.Has(severity))
		}

		add(vulnsFixable, host.IsFixable)
		add(vulnsUncovered, host.HasUncovered)
		add(vulnsUnknown, host.Unknown != "")
		return list
	}

	choices := func() (all []string) {
		for _, severity := range vuln.Severities() {
			all = append(all, severity.String())
		}

		return append(all, vulnsFixable, vulnsUncovered, vulnsUnknown)
	}

	return &field{key: keyVulns, values: values, choices: choices}, err
}

// orSourceVersions returns the versions of a binary package. If there are none, it returns the versions of the source
// package with that name, because advisories speak of glibc and not of libc6.
func (m *matcher) orSourceVersions(versions []string, h *Host, name string) []string {
	if versions != nil || !m.spend(0) {
		return versions
	}

	versions, scanned := inventory.SourceVersions(m.own, h.documents, name)
	m.spend(scanned)
	return versions
}
