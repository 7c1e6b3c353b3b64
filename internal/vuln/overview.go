package vuln

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Remedy is the next step against a vulnerability. Unlike a State, it doesn't depend on the machine's repositories.
type Remedy string

// The remedies.
const (
	RemedyUpgrade Remedy = "upgrade"
	RemedyRestart Remedy = "restart" // a service or the machine
	RemedyWait    Remedy = "wait"    // for the distribution's fix
)

func (e *exposure) remedy(m *member, match match) Remedy {
	switch {
	case m.role == oldCode || m.role == possibleOldCode:
		return RemedyRestart
	case match.fixed == "":
		return RemedyWait
	case m.role == runningKernel && e.hasFixedKernel(m, match):
		return RemedyRestart
	}

	return RemedyUpgrade
}

// Overview summarizes the vulnerabilities of many machines. Set its options before the first call to Add.
type Overview struct {
	// All includes the vulnerabilities that have no fix or are unimportant.
	All bool
	// Source limits the overview to one source package, and makes it list each CVE separately.
	Source string

	hosts map[*exposure]int
}

// Entry is a source package or a CVE in an Overview.
type Entry struct {
	Source   string
	Severity Severity // the worst
	Hosts    int
	CVEs     []string // the worst first
	Remedies []Remedy
	Summary  string // only for a single CVE

	severities map[string]Severity // by CVE
}

// Uncovered is a package that advisories don't apply to.
type Uncovered struct {
	Source, Origin string
	Hosts          int
}

// Add adds a machine.
func (o *Overview) Add(a *Assessment) {
	if o.hosts == nil {
		o.hosts = map[*exposure]int{}
	}

	for _, e := range a.exposures {
		if o.Source == "" || e.source == o.Source {
			o.hosts[e]++
		}
	}
}

// Entries returns the entries, the worst first, and the number of CVEs that appear only with the option All.
func (o *Overview) Entries() (entries []Entry, hidden int) {
	byKey := map[string]*Entry{}
	isShown := map[string]bool{} // by CVE
	for e, hosts := range o.hosts {
		for key := range o.addExposure(byKey, isShown, e) {
			byKey[key].Hosts += hosts
		}
	}

	for _, entry := range byKey {
		entry.CVEs = slices.SortedFunc(maps.Keys(entry.severities), func(a, b string) int {
			return cmp.Or(cmp.Compare(entry.severities[b], entry.severities[a]), strings.Compare(b, a))
		})

		entry.Severity = entry.severities[entry.CVEs[0]]
		slices.Sort(entry.Remedies)
		entries = append(entries, *entry)
	}

	slices.SortFunc(entries, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(b.Hosts, a.Hosts),
			strings.Compare(a.Source, b.Source), strings.Compare(b.CVEs[0], a.CVEs[0]))
	})

	for _, shown := range isShown {
		if !shown {
			hidden++
		}
	}

	return entries, hidden
}

// addExposure adds the matches of an exposure to their entries, and returns the keys of those entries.
func (o *Overview) addExposure(byKey map[string]*Entry, isShown map[string]bool, e *exposure) map[string]bool {
	keys := map[string]bool{}
	for i := range e.members {
		m := &e.members[i]
		if m.role == uncovered {
			continue
		}

		for _, match := range m.matches {
			remedy := e.remedy(m, match)
			shown := o.All || (remedy != RemedyWait && match.severity != Unimportant)
			isShown[match.cve] = isShown[match.cve] || shown
			if !shown {
				continue
			}

			key := e.source
			if o.Source != "" {
				key = match.cve
			}

			if byKey[key] == nil {
				byKey[key] = &Entry{Source: e.source, severities: map[string]Severity{}}
			}

			keys[key] = true
			byKey[key].add(match, remedy)
			if o.Source != "" {
				// Tables may differ, so choose in a way that doesn't depend on their order.
				byKey[key].Summary = max(byKey[key].Summary, e.table.summaries[match.cve])
			}
		}
	}

	return keys
}

func (e *Entry) add(m match, remedy Remedy) {
	e.severities[m.cve] = max(e.severities[m.cve], m.severity)
	if !slices.Contains(e.Remedies, remedy) {
		e.Remedies = append(e.Remedies, remedy)
	}
}

// Uncovered returns the packages that are not the distribution's own, sorted by name.
func (o *Overview) Uncovered() (all []Uncovered) {
	counts := map[Uncovered]int{}
	for e, hosts := range o.hosts {
		if i := slices.IndexFunc(e.members, func(m member) bool { return m.role == uncovered }); i >= 0 {
			counts[Uncovered{Source: e.source, Origin: e.members[i].pkg.Origin}] += hosts
		}
	}

	for u, hosts := range counts {
		u.Hosts = hosts
		all = append(all, u)
	}

	slices.SortFunc(all, func(a, b Uncovered) int {
		return cmp.Or(strings.Compare(a.Source, b.Source), strings.Compare(a.Origin, b.Origin))
	})

	return all
}
