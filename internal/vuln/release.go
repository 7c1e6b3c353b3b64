// Package vuln matches the packages of a machine against security advisories.
//
// Reduce turns a dump of the OSV database into one Snapshot for each release of a distribution. A snapshot's text is
// decoded as a Table, which assesses machines. The package knows neither hosts nor storage. See DESIGN.md.
package vuln

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	apk "github.com/knqyf263/go-apk-version"

	"github.com/muster-hq/muster/internal/resourcetype/version"
)

// Release identifies a release of a distribution by the ID and version in os-release, such as debian:12.
type Release string

// distribution describes how a distribution names its releases and packages in OSV.
type distribution struct {
	id        string // in os-release
	ecosystem string // in OSV
	numbers   int    // how many parts of VERSION_ID identify a release
	kernel    string // the package whose advisories apply to its usual kernel
	compare   func(a, b string) int
	mark      *regexp.Regexp // captures the release that a package's version names; nil if versions never do

	isRPM         bool
	namesBinaries bool // its advisories name only binary packages, and never source packages
	listsUnfixed  bool // it also publishes the vulnerabilities that it hasn't fixed
}

func distributions() []distribution {
	return []distribution{
		{
			id: "debian", ecosystem: "Debian", numbers: 1, kernel: "linux", compare: version.Debian,
			mark: debianMark, listsUnfixed: true,
		},
		{
			id: "ubuntu", ecosystem: "Ubuntu", numbers: 2, kernel: "linux", compare: version.Debian,
			mark: ubuntuMark, listsUnfixed: true,
		},
		{
			id: "almalinux", ecosystem: "AlmaLinux", numbers: 1, kernel: "kernel", compare: compareRPM,
			mark: rpmMark, isRPM: true, namesBinaries: true,
		},
		{
			id: "rocky", ecosystem: "Rocky Linux", numbers: 1, kernel: "kernel", compare: compareRPM,
			mark: rpmMark, isRPM: true,
		},
		{id: "alpine", ecosystem: "Alpine", numbers: 2, kernel: "linux-lts", compare: compareAPK},
	}
}

// distributionOf returns the distribution with an ID, or the zero value.
func distributionOf(id string) distribution {
	for _, d := range distributions() {
		if d.id == id {
			return d
		}
	}

	return distribution{}
}

var releaseNumber = regexp.MustCompile(`^\d{1,2}(\.\d{1,3}){0,2}$`)

// ReleaseOf returns the release of a machine with the given ID and VERSION_ID in os-release. It returns false for
// systems that OSV has no advisories for, including derivatives.
func ReleaseOf(id, versionID string) (Release, bool) {
	d := distributionOf(id)
	numbers := strings.Split(versionID, ".")
	if d.id == "" || !releaseNumber.MatchString(versionID) || len(numbers) < d.numbers {
		return "", false
	}

	return Release(id + ":" + strings.Join(numbers[:d.numbers], ".")), true
}

// ParseRelease parses the name of a release, such as debian:12.
func ParseRelease(text string) (Release, error) {
	id, versionID, _ := strings.Cut(strings.ToLower(text), ":")
	release, ok := ReleaseOf(id, versionID)
	if !ok {
		return "", fmt.Errorf("%.40q is not a supported release: specify one like debian:12, ubuntu:24.04, "+
			"almalinux:9, rocky:9 or alpine:3.22", text)
	}

	return release, nil
}

func (r Release) distribution() distribution {
	id, _, _ := strings.Cut(string(r), ":")
	return distributionOf(id)
}

// EndOfLife returns the start of the month in which a release gets its last advisories. OSV has no such dates, and
// keeps the old records, so they follow from each distribution's schedule. Debian LTS and Ubuntu Pro count.
func (r Release) EndOfLife() time.Time {
	id, number, _ := strings.Cut(string(r), ":")
	var major, minor int
	_, _ = fmt.Sscanf(number, "%d.%d", &major, &minor) // some have no minor number
	date := func(year, month int) time.Time { return time.Date(year, time.Month(month), 1, 0, 0, 0, 0, time.UTC) }

	switch {
	case id == "debian":
		return date(2028+2*(major-12), 6)
	case id == "ubuntu" && major%2 == 0 && minor == 4:
		return date(2000+major+10, minor)
	case id == "ubuntu":
		return date(2000+major, minor+9)
	case id == "alpine":
		return date(2027, 5+6*(minor-22))
	default: // AlmaLinux and Rocky Linux
		return date(2032+3*(major-9), 5)
	}
}

// ByDump groups releases by the dump that has their advisories.
func ByDump(releases []Release) (groups [][]Release) {
	for _, d := range distributions() {
		group := slices.DeleteFunc(slices.Clone(releases), func(r Release) bool { return r.distribution().id != d.id })
		if len(group) > 0 {
			groups = append(groups, group)
		}
	}

	return groups
}

// ecosystemName matches OSV's name for a release. It doesn't match Ubuntu's FIPS and real-time variants, whose packages
// have versions of their own.
var ecosystemName = regexp.MustCompile(`^([\w ]+):(Pro:)?v?([\d.]+)(:LTS)?$`)

// releaseOfEcosystem returns the release that OSV calls name, or "". isPro is true for the repositories of Ubuntu Pro.
func releaseOfEcosystem(name string) (release Release, isPro bool) {
	m := ecosystemName.FindStringSubmatch(name)
	for _, d := range distributions() {
		if m != nil && m[1] == d.ecosystem {
			release, _ = ReleaseOf(d.id, m[3])
			return release, m[2] != ""
		}
	}

	return "", false
}

var moduleBuild = regexp.MustCompile(`\.module[_+]el[\d.]+\+\d+\+[0-9a-f]+`)

// compareRPM compares two versions of rpm, except for the numbers of module builds. An unchanged package is rebuilt
// with its module, and later advisories often name an earlier build again.
func compareRPM(a, b string) int {
	if isModular(a) || isModular(b) {
		a = moduleBuild.ReplaceAllLiteralString(a, ".module")
		b = moduleBuild.ReplaceAllLiteralString(b, ".module")
	}

	return version.RPM(a, b)
}

func isModular(version string) bool { return strings.Contains(version, ".module") }

func compareAPK(a, b string) int { return apk.Version(a).Compare(apk.Version(b)) }

// cutEpoch splits a version after its epoch, which includes the colon.
func cutEpoch(version string) (epoch, rest string) {
	i := strings.IndexByte(version, ':') + 1
	return version[:i], version[i:]
}

// branch returns the first parts of a version, without its epoch. For one part, that is the major version.
func branch(version string, parts int) string {
	_, version = cutEpoch(version)
	version, _, _ = strings.Cut(version, "-")
	all := strings.SplitN(version, ".", parts+1)
	return strings.Join(all[:min(parts, len(all))], ".")
}

func compareMajor(a, b string) int { return version.RPM(branch(a, 1), branch(b, 1)) }
