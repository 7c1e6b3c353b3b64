package resourcetype

import (
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/exactjson"
)

// IsTemplate reports whether a string has to be rendered.
func IsTemplate(text string) bool {
	return strings.Contains(text, "${") || strings.Contains(text, "<#") || strings.Contains(text, "<@")
}

// ParseObject decodes attributes without rounding numbers. Null attributes count as unset and are dropped. The map is
// never nil, even with an error.
func ParseObject(attributes json.RawMessage) (map[string]any, error) {
	var out map[string]any
	if len(attributes) > 0 && exactjson.Decode(attributes, &out) != nil {
		return map[string]any{}, errors.New("attributes must be an object")
	}

	if out == nil {
		out = map[string]any{}
	}

	maps.DeleteFunc(out, func(_ string, v any) bool { return v == nil })
	return out, nil
}

// MapTexts returns a copy of a decoded JSON value in which each string is replaced by the result of replace.
func MapTexts(v any, replace func(text string) any) any {
	return mapTyped(v, nil, func(text string, _ reflect.Type) any { return replace(text) })
}

// mapTyped is like MapTexts for a value that will be decoded into the Go type t. It passes replace the type into which
// each string will be decoded, or nil if that is unknown. Object members are visited in sorted order, so calls are
// deterministic.
func mapTyped(v any, t reflect.Type, replace func(text string, t reflect.Type) any) any {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	switch v := v.(type) {
	case string:
		return replace(v, t)
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = mapTyped(v[i], memberType(t, ""), replace)
		}

		return out
	case map[string]any:
		out := make(map[string]any, len(v))
		for _, name := range slices.Sorted(maps.Keys(v)) {
			out[name] = mapTyped(v[name], memberType(t, name), replace)
		}

		return out
	}

	return v
}

// memberType returns the type of a field or of the elements of t, or nil.
func memberType(t reflect.Type, name string) reflect.Type {
	switch {
	case t == nil:
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Map:
		return t.Elem()
	case t.Kind() == reflect.Struct:
		return fieldNamed(t, name).Type
	}

	return nil
}

// field returns the field of an attribute. It is zero for an unknown attribute, and for the zero Definition.
func (d Definition) field(attribute string) reflect.StructField {
	if d.New == nil {
		return reflect.StructField{}
	}

	return fieldNamed(reflect.TypeOf(d.New()).Elem(), attribute)
}

// IsSecret reports whether an attribute is a password or a key.
func (d Definition) IsSecret(attribute string) bool {
	return d.field(attribute).Tag.Get("secret") != ""
}

// CheckSecrets returns an error if one of the attributes, which have read secrets, would show them on the machine.
func (d Definition) CheckSecrets(attributes []string) error {
	for _, name := range attributes {
		if d.field(name).Tag.Get("exposed") != "" {
			return about(name).errorf("attribute %q: %w, which every user of the host could see: "+
				"pass the secret in environment, or in a file", name, ErrReadsSecret)
		}
	}

	return nil
}

// IsScript reports whether an attribute is code. It is never rendered, so that no setting can become code.
func (d Definition) IsScript(attribute string) bool {
	return d.field(attribute).Tag.Get("script") != ""
}

// Render returns the value of an attribute with its templates rendered. Where the attribute's type is not a string,
// such as a number or a list, the rendered output is parsed as JSON. With the zero Definition, all results are strings.
func (d Definition) Render(
	attribute string, value any, render func(template string) (string, error),
) (_ any, err error) {
	value = mapTyped(value, d.field(attribute).Type, func(text string, t reflect.Type) any {
		if err != nil || !IsTemplate(text) {
			return text
		}

		text, err = render(text)
		var typed any
		if t == nil || t.Kind() == reflect.String || !json.Valid([]byte(text)) ||
			exactjson.Decode([]byte(text), &typed) != nil {
			return text
		}

		return typed
	})

	return value, err
}

// IDOf returns the id of a resource whose other attributes may be invalid or not rendered yet.
func (d Definition) IDOf(name string, attributes json.RawMessage) string {
	into := d.New()
	if json.Unmarshal(attributes, into) == nil {
		return into.ID(name)
	}

	given, _ := ParseObject(attributes)
	maps.DeleteFunc(given, func(attribute string, _ any) bool { return d.field(attribute).Tag.Get("id") == "" })
	_ = json.Unmarshal(encode(given), into) // Check reports the mistakes
	return into.ID(name)
}

// encode encodes a value that was decoded from JSON.
func encode(v any) json.RawMessage {
	data, _ := json.Marshal(v) // cannot fail
	return data
}

// Check validates the attributes of a resource as they are written in an application, before their templates are
// rendered. templated lists the attributes that contain templates, whose values can only be validated after rendering.
// Attributes that form the id must not be templates. Secret attributes must be templates, so that the secret itself is
// stored in a setting.
func (d Definition) Check(id string, given map[string]any, templated []string) error {
	// shapes is a copy with null in place of each template. Decoding it checks the names and the remaining types.
	shapes := maps.Clone(given)
	for _, name := range slices.Sorted(maps.Keys(given)) {
		switch isTemplate := slices.Contains(templated, name); {
		case isTemplate && d.field(name).Tag.Get("id") != "":
			return about(name).errorf(
				`attribute %q identifies the %s, so it cannot be a template: `+
					`write its value, or add "verbatim": true to keep the text as it is`, name, d.Noun)
		case isTemplate:
			shapes[name] = MapTexts(given[name], nullIfTemplate)
		case d.IsSecret(name) && given[name] != "":
			return about(name).errorf("attribute %q would be visible to all who may read the application: "+
				"put it into a secret setting, and write ${KEY} here", name)
		}
	}

	if len(templated) == 0 {
		return Decode(id, encode(given), d.New())
	}

	if err := Unmarshal(encode(shapes), d.New()); err != nil {
		return err
	}

	return d.checkLiterals(id, given, templated)
}

func nullIfTemplate(text string) any {
	if IsTemplate(text) {
		return nil
	}

	return text
}

// checkLiterals validates the attributes that are not templates. Validate needs a complete resource, so values from the
// definition's example stand in for the templated attributes. An error from Validate is returned only if the stand-ins
// cannot have caused it.
func (d Definition) checkLiterals(id string, given map[string]any, templated []string) error {
	example, _ := ParseObject([]byte(d.Example))
	withStandIns := maps.Clone(given)
	into := d.New()
	for _, name := range templated {
		withStandIns[name] = example[name]
	}

	if err := Unmarshal(encode(withStandIns), into); err != nil {
		return err
	}

	if err := checkTags(reflect.ValueOf(into)); err != nil {
		return err
	}

	err := into.Validate(id)
	invalid, ok := errors.AsType[*attributeError](err)
	if !ok || given[invalid.attributes[0]] == nil {
		return nil
	}

	// An enum such as ensure decides which rules apply, so any error may depend on it.
	mayBeCause := func(name string) bool {
		return slices.Contains(invalid.attributes, name) || d.field(name).Tag.Get("enum") != ""
	}
	if slices.ContainsFunc(templated, mayBeCause) {
		return nil
	}

	return err
}

// fieldNamed returns the field of a struct, or of one that it embeds, with a name in JSON. Rendering asks for each
// attribute, so this avoids reflect.VisibleFields, which allocates a lot.
func fieldNamed(t reflect.Type, name string) (embedded reflect.StructField) {
	for i := range t.NumField() {
		f := t.Field(i)
		if tag, _, _ := strings.Cut(f.Tag.Get("json"), ","); tag == name {
			return f
		}

		if f.Anonymous && f.Type.Kind() == reflect.Struct && embedded.Type == nil {
			if inner := fieldNamed(f.Type, name); inner.Type != nil {
				embedded = inner
				embedded.Index = slices.Concat(f.Index, inner.Index)
			}
		}
	}

	return embedded
}

// ErrReadsSecret is wrapped by the errors for a template that reads a secret where none is allowed.
var ErrReadsSecret = errors.New("it reads a secret")
