package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// Ref implements Resource. The key has all names, since only the agent knows which one applies.
func (p *Package) Ref() ResourceRef {
	return ResourceRef{TypePackages, pkgname.ID(p.Name, p.Names), p.Name}
}

// Apply implements Resource. It returns the task's title and the desired attributes for installing, upgrading or
// removing the package. Options that only matter for installation are omitted if the package must be absent.
func (p *Package) Apply() (string, map[string]any) {
	verb := "Install"
	want := ensured(&p.Package)
	if p.Absent() {
		verb = "Remove"

		// These are not an error, because ensure may come from a template.
		delete(want, "recommends")
		delete(want, "repository")
	}

	if p.Latest() {
		verb = "Install or upgrade"
	}

	noun := "package"
	if _, _, ok := pkgname.Stream(p.Name); ok {
		noun = "module stream"
	}

	return verb + " " + noun + " " + p.Name, want
}

// validate reports invalid names, versions and repositories to c, as well as fields that contradict Ensure.
func (p *Package) validate(c *checker) {
	c.within("name", func() { c.packageName(p.Name) })
	if module, _, ok := pkgname.Stream(p.Name); ok && !p.Absent() {
		c.unique("name", "module", module) // only one of its streams can be enabled
	} else {
		c.unique("name", "package", p.Name)
	}

	// Names maps a package manager to the package's name there.
	for _, manager := range slices.Sorted(maps.Keys(p.Names)) {
		if err := pkgname.CheckManager(manager); err != nil {
			c.failAt("names", "package %q: names: %v", p.Name, err)
		}

		c.within("names", func() { c.packageName(p.Names[manager]) })
	}

	// Only dnf has module streams, which allow fewer attributes.
	if err := resourcetype.Validate(cmp.Or(p.Names[pkgname.Dnf], p.Name), &p.Package); err != nil {
		c.failAt(FieldAtFault(err), "package %q: %v", p.Name, err)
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
