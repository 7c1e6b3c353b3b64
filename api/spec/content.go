package spec

import (
	"reflect"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// Media types of bodies and responses.
const (
	MediaJSON   = "application/json"
	MediaLines  = "application/x-ndjson"
	MediaEvents = "text/event-stream"
	MediaBytes  = "application/octet-stream"
	MediaPlain  = "text/plain"
	MediaPNG    = "image/png"
	MediaForm   = "multipart/form-data" // with one part named file
)

// Content describes a body or a response. The zero value means that there is none.
type Content struct {
	Type    reflect.Type // of the JSON document; nil if it is not JSON
	List    bool         // it is a List whose items have Type
	Unpaged bool         // the list is always complete: it takes no limit and no cursor
	OrDone  bool         // it is a Done if there was nothing to do

	Media  string // media type other than JSON; together with Type, the request's Accept header chooses
	Stream bool   // it may be too large for memory
}

// jsonOf returns the content for a JSON document.
func jsonOf[T any]() Content { return Content{Type: reflect.TypeFor[T]()} }

// listOf returns the content for a List.
func listOf[T any]() Content { return Content{Type: reflect.TypeFor[T](), List: true} }

// unpagedListOf returns the content for a List that is never divided into pages.
func unpagedListOf[T any]() Content {
	return Content{Type: reflect.TypeFor[T](), List: true, Unpaged: true}
}

// jsonOrDone returns the content for a JSON document that is absent if there was nothing to do.
func jsonOrDone[T any]() Content { return Content{Type: reflect.TypeFor[T](), OrDone: true} }

// raw returns the content for bytes that fit in memory.
func raw(media string) Content { return Content{Media: media} }

// stream returns the content for bytes of any size.
func stream(media string) Content { return Content{Media: media, Stream: true} }

// WireTypes returns every struct type that can appear in a request body, response or error, including nested and
// embedded structs.
func WireTypes() []reflect.Type {
	var all []reflect.Type
	var add func(t reflect.Type)
	add = func(t reflect.Type) {
		switch {
		case t == nil || slices.Contains(all, t):
		case t.Kind() == reflect.Pointer, t.Kind() == reflect.Slice, t.Kind() == reflect.Map:
			add(t.Elem())
		case t.Kind() == reflect.Struct && KindOf(t) == "object":
			all = append(all, t)
			for _, f := range JSONFields(t) {
				add(f.Owner)
				add(f.Type)
			}
		}
	}

	// Some types, such as the one for errors, belong to every route without being listed in it.
	for _, t := range everyRouteTypes() {
		add(t)
	}

	for _, r := range Routes() {
		add(r.Body.Type)
		add(r.Response.Type)
	}

	return all
}

// everyRouteTypes returns the types that routes use without declaring them: errors, dry run plans and lists.
func everyRouteTypes() []reflect.Type {
	return []reflect.Type{reflect.TypeFor[Problem](), reflect.TypeFor[model.Plan](), reflect.TypeFor[List[any]]()}
}
