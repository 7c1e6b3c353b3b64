package resourcetype

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"
	"unicode"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/muster-hq/muster/internal/typo"
)

// Decode decodes want, the desired attributes of a resource, and validates them. If they determine an id, it also
// verifies that they belong to the resource with the given id.
func Decode(id string, want json.RawMessage, into Validator) error {
	if err := Unmarshal(want, into); err != nil {
		return err
	}

	if err := Validate(id, into); err != nil {
		return err
	}

	attributes, hasID := into.(Attributes)
	if !hasID {
		return nil
	}

	// The id may contain the resource's name, which is unknown here. Use NUL as a placeholder for the name, and compare
	// only the parts around it.
	before, after, named := strings.Cut(attributes.ID("\x00"), "\x00")
	if rest, ok := strings.CutPrefix(id, before); !ok || !strings.HasSuffix(rest, after) || (!named && rest != "") {
		return fmt.Errorf("the attributes describe %q, not %q", attributes.ID("NAME"), id)
	}

	return nil
}

// Validate checks the attributes of the resource with the given id against their tags and their type's own rules.
func Validate(id string, attributes Validator) error {
	if err := checkTags(reflect.ValueOf(attributes)); err != nil {
		return err
	}

	return attributes.Validate(id)
}

// checkTags recursively enforces the struct tags in v: required fields, enums and ranges.
func checkTags(v reflect.Value) error {
	v = reflect.Indirect(v)
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			if err := checkTags(v.Index(i)); err != nil {
				return err
			}
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if err := checkField(field, value); err != nil {
				return err
			}
		}
	}

	return nil
}

// checkField does the work of checkTags for one struct field.
func checkField(field reflect.StructField, value reflect.Value) error {
	name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
	isRequired := name != "" && name != "-" && options == ""
	if isRequired && value.IsZero() {
		return about(name).errorf("attribute %q is missing", name)
	}

	allowed := field.Tag.Get("enum")
	hasEnumValue := allowed != "" && value.Kind() == reflect.String && !value.IsZero()
	if hasEnumValue && !slices.Contains(strings.Split(allowed, ","), value.String()) {
		return about(name).errorf("%s %.40q is not known; use one of %s",
			name, value.String(), strings.ReplaceAll(allowed, ",", ", "))
	}

	if lowest, highest, ok := RangeOf(field); ok && !value.IsZero() {
		if number := reflect.Indirect(value).Int(); number < lowest || number > highest {
			return about(name).errorf("%s is %d, which is out of range: specify %d to %d", name, number, lowest, highest)
		}
	}

	return checkTags(value)
}

// RangeOf returns the limits of an attribute that is a number, or false if it has none.
func RangeOf(field reflect.StructField) (lowest, highest int64, ok bool) {
	limits, ok := field.Tag.Lookup("range")
	if ok {
		_, _ = fmt.Sscanf(limits, "%d,%d", &lowest, &highest) // a wrong tag shows in the generated schema
	}

	return lowest, highest, ok
}

// Adoptable returns pointers to the attributes with the tag adopt, by their names in drift reports. resource points to
// a struct that embeds the attributes.
func Adoptable(resource any) map[string]any {
	pointers := map[string]any{}
	v := reflect.ValueOf(resource).Elem()
	for _, field := range reflect.VisibleFields(v.Type()) {
		if name := field.Tag.Get("adopt"); name != "" {
			pointers[name] = v.FieldByIndex(field.Index).Addr().Interface()
		}
	}

	return pointers
}

// checkPath returns an error unless name is an absolute, clean path other than "/". Unclean paths are rejected instead
// of cleaned, because the same resource could otherwise have two ids.
func checkPath(attribute, name string) error {
	switch {
	case !path.IsAbs(name) || name == "/":
		return about(attribute).errorf("%s %.200q must be an absolute path below /", attribute, name)
	case strings.ContainsFunc(name, unicode.IsControl):
		return about(attribute).errorf("%s %.200q contains a control character", attribute, name)
	case path.Clean(name) != name:
		return about(attribute).errorf("%s %.200q is not clean: write %.200q", attribute, name, path.Clean(name))
	}

	return nil
}

// Unmarshal strictly decodes want, a JSON object with a resource's desired attributes, into the struct that into points
// to. Each attribute must match a json tag exactly, and the error for an unknown attribute lists the known ones. Null
// attributes count as unset, and an empty want sets nothing.
func Unmarshal(want json.RawMessage, into any) error {
	if len(bytes.TrimSpace(want)) == 0 {
		return nil
	}

	// Valid attributes without nulls take a single pass. The slow path below drops nulls and produces helpful errors.
	if !bytes.Contains(want, []byte("null")) && jsonv2.Unmarshal(want, into, jsonv2.RejectUnknownMembers(true)) == nil {
		return nil
	}

	given, err := splitAttributes(want, attributeNames(reflect.TypeOf(into).Elem()))
	if err != nil {
		return err
	}

	clean, err := json.Marshal(given)
	if err != nil {
		return fmt.Errorf("the wanted attributes: %w", err)
	}

	decoder := json.NewDecoder(bytes.NewReader(clean))
	decoder.DisallowUnknownFields() // splitAttributes has not checked nested objects
	if err := decoder.Decode(into); err != nil {
		if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			return typeError(mismatch)
		}

		return fmt.Errorf("the wanted attributes: %w", err)
	}

	return nil
}

// splitAttributes returns the members of the JSON object want that are not null. It fails if a name is not in known.
func splitAttributes(want json.RawMessage, known []string) (map[string]json.RawMessage, error) {
	var given map[string]json.RawMessage
	if err := json.Unmarshal(want, &given); err != nil {
		return nil, fmt.Errorf("the wanted attributes are not a JSON object: %w", err)
	}

	if given == nil {
		return nil, errors.New("the wanted attributes are not a JSON object: it is null")
	}

	for name, value := range given {
		if !slices.Contains(known, name) {
			hint := ""
			if near := typo.Nearest(fmt.Sprintf("%.40s", name), known); near != "" {
				hint = fmt.Sprintf("; did you mean %q?", near)
			}

			return nil, fmt.Errorf("unknown attribute %q; known are %s%s", name, strings.Join(known, ", "), hint)
		}

		if string(value) == "null" {
			delete(given, name)
		}
	}

	return given, nil
}

// typeError turns a decoding error into a message that tells the user which type to write instead.
func typeError(wrong *json.UnmarshalTypeError) error {
	found := "a " + wrong.Value
	wanted := "a whole number"
	if wrong.Value == "array" || wrong.Value == "object" {
		found = "an " + wrong.Value
	}

	switch wrong.Type.Kind() {
	case reflect.String:
		wanted = "a string"
		if wrong.Value == "number" || wrong.Value == "bool" {
			wanted = "it in quotes"
		}
	case reflect.Bool:
		wanted = "true or false"
	case reflect.Slice:
		wanted = "a list"
	case reflect.Map, reflect.Struct:
		wanted = "an object"
	}

	// The decoder's path includes the Go names of embedded structs.
	names := slices.DeleteFunc(strings.Split(wrong.Field, "."), func(name string) bool {
		return strings.IndexFunc(name, unicode.IsUpper) == 0
	})

	attribute := strings.Join(names, ".")
	return about(attribute).errorf("attribute %q cannot be %s: write %s", attribute, found, wanted)
}

// attributeNames returns the sorted JSON names of the fields of the struct type t.
func attributeNames(t reflect.Type) []string {
	var names []string
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && name != "-" {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}
