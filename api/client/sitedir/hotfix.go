package sitedir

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
func (h Hotfix) Restrict(c *SiteComparison, base SiteComparison, environment string) {
	changed := h.changedUnits()
	outdated := map[unit]bool{}
	for _, d := range base.Differences {
		for _, u := range d.units() {
			outdated[u] = true
		}
	}

	restricted := SiteComparison{site: c.site}
	for _, d := range c.Differences {
		isConcerned := d.Action == Create && hasChangedSetting(changed, d.Path)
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
	what := d.Title()
	if u.setting != "" {
		what = "setting " + u.setting + " of " + what
	}

	return model.Errorf(model.Conflict, "%s has another version of %s than the commit that this hotfix starts from; "+
		"nothing was done: start from the commit that %[1]s runs, which muster promote lists", environment, what)
}

// IsPromoted reports whether the tree declares an environment with promoteFrom.
func (t *Tree) IsPromoted(environment string) bool {
	return slices.ContainsFunc(t.Objects, func(o *Object) bool {
		return o.Type.Name == "environment" && o.name == environment && !isEmpty(o.Doc.Get("promoteFrom"))
	})
}
