package site

import (
	"cmp"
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

			if o.WantsMachine != other.WantsMachine {
				changed[unit{path: machineOf(o).home}] = true
			}

			// The client may have the same document for both, although the server will keep its copy for one.
			if o.Lock.Digest != other.Lock.Digest {
				changed[unit{path: o.home}] = true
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

// compareHotfix compares the edited site with an environment's version of the desired state, and keeps only the
// differences that come from the hotfix.
func (c *Comparison) compareHotfix(h Hotfix, server *Tree) {
	// The site's record lacks what an earlier hotfix has created, and what the latest state has deleted since.
	c.assume(server.DeclaredIDs(h.Base))
	c.record.Fields = c.fieldsBeforeHotfix(h.Base, server)

	base := *c
	base.compare(h.Base, server)
	c.compare(h.Edited, server)

	// The rest of the result concerns the site as a whole.
	known := newSet(base.result.Warnings)
	warnings := slices.DeleteFunc(c.result.Warnings, func(warning string) bool { return known[warning] })
	c.result = model.SiteComparison{Warnings: warnings}
	c.Refusal = nil
	c.refuseMissingSecrets(h.Edited.Objects, server.byPath())

	c.restrict(h.changedUnits(), base.differences)
	c.result.HasWrites = len(c.differences) > 0
	if slices.ContainsFunc(c.differences, func(d Difference) bool { return d.machine() != nil }) {
		c.Refusal = model.Errorf(model.Invalid,
			"a hotfix cannot create or destroy machines; nothing was done: apply the site normally")
	}
}

// restrict reduces the differences to the units that a hotfix changes, and notes what else its environment lacks. base
// has the differences of the site before the hotfix.
//
// It sets c.Refusal if the environment has another version of something that the hotfix changes. The hotfix would then
// deliver more than its own edit, or undo another one.
func (c *Comparison) restrict(changed map[unit]bool, base []Difference) {
	outdated := map[unit]bool{}
	for _, d := range base {
		for _, u := range d.units() {
			outdated[u] = true
		}
	}

	changedPaths := set{}
	for u := range changed {
		changedPaths[u.path] = true
	}

	var kept []Difference
	for _, d := range c.differences {
		isConcerned := d.Action == Create && changedPaths[d.Path]
		if !isConcerned {
			c.result.Lacking = append(c.result.Lacking, d.lackingIn(c.request.Hotfix, changed)...)
		}

		d.Fields = slices.DeleteFunc(slices.Clone(d.Fields), func(f Field) bool { return !changed[unitOf(d.Path, f)] })
		if !isConcerned && !slices.ContainsFunc(d.units(), func(u unit) bool { return changed[u] }) {
			continue
		}

		kept = append(kept, d)
		for _, u := range d.units() {
			if outdated[u] && c.Refusal == nil {
				c.Refusal = errOtherVersion(d, u, c.request.Hotfix)
			}
		}
	}

	c.differences = kept
}

// lackingIn describes the units of a difference that the site declares for an environment and that have a version for
// each environment, apart from the changed ones.
func (d *Difference) lackingIn(environment string, changed map[unit]bool) (lacking []string) {
	if d.Action == Delete || !d.local.isVersionedIn(environment) {
		return nil
	}

	// These objects have no versions themselves, but their settings and labels do.
	isLive := d.local.Owner == nil || d.local.Type.Name == "environment" || d.local.Type.Name == "host"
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
	if o.Owner == nil {
		return true
	}

	switch o.Type.Name {
	case "application", "role", "hostgroup":
		return true
	case "environment":
		return o.Name == environment
	case "host", "context":
		return o.Owner.isVersionedIn(environment)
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

func errOtherVersion(d Difference, u unit, environment string) error {
	for name, tree := range Items(cmp.Or(d.local, d.server).Doc, "trees") {
		if !IsEmpty(tree.Get(KeyInclude)) {
			return model.Errorf(model.Conflict, "tree %s of %s includes files that Git ignores, so a hotfix cannot "+
				"tell what you have edited; nothing was done: apply the site normally, and promote it", name, d.Title())
		}
	}

	return model.Errorf(model.Conflict, "%s has another version of %s than the commit that this hotfix starts from; "+
		"nothing was done: start from the commit that %[1]s runs, or from the commit of its unfinished promotion, "+
		"which muster promote lists. If that version went to %[1]s directly, change it directly again, "+
		"and omit it from the hotfix", environment, d.describe(u))
}
