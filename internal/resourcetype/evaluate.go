package resourcetype

import (
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/muster-hq/muster/internal/exactjson"
)

// Evaluator returns the value of a template as JSON.
type Evaluator func(template string) (json.RawMessage, error)

// Evaluate replaces each template string in a decoded JSON value with the template's result. It then converts the value
// to fit t, the Go type into which it will be decoded, which may be nil. A template that evaluates to null is dropped
// from its list or object. Results are treated as data and are never evaluated again.
func Evaluate(value any, t reflect.Type, evaluate Evaluator) (_ any, err error) {
	value = MapTexts(value, func(text string) any {
		if err != nil || !IsTemplate(text) {
			return text
		}

		var result json.RawMessage
		if result, err = evaluate(text); err != nil {
			return omitted{}
		}

		var typed any
		err = exactjson.Decode(result, &typed)
		if typed == nil {
			return omitted{}
		}

		return typed
	})

	return convert(value, t), err
}

// omitted marks a template that evaluated to null, so that convert can drop it from its list or object.
type omitted struct{}

// convert adapts a decoded JSON value to the Go type t. A number or boolean becomes a string if t is a string, and a
// string is parsed as JSON if t is not. A nil t accepts any type. Values that still don't fit are returned unchanged,
// for the decoder to report.
func convert(value any, t reflect.Type) any {
	t = concreteType(t)
	switch v := value.(type) {
	// This is a template that evaluated to null. Inside a list or object, it is dropped instead.
	case omitted:
		return nil
	case json.Number, bool:
		if t != nil && t.Kind() == reflect.String {
			return fmt.Sprint(v)
		}
	case string:
		var typed any
		wantsOtherType := t != nil && t.Kind() != reflect.String
		if wantsOtherType && json.Valid([]byte(v)) && exactjson.Decode([]byte(v), &typed) == nil {
			return convert(typed, t)
		}
	case []any:
		return convertList(v, t)
	case map[string]any:
		out := make(map[string]any, len(v))
		for name, member := range v {
			if member != (omitted{}) {
				out[name] = convert(member, memberType(t, name))
			}
		}

		return out
	}

	return value
}

// concreteType returns t without pointers, or nil if t can hold any JSON value.
func concreteType(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	if t == nil || t == reflect.TypeFor[json.RawMessage]() || t.Kind() == reflect.Interface {
		return nil
	}

	return t
}

// convertList converts the elements of list for the slice type t. In a list of strings, nested lists are flattened, so
// that one template can supply several elements.
func convertList(list []any, t reflect.Type) []any {
	out := make([]any, 0, len(list))
	of := memberType(t, "")
	for _, element := range list {
		if inner, ok := element.([]any); ok && of != nil && of.Kind() == reflect.String {
			out = append(out, convertList(inner, t)...)
		} else if element != (omitted{}) {
			out = append(out, convert(element, of))
		}
	}

	return out
}

// Evaluate calls the function Evaluate with the attribute's type. With the zero Definition, all values keep their
// types.
func (d Definition) Evaluate(attribute string, value any, evaluate Evaluator) (any, error) {
	return Evaluate(value, d.field(attribute).Type, evaluate)
}

// IsID reports whether an attribute is part of the id of a resource.
func (d Definition) IsID(attribute string) bool { return d.field(attribute).Tag.Get("id") != "" }

// CheckShape validates the names of all attributes, and the types of the values that are not templates.
func (d Definition) CheckShape(given map[string]any) error {
	return Unmarshal(encode(MapTexts(given, nullIfTemplate)), d.New())
}
