package site

// checkRenames records the mistakes that involve renamedFrom. An earlier name must not be used anywhere in the site. A
// selector or link that kept it would select nothing, so hosts would lose applications or settings.
func (r *siteReader) checkRenames() {
	newNames := map[TypedName]string{}
	for _, o := range r.tree.Objects {
		if o.RenamedFrom == "" {
			continue
		}

		old := TypedName{o.Type.Name, o.RenamedFrom}
		if other, taken := newNames[old]; taken {
			r.Add(r.nodes[o].Get(KeyRenamedFrom), "%s %q is also renamed from %.80q: keep one", o.Type.Title, other, old.Name)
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
					o.Title(), used.Name, used.Type, newName, KeyRenamedFrom)
			}
		}
	}
}
