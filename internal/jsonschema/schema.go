// Package jsonschema validates values against the JSON Schema of parameters and settings: draft 2020-12 with the
// additions of the API contract (section 3.2). Its cost is bounded: references are refused, patterns are RE2, and large
// schemas check only short values.
package jsonschema

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
)

// Schema is a compiled schema. It is immutable.
type Schema struct {
	compiled *jsonschema.Schema
	types    []string
	secret   bool // its enum values must not appear in errors
	size     int  // as sizeOf counts it
}

// location names the schema within the library. Errors never show it.
const location = "urn:muster:schema"

// Compile compiles a schema. An empty one, null and an object without rules accept every value.
func Compile(raw json.RawMessage) (*Schema, error) {
	if len(bytes.TrimSpace(raw)) == 0 || string(bytes.TrimSpace(raw)) == "null" {
		return &Schema{}, nil
	}

	doc, err := decode(raw)
	if err != nil {
		return nil, err
	}

	object, ok := doc.(map[string]any)
	if !ok {
		return nil, errors.New("a schema is a JSON object")
	}

	size := sizeOf(object, maxSize)
	if size > maxSize {
		return nil, errTooLarge
	}

	if err := ours(object, "schema"); err != nil {
		return nil, err
	}

	c := jsonschema.NewCompiler()
	c.UseLoader(nowhere{})
	if err := c.AddResource(location, object); err != nil {
		return nil, errors.New("it cannot be read as a JSON Schema")
	}

	compiled, err := c.Compile(location)
	if err != nil {
		return nil, errors.New(compileError(err))
	}

	secret := object["secret"] == true || object["password"] == true
	return &Schema{compiled: compiled, types: typesOf(object["type"]), secret: secret, size: size}, nil
}

// nowhere implements jsonschema.URLLoader and loads nothing.
type nowhere struct{}

// Load returns an error.
func (nowhere) Load(string) (any, error) {
	return nil, errors.New("external schemas are not supported")
}

// decode decodes JSON with numbers as written. It refuses numbers beyond the range of a float64, which could take any
// amount of memory.
func decode(raw json.RawMessage) (any, error) {
	v, err := jsonschema.UnmarshalJSON(bytes.NewReader(raw))
	if err != nil {
		return nil, errors.New("it is not JSON")
	}

	return v, finite(v)
}

func finite(v any) error {
	switch v := v.(type) {
	case json.Number:
		if _, err := strconv.ParseFloat(v.String(), 64); err != nil {
			return errors.New("a number in it is out of range")
		}
	case []any:
		for _, e := range v {
			if err := finite(e); err != nil {
				return err
			}
		}
	case map[string]any:
		for _, e := range v {
			if err := finite(e); err != nil {
				return err
			}
		}
	}

	return nil
}

// ours converts a schema of the contract to the standard: "required": true of a property becomes an entry in the list
// of the enclosing object. It refuses unsupported keywords; path locates them in the error.
func ours(s map[string]any, path string) error {
	for _, word := range []string{"$ref", "$dynamicRef", "$recursiveRef", "$schema", "$id"} {
		if _, ok := s[word]; ok {
			return fmt.Errorf("%s: %s is not supported: insert the schema that it refers to", path, word)
		}
	}

	for _, word := range []string{"secret", "password"} { // a string such as "true" would mark nothing
		if v, ok := s[word]; ok && v != nil && v != true && v != false {
			return fmt.Errorf("%s: %s must be true or false, without quotes", path, word)
		}
	}

	for _, t := range typesOf(s["type"]) {
		if !slices.Contains([]string{"string", "integer", "number", "boolean", "array", "object", "null"}, t) {
			return fmt.Errorf("%s: type %q is unknown: use string, integer, number, boolean, array or object", path, t)
		}
	}

	if _, old := s["required"].(bool); old {
		delete(s, "required")
	}

	if props, ok := s["properties"].(map[string]any); ok {
		needed, _ := s["required"].([]any)
		names := make([]string, 0, len(props))
		for name := range props {
			names = append(names, name)
		}

		slices.Sort(names)
		for _, name := range names {
			if p, ok := props[name].(map[string]any); ok && p["required"] == true {
				needed = append(needed, name)
			}
		}

		if len(needed) > 0 {
			s["required"] = unique(needed)
		}
	}

	return within(s, path)
}

// within converts the schemas inside a schema.
func within(s map[string]any, path string) error {
	for word, v := range s {
		at := path + "." + word
		switch word {
		case "enum", "const", "default", "examples", "required", "type":
			continue
		case "properties", "patternProperties", "$defs", "definitions", "dependentSchemas":
			if members, ok := v.(map[string]any); ok {
				for name, m := range members {
					if o, ok := m.(map[string]any); ok {
						if err := ours(o, at+"."+name); err != nil {
							return err
						}
					}
				}
			}

			continue
		}

		switch v := v.(type) {
		case map[string]any:
			if err := ours(v, at); err != nil {
				return err
			}
		case []any:
			for i, e := range v {
				if o, ok := e.(map[string]any); ok {
					if err := ours(o, at+"["+strconv.Itoa(i)+"]"); err != nil {
						return err
					}
				}
			}
		}
	}

	return nil
}

func unique(list []any) []any {
	var out []any
	for _, v := range list {
		if _, isName := v.(string); !isName || !slices.Contains(out, v) { // objects cannot be compared
			out = append(out, v)
		}
	}

	return out
}

// typesOf returns the type of a schema as a list.
func typesOf(v any) []string {
	switch v := v.(type) {
	case string:
		return []string{v}
	case []any:
		var out []string
		for _, e := range v {
			if s, ok := e.(string); ok {
				out = append(out, s)
			}
		}

		return out
	}

	return nil
}

// check validates a value without a bound.
func (s *Schema) check(value json.RawMessage, mask Mask) error {
	if s.compiled == nil || len(value) == 0 || string(value) == "null" {
		return nil
	}

	v, err := decode(value)
	if err != nil {
		return err
	}

	err = s.compiled.Validate(v)
	if err == nil {
		return nil
	}

	if s.reads(v) {
		return nil
	}

	var invalid *jsonschema.ValidationError
	if !errors.As(err, &invalid) {
		return errors.New("it does not match its schema")
	}

	at := leaf(invalid)
	if mask.Text != "" && bytes.Contains(value, []byte(mask.Text)) {
		at = certainLeaf(invalid, v, mask)
		if at == nil {
			return nil
		}
	}

	if _, listed := at.ErrorKind.(*kind.Enum); listed && s.secret {
		return errors.New("it is not one of the allowed values")
	}

	return errors.New(explain(at))
}

// reads reports whether a string matches as the number or boolean that it spells, or a number or boolean as text.
func (s *Schema) reads(v any) bool {
	wants := func(types ...string) bool {
		return slices.ContainsFunc(s.types, func(t string) bool { return slices.Contains(types, t) })
	}
	switch v := v.(type) {
	case string:
		typed, err := decode(json.RawMessage(strings.TrimSpace(v)))
		return err == nil && typed != nil && wants("integer", "number", "boolean") && s.compiled.Validate(typed) == nil
	case json.Number:
		return wants("string") && s.compiled.Validate(v.String()) == nil
	case bool:
		return wants("string") && s.compiled.Validate(strconv.FormatBool(v)) == nil
	}

	return false
}

// leaf returns the first error without causes.
func leaf(e *jsonschema.ValidationError) *jsonschema.ValidationError {
	for len(e.Causes) > 0 {
		e = e.Causes[0]
	}

	return e
}

// certainLeaf is leaf for the errors of a value that do not depend on its masked strings. It returns nil if there is
// none.
func certainLeaf(e *jsonschema.ValidationError, value any, mask Mask) (first *jsonschema.ValidationError) {
	at := valueAt(value, e.InstanceLocation)
	if text, ok := at.(string); ok && mask.hides(text) {
		return nil
	}

	alternatives := false
	switch e.ErrorKind.(type) {
	case *kind.AnyOf, *kind.OneOf:
		alternatives = true
	case *kind.UniqueItems, *kind.Const, *kind.Enum, *kind.Not, *kind.Contains, *kind.MinContains, *kind.MaxContains:
		if strings.Contains(fmt.Sprint(at), mask.Text) {
			return nil
		}
	}

	for _, cause := range e.Causes {
		found := certainLeaf(cause, value, mask)
		if found == nil && alternatives {
			return nil
		}

		first = cmp.Or(first, found)
	}

	if len(e.Causes) == 0 {
		return e
	}

	return first
}

// valueAt returns a part of a decoded value, or nil.
func valueAt(value any, path []string) any {
	for _, step := range path {
		object, _ := value.(map[string]any)
		list, _ := value.([]any)
		value = object[step]
		if i, err := strconv.Atoi(step); err == nil && i >= 0 && i < len(list) {
			value = list[i]
		}
	}

	return value
}

// explain formats an error without the value.
func explain(e *jsonschema.ValidationError) string {
	at := ""
	if len(e.InstanceLocation) > 0 {
		at = "at /" + strings.Join(e.InstanceLocation, "/") + ": "
	}

	return at + reason(e.ErrorKind)
}

func reason(k jsonschema.ErrorKind) string {
	switch k := k.(type) {
	case *kind.Type:
		return fmt.Sprintf("it is %s, and %s is required", article(k.Got), strings.Join(articles(k.Want), " or "))
	case *kind.Enum:
		b, err := json.Marshal(k.Want)
		if err != nil || len(b) > 200 {
			return "it is not one of the allowed values"
		}

		return "it is not one of " + string(b)
	case *kind.Const:
		return "it is not the only allowed value"
	case *kind.Required:
		return "it lacks " + strings.Join(k.Missing, ", ")
	case *kind.AdditionalProperties:
		return "it has unknown properties"
	case *kind.Pattern:
		return "it does not match the pattern " + k.Want
	case *kind.Format:
		return "it is not of the format " + k.Want
	case *kind.MinLength:
		return fmt.Sprintf("it has %d characters, and at least %d are required", k.Got, k.Want)
	case *kind.MaxLength:
		return fmt.Sprintf("it has %d characters, and at most %d are allowed", k.Got, k.Want)
	case *kind.MinItems:
		return fmt.Sprintf("it has %d elements, and at least %d are required", k.Got, k.Want)
	case *kind.MaxItems:
		return fmt.Sprintf("it has %d elements, and at most %d are allowed", k.Got, k.Want)
	case *kind.UniqueItems:
		return fmt.Sprintf("elements %d and %d are equal", k.Duplicates[0], k.Duplicates[1])
	case *kind.Minimum:
		return "it must be at least " + k.Want.RatString()
	case *kind.Maximum:
		return "it must be at most " + k.Want.RatString()
	case *kind.ExclusiveMinimum:
		return "it must be more than " + k.Want.RatString()
	case *kind.ExclusiveMaximum:
		return "it must be less than " + k.Want.RatString()
	case *kind.MultipleOf:
		return "it must be a multiple of " + k.Want.RatString()
	}

	if path := k.KeywordPath(); len(path) > 0 {
		return "it does not match " + strings.Join(path, "/") + " of its schema"
	}

	return "it does not fit its schema"
}

func articles(types []string) []string {
	out := make([]string, 0, len(types))
	for _, t := range types {
		out = append(out, article(t))
	}

	return out
}

// article returns a type with its article.
func article(t string) string {
	switch t {
	case "string":
		return "a string"
	case "integer":
		return "an integer"
	case "array":
		return "a list"
	case "object":
		return "an object"
	case "null":
		return "null"
	}

	return "a " + t
}

// compileError names the invalid rule of a schema.
func compileError(err error) string {
	var invalid *jsonschema.SchemaValidationError
	var e *jsonschema.ValidationError
	if errors.As(err, &invalid) && errors.As(invalid.Err, &e) {
		at := leaf(e)
		return "/" + strings.Join(at.InstanceLocation, "/") + ": " + reason(at.ErrorKind)
	}

	var pattern *jsonschema.InvalidRegexError
	if errors.As(err, &pattern) {
		return fmt.Sprintf("the pattern %q cannot be used: %v", pattern.Regex, pattern.Err)
	}

	return "it is not a JSON Schema of draft 2020-12"
}
