package freemarker

import (
	"errors"
	"fmt"
)

// Phase says when an error was found.
type Phase string

// The phases: parsing ends before anything is rendered, also for branches that never run.
const (
	ParsePhase  Phase = "parse"
	RenderPhase Phase = "render"
	DataPhase   Phase = "data"
)

// Kind classifies errors for programs.
type Kind string

// The kinds of errors.
const (
	Syntax      Kind = "syntax"      // the text of the template is wrong
	Unsupported Kind = "unsupported" // FreeMarker has it, this package has not
	Missing     Kind = "missing"     // a value is undefined or null
	Type        Kind = "type"        // a value is of the wrong kind
	BadValue    Kind = "value"       // a bad argument, an index out of range, a division by zero
	Stop        Kind = "stop"        // the template said <#stop>
	Limit       Kind = "limit"       // a limit of this package, an exhausted Budget, or its context ended
)

// ErrMissingArgument is the cause of an Error if a macro or function was called with an argument that has no value.
var ErrMissingArgument = errors.New("an argument has no value")

// Error is the error type of Parse, Render and DecodeJSON. Its message may quote the template's expressions, but never
// values from the data, because settings may be secret.
type Error struct {
	Template string // the name given to Parse
	Line     int    // from 1; 0 when no place is known
	Column   int    // from 1, in UTF-16 units; a tab ends at the next multiple of 8
	Phase    Phase
	Kind     Kind
	Message  string
	Hint     string // what to do if the text was not meant as a template, or ""
	Variable string // for Missing, the source of the variable, field or index that has no value; otherwise ""
	// Token is the misplaced word or operator of a Syntax error, an unknown built-in such as "?upper", or an unknown
	// directive such as "#for". It is "" for other errors.
	Token string
	Err   error // the cause, e.g. a context that ended; may be nil
}

// Error returns `line N, column N: message`, or only the message if the position is unknown.
func (e *Error) Error() string {
	if e.Line == 0 {
		return e.Text()
	}

	return fmt.Sprintf("line %d, column %d: %s", e.Line, e.Column, e.Text())
}

// Text returns the message with its hint.
func (e *Error) Text() string {
	if e.Hint == "" {
		return e.Message
	}

	return e.Message + "; " + e.Hint
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// source is a template's name and text. It converts offsets to positions for error messages.
type source struct {
	name string
	text string
}

// position turns a byte offset into line and column, both from 1.
func (s *source) position(at int) (line, column int) {
	at = min(max(at, 0), len(s.text))
	line = 1
	column = 1
	for i, c := range s.text[:at] {
		switch {
		case c == '\n', c == '\r' && (i+1 >= len(s.text) || s.text[i+1] != '\n'):
			line++
			column = 1
		case c == '\t':
			column += 8 - (column-1)%8
		case c > 0xFFFF:
			column += 2
		default:
			column++
		}
	}

	return line, column
}

// errorAt makes an error at a byte offset.
func (s *source) errorAt(at int, phase Phase, kind Kind, format string, args ...any) *Error {
	line, column := s.position(at)
	return &Error{
		Template: s.name,
		Line:     line,
		Column:   column,
		Phase:    phase,
		Kind:     kind,
		Message:  fmt.Sprintf(format, args...),
	}
}

// catch is deferred to recover a panic with *Error and store it in err. Any other panic continues.
func catch(err *error) {
	switch p := recover().(type) {
	case nil:
	case *Error:
		*err = p
	default:
		panic(p)
	}
}
