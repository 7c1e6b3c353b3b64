package spec

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"reflect"
	"strings"
	"sync"
	"time"
)

// descriptionsJSON is generated from the comments and constants of WireTypes: go generate ./api/spec.
//
//go:embed descriptions.json
var descriptionsJSON []byte

// TypeDescription is what the source code says about a type, and reflection does not.
type TypeDescription struct {
	Doc    string            `json:"doc,omitempty"`
	Fields map[string]string `json:"fields,omitempty"` // comments by the names of the fields in Go
	Values []string          `json:"values,omitempty"` // of a string type: its constants
}

// TypeKey returns the name of a type with its package, and without type arguments: "spec.List".
func TypeKey(t reflect.Type) string {
	key, _, _ := strings.Cut(t.String(), "[")
	return key
}

// JSONField is a field of a JSON object.
type JSONField struct {
	Name     string
	GoName   string
	Type     reflect.Type
	Owner    reflect.Type // the struct that declares it, which may be embedded
	Tag      reflect.StructTag
	Optional bool // it is omitted when it is empty
}

// JSONFields returns the fields of a struct and of its embedded structs. It omits the ones with the tag internal, which
// are only stored.
func JSONFields(t reflect.Type) []JSONField {
	var all []JSONField
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && name == "":
			inner := f.Type
			if inner.Kind() == reflect.Pointer {
				inner = inner.Elem()
			}

			all = append(all, JSONFields(inner)...)
		case f.IsExported() && name != "-" && f.Tag.Get("internal") == "":
			all = append(all, JSONField{
				cmp.Or(name, f.Name), f.Name, f.Type, t, f.Tag,
				strings.Contains(options, "omitempty") || strings.Contains(options, "omitzero"),
			})
		}
	}

	return all
}

// ReadOnly reports whether the server sets the field, and ignores it in a body. The tag readonly says so, except for
// the fields that all stored objects have.
func (f JSONField) ReadOnly() bool {
	_, stored := f.Owner.FieldByName("UUID")
	return f.Tag.Get("readonly") == "true" ||
		(stored && (f.Name == "uuid" || f.Name == "version" || f.Name == "organization"))
}

// IgnoredField is a field of a request body that the server does not store.
type IgnoredField struct {
	Name   string
	Remedy string // the commands that change it; "" if only the server sets it
}

// IgnoredFields returns the fields of its body that a route ignores, besides uuid, version and organization. They have
// the tag readonly, or in an update the tag createonly.
func (r Row) IgnoredFields() (all []IgnoredField) {
	if r.Body.Type == nil || r.Body.Type.Kind() != reflect.Struct {
		return nil
	}

	for _, f := range JSONFields(r.Body.Type) {
		if remedy := f.Tag.Get("createonly"); remedy != "" && r.IsUpdate() {
			all = append(all, IgnoredField{f.Name, remedy})
		} else if f.Tag.Get("readonly") == "true" {
			all = append(all, IgnoredField{Name: f.Name})
		}
	}

	return all
}

// IsUpdate reports whether a route replaces those fields of an object that its body has.
func (r Row) IsUpdate() bool {
	return r.Body.Type != nil && (strings.HasSuffix(r.Name, ".update") || strings.HasSuffix(r.Name, ".rename"))
}

// EmptyFields returns the empty value of each field of a type that an update can empty.
func EmptyFields(t reflect.Type) map[string]json.RawMessage {
	all := map[string]json.RawMessage{}
	for _, f := range JSONFields(t) {
		empty := map[string]string{
			"string":  `""`,
			"boolean": "false",
			"integer": "0",
			"array":   "[]",
			"object":  "{}",
		}[KindOf(f.Type)]

		if f.Type.Kind() == reflect.Pointer {
			empty = "null"
		}

		if empty != "" && !f.ReadOnly() && f.Tag.Get("createonly") == "" && f.Name != "name" {
			all[f.Name] = json.RawMessage(empty)
		}
	}

	return all
}

// OptionalFields returns the names of the fields for which false or 0 is not the same as no value.
func OptionalFields() map[string]bool {
	all := map[string]bool{}
	for _, t := range WireTypes() {
		for _, f := range JSONFields(t) {
			if f.Type == reflect.TypeFor[*bool]() || f.Type == reflect.TypeFor[*int]() {
				all[f.Name] = true
			}
		}
	}

	return all
}

// Field is a field that clients may set in a request body.
type Field struct {
	Name, Doc string
	Type      reflect.Type
	Values    []string // that a string may have; nil for any
}

var typeDescriptions = sync.OnceValue(func() (all map[string]TypeDescription) {
	_ = json.Unmarshal(descriptionsJSON, &all) // it is generated
	return all
})

// WritableFields returns the fields of a struct that the server does not set.
func WritableFields(t reflect.Type) (all []Field) {
	for _, f := range JSONFields(t) {
		if f.ReadOnly() && (f.Name != "version" || f.Type.Kind() != reflect.String) {
			continue
		}

		out := Field{
			Name:   f.Name,
			Type:   f.Type,
			Values: typeDescriptions()[TypeKey(f.Type)].Values,
			Doc:    cmp.Or(typeDescriptions()[TypeKey(f.Owner)].Fields[f.GoName], CommonDescription(f.Name)),
		}
		if values := f.Tag.Get("enum"); values != "" && f.Type.Kind() == reflect.String {
			out.Values = strings.Split(values, ",")
		}

		all = append(all, out)
	}

	return all
}

// CommonDescription describes the fields that mean the same in all types, and so have no comment.
func CommonDescription(name string) string {
	return map[string]string{
		"uuid": "Unique ID, which never changes.", "id": "Unique ID.", "version": "Increases with each update.",
		"name": "Name.", "description": "Human-readable description.",
		"organization": "Name of the organization.", "environment": "Name of the environment.", "host": "Name of the host.",
		"application": "Name of the application.", "platform": "Name of the platform.",
		"distribution": "Name of the distribution.",
		"settings":     "Settings at this level.", "username": "Name with which the user logs in.",
		"actor": "User or key that caused it.",
		"count": "Number of items.", "items": "The items.",
		"cursor":  "Pass this as the cursor parameter to get the next items.",
		"created": "When it was created.", "started": "When it started.",
		"ended": "When it ended.", "expires": "When it expires.",
		"time": "When it happened.", "timestamp": "When it happened.",
		"message": "Human-readable message.", "error": "Why it failed.",
		"orderNum": "Sequence number.",
	}[name]
}

// KindOf returns the JSON Schema type that t is encoded as, or "" if that can vary.
func KindOf(t reflect.Type) string {
	switch t {
	case reflect.TypeFor[json.RawMessage]():
		return ""
	case reflect.TypeFor[time.Time](), reflect.TypeFor[[]byte]():
		return "string"
	}

	switch t.Kind() {
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "boolean"
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64, reflect.Uint, reflect.Uint8,
		reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return "integer"
	case reflect.Float32, reflect.Float64:
		return "number"
	case reflect.Slice, reflect.Array:
		return "array"
	case reflect.Struct, reflect.Map:
		return "object"
	}

	return ""
}
