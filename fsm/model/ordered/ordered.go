// Package ordered decodes JSON documents while preserving the order of keys and the exact digits of numbers. Its syntax
// errors include line numbers. It also converts YAML's scalars; package yamldoc decodes whole YAML documents.
package ordered

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/fsm/model"
)

// maxDepth is how deep lists and objects may be nested.
const maxDepth = 100

// Object is a JSON object that keeps the order of its keys. Values are nil, bool, string, json.Number, []any and
// *Object, or what was set. It has the methods by which ojg's JSONPath reads objects. It must not be read and modified
// concurrently.
type Object struct {
	keys   []string
	values map[string]any
}

// New returns an empty object.
func New() *Object { return &Object{values: map[string]any{}} }

// ValueForKey returns a value, and whether there is one.
func (o *Object) ValueForKey(key string) (any, bool) {
	v, ok := o.values[key]
	return v, ok
}

// Get returns the value for a key, or nil if there is none.
func (o *Object) Get(key string) any { return o.values[key] }

// Has reports whether the object has a key.
func (o *Object) Has(key string) bool {
	_, ok := o.values[key]
	return ok
}

// Keys returns the keys in their order. The caller must not change the slice.
func (o *Object) Keys() []string { return o.keys }

// SetValueForKey replaces a value, or adds one at the end.
func (o *Object) SetValueForKey(key string, value any) {
	if !o.Has(key) {
		o.keys = append(o.keys, key)
	}

	o.values[key] = value
}

// RemoveValueForKey removes a value.
func (o *Object) RemoveValueForKey(key string) {
	delete(o.values, key)
	o.keys = slices.DeleteFunc(o.keys, func(k string) bool { return k == key })
}

// Map returns the object as a map; the values in it are shared.
func (o *Object) Map() map[string]any { return maps.Clone(o.values) }

// Clone copies the object; the values in it are shared.
func (o *Object) Clone() *Object { return &Object{slices.Clone(o.keys), maps.Clone(o.values)} }

// MarshalJSON encodes the object with its keys in order.
func (o *Object) MarshalJSON() ([]byte, error) {
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	err := encode(&out, enc, o)
	return out.Bytes(), err
}

// encode appends a value to out, to which enc writes too. It descends into lists and objects itself, because enc would
// scan and copy their contents again at each level.
func encode(out *bytes.Buffer, enc *json.Encoder, value any) error {
	if list, _ := value.([]any); list != nil {
		return encodeElements(out, enc, list)
	}

	if object, _ := value.(*Object); object != nil {
		return encodeMembers(out, enc, object)
	}

	return enc.Encode(value)
}

func encodeElements(out *bytes.Buffer, enc *json.Encoder, list []any) error {
	out.WriteByte('[')
	for i, item := range list {
		if i > 0 {
			out.WriteByte(',')
		}

		if err := encode(out, enc, item); err != nil {
			return err
		}
	}

	return out.WriteByte(']')
}

func encodeMembers(out *bytes.Buffer, enc *json.Encoder, o *Object) error {
	out.WriteByte('{')
	for i, key := range o.keys {
		if i > 0 {
			out.WriteByte(',')
		}

		if err := enc.Encode(key); err != nil {
			return err
		}

		out.WriteByte(':')
		if err := encode(out, enc, o.values[key]); err != nil {
			return err
		}
	}

	return out.WriteByte('}')
}

// Decode decodes one JSON document into the value types listed at Object. It rejects duplicate keys, invalid UTF-8 and
// trailing data. Syntax errors include the line number.
func Decode(doc []byte) (any, error) {
	dec := jsontext.NewDecoder(bytes.NewBuffer(doc))
	v, err := decode(dec)
	if err != nil {
		return nil, model.SyntaxError(doc, err)
	}

	if _, err := dec.ReadToken(); !errors.Is(err, io.EOF) {
		return nil, model.Errorf(model.Invalid, "something follows the end of the document: remove it")
	}

	return v, nil
}

// DecodeObject decodes one object.
func DecodeObject(doc []byte) (*Object, error) {
	v, err := Decode(doc)
	if err != nil {
		return nil, err
	}

	o, ok := v.(*Object)
	if !ok {
		return nil, model.Errorf(model.Invalid, "the document must be an object: begin with {")
	}

	return o, nil
}

// decode reads the next JSON value from dec, as one of the types listed at Object. It limits the nesting depth because
// it is recursive.
func decode(dec *jsontext.Decoder) (any, error) {
	token, err := dec.ReadToken()
	if err != nil {
		return nil, err
	}

	if dec.StackDepth() > maxDepth {
		return nil, fmt.Errorf("lists and objects are nested deeper than %d levels", maxDepth)
	}

	switch token.Kind() {
	case '{':
		return decodeMembers(dec)
	case '[':
		return decodeElements(dec)
	case '"':
		return token.String(), nil
	case '0':
		return json.Number(token.String()), nil
	case 'n':
		return nil, nil
	}

	return token.Bool(), nil
}

// decodeMembers reads the rest of an object after its opening brace, and returns an *Object.
func decodeMembers(dec *jsontext.Decoder) (any, error) {
	object := New()
	for dec.PeekKind() != '}' {
		name, err := dec.ReadToken()
		if err != nil {
			return nil, err
		}

		key := name.String() // the next read invalidates the token
		v, err := decode(dec)
		if err != nil {
			return nil, err
		}

		object.SetValueForKey(key, v)
	}

	_, err := dec.ReadToken()
	return object, err
}

// decodeElements reads the rest of a list after its opening bracket, and returns a []any.
func decodeElements(dec *jsontext.Decoder) (any, error) {
	list := []any{}
	for dec.PeekKind() != ']' {
		v, err := decode(dec)
		if err != nil {
			return nil, err
		}

		list = append(list, v)
	}

	_, err := dec.ReadToken()
	return list, err
}

// Count returns the number of values in a decoded document, including its lists and objects.
func Count(value any) int {
	count := 1
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			count += Count(item)
		}
	case *Object:
		for _, item := range value.values {
			count += Count(item)
		}
	}

	return count
}
