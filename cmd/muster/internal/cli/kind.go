package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// kind is a type of object whose names the user types, as arguments or as values of flags.
type kind struct {
	name  string // in lowercase in messages, and in capitals in usage lines
	route string // prefix of the names of its routes
	param string // its path parameter
	flag  string // the flag for that parameter
}

// kinds returns the types of objects that flags and arguments refer to.
func kinds() []kind {
	return []kind{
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

// kindWhere returns the first kind that matches, or the zero value.
func kindWhere(matches func(k kind) bool) kind {
	all := kinds()
	if i := slices.IndexFunc(all, matches); i >= 0 {
		return all[i]
	}

	return kind{}
}

func kindOfParam(param string) kind {
	return kindWhere(func(k kind) bool { return k.param == param })
}

// kindOfWord returns the kind that an argument in a usage line stands for.
func kindOfWord(word string) kind {
	return kindWhere(func(k kind) bool { return strings.EqualFold(strings.TrimSuffix(word, "..."), k.name) })
}

// nameFieldOf returns the field with an object's name. route is the prefix of the names of the object's routes.
func nameFieldOf(route string) string {
	for _, t := range model.Types() {
		if t.Route == route {
			return t.NameField
		}
	}

	others := map[string]string{"settings": "key", "machines": "id", "enrolltokens": "id", "invitations": "uuid"}
	return cmp.Or(others[route], "name")
}
