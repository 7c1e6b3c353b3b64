package collection

import (
	"encoding/json"
	"fmt"
	"reflect"
)

// Evaluator returns the value of a template as JSON.
type Evaluator func(template string) (json.RawMessage, error)

// Evaluate returns a decoded JSON value with the values of its templates, converted for the type t into which it will
// be decoded. t may be nil. A template that gives null is left out. The results are data: they are not evaluated again.
func Evaluate(value any, t reflect.Type, evaluate Evaluator) (_ any, err error) {
	value = MapTexts(value, func(text string) any {
		if err != nil || !IsTemplate(text) {
			return text
		}

		var result json.RawMessage
		var typed any
		if result, err = evaluate(text); err == nil {
			err = decodeExact(result, &typed)
		}

		if typed == nil {
			return omitted{}
		}

		return typed
	})

	return convert(value, t), err
}

// omitted stands for a template that gives null.
type omitted struct{}

// convert adapts a value to a type: a number or boolean becomes a string where one is needed, a string is read as JSON
// where none is, and a list in a list of strings adds its elements. The decoder reports what still does not fit.
func convert(value any, t reflect.Type) any {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	if t == reflect.TypeFor[json.RawMessage]() || (t != nil && t.Kind() == reflect.Interface) {
		t = nil
	}

	switch v := value.(type) {
	case omitted:
		return nil
	case json.Number, bool:
		if t != nil && t.Kind() == reflect.String {
			return fmt.Sprint(v)
		}
	case string:
		var typed any
		if t != nil && t.Kind() != reflect.String && json.Valid([]byte(v)) && decodeExact([]byte(v), &typed) == nil {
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

// Evaluate is the function Evaluate for an attribute. For the zero Definition, all values keep their types.
func (d Definition) Evaluate(attribute string, value any, evaluate Evaluator) (any, error) {
	return Evaluate(value, d.field(attribute).Type, evaluate)
}

// IsID reports whether an attribute is part of the id of a resource.
func (d Definition) IsID(attribute string) bool { return d.field(attribute).Tag.Get("id") != "" }

// CheckShape validates the names of attributes, and the types of those that are no templates.
func (d Definition) CheckShape(given map[string]any) error {
	return Unmarshal(encode(MapTexts(given, nullIfTemplate)), d.New())
}
