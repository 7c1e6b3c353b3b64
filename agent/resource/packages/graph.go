package packages

import (
	"slices"
)

// graph has the relations between the installed packages. The keys are names of packages.
type graph struct{ provides, needs map[string][]string }

func newGraph() graph { return graph{map[string][]string{}, map[string][]string{}} }

// dependencies returns the packages that the named ones need, also indirectly.
func (g graph) dependencies(names []string) []string {
	providers := map[string][]string{}
	for name, provided := range g.provides {
		for _, what := range append(provided, name) {
			providers[bareName(what)] = append(providers[bareName(what)], name)
		}
	}

	all := slices.Clone(names)
	for i := 0; i < len(all); i++ {
		for _, what := range g.needs[all[i]] {
			all = append(all, without(providers[bareName(what)], all)...)
		}
	}

	return sorted(all[len(names):])
}
