package model

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// Absent is the value of ensure for a resource that must not exist.
const Absent = "absent"

// places returns the places in their order.
func places() []Place { return []Place{BeforePackages, BeforeFiles, BeforeServices, AfterServices} }

// appendPlace appends the resources that are applied at one place (a phase of the change) to out. Directories come
// first so that files can be created in them. Directories that must be absent come after the files, which may have to
// be removed first. Entries come last. The contents of trees always belong to BeforeServices.
func (a *Application) appendPlace(out []Resource, place Place) []Resource {
	var absent []*Directory
	for i := range a.Directories {
		switch d := &a.Directories[i]; {
		case knownPlace(d.Place) != place:
		case d.Ensure == Absent:
			absent = append(absent, d)
		default:
			out = append(out, d)
		}
	}

	for i := 0; place == BeforeServices && i < len(a.Trees); i++ {
		out = appendResources(out, a.Trees[i].directories)
	}

	for _, f := range a.AllFiles() {
		if knownPlace(f.Place) == place {
			out = append(out, f)
		}
	}

	// Sort by descending path, so that a directory is removed before its parent.
	slices.SortStableFunc(absent, func(x, y *Directory) int { return cmp.Compare(y.Path, x.Path) })
	for _, d := range absent {
		out = append(out, d)
	}

	return a.appendEntries(out, place)
}

// knownPlace returns when a file or directory is applied. An invalid place is treated as the default, so that the
// resource still appears in Resources and gets validated.
func knownPlace(stated Place) Place {
	if stated == "" || !slices.Contains(places(), stated) {
		return BeforeServices
	}

	return stated
}

// removal returns the result of Resource.Apply for an absent resource. Its other fields are ignored, since a template
// may decide on ensure.
func removal(what string) (string, map[string]any) {
	return "Remove " + what, map[string]any{"ensure": Absent}
}

// place validates the "place" field of a file or directory.
func (c *checker) place(kind, name string, place Place) {
	if place != "" && !slices.Contains(places(), place) {
		c.failAt("place", "%s %q: place is %.40q: use %s, %s, %s or %s", kind, name, place, BeforePackages,
			BeforeFiles, BeforeServices, AfterServices)
	}
}

// validator validates the "validate" field of a file.
func (c *checker) validator(f *File) {
	c.command("validate", Errorf(Invalid, "file %q: validate", f.Name).Error(), f.Validator)
	if err := resourcetype.CheckValidator(f.Validator); err != nil {
		c.failAt("validate", "file %q: %v", f.Name, err)
	}
}
