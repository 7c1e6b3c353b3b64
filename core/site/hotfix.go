package site

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// Hotfix is the edit from one version of a site to another.
type Hotfix struct {
	Base, Edited *Tree
}

// unit is what a revision changes as a whole: one setting of an object, or the rest of the object.
type unit struct {
	path    string
	setting string // "" for the object itself
}

func unitOf(path string, f Field) unit {
	if f.list == "settings" {
		return unit{path, f.item}
	}

	return unit{path: path}
}

// units returns the units in which an object differs, apart from the settings that come and go with it.
func (d *Difference) units() (units []unit) {
	if d.Action != Update {
		return []unit{{path: d.Path}}
	}

	for _, f := range d.Fields {
		units = append(units, unitOf(d.Path, f))
	}

	return units
}

// changedUnits returns the units that the hotfix creates, edits or deletes.
func (h Hotfix) changedUnits() map[unit]bool {
	changed := map[unit]bool{}
	for _, pair := range [][2]*Tree{{h.Base, h.Edited}, {h.Edited, h.Base}} {
		others := pair[1].byPath()
		for _, o := range pair[0].Objects {
			other := others[o.home]
			if other == nil {
				changed[unit{path: o.home}] = true
				other = o.withoutContent()
			}

			if o.wantsMachine != other.wantsMachine {
				changed[unit{path: machineOf(o).home}] = true
			}

			for _, f := range diffObject(o, other) {
				changed[unitOf(o.home, f)] = true
			}
		}
	}

	return changed
}

// IsEmpty reports whether both versions of the site declare the same.
func (h Hotfix) IsEmpty() bool { return len(h.changedUnits()) == 0 }

// Restrict reduces c, the comparison of the edited site with an environment's version of the desired state, to what the
// hotfix changes. base is the same comparison for the site before the hotfix.
//
// It sets c.Refusal if the environment has another version of something that the hotfix changes. The hotfix would then
// deliver more than its own edit, or undo another one.
//
// It returns a description of everything else that the site declares and the environment lacks.
func (h Hotfix) Restrict(c *SiteComparison, base SiteComparison, environment string) (lacking []string) {
	changed := h.changedUnits()
	outdated := map[unit]bool{}
	for _, d := range base.Differences {
		for _, u := range d.units() {
			outdated[u] = true
		}
	}

	restricted := SiteComparison{site: c.site}
	for _, warning := range c.Warnings {
		if !slices.Contains(base.Warnings, warning) {
			restricted.Warnings = append(restricted.Warnings, warning)
		}
	}

	for _, d := range c.Differences {
		isConcerned := d.Action == Create && hasChangedSetting(changed, d.Path)
		if !isConcerned {
			lacking = append(lacking, d.lackingIn(environment, changed)...)
		}

		d.Fields = slices.DeleteFunc(slices.Clone(d.Fields), func(f Field) bool { return !changed[unitOf(d.Path, f)] })
		if !isConcerned && !slices.ContainsFunc(d.units(), func(u unit) bool { return changed[u] }) {
			continue
		}

		restricted.Differences = append(restricted.Differences, d)
		for _, u := range d.units() {
			if outdated[u] && restricted.Refusal == nil {
				restricted.Refusal = errOtherVersion(d, u, environment)
			}
		}
	}

	*c = restricted
	return lacking
}

// lackingIn describes the units of a difference that the site declares for an environment and that have a version for
// each environment, apart from the changed ones.
func (d *Difference) lackingIn(environment string, changed map[unit]bool) (lacking []string) {
	if d.Action == Delete || !d.local.isVersionedIn(environment) {
		return nil
	}

	// These objects have no versions themselves, but their settings and labels do.
	isLive := d.local.owner == nil || d.local.Type.Name == "environment" || d.local.Type.Name == "host"
	if d.Action == Create && !isLive && !changed[unit{path: d.Path}] {
		return []string{d.Title()}
	}

	for _, f := range d.Fields {
		u := unitOf(d.Path, f)
		isVersioned := !isLive || u.setting != "" || f.Name == "labels"
		if isVersioned && !f.extra && !changed[u] {
			lacking = append(lacking, d.describe(u))
		}
	}

	return slices.Compact(lacking)
}

// isVersionedIn reports whether a promotion or a hotfix can change an object, or its settings, for an environment.
func (o *Object) isVersionedIn(environment string) bool {
	if o.owner == nil {
		return true
	}

	switch o.Type.Name {
	case "application", "role", "hostgroup":
		return true
	case "environment":
		return o.name == environment
	case "host", "context":
		return o.owner.isVersionedIn(environment)
	}

	return false
}

// describe names a unit of the difference, such as "setting port of environment Prod".
func (d *Difference) describe(u unit) string {
	if u.setting != "" {
		return "setting " + u.setting + " of " + d.Title()
	}

	return d.Title()
}

func hasChangedSetting(changed map[unit]bool, path string) bool {
	for u := range changed {
		if u.path == path && u.setting != "" {
			return true
		}
	}

	return false
}

func errOtherVersion(d Difference, u unit, environment string) error {
	return model.Errorf(model.Conflict, "%s has another version of %s than the commit that this hotfix starts from; "+
		"nothing was done: start from the commit that %[1]s runs, or from the commit of its unfinished promotion, "+
		"which muster promote lists. If that version went to %[1]s directly, change it directly again, "+
		"and omit it from the hotfix", environment, d.describe(u))
}

// IsPromoted reports whether the tree declares an environment with promoteFrom.
func (t *Tree) IsPromoted(environment string) bool {
	return slices.ContainsFunc(t.Objects, func(o *Object) bool {
		return o.Type.Name == "environment" && o.name == environment && !isEmpty(o.Doc.Get("promoteFrom"))
	})
}
