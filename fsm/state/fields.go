package state

import (
	"cmp"
	"reflect"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// sinceTag is the struct tag with the schema that introduced a field, as in `since:"2"`. Fields of the first schema
// have none.
const sinceTag = "since"

// checkFields returns a Conflict error if a row sets a field that is newer than the cluster's schema. An older node
// would not obey that field, and would erase it with its next edit.
func (tx *Tx) checkFields(row any) error {
	// The schema only rises, so a concurrent change of it needs no conflict.
	schema := tx.base.pub.schema
	if schema >= tx.store().maxSchema {
		return nil
	}

	if name := NewerField(row, schema); name != "" {
		return model.Errorf(model.Conflict, "%s is not available until the cluster's upgrade is complete: "+
			"a cluster administrator must upgrade all nodes, and then run muster cluster finalize", name)
	}

	return nil
}

// NewerField returns the JSON name of a field anywhere in value that is set and is newer than schema, or "".
func NewerField(value any, schema uint32) string {
	return newerField(reflect.ValueOf(value), int(schema))
}

func newerField(v reflect.Value, schema int) (name string) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return newerField(v.Elem(), schema)
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Type().Elem().Kind() == reflect.Uint8 { // raw JSON can be long
			return ""
		}

		for _, element := range v.Seq2() {
			name = cmp.Or(name, newerField(element, schema))
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[model.Entry]() { // its attributes are raw JSON
			entry := v.Interface().(model.Entry)
			name = NewerField(resourcetype.DecodeWant(entry.Type, entry.Attributes), uint32(schema))
		}

		for field, value := range v.Fields() {
			since, _ := strconv.Atoi(field.Tag.Get(sinceTag)) // 0 without the tag
			if since > schema && !value.IsZero() {
				name, _, _ = strings.Cut(field.Tag.Get("json"), ",")
				return cmp.Or(name, field.Name)
			}

			if field.IsExported() || field.Anonymous {
				name = cmp.Or(name, newerField(value, schema))
			}
		}
	}

	return name
}
