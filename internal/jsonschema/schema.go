// Package jsonschema validates parameters and settings against JSON Schema. It supports draft 2020-12, with the
// additions in section 3.2 of the API contract. Schemas come from users, so the cost of validation is bounded:
// references are rejected, patterns use RE2, and a Checker estimates all work before it starts.
package jsonschema

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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

	rules    map[string]any // the normalized schema
	patterns map[string]int // the cost of each regular expression
	size     int            // as measure counts it
	memory   int            // bytes
}

// location names the schema within the library. Errors never show it.
const location = "urn:muster:schema"

// compile implements Compile, without the cache.
func (c *Checker) compile(raw json.RawMessage) (*Schema, error) {
	if len(bytes.TrimSpace(raw)) == 0 || string(bytes.TrimSpace(raw)) == "null" {
		return &Schema{}, nil
	}

	if len(raw) > maxLength {
		return nil, errTooLarge
	}

	doc, err := c.decode(raw)
	if err != nil {
		return nil, err
	}

	if err := checkNumbers(doc); err != nil {
		return nil, err
	}

	object, ok := doc.(map[string]any)
	if !ok {
		return nil, errors.New("a schema is a JSON object")
	}

	s := &Schema{
		types:    typesOf(object["type"]),
		secret:   object["secret"] == true || object["password"] == true,
		rules:    object,
		patterns: map[string]int{},
	}

	s.measure(object, 0)
	if s.size > maxSize {
		return nil, errTooLarge
	}

	s.memory += 2*len(raw) + bytesPerSize*s.size
	if err := c.spend(estimate{steps: stepsPerSize * s.size}); err != nil {
		return nil, err
	}

	if err := normalize(object, "schema"); err != nil {
		return nil, KeywordError{err}
	}

	compiler := jsonschema.NewCompiler()

	// Schemas come from users, so the compiler must never load a file or URL.
	compiler.UseLoader(noLoader{})
	if err := compiler.AddResource(location, object); err != nil {
		return nil, errors.New("it cannot be read as a JSON Schema")
	}

	s.compiled, err = compiler.Compile(location)
	if err != nil {
		return nil, errors.New(compileError(err))
	}

	return s, nil
}

// KeywordError is an error about one keyword. Its message starts with the place, such as "schema.properties.port".
type KeywordError struct{ error }

// noLoader implements jsonschema.URLLoader and loads nothing.
type noLoader struct{}

// Load returns an error.
func (noLoader) Load(string) (any, error) {
	return nil, errors.New("external schemas are not supported")
}

// decode decodes JSON with numbers as written.
func (c *Checker) decode(raw json.RawMessage) (any, error) {
	if err := c.spend(decodingCost(raw)); err != nil {
		return nil, err
	}

	v, err := jsonschema.UnmarshalJSON(bytes.NewReader(raw))
	if err != nil {
		return nil, errors.New("it is not JSON")
	}

	return v, nil
}

// maxDigits limits both the length and the exponent of a number. The library computes with exact fractions, so it
// writes out every digit, and it panics if there are too many.
const maxDigits = 400

var errOutOfRange = fmt.Errorf(
	"a number in it is out of range: use at most %d digits, and an exponent from -%[1]d to 308", maxDigits)

// exponentOf returns the absolute value of a number's exponent, up to 32768.
func exponentOf(number json.Number) int {
	at := strings.IndexAny(number.String(), "eE")
	if at < 0 {
		return 0
	}

	exponent, _ := strconv.ParseInt(number.String()[at+1:], 10, 16) // on overflow, this is the nearest int16
	return int(max(exponent, -exponent))
}

// checkNumbers returns errOutOfRange if v contains a number that overflows a float64 or exceeds maxDigits.
func checkNumbers(v any) error {
	switch v := v.(type) {
	case json.Number:
		if _, err := v.Float64(); err != nil || len(v) > maxDigits || exponentOf(v) > maxDigits {
			return errOutOfRange
		}
	case []any:
		for _, e := range v {
			if err := checkNumbers(e); err != nil {
				return err
			}
		}
	case map[string]any:
		for _, e := range v {
			if err := checkNumbers(e); err != nil {
				return err
			}
		}
	}

	return nil
}

// normalize converts a schema and its subschemas, in place, from the dialect of the API contract to standard JSON
// Schema. It rejects unsupported keywords. path is the schema's location, for error messages.
func normalize(schema map[string]any, path string) error {
	if err := checkKeywords(schema, path); err != nil {
		return err
	}

	// This must come before the subschemas are normalized, which removes their boolean "required".
	hoistRequired(schema)

	for keyword, value := range schema {
		for _, sub := range subschemas(keyword, value, path+"."+keyword) {
			if err := normalize(sub.schema, sub.path); err != nil {
				return err
			}
		}
	}

	return nil
}

// checkKeywords rejects references, unknown types, and secrecy flags that are not booleans. It ignores subschemas.
func checkKeywords(schema map[string]any, path string) error {
	for _, keyword := range []string{"$ref", "$dynamicRef", "$recursiveRef", "$schema", "$id"} {
		if _, ok := schema[keyword]; ok {
			return fmt.Errorf("%s: %s is not supported: insert the schema that it refers to", path, keyword)
		}
	}

	// A string such as "true" would silently leave the value unprotected.
	for _, keyword := range []string{"secret", "password"} {
		if v := schema[keyword]; v != nil && v != true && v != false {
			return fmt.Errorf("%s: %s must be true or false, without quotes", path, keyword)
		}
	}

	for _, t := range typesOf(schema["type"]) {
		if !slices.Contains([]string{"string", "integer", "number", "boolean", "array", "object", "null"}, t) {
			return fmt.Errorf("%s: type %q is unknown: use string, integer, number, boolean, array or object", path, t)
		}
	}

	return nil
}

// hoistRequired adds each property that is marked "required": true to the schema's own "required" list, which is where
// the standard expects it. It removes a boolean "required" from the schema itself.
func hoistRequired(schema map[string]any) {
	if _, isBool := schema["required"].(bool); isBool {
		delete(schema, "required")
	}

	properties, ok := schema["properties"].(map[string]any)
	if !ok {
		return
	}

	required, _ := schema["required"].([]any)
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		if property, ok := properties[name].(map[string]any); ok && property["required"] == true {
			required = append(required, name)
		}
	}

	if len(required) > 0 {
		schema["required"] = unique(required)
	}
}

// subschema is a schema inside another schema, with its location for error messages.
type subschema struct {
	schema map[string]any
	path   string
}

// subschemas returns the schemas in the value of a keyword. path is the keyword's location.
func subschemas(keyword string, value any, path string) []subschema {
	var found []subschema
	addIfObject := func(v any, path string) {
		if schema, ok := v.(map[string]any); ok {
			found = append(found, subschema{schema, path})
		}
	}

	switch keyword {
	case "enum", "const", "default", "examples", "required", "type":
		// These keywords hold data, even if it looks like a schema.
	case "properties", "patternProperties", "$defs", "definitions", "dependentSchemas", "dependencies":
		members, _ := value.(map[string]any)
		for name, member := range members {
			addIfObject(member, path+"."+name)
		}
	default:
		// Any other keyword may hold a single schema or a list of schemas.
		addIfObject(value, path)
		items, _ := value.([]any)
		for i, item := range items {
			addIfObject(item, path+"["+strconv.Itoa(i)+"]")
		}
	}

	return found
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

// check validates a value within the limits of c. It reports one violation, skipping violations that may be due
// to a masked string. The error never quotes the value, nor the allowed values of a secret.
func (s *Schema) check(c *Checker, value json.RawMessage, mask Mask) error {
	if s.compiled == nil || len(value) == 0 || string(value) == "null" {
		return nil
	}

	v, err := c.decode(value)
	if err != nil {
		return err
	}

	invalid, err := c.validate(s, v)
	if invalid == nil {
		return err
	}

	// Accept 8080 for "8080" and vice versa, because they look the same on a command line.
	if converted := s.convert(v); converted != nil {
		if stillInvalid, err := c.validate(s, converted); stillInvalid == nil {
			return err
		}
	}

	violation := leaf(invalid)
	if mask.Partial || (mask.Text != "" && bytes.Contains(value, []byte(mask.Text))) {
		violation = certainLeaf(invalid, v, mask)
		if violation == nil {
			return nil
		}
	}

	if _, listed := violation.ErrorKind.(*kind.Enum); listed && s.secret {
		return errors.New("it is not one of the allowed values")
	}

	return &Violation{Path: violation.InstanceLocation, message: explain(violation), causes: invalid, value: v}
}

// convert returns the number or boolean that a string spells, or a number or boolean as a string. It returns nil if
// there is no such value, or if the schema does not ask for its type.
func (s *Schema) convert(v any) any {
	wants := func(types ...string) bool {
		return slices.ContainsFunc(s.types, func(t string) bool { return slices.Contains(types, t) })
	}
	switch v := v.(type) {
	case string:
		if wants("integer", "number", "boolean") && !strings.ContainsAny(v, `[{"`) {
			typed, _ := jsonschema.UnmarshalJSON(strings.NewReader(strings.TrimSpace(v))) // nil unless it is JSON
			return typed
		}
	case json.Number, bool:
		if wants("string") {
			return fmt.Sprint(v)
		}
	}

	return nil
}

// leaf returns the first error without causes.
func leaf(e *jsonschema.ValidationError) *jsonschema.ValidationError {
	for len(e.Causes) > 0 {
		e = e.Causes[0]
	}

	return e
}

// certainLeaf returns the first leaf in the error tree e that is an error no matter what the masked strings in value
// stand for. It returns nil if the hidden content could make the value valid.
func certainLeaf(e *jsonschema.ValidationError, value any, mask Mask) (first *jsonschema.ValidationError) {
	part := valueAt(value, e.InstanceLocation)
	if text, ok := part.(string); ok && mask.hides(text) {
		return nil
	}

	if mask.Partial && len(e.InstanceLocation) == 0 && dependsOnOtherEntries(e.ErrorKind) {
		return nil
	}

	alternatives := false
	switch e.ErrorKind.(type) {
	case *kind.AnyOf, *kind.OneOf:
		alternatives = true
	case *kind.UniqueItems, *kind.Const, *kind.Enum, *kind.Not, *kind.Contains, *kind.MinContains, *kind.MaxContains:
		// These keywords compare whole values, so a mask anywhere inside makes the outcome uncertain.
		if strings.Contains(fmt.Sprint(part), mask.Text) {
			return nil
		}
	}

	for _, cause := range e.Causes {
		found := certainLeaf(cause, value, mask)

		// One alternative that might match is enough for anyOf and oneOf.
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

// dependsOnOtherEntries reports whether a list or an object could lose a violation by gaining entries.
func dependsOnOtherEntries(violation jsonschema.ErrorKind) bool {
	switch violation.(type) {
	case *kind.MinItems, *kind.MinProperties, *kind.Required, *kind.Dependency, *kind.DependentRequired,
		*kind.Contains, *kind.MinContains, *kind.Const, *kind.Enum, *kind.Not:
		return true
	}

	return false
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

// reason describes a schema violation in plain English. The library's own messages are not used, because they quote the
// value, which may be secret.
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
