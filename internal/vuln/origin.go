package vuln

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/resourcetype/version"
)

// The origins that a table finds out by itself.
const (
	backports        = "backports"
	otherRelease     = "from another release"
	unpackagedKernel = "no package has the running kernel"
	unlistedKernel   = "the advisories don't include this kernel"
)

// Each of these captures the last release that a version names, as in 1+deb11u1, 1-0ubuntu0.20.04.1 and 1.el8_10.
// Ubuntu's interim releases don't count, because the next release inherits their versions.
var (
	debianMark = regexp.MustCompile(`.*[+~.]deb(\d+)u\d`)
	ubuntuMark = regexp.MustCompile(`.*(?:ubuntu\d+\.|~)(\d[02468]\.04)\b`)
	rpmMark    = regexp.MustCompile(`.*[._+]el(\d+)`)
)

var versionInName = regexp.MustCompile(`-?\d[\d.]*`)

// familyOf returns a package's name without the versions in it. php7.4 and php8.2 are both of the family php.
func familyOf(name string) string { return versionInName.ReplaceAllLiteralString(name, "") }

// originOf returns where a package comes from, or "" if the table's advisories apply to it. newest has the highest
// installed version of each source package, and isIndexed means that the release is known to have the package.
func (t *Table) originOf(p patch.Package, newest map[string]string, isIndexed bool) string {
	switch {
	case strings.Contains(p.Version, "~bpo"):
		return backports
	case p.Origin != "":
		return p.Origin
	case t.namesOtherRelease(p.Version), !isIndexed && t.isLeftOver(p, newest):
		return otherRelease
	}

	return ""
}

// indexedNames returns the set of the installed packages that the machine has found in its release's index.
func indexedNames(doc patch.Sources) map[string]bool {
	names := map[string]bool{}
	for _, p := range doc.Packages {
		if doc.HasIndex && p.Origin == "" && !patch.MayLeaveIndex(p.Name) {
			names[p.Name] = true
		}
	}

	return names
}

// namesOtherRelease reports whether a version says that it was built for another release of the distribution.
func (t *Table) namesOtherRelease(version string) bool {
	if t.distribution.mark == nil {
		return false
	}

	m := t.distribution.mark.FindStringSubmatch(version)
	return m != nil && Release(t.distribution.id+":"+m[1]) != t.Release
}

// isLeftOver reports whether a package has a successor with another name, so that an upgrade of the release has left it
// behind. That takes a version in the name. rpm's versions always name their release, so they need no such guess.
func (t *Table) isLeftOver(p patch.Package, newest map[string]string) bool {
	if t.distribution.isRPM {
		return false
	}

	// The source now builds another library, as openssl 3 builds libssl3 instead of libssl1.1.
	s := t.subjectOf(p)
	_, isKernel := kernelSource(p)
	if latest, ok := newest[s.name]; ok && !isKernel && hasVersion(p.Name) && compareMajor(s.version, latest) < 0 {
		return true
	}

	// The release has only a later source, such as php8.1 instead of php7.4.
	isLater := func(name string) bool { return version.Debian(name, s.name) > 0 }
	return t.sections[s.name] == "" && hasVersion(s.name) && slices.ContainsFunc(t.families[familyOf(s.name)], isLater)
}

func hasVersion(name string) bool { return strings.ContainsAny(name, "0123456789") }

// newestVersions returns the highest version of each source among some packages.
func newestVersions(packages []patch.Package) map[string]string {
	newest := map[string]string{}
	for _, p := range packages {
		source := cmp.Or(p.Source, p.Name)
		current := cmp.Or(p.SourceVersion, p.Version)
		if known, ok := newest[source]; !ok || compareMajor(current, known) > 0 {
			newest[source] = current
		}
	}

	return newest
}

// kernelOrigin is like originOf, for the package of the running kernel.
func (t *Table) kernelOrigin(p patch.Package) string {
	origin := t.originOf(p, nil, false)
	switch {
	case p.Name == "":
		return unpackagedKernel
	case origin == "" && t.sections[t.subjectOf(p).name] == "" && t.sections[t.distribution.kernel] != "":
		return unlistedKernel // every kernel that a distribution tracks has vulnerabilities
	}

	return origin
}
