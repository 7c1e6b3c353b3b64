package ownership

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/dispatch/wire"
)

// noteApplication remembers the current name of a step's application, and forgets its predecessors.
func (r *record) noteApplication(s *wire.Step) {
	names := map[string]string{} // a dry run may be reading the old map
	maps.Copy(names, r.ApplicationNames)
	for _, id := range s.Predecessors {
		delete(names, id)
	}

	if s.AppID != "" {
		names[s.AppID] = s.Origin.Application
	}

	r.ApplicationNames = names
}

// renamedRecord returns the record of a step's resource, in which the step's application takes the place of its former
// name and of its predecessors. It doesn't store the result.
func (c *Change) renamedRecord(step int) (r record, isRenamed bool) {
	s := c.steps[step]
	r, _ = c.ledger.get(c.key(step))
	for _, id := range append([]string{s.AppID}, s.Predecessors...) {
		old, ok := r.ApplicationNames[id]
		if !ok || (id == s.AppID && old == s.Origin.Application) {
			continue
		}

		isRenamed = true
		r.Memberships.Applications = replaceName(r.Memberships.Applications, old, s.Origin.Application)
		for name, d := range r.Attributes {
			d.Applications = replaceName(d.Applications, old, s.Origin.Application)
			r.setDeclaration(name, d)
		}
	}

	if isRenamed {
		r.noteApplication(s)
	}

	return r, isRenamed
}

func replaceName(names []string, old, name string) []string {
	if !slices.Contains(names, old) {
		return names
	}

	return append(withoutName(withoutName(names, old), name), name)
}
