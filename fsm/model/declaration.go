package model

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
)

// Declaration controls on which hosts, and how many times, an application declares a resource. Expand evaluates
// and removes both fields.
type Declaration struct {
	// When is a condition. The resource is declared only if it is true.
	When json.RawMessage `json:"when,omitempty"`
	// Each is a list or an object. The resource is declared once for each `item` in it.
	Each json.RawMessage `json:"each,omitempty"`

	binding Binding
}

// declared is implemented by the resources of an application.
type declared interface{ declaration() *Declaration }

func (d *Declaration) declaration() *Declaration { return d }

// Binding records where an expanded resource came from. Expansion doesn't see secrets, so templates that may need them
// are rendered later, and the binding identifies the item to render them for.
type Binding struct {
	Expanded bool   // Expand made the resource
	Each     string // JSON of the declaration's each; "": it has none
	Index    int    // index of this resource's item among the items of Each
	Count    int    // number of items
	// Secret is the template of a user's password or of a repository's location, which may read secrets.
	Secret string
}

// BindingOf returns the Binding of a resource. It is zero unless Expand made the resource.
func BindingOf(r Resource) Binding {
	if d, ok := r.(declared); ok {
		return d.declaration().binding
	}

	return Binding{}
}

// maxInstanceKey is the maximum number of bytes of an item's key that go into the name of an instance.
const maxInstanceKey = 64

// InstanceName returns the name of a resource that is declared with each: NAME[KEY]. A key that cannot be part of a
// name is simplified, and gets a digest so that it stays unique.
func InstanceName(declared, key string) string {
	if len(key) > maxInstanceKey || CheckName("key", key) != nil {
		simple := strings.Map(func(r rune) rune {
			if r <= ' ' || r > '~' || r == '/' || r == '%' {
				return '_'
			}

			return r
		}, key)

		key = fmt.Sprintf("%.*s~%.4x", maxInstanceKey, simple, sha256.Sum256([]byte(key)))
	}

	return declared + "[" + key + "]"
}

// InstanceOf returns the declared name of an instance, such as "site" for "site[shop]", and any other name as it is.
// Only a literal application can have a bracket in a declared name.
func InstanceOf(name string) string {
	if declared, _, ok := strings.Cut(name, "["); ok && strings.HasSuffix(name, "]") && !strings.Contains(declared, "/") {
		return declared
	}

	return name
}

// maxPlainKey is the maximum number of bytes of an item's key that go into the ID of an instance.
const maxPlainKey = 24

// plainName returns NAME-KEY for the name of an instance. Ids of entries become names of files and units, which allow
// few characters.
func plainName(instance string) string {
	declared, key, _ := strings.Cut(strings.TrimSuffix(instance, "]"), "[")
	simple := strings.Map(func(r rune) rune {
		if isASCIIAlphanumeric(r) || r == '-' {
			return r
		}

		return '_'
	}, key)

	if simple != key || len(key) > maxPlainKey {
		key = fmt.Sprintf("%.*s-%.4x", maxPlainKey, simple, sha256.Sum256([]byte(key)))
	}

	return declared + "-" + key
}

func isASCIIAlphanumeric(r rune) bool {
	isLetter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
	return isLetter || (r >= '0' && r <= '9')
}
