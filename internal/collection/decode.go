package collection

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

// Decode decodes and validates the attributes of the resource with an id.
func Decode(id string, want json.RawMessage, into Attributes) error {
	if err := Unmarshal(want, into); err != nil {
		return err
	}

	if err := checkTags(reflect.ValueOf(into)); err != nil {
		return err
	}

	if err := into.Validate(id); err != nil {
		return err
	}

	// The name in the application is not known here: any text may stand in its place.
	before, after, named := strings.Cut(into.ID("\x00"), "\x00")
	if rest, ok := strings.CutPrefix(id, before); !ok || !strings.HasSuffix(rest, after) || (!named && rest != "") {
		return fmt.Errorf("the attributes describe %q, not %q", into.ID("NAME"), id)
	}

	return nil
}

// checkTags checks required fields and enumerations, at all depths.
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
		for f, value := range v.Fields() {
			name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
			if value.IsZero() && name != "" && name != "-" && options == "" {
				return fmt.Errorf("attribute %q is missing", name)
			}

			known := f.Tag.Get("enum")
			if known != "" && value.Kind() == reflect.String && !value.IsZero() &&
				!slices.Contains(strings.Split(known, ","), value.String()) {
				return fmt.Errorf("%s %.40q is not known; use one of %s",
					name, value.String(), strings.ReplaceAll(known, ",", ", "))
			}

			if err := checkTags(value); err != nil {
				return err
			}
		}
	}

	return nil
}

// checkPath returns an error unless an attribute is an absolute, clean path below the root. Paths are not cleaned,
// since a resource would then have two ids.
func checkPath(attribute, name string) error {
	switch {
	case !path.IsAbs(name) || name == "/":
		return fmt.Errorf("%s %.200q must be an absolute path below /", attribute, name)
	case strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("%s %.200q contains a control character", attribute, name)
	case path.Clean(name) != name:
		return fmt.Errorf("%s %.200q is not clean: write %.200q", attribute, name, path.Clean(name))
	}

	return nil
}

// Unmarshal strictly decodes want into the struct that into points to. An attribute that is not exactly the name
// of a json tag is an error, which lists the known ones. An empty want and a null attribute mean "not stated".
func Unmarshal(want json.RawMessage, into any) error {
	if len(bytes.TrimSpace(want)) == 0 {
		return nil
	}

	// One pass is enough for valid attributes without null. The rest handles null and explains mistakes.
	if !bytes.Contains(want, []byte("null")) && jsonv2.Unmarshal(want, into, jsonv2.RejectUnknownMembers(true)) == nil {
		return nil
	}

	var given map[string]json.RawMessage
	if err := json.Unmarshal(want, &given); err != nil || given == nil {
		if err == nil {
			err = errors.New("it is null")
		}

		return fmt.Errorf("the wanted attributes are not a JSON object: %w", err)
	}

	known := attributes(reflect.TypeOf(into).Elem())
	for name, value := range given {
		if !slices.Contains(known, name) {
			hint := ""
			if near := typo.Nearest(fmt.Sprintf("%.40s", name), known); near != "" {
				hint = fmt.Sprintf("; did you mean %q?", near)
			}

			return fmt.Errorf("unknown attribute %q; known are %s%s", name, strings.Join(known, ", "), hint)
		}

		if string(value) == "null" {
			delete(given, name)
		}
	}

	clean, err := json.Marshal(given)
	if err != nil {
		return fmt.Errorf("the wanted attributes: %w", err)
	}

	decoder := json.NewDecoder(bytes.NewReader(clean))
	decoder.DisallowUnknownFields() // in nested objects
	if err := decoder.Decode(into); err != nil {
		var wrong *json.UnmarshalTypeError
		if errors.As(err, &wrong) {
			return typeError(wrong)
		}

		return fmt.Errorf("the wanted attributes: %w", err)
	}

	return nil
}

// typeError says what to write in place of a value of the wrong type.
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

	return fmt.Errorf("attribute %q cannot be %s: write %s", wrong.Field, found, wanted)
}

func attributes(t reflect.Type) []string {
	var names []string
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && name != "-" {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}
