package model

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestTypesComeAfterTheirOwners(t *testing.T) {
	var seen []string
	for _, typ := range Types() {
		if typ.Owner != "" && !slices.Contains(seen, typ.Owner) {
			t.Errorf("%s comes before its owner %s", typ.Name, typ.Owner)
		}

		if slices.Contains(seen, typ.Name) {
			t.Errorf("%s is given twice", typ.Name)
		}

		seen = append(seen, typ.Name)
	}
}

func TestTypeFieldsExistInDocument(t *testing.T) {
	for _, typ := range Types() {
		fields := slices.Concat([]string{typ.NameField}, typ.Secrets())
		doc := reflect.TypeOf(typ.New()).Elem()
		for _, name := range fields {
			name, _, _ = strings.Cut(name, ".")
			_, ok := doc.FieldByNameFunc(func(field string) bool {
				f, _ := doc.FieldByName(field)
				tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
				return tag == name
			})
			if !ok {
				t.Errorf("%s: its document has no field %q", typ.Name, name)
			}
		}
	}
}
