package syntax

import (
	"slices"
	"strings"
)

// Kind is a type of object whose names the user types, as arguments or as values of flags.
type Kind struct {
	Name  string // in lowercase in messages, and in capitals in usage lines
	Route string // prefix of the names of its routes
	Param string // its path parameter
	Flag  string // the flag for that parameter
}

// Kinds returns the types of objects that flags and arguments refer to.
func Kinds() []Kind {
	return []Kind{
		{"organization", "organizations", "org", "org"},
		{"environment", "environments", "env", "env"},
		{"host", "hosts", "host", "host"},
		{"application", "applications", "app", "app"},
		{"platform", "platforms", "plat", "platform"},
		{"distribution", "distributions", "dist", "distribution"},
		{"role", "roles", "role", "role"},
		{"workflow", "workflows", "workflow", "workflow"},
		{"flavor", "flavors", "flavor", "flavor"},
		{"user", "users", "", ""},
	}
}

// KindWhere returns the first kind that matches, or the zero value.
func KindWhere(matches func(k Kind) bool) Kind {
	all := Kinds()
	if i := slices.IndexFunc(all, matches); i >= 0 {
		return all[i]
	}

	return Kind{}
}

// KindOfParam returns the kind that a path parameter names.
func KindOfParam(param string) Kind {
	return KindWhere(func(k Kind) bool { return k.Param == param })
}

// KindOfWord returns the kind that an argument in a usage line stands for.
func KindOfWord(word string) Kind {
	return KindWhere(func(k Kind) bool { return strings.EqualFold(strings.TrimSuffix(word, "..."), k.Name) })
}
