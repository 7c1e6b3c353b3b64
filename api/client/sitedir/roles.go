package sitedir

import "github.com/muster-hq/muster/internal/selector"

// usedFirst returns the objects in their original order, except that each role comes after the roles that its selector
// refers to, each environment after the one from which it is promoted, and each workflow after the ones that it runs,
// because those must exist first.
func usedFirst(objects []*Object) []*Object {
	roles := map[string]*Object{}
	environments := map[string]*Object{}
	workflows := map[string]*Object{}
	for _, o := range objects {
		switch o.Type.Name {
		case "role":
			roles[o.name] = o
		case "environment":
			environments[o.name] = o
		case "workflow":
			workflows[o.name] = o
		}
	}

	var sorted []*Object
	seen := map[*Object]bool{}
	var add func(o *Object)
	add = func(o *Object) {
		if o == nil || seen[o] {
			return
		}

		seen[o] = true

		// This is true only if o is a role. Its selector is in the field q.
		if roles[o.name] == o {
			text, _ := o.Doc.Get("q").(string)
			parsed, _ := selector.Parse(text) // the server reports errors
			for _, used := range selector.ValuesOf(parsed, "role") {
				add(roles[used.Text])
			}
		}

		if source, _ := o.Doc.Get("promoteFrom").(string); o.Type.Name == "environment" {
			add(environments[source])
		}

		if workflows[o.name] == o {
			for _, name := range o.workflowsRun() {
				add(workflows[name])
			}
		}

		sorted = append(sorted, o)
	}

	for _, o := range objects {
		add(o)
	}

	return sorted
}
