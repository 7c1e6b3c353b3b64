package spec

import (
	"cmp"
	"encoding/json"
	"reflect"
	"strings"
	"sync"
)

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

	for _, f := range fieldsOf(r.Body.Type) {
		if remedy := f.tag.Get("createonly"); remedy != "" && r.IsUpdate() {
			all = append(all, IgnoredField{f.name, remedy})
		} else if f.tag.Get("readonly") == "true" {
			all = append(all, IgnoredField{Name: f.name})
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
	for _, f := range fieldsOf(t) {
		empty := map[string]string{
			"string":  `""`,
			"boolean": "false",
			"integer": "0",
			"array":   "[]",
			"object":  "{}",
		}[kindOf(f.typ)]

		if f.typ.Kind() == reflect.Pointer {
			empty = "null"
		}

		if empty != "" && !f.readOnly() && f.tag.Get("createonly") == "" && f.name != "name" {
			all[f.name] = json.RawMessage(empty)
		}
	}

	return all
}

// OptionalFields returns the names of the fields for which false or 0 is not the same as no value.
func OptionalFields() map[string]bool {
	all := map[string]bool{}
	for _, t := range WireTypes() {
		for _, f := range fieldsOf(t) {
			if f.typ == reflect.TypeFor[*bool]() || f.typ == reflect.TypeFor[*int]() {
				all[f.name] = true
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
	for _, f := range fieldsOf(t) {
		if f.readOnly() && (f.name != "version" || f.typ.Kind() != reflect.String) {
			continue
		}

		out := Field{Name: f.name, Type: f.typ, Values: typeDescriptions()[TypeKey(f.typ)].Values}
		out.Doc = cmp.Or(typeDescriptions()[TypeKey(f.owner)].Fields[f.goName], commonDescription(f.name))
		if values := f.tag.Get("enum"); values != "" && f.typ.Kind() == reflect.String {
			out.Values = strings.Split(values, ",")
		}

		all = append(all, out)
	}

	return all
}

// KindOf returns the JSON type of a Go type; "" if there are several.
func KindOf(t reflect.Type) string { return kindOf(t) }
