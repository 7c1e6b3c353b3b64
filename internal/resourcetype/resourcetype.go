// Package resourcetype declares and validates the attributes of all resource types except files. The server and the
// agent share these declarations, so the API rejects whatever an agent would reject. The package never touches a
// machine.
//
// Each resource type has a struct of attributes, from which its JSON Schema, its reference page and its form in the
// browser are generated. A field's comment is its documentation, and a field is required unless its json tag has
// omitempty or omitzero. Other tags say more:
//
//   - enum lists the allowed values, and range has the lowest and the highest number.
//   - id:"true" makes the attribute part of the resource's id.
//   - secret:"true" hides the value. Except for a user's password, it must come from a setting.
//   - script:"true" means that the attribute is never rendered as a template.
//   - exposed:"true" means that all users of the machine can see the value, so it must not read a secret.
//   - adopt has the name of the attribute in drift reports, and allows copying the reported value into the
//     application. Only the types without a Definition need it.
//   - since has the schema that introduced the attribute, unless that is the first. Plans then name the agents that are
//     too old for it.
//
// An application lists users, groups, directories, repositories, packages and services separately. All other types
// share the list "resources", and have a Definition.
package resourcetype

import (
	"strings"

	"github.com/muster-hq/muster/internal/slicesx"
)

// PluginPrefix is the prefix of the names of resource types that plugins provide. Only the machine knows their
// attributes.
const PluginPrefix = "plugin."

// Incomplete is a key in an observed state. It indicates that the resource differs in more ways than the reported
// attributes can express.
const Incomplete = "incomplete"

// Differs is a key in an observed state. Its value explains a difference that no attribute expresses.
const Differs = "differs"

// Validator is a pointer to the attributes of one resource.
type Validator interface {
	// Validate returns an error that names the wrong attribute and says what to change. The error repeats no value that
	// may be secret. Create it with about, or a resource with templates won't report it until it is rendered.
	Validate(id string) error
}

// Attributes is a Validator for a resource type with a Definition.
type Attributes interface {
	// ID returns the id of the resource on a machine. It depends only on the fields that are tagged id, and on the name of
	// the resource in its application. Resources that would undo each other have the same id.
	ID(name string) string
	Validator
}

// Definition describes a resource type.
type Definition struct {
	Name    string // "links"
	Noun    string // for one resource: "link"
	Example string // valid attributes, as JSON
	// Place is the default for when the resources are applied. If it is empty, that is after files and before services.
	Place string
	// New returns a pointer to empty attributes.
	New func() Attributes
}

// Get returns the definition of a built-in resource type.
func Get(name string) (Definition, bool) {
	return slicesx.Find(definitions(), func(d Definition) bool { return d.Name == name })
}

// KeptPrefix precedes the reason in the output of a release that has left its resource in place.
const KeptPrefix = "stays: "

// Noun returns the word for one resource of any type: "link", "file", "plugin.motd".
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

// Has reports whether name refers to a plugin's resource type or to one that this package defines.
func Has(name string) bool {
	_, builtIn := Get(name)
	return builtIn || strings.HasPrefix(name, PluginPrefix)
}
