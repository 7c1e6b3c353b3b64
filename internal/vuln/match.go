package vuln

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// subject is a version of a package, in the terms of a table.
type subject struct {
	name    string
	version string
	module  string
	// ignoresEpoch is set if the epoch is unknown. rpm doesn't record the epoch of a source package.
	ignoresEpoch bool
	scope        scope
}

// scope says which of a package's rows match a subject.
type scope uint8

const (
	thisVersion     scope = iota
	earlierVersions       // the rows that any earlier version matches, but this one doesn't
	anyVersion            // all rows of all packages in the family that the subject names
)

// match is a CVE that affects a subject.
type match struct {
	cve        string
	fixed      string // "" if there is no fix
	severity   Severity
	advisories []string
}

// subjectOf returns the name and version under which a table has a package.
func (t *Table) subjectOf(p patch.Package) subject {
	s := subject{name: p.Name, version: p.Version, module: p.Module}
	if source, isKernel := kernelSource(p); isKernel && !t.distribution.isRPM {
		// The source of a signed kernel has its own name and version. The binary package has the kernel's version.
		s.name = source
		return s
	}

	// Rocky Linux is said to name source packages. Looking for the binary name first works either way.
	_, hasBinary := t.sections[p.Name]
	if t.distribution.namesBinaries || (t.distribution.isRPM && hasBinary) {
		return s
	}

	s.name = cmp.Or(p.Source, p.Name)
	s.version = cmp.Or(p.SourceVersion, p.Version)
	s.ignoresEpoch = t.distribution.isRPM
	return s
}

// namesOf returns the packages whose rows a subject is compared with.
func (t *Table) namesOf(s subject) []string {
	if s.scope == anyVersion {
		return t.families[s.name]
	}

	return []string{s.name}
}

// compare compares a version of a subject with a version in a row.
func (t *Table) compare(s subject, version, bound string) int {
	if s.ignoresEpoch {
		_, version = cutEpoch(version)
		_, bound = cutEpoch(bound)
	}

	return t.distribution.compare(version, bound)
}

func (t *Table) hasFix(s subject, r row) bool {
	return r.fixed != "" && t.compare(s, s.version, r.fixed) >= 0
}

func (t *Table) isInRange(s subject, r row) bool {
	switch s.scope {
	case anyVersion:
		return true
	case earlierVersions:
		return t.hasFix(s, r)
	}

	isBefore := r.introduced != "" && t.compare(s, s.version, r.introduced) < 0
	isAfter := r.lastAffected != "" && t.compare(s, s.version, r.lastAffected) > 0
	return !isBefore && !isAfter && !t.hasFix(s, r)
}

// matchesOf is like match, but caches the result. The caller must not modify it.
func (t *Table) matchesOf(s subject) []match {
	return cached(&t.cache, s, func() ([]match, int) {
		matches := t.match(s)
		return matches, matchBytes * len(matches)
	})
}

// match returns the CVEs that affect a subject, sorted by ID.
func (t *Table) match(s subject) []match {
	affecting := map[string][]row{} // by CVE
	hasFix := map[string]bool{}
	var notices []string
	for r := range t.rows(t.namesOf(s)...) {
		if !t.isOfStream(s, r) {
			continue
		}

		rec := t.records[r.id]
		if len(rec.named) > 0 {
			notices = append(notices, r.id)
		}

		isAffected := t.isInRange(s, r)
		isFixed := !isAffected && t.hasFix(s, r)
		for _, cve := range rec.cves {
			if isAffected {
				affecting[cve] = append(affecting[cve], r)
			} else if isFixed {
				hasFix[cve] = true
			}
		}
	}

	var matches []match
	for _, cve := range slices.Sorted(maps.Keys(affecting)) {
		// One CVE can have fixes on several branches, such as gcc 11 and gcc-toolset 13. One of them is enough. A
		// range with a start of its own says that the vulnerability has come back.
		rows := slices.DeleteFunc(affecting[cve], func(r row) bool {
			return hasFix[cve] && r.introduced == "" && compareMajor(r.fixed, s.version) > 0
		})
		if len(rows) > 0 {
			matches = append(matches, t.merge(cve, rows))
		}
	}

	t.addNotices(matches, slices.Compact(notices))
	return matches
}

// merge returns the match for the rows of one CVE. Its fix is the last one on the earliest branch.
func (t *Table) merge(cve string, rows []row) match {
	m := match{cve: cve, fixed: rows[0].fixed}
	for _, r := range rows {
		m.severity = max(m.severity, r.severity)
		if !isCVE(r.id) && !slices.Contains(m.advisories, r.id) {
			m.advisories = append(m.advisories, r.id)
		}

		order := t.distribution.compare(r.fixed, m.fixed)
		if major := compareMajor(r.fixed, m.fixed); major != 0 {
			order = -major
		}

		if r.fixed == "" || (m.fixed != "" && order > 0) {
			m.fixed = r.fixed
		}
	}

	return m
}

// addNotices adds the IDs of notices to the matches of the CVEs that they name.
func (t *Table) addNotices(matches []match, notices []string) {
	for _, id := range notices {
		for _, cve := range t.records[id].named {
			if i, ok := findMatch(matches, cve); ok {
				matches[i].advisories = append(matches[i].advisories, id)
			}
		}
	}
}

func findMatch(matches []match, cve string) (int, bool) {
	return slices.BinarySearchFunc(matches, cve, func(m match, cve string) int { return strings.Compare(m.cve, cve) })
}
