package spec

import (
	"reflect"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// DropUnknownFields removes the fields that the Go type t lacks from a value that the package ordered has decoded, at
// any depth. It returns their paths, such as "gates.windows".
//
// The server uses it to remove the fields that ComodIT's client has stored without any effect. A field that a client
// still doesn't know after that is from a newer version.
func DropUnknownFields(t reflect.Type, value any) (paths []string) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	if list, ok := value.([]any); ok && t.Kind() == reflect.Slice {
		for _, item := range list {
			paths = append(paths, DropUnknownFields(t.Elem(), item)...)
		}
	}

	object, ok := value.(*ordered.Object)
	if !ok || (t.Kind() != reflect.Struct && t.Kind() != reflect.Map) {
		return paths
	}

	types := memberTypes(t, object)
	for _, key := range slices.Clone(object.Keys()) {
		if types[key] == nil {
			object.RemoveValueForKey(key)
			paths = append(paths, key)
			continue
		}

		for _, inner := range DropUnknownFields(types[key], object.Get(key)) {
			paths = append(paths, key+"."+inner)
		}
	}

	return paths
}

// memberTypes returns the types of an object's members by name, if it decodes into the struct or map type t.
func memberTypes(t reflect.Type, object *ordered.Object) map[string]reflect.Type {
	types := map[string]reflect.Type{}
	if t.Kind() == reflect.Map {
		for _, key := range object.Keys() {
			types[key] = t.Elem()
		}

		return types
	}

	for _, f := range JSONFields(t) {
		types[f.Name] = f.Type
	}

	return types
}

// CheckKnownFields is for a client that would otherwise lose fields of a response. It returns an Invalid error if doc
// has a field that t lacks, and then changes doc. title names the object.
func CheckKnownFields(title string, t reflect.Type, doc any) error {
	if paths := DropUnknownFields(t, doc); len(paths) > 0 {
		return model.Errorf(model.Invalid, "%s has the field %.200q, which this program doesn't know and would "+
			"lose; nothing was done: upgrade muster to the server's version, which muster version prints", title, paths[0])
	}

	return nil
}
