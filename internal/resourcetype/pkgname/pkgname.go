// Package pkgname validates the names of package managers, packages and versions, and builds package ids. The server
// and the agent both use it.
package pkgname

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// The package managers. Dnf also stands for yum.
const (
	Apt    = "apt"
	Dnf    = "dnf"
	Zypper = "zypper"
	Pacman = "pacman"
	Apk    = "apk"
)

// CheckManager returns an error unless name is a package manager.
func CheckManager(name string) error {
	if !slices.Contains([]string{Apt, Dnf, Zypper, Pacman, Apk}, name) {
		return fmt.Errorf("%q is not a package manager: use apt, dnf (also for yum), zypper, pacman or apk", name)
	}

	return nil
}

// A trailing "-" would make apt remove the package.
var (
	nameForm    = regexp.MustCompile(`^\w([\w+.-]*[\w+.])?(:[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$`)
	versionForm = regexp.MustCompile(`^[0-9A-Za-z][\w.+:~^-]*$`)
	// Without "/" and "*", no tool takes it for a URL or a pattern.
	repositoryForm = regexp.MustCompile(`^\w[\w.:-]*(,\w[\w.:-]*)*$`)
)

const maxLength = 200

// Valid reports whether some package manager accepts a name.
func Valid(name string) bool { return len(name) <= maxLength && nameForm.MatchString(name) }

var streamForm = regexp.MustCompile(`^@(\w[\w+.-]*):(\w[\w+.-]*)$`)

// Stream splits a name such as "@nodejs:20", which stands for the stream of a dnf module. ok is false for other names.
func Stream(name string) (module, stream string, ok bool) {
	m := streamForm.FindStringSubmatch(name)
	if m == nil || len(name) > maxLength {
		return "", "", false
	}

	return m[1], m[2], true
}

// CheckVersion returns an error unless some package manager accepts a version.
func CheckVersion(version string) error {
	if len(version) > maxLength || !versionForm.MatchString(version) {
		return fmt.Errorf("%q cannot be the version of a package; specify one exactly as the package manager writes it",
			version)
	}

	return nil
}

// CheckRepository returns an error unless some package manager accepts a repository to install from. dnf takes several,
// with commas.
func CheckRepository(name string) error {
	if len(name) > maxLength || !repositoryForm.MatchString(name) {
		return fmt.Errorf("%.80q cannot be the repository of a package; use letters, digits and - . : _", name)
	}

	return nil
}

// ID returns the id of a package that has other names for some managers: "apache2,dnf=httpd".
func ID(name string, others map[string]string) string {
	for _, manager := range slices.Sorted(maps.Keys(others)) {
		name += "," + manager + "=" + others[manager]
	}

	return name
}

// For returns the package's name for the given manager, from an id built by ID.
func For(id, manager string) string {
	if _, rest, ok := strings.Cut(id, ","+manager+"="); ok {
		id = rest
	}

	name, _, _ := strings.Cut(id, ",")
	return name
}
