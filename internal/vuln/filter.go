package vuln

import (
	"cmp"
	"iter"
	"slices"
	"strings"
)

// Verdict says whether a machine has a vulnerability. A greater value is worse.
type Verdict uint8

// The verdicts.
const (
	NotAffected Verdict = iota
	NoAdvisory          // the distribution publishes only fixes, and has none that the machine lacks
	Unknown
	Affected
)

// Filter selects the findings for one CVE or advisory. It is not safe for concurrent use.
type Filter struct {
	ID      string
	CVEs    []string // sorted
	Summary string

	tables   []*Table
	verdicts map[*exposure]Verdict
	anywhere map[string][]match // the results of matchesAnywhere
}

// NewFilter returns the filter for the ID of a CVE or an advisory, or false if none of the tables has that ID.
func NewFilter(id string, tables []*Table) (*Filter, bool) {
	f := &Filter{ID: NormalizeID(id), tables: tables, verdicts: map[*exposure]Verdict{}, anywhere: map[string][]match{}}
	for _, t := range tables {
		if summary, ok := t.summaries[f.ID]; ok {
			f.CVEs = append(f.CVEs, f.ID)
			if t.hasOwnRecords {
				f.Summary = cmp.Or(summary, f.Summary) // it is about this CVE alone
			} else {
				f.Summary = cmp.Or(f.Summary, summary)
			}
		} else if rec, ok := t.records[f.ID]; ok {
			f.CVEs = slices.Concat(f.CVEs, rec.cves, rec.named)
			f.Summary = rec.summary
		} else if _, ok := t.foreign[f.ID]; ok {
			f.CVEs = append(f.CVEs, f.ID)
		}
	}

	slices.Sort(f.CVEs)
	f.CVEs = slices.Compact(f.CVEs)
	return f, len(f.CVEs) > 0
}

// matches yields the matches of a member that the filter selects. A nil filter selects all.
//
// In a release that an advisory was published for, only that advisory's packages match. In other releases, its CVEs do.
func (f *Filter) matches(t *Table, m *member) iter.Seq[match] {
	if f == nil {
		return slices.Values(m.matches)
	}

	isOwn := func(cve string) bool {
		_, ok := findMatch(m.matches, cve)
		return ok
	}

	// The version of a backport or of a third party may have a vulnerability that the release's own version never had.
	if m.role == uncovered && !slices.ContainsFunc(f.CVEs, isOwn) {
		return slices.Values(f.matchesAnywhere(m.subject.name))
	}

	_, isPublished := t.records[f.ID]
	needsAdvisory := isPublished && !isCVE(f.ID)
	return func(yield func(match) bool) {
		for _, cve := range f.CVEs {
			i, ok := findMatch(m.matches, cve)
			if !ok || (needsAdvisory && !slices.Contains(m.matches[i].advisories, f.ID)) {
				continue
			}

			if !yield(m.matches[i]) {
				return
			}
		}
	}
}

// matchesAnywhere returns the filter's CVEs that some release has in a family of packages, without their fixes.
func (f *Filter) matchesAnywhere(family string) []match {
	found, ok := f.anywhere[family]
	if ok {
		return found
	}

	for _, t := range f.tables {
		var matches []match
		if len(t.families[family]) > 0 {
			matches = t.matchesOf(subject{name: family, scope: anyVersion})
		}

		for _, cve := range f.CVEs {
			if i, ok := findMatch(matches, cve); ok {
				found = append(found, match{cve: cve, severity: matches[i].severity})
			} else if slices.Contains(strings.Fields(t.foreign[cve]), family) {
				found = append(found, match{cve: cve, severity: Unrated})
			}
		}
	}

	f.anywhere[family] = found
	return found
}

// Verdict says whether an assessed machine has the filter's vulnerability.
func (f *Filter) Verdict(a *Assessment) Verdict {
	verdict := NotAffected
	switch {
	case a.Problem != "":
		return Unknown
	case !a.table.listsUnfixed():
		verdict = NoAdvisory
	}

	for _, e := range a.exposures {
		verdict = max(verdict, f.verdictOf(e))
	}

	return verdict
}

func (f *Filter) verdictOf(e *exposure) Verdict {
	verdict, ok := f.verdicts[e]
	if ok {
		return verdict
	}

	for i := range e.members {
		for range f.matches(e.table, &e.members[i]) {
			if e.members[i].role == uncovered {
				verdict = max(verdict, Unknown)
			} else {
				verdict = Affected
			}
		}
	}

	f.verdicts[e] = verdict
	return verdict
}
