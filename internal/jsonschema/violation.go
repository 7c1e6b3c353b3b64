package jsonschema

import (
	"fmt"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
)

// Violation is the error for a value that doesn't match its schema.
type Violation struct {
	Path []string // the fields and indexes that lead to the invalid part

	message string
	causes  *jsonschema.ValidationError
	value   any // may be secret
}

// Error says where and why the value is invalid.
func (v *Violation) Error() string { return v.message }

// MayBeDueTo reports whether made-up parts of the value may have caused the violation. Those parts have the right types
// and fields, and each of their strings contains one of the markers.
func (v *Violation) MayBeDueTo(markers ...string) bool { return v.mayBeDueTo(v.causes, markers) }

func (v *Violation) mayBeDueTo(e *jsonschema.ValidationError, markers []string) bool {
	switch e.ErrorKind.(type) {
	case *kind.Type, *kind.Required, *kind.AdditionalProperties:
		return false
	}

	if len(e.Causes) > 0 {
		return slices.ContainsFunc(e.Causes, func(cause *jsonschema.ValidationError) bool {
			return v.mayBeDueTo(cause, markers)
		})
	}

	part := fmt.Sprint(valueAt(v.value, e.InstanceLocation))
	return slices.ContainsFunc(markers, func(marker string) bool { return strings.Contains(part, marker) })
}
