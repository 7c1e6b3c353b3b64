package freemarker

import (
	"bytes"
	"errors"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"
)

const (
	// MaxDataBytes is the maximum length of a JSON document.
	MaxDataBytes = 16 << 20
	// MaxDataMemory limits the memory that a decoded document may use, as estimated by JSONMemory.
	MaxDataMemory = 64 << 20
	// MaxDataDepth limits how deeply lists and objects may nest.
	MaxDataDepth = 200
)

// JSONMemory estimates how many bytes DecodeJSON allocates for a document. It counts the values, because a short value
// takes far more memory than its JSON text.
func JSONMemory(data []byte) int {
	values := 1
	quoted := false
	for i := 0; i < len(data) && (data[0] == '[' || data[0] == '{'); i++ {
		switch c := data[i]; {
		case c == '"':
			quoted = !quoted
		case c == '\\' && quoted:
			i++
		case !quoted && (c == ',' || c == ':' || c == '[' || c == '{'):
			values++
		}
	}

	return len(data) + values*valueBytes
}

// DecodeJSON decodes one JSON value. It preserves the order of keys and the exact value of numbers, and null becomes a
// missing value (nil). Duplicate keys, invalid UTF-8, trailing text, and input beyond MaxDataBytes, MaxDataMemory,
// MaxDataDepth or MaxDigits are errors. Errors are of type *Error and never quote a value.
func DecodeJSON(data []byte) (*Value, error) {
	src := source{name: "data", text: string(data)}
	if len(data) > MaxDataBytes {
		return nil, (&source{name: "data"}).errorAt(0, DataPhase, Limit,
			"the JSON is %d bytes long; at most %d are allowed", len(data), MaxDataBytes)
	}

	if JSONMemory(data) > MaxDataMemory {
		return nil, (&source{name: "data"}).errorAt(0, DataPhase, Limit,
			"the JSON has too many values: they take more than %d bytes", MaxDataMemory)
	}

	if !utf8.Valid(data) {
		return nil, src.errorAt(0, DataPhase, Syntax, "the JSON is not valid UTF-8; save it in that encoding")
	}

	if v, ok := decodeSimple(data); ok {
		return v, nil
	}

	d := jsonDecoder{src, jsontext.NewDecoder(bytes.NewBuffer(data))}
	v, err := d.value()
	if err != nil {
		return nil, err
	}

	if _, err := d.dec.ReadToken(); !errors.Is(err, io.EOF) {
		return nil, d.fail(Syntax, "there is text after the end of the JSON value")
	}

	return v, nil
}

// decodeSimple is a fast path for the most common settings: a string without escapes, a short positive integer, or a
// boolean. It returns false for anything else.
func decodeSimple(data []byte) (*Value, bool) {
	switch text := string(data); {
	case text == "true", text == "false":
		return Bool(text == "true"), true
	case len(data) >= 2 && data[0] == '"' && data[len(data)-1] == '"':
		inner := text[1 : len(text)-1]
		if strings.ContainsFunc(inner, func(r rune) bool { return r < ' ' || r == '"' || r == '\\' }) {
			return nil, false
		}

		return Text(inner), true
	case len(data) > 0 && len(data) <= 18 && data[0] != '0' && allDigits(text):
		n, err := strconv.ParseInt(text, 10, 64)
		return Int(n), err == nil
	}

	return nil, false
}

type jsonDecoder struct {
	src source
	dec *jsontext.Decoder
}

func (d *jsonDecoder) fail(kind Kind, format string, args ...any) *Error {
	return d.src.errorAt(int(d.dec.InputOffset()), DataPhase, kind, format, args...)
}

func (d *jsonDecoder) token() (jsontext.Token, error) {
	t, err := d.dec.ReadToken()
	var syntax *jsontext.SyntacticError
	switch {
	case err == nil:
		return t, nil
	case !errors.As(err, &syntax) || errors.Is(err, io.ErrUnexpectedEOF):
		return t, d.src.errorAt(len(d.src.text), DataPhase, Syntax, "the JSON ends too early")
	case errors.Is(err, jsontext.ErrDuplicateName):
		return t, d.src.errorAt(int(syntax.ByteOffset), DataPhase, Syntax,
			"the key %q occurs twice in one object", syntax.JSONPointer.LastToken())
	}

	// The decoder's own text may quote a secret.
	return t, d.src.errorAt(int(syntax.ByteOffset), DataPhase, Syntax,
		"this is not JSON: an unexpected character, or a quote or comma that is missing before it")
}

// value decodes the next JSON value, including everything nested in it. It returns nil without an error for null.
func (d *jsonDecoder) value() (*Value, error) {
	t, err := d.token()
	if err != nil {
		return nil, err
	}

	if d.dec.StackDepth() > MaxDataDepth {
		return nil, d.fail(Limit, "lists and objects nest deeper than %d", MaxDataDepth)
	}

	switch t.Kind() {
	case '"':
		return Text(t.String()), nil
	case 't', 'f':
		return Bool(t.Bool()), nil
	case '0':
		n, err := parseDecimal(t.String())
		if err != nil {
			return nil, d.fail(BadValue, "%s", err.Error())
		}

		return number(n), nil
	case '[':
		return d.list()
	case '{':
		return d.object()
	}

	return nil, nil
}

func (d *jsonDecoder) list() (*Value, error) {
	v := &Value{kind: kindList}
	for d.dec.PeekKind() != ']' {
		item, err := d.value()
		if err != nil {
			return nil, err
		}

		v.items = append(v.items, item)
	}

	_, err := d.token()
	return v, err
}

func (d *jsonDecoder) object() (*Value, error) {
	o := NewObject()
	for d.dec.PeekKind() != '}' {
		t, err := d.token()
		if err != nil {
			return nil, err
		}

		key := t.String()
		item, err := d.value()
		if err != nil {
			return nil, err
		}

		o.Set(key, item)
	}

	_, err := d.token()
	return o.Value(), err
}
