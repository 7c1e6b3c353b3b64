// Package model defines Muster's object types, such as organizations, hosts and changes, along with their validation
// and the error codes.
//
// Most objects have two forms. A document, such as Host, is what the API accepts and returns. A row, such as HostRow,
// is what the store keeps. A row's Table and Key methods identify it, Parent names the row that it belongs to, and
// Ranges lists the secondary indexes ("ranges") in which it can be found.
//
// An "installation" is an application on one host. The API calls it a "context", like a platform or distribution as it
// is used on one host. A "link" is a setting that takes its value from another setting.
//
// "The contract" in comments is docs/reference/api-contract.md, which describes the ComodIT API that Muster implements.
// See DESIGN.md for more.
package model

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// Code classifies an error for programs, and determines its HTTP status. An error without a code is treated as
// Internal.
type Code string

// The codes, with the HTTP status of contract section 1.5.
const (
	Invalid         Code = "invalid"         // 400: the document or value is invalid
	Unauthenticated Code = "unauthenticated" // 401: no credentials, or wrong ones
	Reauthenticate  Code = "reauthenticate"  // 401: the login is too old for this; confirm it and repeat the request
	Forbidden       Code = "forbidden"       // 403: authenticated, but not allowed
	NotFound        Code = "not_found"       // 404: unknown, or hidden from the caller
	Conflict        Code = "conflict"        // 409: name taken, in use, wrong state, or locked
	Changed         Code = "changed"         // 412: the object has changed since the caller read it; nothing was done
	Gone            Code = "gone"            // 410: a cursor or index of another epoch, or too old
	TooLarge        Code = "too_large"       // 413: beyond a limit
	Unimplemented   Code = "unimplemented"   // 501: a route of the contract that is not implemented
	Unavailable     Code = "unavailable"     // 503: no leader, or shutting down; nothing was done, so retry
	Unknown         Code = "unknown"         // 504: the outcome is unknown; check before retrying
	Internal        Code = "internal"        // 500: an error in Muster; the log contains the cause
)

// ErrorKind singles out an error that clients react to, where its Code says too little.
type ErrorKind string

// The kinds of errors.
const (
	KindOneTimeCode   ErrorKind = "one_time_code"  // the password is right, but the one-time code is missing or wrong
	KindNeedsApproval ErrorKind = "needs_approval" // a session on the host has to be approved first
	KindOverridable   ErrorKind = "overridable"    // the subject is the number of a revision that may be overridden
	KindNoHost        ErrorKind = "no_host"        // the subject is the name of a host that was not found
	KindNoSetting     ErrorKind = "no_setting"     // the subject is the key of a setting that was not found
)

// Error is an error with a code and messages for users. Each message says what to change.
type Error struct {
	Code     Code
	Messages []string
	Err      error // the cause, for the log; never shown to a client
	// Paths has the field of a document that each message is about, such as "files[1].when", or "" for a message about
	// no single field. It may be nil.
	Paths []string
	// Line is the line of the template or YAML that the first message is about, counted from 1, or 0 if it is unknown.
	Line int
	// RetryAfter is how long a client should wait after Unavailable; 0: unknown.
	RetryAfter time.Duration

	Kind    ErrorKind // "" for most errors
	Subject string    // see the kinds
}

// PathOf returns the path of the field that Messages[i] is about, or "".
func (e *Error) PathOf(i int) string {
	if i >= len(e.Paths) {
		return ""
	}

	return e.Paths[i]
}

// AtLine sets the error's line, and returns the error.
func (e *Error) AtLine(line int) *Error {
	e.Line = line
	return e
}

// WithKind sets the error's kind and subject, and returns the error.
func (e *Error) WithKind(kind ErrorKind, subject string) *Error {
	e.Kind = kind
	e.Subject = subject
	return e
}

// Overridable marks a refusal that the caller can override by naming a revision, and returns the error.
func (e *Error) Overridable(revision int) *Error {
	return e.WithKind(KindOverridable, strconv.Itoa(revision))
}

// Error joins the messages and the cause.
func (e *Error) Error() string {
	s := string(e.Code)
	for i, m := range e.Messages {
		if i == 0 {
			s = m
		} else {
			s += "; " + m
		}
	}

	if e.Err != nil {
		s += ": " + e.Err.Error()
	}

	return s
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Errorf returns an error with a code and one message.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Messages: []string{fmt.Sprintf(format, args...)}}
}

// InvalidAt returns an Invalid error with one message about the field at path.
func InvalidAt(path, format string, args ...any) *Error {
	return &Error{Code: Invalid, Messages: []string{fmt.Sprintf(format, args...)}, Paths: []string{path}}
}

// FieldAtFault returns the path of the field that an error is about, within the value that was validated, or "".
func FieldAtFault(err error) string {
	if e, ok := errors.AsType[*fieldError](err); ok {
		return e.field
	}

	if e, ok := errors.AsType[*Error](err); ok {
		return e.PathOf(0)
	}

	return resourcetype.AttributeAtFault(err)
}

// InField turns an error about the value at path into an Invalid error about the document that contains the value. It
// returns nil for nil.
func InField(path string, err error) error {
	if err == nil {
		return nil
	}

	return InvalidAt(joinPath(path, FieldAtFault(err)), "%v", err)
}

// joinPath returns the path of inner within outer. Either may be empty.
func joinPath(outer, inner string) string { return strings.Trim(outer+"."+inner, ".") }

// CodeOf returns the code of the first *Error in the chain of err, Internal if there is none, and "" for nil.
func CodeOf(err error) Code {
	if err == nil {
		return ""
	}

	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}

	return Internal
}

// KindOf returns the kind and subject of the first *Error in the chain of err, if there is one.
func KindOf(err error) (kind ErrorKind, subject string) {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind, e.Subject
	}

	return "", ""
}

// NameTaken returns the Conflict for a name that is in use.
func NameTaken(kind, name string) *Error {
	return Errorf(Conflict, "the %s name %q is taken already: choose another", kind, name)
}

// SettingNotFound returns the NotFound error for a key that a level has no setting for.
func SettingNotFound(key string) *Error {
	return Errorf(NotFound, "setting %q not found", key).WithKind(KindNoSetting, key)
}
