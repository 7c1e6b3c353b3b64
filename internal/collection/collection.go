// Package collection defines the attributes of the resources that an application lists under "resources". The server
// and the agent both validate with it, so that the API refuses what no agent would accept. It knows nothing of
// machines.
//
// Each collection has a struct of attributes, from which its JSON schema and its reference are made. A field is
// required unless its json tag has omitempty. Its comment describes it, the tag enum lists its values, and the tag
// id:"true" marks it as part of the resource's id. An attribute with the tag secret:"true" must come from a setting,
// and is never shown. One with the tag script:"true" is never a template.
package collection

import "strings"

// PluginPrefix begins the name of a collection that a plugin provides. Only the machine knows its attributes.
const PluginPrefix = "plugin."

// Incomplete is a member of an observed state. It says that the resource differs in more than the reported attributes
// can express.
const Incomplete = "incomplete"

// Differs is a member of an observed state. It says in words how the resource differs, where no attribute does.
const Differs = "differs"

// Attributes is a pointer to the attributes of one resource.
type Attributes interface {
	// ID returns the id of the resource on a machine. It depends only on the fields that are tagged id, and on the name of
	// the resource in its application. Resources that would undo each other have the same id.
	ID(name string) string
	// Validate returns an error that names the wrong attribute and says what to change. The error repeats no value that
	// may be secret.
	Validate(id string) error
}

// Definition describes a collection.
type Definition struct {
	Name    string // "links"
	Noun    string // for one resource: "link"
	Example string // valid attributes, as JSON
	// Early says that the resources are applied before packages and files. Others follow the files, and precede the
	// services.
	Early bool
	// New returns attributes of which none is stated.
	New func() Attributes
}

// Get returns the definition of a built-in collection.
func Get(name string) (Definition, bool) {
	for _, d := range List() {
		if d.Name == name {
			return d, true
		}
	}

	return Definition{}, false
}

// Noun returns the word for one resource of any collection: "link", "file", "plugin.motd".
func Noun(name string) string {
	if d, ok := Get(name); ok {
		return d.Noun
	}

	switch {
	case name == "repos":
		return "repository"
	case name == "directories":
		return "directory"
	case strings.HasPrefix(name, PluginPrefix):
		return name
	}

	return strings.TrimSuffix(name, "s")
}

// Has reports whether a name is that of a built-in collection of this package, or of a plugin.
func Has(name string) bool {
	_, builtIn := Get(name)
	return builtIn || strings.HasPrefix(name, PluginPrefix)
}
