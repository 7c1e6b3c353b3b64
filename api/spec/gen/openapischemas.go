package main

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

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
	described map[string]spec.TypeDescription // by TypeKey
	types     map[string]reflect.Type         // by the name of their schema
	done      jsonObject                      // by name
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
	for _, f := range spec.JSONFields(t) {
		property := s.property(f, input, preserves)
		if allowsTemplates {
			property = orTemplate(property)
		}

		properties[f.Name] = property

		// A handler is the one preserved document whose name is optional.
		isRequired := !f.Optional
		if preserves {
			isRequired = f.Name == "name" && t != reflect.TypeFor[model.Handler]()
		}

		if isRequired {
			required = append(required, f.Name)
		}
	}

	out := jsonObject{"type": "object", "properties": properties}
	if doc := s.described[spec.TypeKey(t)].Doc; doc != "" {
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
func (s *schemas) property(f spec.JSONField, input, preserves bool) jsonObject {
	// An optional pointer is omitted instead of null, and a request accepts null anyway, so both use the element's schema.
	t := f.Type
	if (f.Optional || input) && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	schema := s.of(t, input)
	if values := f.Tag.Get("enum"); values != "" && t.Kind() == reflect.String {
		schema["enum"] = enum(strings.Split(values, ","))
	}

	if values, ok := schema["enum"].([]any); ok && input {
		schema["enum"] = append(values, "", nil)
	} else if ok && preserves {
		schema["enum"] = append(values, "")
	}

	if f.ReadOnly() {
		schema["readOnly"] = true
	}

	if doc := cmp.Or(s.described[spec.TypeKey(f.Owner)].Fields[f.GoName], spec.CommonDescription(f.Name),
		s.described[spec.TypeKey(t)].Doc); doc != "" {
		schema["description"] = doc
	}

	return schema
}

func enum(values []string) (all []any) {
	for _, v := range values {
		all = append(all, v)
	}

	return all
}

// of returns the schema of a Go type. Named structs are added to s and returned as references. If input is set, the
// schema is for a request body, so it also accepts null and the alternative forms that the server tolerates.
func (s *schemas) of(t reflect.Type, input bool) jsonObject {
	orKind := func(a jsonObject, kind string) jsonObject {
		return jsonObject{"anyOf": []any{a, jsonObject{"type": kind}}}
	}
	kind := spec.KindOf(t)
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
	case input && t == reflect.TypeFor[model.LooseBool](), t == reflect.TypeFor[model.Generator]():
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
	case s.described[spec.TypeKey(t)].Values != nil:
		schema["enum"] = enum(s.described[spec.TypeKey(t)].Values)
	}

	return schema
}
