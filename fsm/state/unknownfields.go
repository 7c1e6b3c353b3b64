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

// keepUnknownFields adds to value the top-level fields of old that are not in known: a newer version of Muster wrote
// them.
func keepUnknownFields(old, value []byte, known map[string]bool) ([]byte, error) {
	dec := jsontext.NewDecoder(bytes.NewBuffer(old), asWritten())
	if dec.PeekKind() != '{' {
		return nil, fmt.Errorf("the stored row is not a JSON object: %.20q", old)
	}

	var unknown []byte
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
		unknown = unknown[1:]
	}

	end := len(value) - 1
	return append(append(value[:end:end], unknown...), '}'), nil
}
