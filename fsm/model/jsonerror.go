package model

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"reflect"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// decodeError returns an error of the JSON package as an Invalid error with a readable message.
func decodeError(data []byte, err error) error {
	if ours, ok := errors.AsType[*Error](err); ok {
		return ours
	}

	wrong, ok := errors.AsType[*jsonv2.SemanticError](err)
	if !ok {
		return SyntaxError(data, err)
	}

	place := JSONPlace(wrong.JSONPointer)
	path := jsonPath(wrong.JSONPointer)
	given := JSONKind(wrong.JSONKind)
	if wrong.JSONKind == '0' && len(wrong.JSONValue) > 0 {
		given = "the number " + string(wrong.JSONValue)
	} else if wrong.Err != nil {
		return InvalidAt(path, "%s cannot be read: %v", place, wrong.Err)
	}

	return InvalidAt(path, "%s must be %s, not %s", place, kindFor(wrong.GoType), given)
}

// SyntaxError converts err, which a jsontext.Decoder returned for data, to an Invalid error that says where the JSON is
// malformed.
func SyntaxError(data []byte, err error) error {
	if len(bytes.TrimSpace(data)) == 0 {
		return Errorf(Invalid, "the document is empty")
	}

	syntax, ok := errors.AsType[*jsontext.SyntacticError](err)
	switch {
	case !ok:
		return Errorf(Invalid, "the document cannot be read: %v", err)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return Errorf(Invalid, "the document is not JSON: it is truncated")
	}

	before := data[:min(syntax.ByteOffset, int64(len(data)))]
	line := bytes.Count(before, []byte("\n")) + 1
	column := len(before) - bytes.LastIndexByte(before, '\n')
	if errors.Is(err, jsontext.ErrDuplicateName) {
		return Errorf(Invalid, "%s has the key %q twice (line %d, column %d): keep one",
			JSONPlace(syntax.JSONPointer.Parent()), syntax.JSONPointer.LastToken(), line, column)
	}

	return Errorf(Invalid, "the document is not JSON: line %d, column %d: %v", line, column, syntax.Err)
}

// JSONPlace formats a pointer as settings[0].value.
func JSONPlace(at jsontext.Pointer) string { return cmp.Or(jsonPath(at), "the document") }

// jsonPath is like JSONPlace, but returns "" for the whole document.
func jsonPath(at jsontext.Pointer) string {
	var b strings.Builder
	for token := range at.Tokens() {
		if strings.Trim(token, "0123456789") == "" {
			b.WriteString("[" + token + "]")
		} else {
			b.WriteString("." + token)
		}
	}

	return strings.TrimPrefix(b.String(), ".")
}

// JSONKind returns the name of a kind of JSON value.
func JSONKind(kind jsontext.Kind) string {
	switch kind {
	case '"':
		return "a string"
	case '[':
		return "a list"
	case '{':
		return "an object"
	case 't', 'f':
		return "true or false"
	case 'n':
		return "null"
	}

	return "a number"
}

// kindFor returns the name of the kind of JSON value for a Go type.
func kindFor(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Bool:
		return JSONKind('t')
	case reflect.String:
		return JSONKind('"')
	case reflect.Slice, reflect.Array:
		return JSONKind('[')
	case reflect.Struct, reflect.Map:
		return JSONKind('{')
	case reflect.Int, reflect.Int64, reflect.Uint64:
		return "a whole number"
	case reflect.Pointer:
		return kindFor(t.Elem())
	}

	return JSONKind('0')
}
