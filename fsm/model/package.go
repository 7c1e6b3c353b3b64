package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// Absent reports whether the package must not be installed.
func (p *Package) Absent() bool { return p.Ensure == "absent" }

// Latest reports whether the package must have the newest version.
func (p *Package) Latest() bool { return p.Ensure == "latest" }

// Ref implements Resource. The key has all names, since only the agent knows which one applies.
func (p *Package) Ref() ResourceRef {
	return ResourceRef{TypePackages, pkgname.ID(p.Name, p.Names), p.Name}
}

// Apply implements Resource. It returns the task's title and the desired attributes for installing, upgrading or
// removing the package. Options that only matter for installation are omitted if the package must be absent.
func (p *Package) Apply() (string, map[string]any) {
	title := "Install package " + p.Name
	want := present(nil)
	if p.Absent() {
		title = "Remove package " + p.Name
		want["ensure"] = p.Ensure
	}

	if p.Latest() {
		title = "Install or upgrade package " + p.Name
		want["ensure"] = p.Ensure
	}

	if _, _, ok := pkgname.Stream(p.Name); ok {
		title = strings.Replace(title, " package ", " module stream ", 1)
	}

	if p.Recommends != nil && !p.Absent() { // not an error, because ensure may come from a template
		want["recommends"] = *p.Recommends
	}

	if p.Repository != "" && !p.Absent() {
		want["repository"] = p.Repository
	}

	if p.Version != "" {
		want["version"] = p.Version
	}

	if p.Hold != nil {
		want["hold"] = *p.Hold
	}

	return title, want
}

// validate reports invalid names, versions and repositories to c, as well as fields that contradict Ensure.
func (p *Package) validate(c *checker) {
	c.packageName(p.Name)
	if module, _, ok := pkgname.Stream(p.Name); ok && !p.Absent() {
		c.unique("module", module) // only one of its streams can be enabled
	} else {
		c.unique("package", p.Name)
	}

	// Names maps a package manager to the package's name there.
	for _, manager := range slices.Sorted(maps.Keys(p.Names)) {
		if err := pkgname.CheckManager(manager); err != nil {
			c.fail("package %q: names: %v", p.Name, err)
		}

		c.packageName(p.Names[manager])
	}

	if err := pkgname.CheckVersion(p.Version); p.Version != "" && err != nil {
		c.fail("package %q: %v", p.Name, err)
	}

	if err := pkgname.CheckRepository(p.Repository); p.Repository != "" && err != nil {
		c.fail("package %q: %v", p.Name, err)
	}

	_, _, isStream := pkgname.Stream(cmp.Or(p.Names[pkgname.Dnf], p.Name))
	hasPackageOptions := p.Latest() || p.Version != "" || p.Hold != nil || p.Recommends != nil
	switch {
	case isStream && hasPackageOptions:
		c.fail("package %q: a module stream has no version, hold, recommends or latest: set them on its packages", p.Name)
	case p.Latest() && p.Version != "":
		c.fail("package %q: ensure is latest, but a version is specified: remove one of them", p.Name)
	case p.Absent() && (p.Version != "" || (p.Hold != nil && *p.Hold)):
		c.fail("package %q: an absent package has no version and no hold: remove them", p.Name)
	case !p.Absent() && !p.Latest() && p.Ensure != "" && p.Ensure != "present":
		c.fail("package %q: ensure is %q: use present or absent, or in format 2 latest", p.Name, p.Ensure)
	}
}

func (c *checker) packageName(name string) {
	_, _, isStream := pkgname.Stream(name)
	switch {
	case name == "":
		c.fail("package: name is missing: specify one")
	case isStream:
	case strings.HasPrefix(name, "@"):
		c.fail("package: name %q is not a module stream such as @nodejs:20: for a group or a profile, list its packages",
			name)
	case !pkgname.Valid(name):
		c.fail("package: name %q cannot be used on a machine: use letters, digits and + - . _", name)
	}
}
