package resourcetype

import (
	"errors"
	"fmt"
)

// attributeError is an error that the values of some attributes cause. The first attribute is the one at fault.
type attributeError struct {
	attributes involved
	err        error
}

func (e *attributeError) Error() string { return e.err.Error() }
func (e *attributeError) Unwrap() error { return e.err }

type involved []string

// about starts an error of a Validator, as in about("retry", "check").errorf("retry needs a check"). It takes the
// attribute at fault, and then the other attributes that the rule reads. Enums such as ensure need not be listed.
func about(attributes ...string) involved { return attributes }

func (names involved) errorf(format string, args ...any) error {
	return &attributeError{attributes: names, err: fmt.Errorf(format, args...)}
}

// InAttribute returns err with the name of the attribute in which it has occurred.
func InAttribute(attribute string, err error) error {
	return about(attribute).errorf("attribute %q: %w", attribute, err)
}

// AttributeAtFault returns the name of the attribute that an error is about, or "" if that is unknown.
func AttributeAtFault(err error) string {
	if invalid, ok := errors.AsType[*attributeError](err); ok {
		return invalid.attributes[0]
	}

	return ""
}
