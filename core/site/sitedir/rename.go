package sitedir

import "github.com/muster-hq/muster/core/site"

// checkRenames records the mistakes that involve renamedFrom. An earlier name must not be used anywhere in the site. A
// selector or link that kept it would select nothing, so hosts would lose applications or settings.
func (r *siteReader) checkRenames() {
	newNames := map[site.TypedName]string{}
	for _, o := range r.tree.Objects {
		if o.RenamedFrom == "" {
			continue
		}

		old := site.TypedName{Type: o.Type.Name, Name: o.RenamedFrom}
		if other, taken := newNames[old]; taken {
			r.Add(r.nodes[o].Get(site.KeyRenamedFrom), "%s %q is also renamed from %.80q: keep one",
				o.Type.Title, other, old.Name)
		}

		newNames[old] = o.Name
	}

	if len(newNames) == 0 {
		return
	}

	for _, o := range r.tree.Objects {
		for _, used := range o.UsedNames() {
			if newName, renamed := newNames[used]; renamed {
				r.Add(r.nodes[o], "%s still uses the name %q of the %s that is renamed to %q: "+
					"use the new name, or remove %s if the rename has been applied",
					o.Title(), used.Name, used.Type, newName, site.KeyRenamedFrom)
			}
		}
	}
}
