package spec

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/internal/typo"
)

// MisspelledField returns a message if the body of an operation has an unknown field that looks like a typing error, such as
// "descriptoin"; else "". The server ignores unknown fields (contract section 1.6), but people want to know. The body consists of
// maps, lists and plain values, or of objects that become maps.
func MisspelledField(row string, body any) string {
	for _, s := range Sections() {
		for _, r := range s.Rows {
			if r.Name == row && r.Body.Type != nil {
				return misspelledIn(body, r.Body.Type)
			}
		}
	}
	return ""
}

func misspelledIn(v any, t reflect.Type) string {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if m, ok := v.(interface{ Map() map[string]any }); ok {
		v = m.Map()
	}
	switch v := v.(type) {
	case []any:
		for _, e := range v {
			if t.Kind() != reflect.Slice {
				break
			}
			if said := misspelledIn(e, t.Elem()); said != "" {
				return said
			}
		}
	case map[string]any:
		if t.Kind() == reflect.Struct {
			return misspelledKey(v, fieldsOf(t))
		}
	}
	return ""
}

func misspelledKey(doc map[string]any, known []field) string {
	for _, key := range sortedKeys(doc) {
		at := slices.IndexFunc(known, func(f field) bool { return f.name == key })
		if at >= 0 {
			if said := misspelledIn(doc[key], known[at].typ); said != "" {
				return said
			}
			continue
		}
		for _, f := range known {
			if _, there := doc[f.name]; !there && typo.Likely(key, f.name) {
				return fmt.Sprintf("there is no field %q: is %q meant?", key, f.name)
			}
		}
	}
	return ""
}

// Nearest returns the known word that is most similar to another one, or "" if none is similar.
func Nearest(word string, known []string) string { return typo.Nearest(word, known) }
