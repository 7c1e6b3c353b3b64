package vuln

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Limits of the work for one machine.
const (
	// maxMatchedBytes limits the rows that it is compared with. A desktop needs less than a tenth of it.
	maxMatchedBytes = 16 << 20
	// maxPerSource limits its packages from one source. LibreOffice with all its languages has about 300.
	maxPerSource = 1000
)

const tooManyPackages = "it has reported too many packages"

// Assessment is the result of matching one machine against a table. It never changes.
type Assessment struct {
	// Problem says why the machine could not be assessed. It then has no findings, but may well be affected.
	Problem string
	Totals

	table     *Table
	exposures []*exposure // sorted by source
	services  map[oldVersion]services
}

// oldVersion identifies the old code that a member stands for.
type oldVersion struct {
	pkg  patch.Package
	role role
}

func oldVersionOf(old patch.OldCode) oldVersion {
	if old.Unsure || old.Package.Version == "" {
		return oldVersion{old.Package, possibleOldCode}
	}

	return oldVersion{old.Package, oldCode}
}

// services are the services that run an old version.
type services struct {
	units      []string
	canRestart bool // at least one of them doesn't need a reboot
}

// servicesByVersion returns the services that run each old version.
func servicesByVersion(all []patch.OldCode) map[oldVersion]services {
	byVersion := map[oldVersion]services{}
	for _, old := range all {
		s := byVersion[oldVersionOf(old)]
		s.units = append(s.units, old.Units...)
		s.canRestart = s.canRestart || slices.ContainsFunc(old.Units, func(u string) bool { return !patch.NeedsReboot(u) })
		byVersion[oldVersionOf(old)] = s
	}

	return byVersion
}

// Totals summarizes findings.
type Totals struct {
	severities uint8 // a bit for each
	// IsFixable means that a fix for some vulnerability has been released.
	IsFixable bool
	// HasUncovered means that some package or the kernel is not the distribution's own. IsIncomplete also means that the
	// distribution's package with that name has advisories.
	HasUncovered, IsIncomplete bool
}

// Has reports whether there is a vulnerability with exactly this severity.
func (t Totals) Has(severity Severity) bool { return t.severities&(1<<severity) != 0 }

func (t *Totals) add(other Totals) {
	t.severities |= other.severities
	t.IsFixable = t.IsFixable || other.IsFixable
	t.HasUncovered = t.HasUncovered || other.HasUncovered
	t.IsIncomplete = t.IsIncomplete || other.IsIncomplete
}

// exposure is everything that a machine has of one source package. Machines with equal versions share it.
type exposure struct {
	table     *Table
	source    string
	installed []patch.Package
	members   []member
	totals    Totals
	// newestKernel is the version of the newest installed kernel that can replace the running one, or "".
	newestKernel string
}

// member is a binary package that is matched against the table.
type member struct {
	pkg     patch.Package
	role    role
	subject subject
	matches []match
}

// role says why a package is matched.
type role uint8

const (
	installed       role = iota
	runningKernel        // of all kernels, only this one counts
	oldCode              // a service runs it
	possibleOldCode      // a service may run it
	uncovered            // the distribution's advisories don't apply to it
)

// Assess matches a machine's document of sources against the table. digest identifies the document, and read returns
// it. Results are cached, so read is usually not called.
func (t *Table) Assess(digest string, read func() patch.Sources) *Assessment {
	type documentKey string
	return cached(&t.cache, documentKey(digest), func() (*Assessment, int) {
		a := t.assess(read())
		size := 8 * len(a.exposures)
		for _, s := range a.services {
			size += packageBytes + 64*len(s.units)
		}

		return a, size
	})
}

// Estimates for the cache.
const (
	packageBytes = 400
	matchBytes   = 100
)

func (t *Table) assess(doc patch.Sources) *Assessment {
	a := &Assessment{table: t}
	if len(doc.Packages) == 0 {
		a.Problem = "its agent has found no packages"
		return a
	}

	isIndexed := indexedNames(doc)
	doc.OldCode = slices.Clone(doc.OldCode)
	for i := range doc.OldCode {
		old := &doc.OldCode[i].Package
		old.Origin = t.originOf(*old, nil, isIndexed[old.Name])
	}

	bySource := t.group(doc, isIndexed)
	work := 0
	for source, e := range bySource {
		if e.isTooLarge() {
			a.Problem = tooManyPackages
			return a
		}

		isRelevant := false
		for _, m := range e.members {
			for _, name := range t.namesOf(m.subject) {
				work += len(t.sections[name])
			}

			isRelevant = isRelevant || m.role == uncovered || t.sections[m.subject.name] != ""
		}

		if !isRelevant {
			delete(bySource, source)
		}
	}

	if work > maxMatchedBytes {
		a.Problem = tooManyPackages
		return a
	}

	a.services = servicesByVersion(doc.OldCode)
	for _, source := range slices.Sorted(maps.Keys(bySource)) {
		if e := t.complete(bySource[source]); e.totals != (Totals{}) {
			a.exposures = append(a.exposures, e)
			a.add(e.totals)
		}
	}

	return a
}

// group returns the exposures of a machine by source, without their matches. isIndexed is from indexedNames.
func (t *Table) group(doc patch.Sources, isIndexed map[string]bool) map[string]*exposure {
	bySource := map[string]*exposure{}
	exposureOf := func(p patch.Package) (e *exposure, isKernel bool) {
		source, isKernel := kernelSource(p)
		if bySource[source] == nil {
			bySource[source] = &exposure{table: t, source: source}
		}

		return bySource[source], isKernel
	}

	byName := make(map[string]patch.Package, len(doc.Packages))
	newest := newestVersions(doc.Packages)
	for _, p := range doc.Packages {
		p.Origin = t.originOf(p, newest, isIndexed[p.Name])
		byName[p.Name] = p
		e, isKernel := exposureOf(p)
		e.installed = append(e.installed, p)
		if !isKernel {
			e.addMember(p, installed)
		}
	}

	if doc.Kernel != nil {
		p := doc.Kernel.Package
		if origin := t.kernelOrigin(p); origin != "" {
			// A foreign kernel may have any name, so look for the vulnerabilities of the distribution's kernel.
			p = patch.Package{Name: t.distribution.kernel, Version: doc.Kernel.Release, Origin: origin}
		}

		e, _ := exposureOf(p)
		e.addRunningKernel(p)
	}

	isAdded := map[oldVersion]bool{}
	for _, old := range doc.OldCode {
		// Old code of an unknown version has only a name, and gets its source from the installed package.
		p := old.Package
		if p.Version == "" {
			p = byName[p.Name]
		}

		if e, isKernel := exposureOf(p); !isKernel && !isAdded[oldVersionOf(old)] && !e.isTooLarge() {
			isAdded[oldVersionOf(old)] = true
			e.addOldCode(old)
		}
	}

	return bySource
}

// isTooLarge reports whether the machine has more packages of this source than any real one has.
func (e *exposure) isTooLarge() bool { return max(len(e.installed), len(e.members)) > maxPerSource }

func (e *exposure) addRunningKernel(running patch.Package) {
	e.addMember(running, runningKernel)
	for _, p := range e.installed {
		if isImage(p, running) && (e.newestKernel == "" || e.table.distribution.compare(p.Version, e.newestKernel) > 0) {
			e.newestKernel = p.Version
		}
	}
}

func (e *exposure) addMember(p patch.Package, role role) {
	m := member{pkg: p, role: role, subject: e.table.subjectOf(p)}
	if p.Origin != "" {
		m.role = uncovered
		m.subject = subject{name: familyOf(m.subject.name), scope: anyVersion}
	}

	e.members = append(e.members, m)
}

func (e *exposure) addOldCode(old patch.OldCode) {
	switch current, isInstalled := e.find(old.Package.Name); {
	case old.Package.Version != "":
		e.addMember(old.Package, oldVersionOf(old).role)
	case isInstalled && current.Origin == "":
		// The service may lack any fix that the installed version has.
		m := member{pkg: old.Package, role: possibleOldCode, subject: e.table.subjectOf(current)}
		m.subject.scope = earlierVersions
		e.members = append(e.members, m)
	}
}

// find returns the installed package with a name.
func (e *exposure) find(name string) (patch.Package, bool) {
	return slicesx.Find(e.installed, func(p patch.Package) bool { return p.Name == name })
}

// complete returns an exposure that equals e, and has its matches and totals.
func (t *Table) complete(e *exposure) *exposure {
	var key strings.Builder
	addToKey := func(p patch.Package) {
		for _, text := range [...]string{p.Name, p.Version, p.Source, p.SourceVersion, p.Origin, p.Module} {
			key.WriteString(text)
			key.WriteByte(0)
		}
	}

	for _, p := range e.installed {
		addToKey(p)
	}

	for _, m := range e.members {
		if m.role != installed {
			fmt.Fprintf(&key, "\n%d", m.role)
			addToKey(m.pkg)
		}
	}

	type exposureKey string
	return cached(&t.cache, exposureKey(key.String()), func() (*exposure, int) {
		return e, e.matchMembers() + 2*key.Len() + packageBytes*len(e.installed)
	})
}

// matchMembers sets the matches and the totals, and returns the size of the matches that no other exposure shares.
func (e *exposure) matchMembers() (size int) {
	isInInstalled := map[string]bool{} // by CVE; the members for installed packages come first
	for i := range e.members {
		m := &e.members[i]
		m.matches = e.table.matchesOf(m.subject)
		switch m.role {
		case uncovered:
			e.totals.add(Totals{HasUncovered: true, IsIncomplete: len(m.matches) > 0})
			continue
		case oldCode, possibleOldCode:
			// A restart doesn't help against a vulnerability that the installed version has too.
			m.matches = slices.DeleteFunc(slices.Clone(m.matches), func(m match) bool { return isInInstalled[m.cve] })
			size += matchBytes * cap(m.matches)
		}

		for _, match := range m.matches {
			e.totals.add(Totals{severities: 1 << match.severity, IsFixable: e.remedy(m, match) != RemedyWait})
			if m.role == installed {
				isInInstalled[match.cve] = true
			}
		}
	}

	return size
}

// Size returns a measure of the work that judging the machine takes.
func (a *Assessment) Size() int { return len(a.exposures) }

// PackagesOf returns the names of the installed and the still running packages of a source that has findings.
func (a *Assessment) PackagesOf(source string) (names []string) {
	for _, e := range a.exposures {
		if e.source != source {
			continue
		}

		for _, p := range e.installed {
			names = append(names, p.Name)
		}

		for _, m := range e.members {
			names = append(names, m.pkg.Name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}
