package spec

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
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

// everyRouteTypes returns the types that routes use without declaring them: errors, dry run plans and lists.
func everyRouteTypes() []reflect.Type {
	return []reflect.Type{reflect.TypeFor[Problem](), reflect.TypeFor[model.Plan](), reflect.TypeFor[List[any]]()}
}

// schemaName returns the name of a type in the API.
func schemaName(t reflect.Type) string {
	if t == reflect.TypeFor[model.ChangeView]() {
		return "Change"
	}

	return t.Name()
}

// schemas builds JSON Schemas for Go types. Each type has one schema for responses and a looser one for request bodies
// ("input"), which may omit any field and may contain null and unknown fields (contract section 1.6).
type schemas struct {
	described map[string]TypeDescription // by TypeKey
	types     map[string]reflect.Type    // by the name of their schema
	done      jsonObject                 // by name
}

// named returns a reference to the schema of a struct.
func (s *schemas) named(t reflect.Type, input bool) jsonObject {
	name := schemaName(t)
	if input {
		name += "Input"
	}

	known, ok := s.types[name]
	switch {
	case t.Name() == "", ok && known != t: // two packages may have types of the same name
		return s.object(t, input)
	case !ok:
		s.types[name] = t // register it first, because the type may contain itself
		s.done[name] = s.object(t, input)
	}

	return refTo("schemas", name)
}

// field is a field of a JSON object.
type field struct {
	name, goName string
	typ, owner   reflect.Type // owner is the struct that declares it, which may be embedded
	tag          reflect.StructTag
	optional     bool
}

// fieldsOf returns the fields of a struct and of its embedded structs. It omits the ones with the tag internal, which
// are only stored.
func fieldsOf(t reflect.Type) []field {
	var all []field
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && name == "":
			inner := f.Type
			if inner.Kind() == reflect.Pointer {
				inner = inner.Elem()
			}

			all = append(all, fieldsOf(inner)...)
		case f.IsExported() && name != "-" && f.Tag.Get("internal") == "":
			all = append(all, field{
				cmp.Or(name, f.Name), f.Name, f.Type, t, f.Tag,
				strings.Contains(options, "omitempty") || strings.Contains(options, "omitzero"),
			})
		}
	}

	return all
}

// readOnly reports whether the server sets the field, and ignores it in a body. The tag readonly says so, except for
// the fields that all stored objects have.
func (f field) readOnly() bool {
	_, stored := f.owner.FieldByName("UUID")
	return f.tag.Get("readonly") == "true" ||
		(stored && (f.name == "uuid" || f.name == "version" || f.name == "organization"))
}

// object returns the schema of a struct, for a request body if input is set and otherwise for a response.
//
// Some structs have a field named "preserved", and return documents as the client sent them. Their response schemas
// allow unknown fields and require at most a name.
func (s *schemas) object(t reflect.Type, input bool) jsonObject {
	_, preserves := t.FieldByName("preserved")
	properties := jsonObject{}
	required := []string{}

	// The parts of an application, which have a When condition, may use a template for any field.
	_, hasCondition := t.FieldByName("When")
	allowsTemplates := (hasCondition && preserves) || t == reflect.TypeFor[model.Risky]()
	for _, f := range fieldsOf(t) {
		property := s.property(f, input, preserves)
		if allowsTemplates {
			property = orTemplate(property)
		}

		properties[f.name] = property

		// A handler is the one preserved document whose name is optional.
		isRequired := !f.optional
		if preserves {
			isRequired = f.name == "name" && t != reflect.TypeFor[model.Handler]()
		}

		if isRequired {
			required = append(required, f.name)
		}
	}

	out := jsonObject{"type": "object", "properties": properties}
	if doc := s.described[TypeKey(t)].Doc; doc != "" {
		out["description"] = doc
	}

	// A request may omit any field and add unknown ones, so only responses have the constraints below.
	if input {
		out["type"] = []string{"object", "null"}
		return out
	}

	out["required"] = required
	if !preserves {
		out["additionalProperties"] = false
	}

	return out
}

// orTemplate extends a field's schema to also accept a template string. A schema that already accepts any string is
// returned unchanged.
func orTemplate(schema jsonObject) jsonObject {
	acceptsAnyString := strings.Contains(fmt.Sprint(schema["type"]), "string") && schema["enum"] == nil
	acceptsAnything := schema["type"] == nil && schema["anyOf"] == nil && schema["$ref"] == nil
	if acceptsAnyString || acceptsAnything {
		return schema
	}

	out := jsonObject{"anyOf": []any{schema, jsonObject{"type": "string", "pattern": `\$\{|<#`}}}
	if doc, ok := schema["description"]; ok {
		out["description"] = doc
		delete(schema, "description")
	}

	return out
}

// property returns the schema of a struct field, with its allowed values and description. input is set for request
// bodies, where an enum may also be empty or null. preserves is set if the struct returns values as they were sent, so
// an enum may be empty in a response too.
func (s *schemas) property(f field, input, preserves bool) jsonObject {
	// An optional pointer is omitted instead of null, and a request accepts null anyway, so both use the element's schema.
	t := f.typ
	if (f.optional || input) && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	schema := s.of(t, input)
	if values := f.tag.Get("enum"); values != "" && t.Kind() == reflect.String {
		schema["enum"] = enum(strings.Split(values, ","))
	}

	if values, ok := schema["enum"].([]any); ok && input {
		schema["enum"] = append(values, "", nil)
	} else if ok && preserves {
		schema["enum"] = append(values, "")
	}

	if f.readOnly() {
		schema["readOnly"] = true
	}

	if doc := cmp.Or(s.described[TypeKey(f.owner)].Fields[f.goName], commonDescription(f.name),
		s.described[TypeKey(t)].Doc); doc != "" {
		schema["description"] = doc
	}

	return schema
}

// commonDescription describes the fields that mean the same in all types, and so have no comment.
func commonDescription(name string) string {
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

func enum(values []string) (all []any) {
	for _, v := range values {
		all = append(all, v)
	}

	return all
}

// kindOf returns the JSON Schema type that t is encoded as, or "" if that can vary.
func kindOf(t reflect.Type) string {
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

// of returns the schema of a Go type. Named structs are added to s and returned as references. If input is set, the
// schema is for a request body, so it also accepts null and the alternative forms that the server tolerates.
func (s *schemas) of(t reflect.Type, input bool) jsonObject {
	orKind := func(a jsonObject, kind string) jsonObject {
		return jsonObject{"anyOf": []any{a, jsonObject{"type": kind}}}
	}
	kind := kindOf(t)
	schema := jsonObject{"type": kind}
	if input {
		schema["type"] = []string{kind, "null"}
	}

	switch {
	case t.Kind() == reflect.Pointer:
		return orKind(s.of(t.Elem(), input), "null")
	case kind == "":
		return jsonObject{}
	// Risky is either an object with options, or just true or false.
	case t == reflect.TypeFor[model.Risky]():
		return orKind(s.named(t, input), "boolean")
	case input && t == reflect.TypeFor[model.WorkflowStep](): // a step without options may be just its name
		return orKind(s.named(t, input), "string")
	case input && t == reflect.TypeFor[model.LooseBool]():
		return orKind(schema, "string")
	case input && t == reflect.TypeFor[[]model.File](): // old exports list only the names of files
		schema["items"] = orKind(s.named(t.Elem(), input), "string")
	case t == reflect.TypeFor[time.Time]():
		schema["format"] = "date-time"
	case kind == "array":
		schema["items"] = s.of(t.Elem(), input)
	case t.Kind() == reflect.Map:
		schema["additionalProperties"] = s.of(t.Elem(), input)
	case kind == "object":
		return s.named(t, input)
	case s.described[TypeKey(t)].Values != nil:
		schema["enum"] = enum(s.described[TypeKey(t)].Values)
	}

	return schema
}
