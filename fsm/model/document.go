package model

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// Decode decodes one untrusted JSON value. It rejects duplicate keys, and keys that differ from a field's name only in
// case, because different programs would interpret them differently. Errors are Invalid and say where the problem is.
func Decode[T any](data []byte) (T, error) {
	var v T
	err := decode(data, &v)
	return v, err
}

// Merge returns a copy of doc with a JSON patch applied. Each field in the patch replaces the whole field in doc, and
// other fields keep their values (contract section 1.6). An invalid patch causes the same errors as in Decode.
func Merge[T any](doc T, patch []byte) (T, error) {
	var out T
	if jsontext.Value(patch).Kind() == 'n' {
		return out, Errorf(Invalid, "the document must be an object, not null")
	}

	text, err := json.Marshal(doc)
	if err != nil {
		return out, Errorf(Internal, "document cannot be written: %v", err)
	}

	if err := jsonv2.Unmarshal(text, &out); err != nil {
		return out, Errorf(Internal, "document cannot be read again: %v", err)
	}

	return out, decode(patch, &out)
}

func decode(data []byte, v any) error {
	if err := jsonv2.Unmarshal(data, v, jsonv2.WithUnmarshalers(jsonv2.UnmarshalFromFunc(readStruct))); err != nil {
		return decodeError(data, err)
	}

	return nil
}

// preserved is embedded in documents that must be returned as they were submitted. It holds unknown fields and the
// empty values of known fields, so that a missing field stays missing and "" stays "".
type preserved struct{ fields map[string]json.RawMessage }

func (c *preserved) preservedFields() *preserved { return c }

func (c *preserved) keep(name string, value json.RawMessage) {
	if c.fields == nil {
		c.fields = map[string]json.RawMessage{}
	}

	c.fields[name] = value
}

func (c *preserved) drop(names ...string) {
	for _, name := range names {
		delete(c.fields, name)
	}
}

// readStruct is the hook that the JSON package calls for every value that it decodes. If v points to a struct,
// readStruct decodes it with readFields. It returns errors.ErrUnsupported, which makes the JSON package use its default
// decoding, for other types and for structs that have their own UnmarshalJSON and don't embed the type preserved, which
// keeps unknown fields so that they can be encoded again.
func readStruct(dec *jsontext.Decoder, v any) error {
	s := reflect.ValueOf(v).Elem()
	if s.Kind() != reflect.Struct {
		return errors.ErrUnsupported
	}

	// A list can have thousands of structs, so keep their fields on the stack.
	fields := make([]field, 0, 32)
	document, preservesFields := v.(preserver)
	if !preservesFields {
		if _, hasUnmarshaler := v.(json.Unmarshaler); hasUnmarshaler || dec.PeekKind() != '{' {
			return errors.ErrUnsupported
		}

		return readFields(dec, fieldsOf(fields, s), nil, false)
	}

	if dec.PeekKind() == '{' {
		// In the resources and handlers of an application, any field may hold a template.
		return readFields(dec, fieldsOf(fields, s), document.preservedFields(), isPart(v))
	}

	if f, ok := v.(*File); ok && dec.PeekKind() == '"' { // old exports list only the names of files
		*f = File{}
		return jsonv2.UnmarshalDecode(dec, &f.Name)
	}

	// The only other valid value is null, which clears the struct. Build the type error here, because the JSON package
	// might call the type's UnmarshalJSON, which leads back to this function.
	raw, err := dec.ReadValue()
	s.SetZero()
	if err != nil || raw.Kind() == 'n' {
		return err
	}

	return &jsonv2.SemanticError{JSONKind: raw.Kind(), GoType: s.Type()}
}

// readFields decodes the next JSON object into the given struct fields. A field that appears in the object is replaced
// as a whole, and other fields keep their values.
//
// If extra is not nil, it receives unknown fields and empty values so that they can be encoded again. If templates is
// true, a field that holds a template instead of a value of its type, such as "${uid}" for a number, also goes to extra
// instead of causing an error.
func readFields(dec *jsontext.Decoder, fields []field, extra *preserved, templates bool) error {
	// Consume the opening brace. The last ReadToken below consumes the closing one.
	if _, err := dec.ReadToken(); err != nil {
		return err
	}

	for dec.PeekKind() != '}' {
		token, err := dec.ReadToken()
		if err != nil {
			return err
		}

		name := token.String()
		into, err := fieldNamed(fields, name, dec)
		if err != nil {
			return err
		}

		// raw receives the value if it can't be stored in a field.
		var raw json.RawMessage
		if !into.IsValid() {
			into = reflect.ValueOf(&raw).Elem()
		}

		kind := dec.PeekKind()
		into.SetZero()
		if templates && mayBeUntyped(into.Type(), kind) {
			raw, err = readOrKeep(dec, into)
		} else {
			err = jsonv2.UnmarshalDecode(dec, into.Addr().Interface())
		}

		if err != nil {
			return err
		}

		switch {
		case extra == nil:
		case raw != nil:
			extra.keep(name, raw)
		case into.IsZero():
			// Remember that the field was sent, because a zero value looks the same as a missing field.
			extra.keep(name, emptyOf(kind))
		default:
			// The field has a value now, so forget what was preserved before a merge.
			extra.drop(name)
		}
	}

	_, err := dec.ReadToken()
	return err
}

// mayBeUntyped reports whether a JSON value of the given kind could be, or contain, a template where the field's type
// expects something else, such as "${uid}" for a number.
func mayBeUntyped(t reflect.Type, kind jsontext.Kind) bool {
	if t == reflect.TypeFor[*Risky]() {
		return kind != 'n'
	}

	return kind == '"' && t.Kind() != reflect.String && t != reflect.TypeFor[*string]() &&
		t != reflect.TypeFor[json.RawMessage]()
}

// readOrKeep decodes the next value into the field and returns nil. If the value has the wrong type but contains a
// template, it leaves the field empty and returns the raw value for the caller to preserve.
func readOrKeep(dec *jsontext.Decoder, into reflect.Value) (json.RawMessage, error) {
	raw, err := dec.ReadValue()
	if err != nil {
		return nil, err
	}

	if err = jsonv2.Unmarshal(raw, into.Addr().Interface()); err == nil {
		return nil, nil
	}

	if len(TemplatesIn(json.RawMessage(raw))) > 0 {
		into.SetZero()
		return json.RawMessage(raw.Clone()), nil
	}

	if ours, ok := errors.AsType[*Error](err); ok {
		return nil, ours
	}

	return nil, Errorf(Invalid, "%s must be %s, not a string", JSONPlace(dec.StackPointer()), kindFor(into.Type()))
}

// emptyOf returns the empty value of a kind of JSON.
func emptyOf(kind jsontext.Kind) json.RawMessage {
	switch kind {
	case '"':
		return json.RawMessage(`""`)
	case '{':
		return json.RawMessage("{}")
	case '0':
		return json.RawMessage("0")
	case 'f':
		return json.RawMessage("false")
	}

	return json.RawMessage("null")
}

// MarshalPreserved encodes the document that v points to, including its preserved fields. The fields of always are
// written even if they are empty.
func MarshalPreserved(v preserver, always map[string]any) ([]byte, error) {
	return json.Marshal(preservedMap(v, always))
}

// Preserved lets a document of another package keep its unknown fields and empty values when Decode reads it.
type Preserved struct{ preserved }

type preserver interface{ preservedFields() *preserved }

func preservedMap(v preserver, always map[string]any) map[string]any {
	out := make(map[string]any)
	for name, value := range v.preservedFields().fields {
		out[name] = value
	}

	maps.Copy(out, always)
	for _, f := range fieldsOf(nil, reflect.ValueOf(v).Elem()) {
		if !f.value.IsZero() {
			out[f.name] = jsonValue(f.value)
		}
	}

	return out
}

// jsonValue returns the value to marshal for a field. Nested structs that preserve fields are converted to maps, so
// that their preserved fields are encoded too.
func jsonValue(v reflect.Value) any {
	part, ok := v.Addr().Interface().(preserver)
	switch {
	case ok:
		return preservedMap(part, nil)
	case v.Kind() == reflect.Pointer && !v.IsNil():
		return jsonValue(v.Elem())
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct:
		list := make([]any, v.Len())
		for i := range list {
			list[i] = jsonValue(v.Index(i))
		}

		return list
	}

	return v.Interface()
}

// field is a field of a struct with its JSON name.
type field struct {
	name      string
	value     reflect.Value
	readOnly  bool
	omitEmpty bool // an empty list means the same as none
}

// fieldsOf appends the fields of a struct and of its embedded structs to list.
func fieldsOf(list []field, s reflect.Value) []field {
	list = slices.Grow(list, s.NumField())
	for i := range s.NumField() {
		f := s.Type().Field(i)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && name == "" && f.Type.Kind() == reflect.Struct:
			list = fieldsOf(list, s.Field(i))
		case !f.IsExported() || name == "-":
		default:
			list = append(list, field{
				name:      cmp.Or(name, f.Name),
				value:     s.Field(i),
				readOnly:  strings.Contains(string(f.Tag), `readonly:"true"`),
				omitEmpty: options == "omitempty",
			})
		}
	}

	return list
}

// fieldNamed returns the field with the given JSON name, or the zero Value if there is none. It rejects a name that
// differs from a field's only in case.
func fieldNamed(fields []field, name string, dec *jsontext.Decoder) (reflect.Value, error) {
	for _, f := range fields {
		if f.name == name {
			return f.value, nil
		}
	}

	for _, f := range fields {
		if strings.EqualFold(f.name, name) {
			return reflect.Value{}, Errorf(Invalid,
				"%s has the key %q, which differs from %q only in case: write %q, or leave it out",
				JSONPlace(dec.StackPointer().Parent()), name, f.name, f.name)
		}
	}

	return reflect.Value{}, nil
}

// Sends reports whether a JSON object contains a field.
func Sends(body []byte, name string) bool {
	var fields map[string]json.RawMessage
	return jsonv2.Unmarshal(body, &fields) == nil && fields[name] != nil
}

// ToJSON encodes a value whose encoding cannot fail, such as a map or list.
func ToJSON(v any) json.RawMessage {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("write %T as JSON: %v", v, err))
	}

	return b
}

// IsSameJSON reports whether two documents are equal as JSON. Two empty ones are equal.
func IsSameJSON(a, b json.RawMessage) bool {
	var x, y any
	if len(a) == 0 || len(b) == 0 {
		return len(a) == len(b)
	}

	return json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil && reflect.DeepEqual(x, y)
}
