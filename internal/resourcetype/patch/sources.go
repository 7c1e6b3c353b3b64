package patch

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/muster-hq/muster/internal/pattern"
)

// Sources is the value of the inventory document sources, which is matched against security advisories. It has both
// the installed and the running code, so that no reader sees an upgrade without the services that it has left behind.
type Sources struct {
	Packages []Package `json:"packages"`         // sorted by name
	Kernel   *Kernel   `json:"kernel,omitempty"` // nil in a container
	OldCode  []OldCode `json:"oldCode,omitempty"`

	// HasIndex means that apt has the release's main index. A package that the release lacks then has an Origin, unless
	// MayLeaveIndex is true for it.
	HasIndex bool `json:"hasIndex,omitempty"`

	// InstallTimes has the time at which each package was last installed, by name. It stays on the machine.
	InstallTimes map[string]time.Time `json:"-"`
}

// Package is one version of a binary package.
type Package struct {
	Name          string `json:"name"`
	Version       string `json:"version,omitempty"`
	Source        string `json:"source,omitempty"`        // name of the source package, if it differs
	SourceVersion string `json:"sourceVersion,omitempty"` // if it differs
	Origin        string `json:"origin,omitempty"`        // repository or vendor, unless that is the distribution
	Module        string `json:"module,omitempty"`        // module stream, such as nginx:1.24
}

// MayLeaveIndex reports whether a package can disappear from apt's index just because it is outdated. A kernel's
// packages do, because they have the version in their names.
func MayLeaveIndex(name string) bool { return strings.HasPrefix(name, "linux-") }

// Kernel is the running kernel.
type Kernel struct {
	Release string  `json:"release"`
	Package Package `json:"package,omitzero"` // in the version that runs; zero if no package has this kernel
}

// OldCode says that services still run a version of a package that has been replaced.
type OldCode struct {
	Package Package  `json:"package"` // without a version if the agent has never seen it
	Units   []string `json:"units"`
	// Unsure means that the services run a deleted file which may or may not have belonged to this package.
	Unsure bool `json:"unsure,omitempty"`
}

// maxField is the maximum length of a string in Sources, in bytes.
const maxField = 300

// ParseSources decodes the inventory document sources. It checks that strings are short and have no control characters.
func ParseSources(data []byte) (s Sources, err error) {
	if err := jsonv2.Unmarshal(data, &s); err != nil {
		return s, err
	}

	check := func(texts ...string) {
		for _, text := range texts {
			if len(text) > maxField || strings.ContainsFunc(text, unicode.IsControl) {
				err = fmt.Errorf("%.40q is too long or has control characters", text)
			}
		}
	}

	checkPackage := func(p Package) { check(p.Name, p.Version, p.Source, p.SourceVersion, p.Origin, p.Module) }
	for _, p := range s.Packages {
		checkPackage(p)
	}

	for _, old := range s.OldCode {
		checkPackage(old.Package)
		check(old.Units...)
	}

	if s.Kernel != nil {
		checkPackage(s.Kernel.Package)
		check(s.Kernel.Release)
	}

	return s, err
}

// BaseName returns the name of the update's package as Sources has it, which is without a foreign architecture.
func (u Update) BaseName() string {
	name, _, _ := strings.Cut(u.Name, ":")
	return strings.TrimSuffix(name, ".i686")
}

// IsIn reports whether the update is for one of the packages, which are named as in Sources.
func (u Update) IsIn(packages []string) bool { return slices.Contains(packages, u.BaseName()) }

var sessionServices = pattern.Lazy(
	`^(dbus|dbus-broker|systemd-logind|(serial-|console-|container-)?getty|gdm3?|sddm|lightdm)(@.*)?\.service$`)

// NeedsReboot reports whether a service carries the sessions of users, so that only a reboot replaces it safely.
func NeedsReboot(unit string) bool { return sessionServices().MatchString(unit) }
