package spec

import (
	"reflect"
	"strings"
)

// Describe describes the content for the reference page; "" if there is none.
func (c Content) Describe() string {
	var all []string
	switch {
	case c.Type == nil:
	case c.List:
		all = append(all, "list of "+schemaName(c.Type))
	case c.Type.Kind() == reflect.Slice:
		all = append(all, "array of "+schemaName(c.Type.Elem()))
	default:
		all = append(all, schemaName(c.Type))
	}

	if c.OrDone {
		all = append(all, "Done")
	}

	if c.Media != "" {
		all = append(all, c.Media)
	}

	return strings.Join(all, " or ")
}

// Description returns Doc as a sentence of its own.
func (r Row) Description() string { return capitalize(r.Doc) }
