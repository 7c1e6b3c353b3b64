package redact

import (
	"cmp"
	"reflect"
	"strings"

	"github.com/muster-hq/muster/internal/exactjson"
)

// Fields returns the JSON paths of the fields of a struct type that have the tag `secret:"true"`, such as
// "document.token". On a field with raw JSON, the tag can name the secret member instead: `secret:"arguments"`.
//
// Fields searches nested and embedded structs, but doesn't follow pointers, slices or maps.
func Fields(t reflect.Type) (paths []string) {
	if t.Kind() != reflect.Struct {
		return nil
	}

	for field := range t.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if !field.Anonymous {
			name = cmp.Or(name, field.Name)
		}

		switch tag := field.Tag.Get("secret"); tag {
		case "":
			for _, path := range Fields(field.Type) {
				paths = append(paths, strings.TrimPrefix(name+"."+path, "."))
			}
		case "true":
			paths = append(paths, name)
		default:
			paths = append(paths, name+"."+tag)
		}
	}

	return paths
}

// JSON decodes a value, and masks the fields at any depth for which isSecret is true. Numbers keep their precision.
// Invalid JSON is masked as a whole.
func JSON(raw []byte, mask string, isSecret func(object map[string]any, key string) bool) any {
	var value any
	if exactjson.Decode(raw, &value) != nil {
		return mask
	}

	return maskFields(value, mask, isSecret)
}

// maskFields returns a copy, because isSecret may judge a field by its neighbors and must see them unmasked.
func maskFields(value any, mask string, isSecret func(object map[string]any, key string) bool) any {
	switch value := value.(type) {
	case map[string]any:
		masked := make(map[string]any, len(value))
		for key, field := range value {
			if isSecret(value, key) {
				masked[key] = mask
			} else {
				masked[key] = maskFields(field, mask, isSecret)
			}
		}

		return masked
	case []any:
		masked := make([]any, len(value))
		for i, item := range value {
			masked[i] = maskFields(item, mask, isSecret)
		}

		return masked
	}

	return value
}
