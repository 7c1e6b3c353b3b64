package state

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
)

// jsonFields returns the names of the JSON fields of the struct that ptr points to. It returns nil if the type has JSON
// methods of its own.
func jsonFields(ptr any) map[string]bool {
	t := reflect.TypeOf(ptr).Elem()
	_, marshals := ptr.(json.Marshaler)
	_, unmarshals := ptr.(json.Unmarshaler)
	if t.Kind() != reflect.Struct || marshals || unmarshals {
		return nil
	}

	known := map[string]bool{}
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case !f.IsExported() || name == "-" || (f.Anonymous && name == ""):
		case name == "":
			known[f.Name] = true
		default:
			known[name] = true
		}
	}

	return known
}

// keepUnknownFields returns the JSON object value, extended with the top-level fields of the JSON object old whose
// names are not in known. During a rolling upgrade, this keeps an older node from dropping fields that a newer version
// of Muster wrote. It does not modify value.
func keepUnknownFields(old, value []byte, known map[string]bool) ([]byte, error) {
	dec := jsontext.NewDecoder(bytes.NewBuffer(old), asWritten())
	if dec.PeekKind() != '{' {
		return nil, fmt.Errorf("the stored row is not a JSON object: %.20q", old)
	}

	var unknown []byte // the fields as JSON, each preceded by a comma
	_, err := dec.ReadToken()
	for err == nil && dec.PeekKind() != '}' {
		var name jsontext.Token
		if name, err = dec.ReadToken(); err != nil {
			break
		}

		if known[name.String()] {
			err = dec.SkipValue()
			continue
		}

		if unknown, err = jsontext.AppendQuote(append(unknown, ','), name.String()); err != nil {
			break
		}

		var field jsontext.Value
		field, err = dec.ReadValue()
		unknown = append(append(unknown, ':'), field...)
	}

	if err != nil {
		return nil, fmt.Errorf("read the stored fields: %w", err)
	}

	if len(unknown) == 0 {
		return value, nil
	}

	if len(value) == len("{}") {
		unknown = unknown[1:] // The first field of an object has no comma before it.
	}

	// Replace the closing brace. Limiting the capacity makes append copy value instead of modifying it.
	end := len(value) - 1
	return append(append(value[:end:end], unknown...), '}'), nil
}
