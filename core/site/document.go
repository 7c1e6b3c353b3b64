package site

import (
	"encoding/json"
	"fmt"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// IsEmpty reports whether a decoded JSON value is null, false or zero, or has no characters, items or fields.
func IsEmpty(v any) bool {
	switch v := v.(type) {
	case json.Number:
		return equal(v, json.Number("0"))
	case []any:
		return len(v) == 0
	case *ordered.Object:
		return len(v.Keys()) == 0
	}

	return v == nil || v == "" || v == false
}

// FieldOf returns a field of v; nil if v is not an object.
func FieldOf(v any, key string) any {
	if o, ok := v.(*ordered.Object); ok {
		return o.Get(key)
	}

	return nil
}

// idOf returns the field that identifies the items of a list.
func idOf(list string) string {
	if list == "settings" {
		return "key"
	}

	return "name"
}

// Items returns the items of a list by name.
func Items(doc *ordered.Object, list string) map[string]*ordered.Object {
	out := map[string]*ordered.Object{}
	all, _ := doc.Get(list).([]any)
	for _, item := range all {
		if name, ok := FieldOf(item, idOf(list)).(string); ok {
			out[name] = item.(*ordered.Object)
		}
	}

	return out
}

// ItemNames returns the names of the items of a list in order.
func ItemNames(doc *ordered.Object, list string) []string {
	var out []string
	all, _ := doc.Get(list).([]any)
	for _, item := range all {
		if name, ok := FieldOf(item, idOf(list)).(string); ok {
			out = append(out, name)
		}
	}

	return out
}

// NamesIn returns the strings of a list, or of a field with one name.
func NamesIn(v any) (all []string) {
	list, ok := v.([]any)
	if !ok && !IsEmpty(v) {
		list = []any{v}
	}

	for _, item := range list {
		all = append(all, fmt.Sprint(item))
	}

	return all
}

// ReferencedKey returns the key that v refers to, and whether v is a reference.
func ReferencedKey(v any) (string, bool) {
	key, ok := FieldOf(v, model.ReferenceField).(string)
	return key, ok && len(v.(*ordered.Object).Keys()) == 1
}
