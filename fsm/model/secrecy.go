package model

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
)

// MaskText stands for a secret text.
const MaskText = "********"

// mask is MaskText as JSON.
const mask = `"` + MaskText + `"`

// Secrecy says which parts of a value are secret. Nil means none.
type Secrecy struct {
	all    bool
	fields map[string]*Secrecy // of objects; a declared field without secrets is nil
	rest   *Secrecy            // fields of objects that are not declared
	items  *Secrecy            // elements of lists
}

// ParseSecrecy returns the parts of a value that a JSON schema marks with "secret" or "password".
func ParseSecrecy(schema json.RawMessage) *Secrecy {
	if !bytes.Contains(schema, []byte(`secret`)) && !bytes.Contains(schema, []byte(`password`)) &&
		!bytes.Contains(schema, []byte(`\u`)) {
		return nil
	}

	var doc any
	if json.Unmarshal(schema, &doc) != nil {
		return nil
	}

	return secrecyOf(doc)
}

func secrecyOf(schema any) *Secrecy {
	s, ok := schema.(map[string]any)
	if !ok {
		return nil
	}

	if s["secret"] == true || s["password"] == true {
		return &Secrecy{all: true}
	}

	out := &Secrecy{fields: map[string]*Secrecy{}}
	named, _ := s["properties"].(map[string]any)
	for name, field := range named {
		out.fields[name] = secrecyOf(field)
	}

	for word, v := range s {
		switch word {
		case "items", "prefixItems", "additionalItems", "unevaluatedItems", "contains":
			for _, one := range oneOrMore(v) {
				out.items = out.items.Or(secrecyOf(one))
			}
		case "additionalProperties", "unevaluatedProperties":
			out.rest = out.rest.Or(secrecyOf(v))
		}
	}

	patterns, _ := s["patternProperties"].(map[string]any)
	for _, v := range patterns {
		part := secrecyOf(v)
		out.rest = out.rest.Or(part)
		for name := range out.fields {
			out.fields[name] = out.fields[name].Or(part)
		}
	}

	if !out.marks() {
		out = nil
	}

	for _, word := range []string{"allOf", "anyOf", "oneOf", "if", "then", "else", "not", "contentSchema"} {
		for _, one := range oneOrMore(s[word]) {
			out = out.Or(secrecyOf(one))
		}
	}

	dependent, _ := s["dependentSchemas"].(map[string]any)
	for _, v := range dependent {
		out = out.Or(secrecyOf(v))
	}

	return out
}

func oneOrMore(v any) []any {
	if list, ok := v.([]any); ok {
		return list
	}

	return []any{v}
}

// marks reports whether any part is secret.
func (s *Secrecy) marks() bool {
	if s == nil {
		return false
	}

	return s.all || s.rest != nil || s.items != nil ||
		slices.ContainsFunc(slices.Collect(maps.Values(s.fields)), func(f *Secrecy) bool { return f != nil })
}

// Whole reports whether the whole value is secret.
func (s *Secrecy) Whole() bool { return s != nil && s.all }

// Or returns what is secret according to s or o.
func (s *Secrecy) Or(o *Secrecy) *Secrecy {
	switch {
	case s == nil || o.Whole():
		return o
	case o == nil || s.all:
		return s
	}

	out := &Secrecy{fields: map[string]*Secrecy{}, rest: s.rest.Or(o.rest), items: s.items.Or(o.items)}
	for _, from := range []*Secrecy{s, o} {
		for name := range from.fields {
			out.fields[name] = s.field(name).Or(o.field(name))
		}
	}

	return out
}

// field returns what is secret of a field of an object.
func (s *Secrecy) field(name string) *Secrecy {
	if s == nil || s.all {
		return s
	}

	if f, ok := s.fields[name]; ok {
		return f
	}

	return s.rest
}

// item returns what is secret of an element of a list.
func (s *Secrecy) item() *Secrecy {
	if s == nil || s.all {
		return s
	}

	return s.items
}

// Covers reports whether all that is secret according to o is secret according to s.
func (s *Secrecy) Covers(o *Secrecy) bool {
	switch {
	case o == nil || s.Whole():
		return true
	case s == nil || o.all:
		return false
	}

	for _, from := range []*Secrecy{s, o} {
		for name := range from.fields {
			if !s.field(name).Covers(o.field(name)) {
				return false
			}
		}
	}

	return s.rest.Covers(o.rest) && s.items.Covers(o.items)
}

// Mask returns a value with a mask in place of its secret parts. A value of another type than the schema describes is
// secret as a whole.
func (s *Secrecy) Mask(value json.RawMessage) json.RawMessage {
	value = bytes.TrimSpace(value)
	if s == nil || len(value) == 0 || string(value) == "null" {
		return value
	}

	if fields, ok := objectIn(value); ok && !s.all && (len(s.fields) > 0 || s.rest != nil) {
		for name, v := range fields {
			fields[name] = s.field(name).Mask(v)
		}

		return ToJSON(fields)
	}

	if list, ok := listIn(value); ok && !s.all && s.items != nil {
		for i, v := range list {
			list[i] = s.items.Mask(v)
		}

		return ToJSON(list)
	}

	return json.RawMessage(mask)
}

// Unmask puts back the secrets of old where value has a mask, and reports whether there was one. An element of a list
// gets those of the old element that is otherwise equal, or else of the one at its place. Error: Invalid, if there is
// no old value for a mask.
func (s *Secrecy) Unmask(value, old json.RawMessage) (json.RawMessage, bool, error) {
	value = bytes.TrimSpace(value)
	if s == nil || !bytes.Contains(value, []byte(mask)) {
		return value, false, nil
	}

	if string(value) == mask {
		if len(old) == 0 {
			return nil, false, Errorf(Invalid, "a mask stands for a secret that was not there before: give its value")
		}

		return old, true, nil
	}

	if fields, ok := objectIn(value); ok {
		had, _ := objectIn(old)
		any := false
		for name, v := range fields {
			previous, one, err := s.field(name).Unmask(v, had[name])
			if err != nil {
				return nil, false, err
			}

			fields[name] = previous
			any = any || one
		}

		if !any {
			return value, false, nil
		}

		return ToJSON(fields), true, nil
	}

	list, ok := listIn(value)
	if !ok {
		return value, false, nil
	}

	return s.unmaskList(value, list, old)
}

func (s *Secrecy) unmaskList(
	value json.RawMessage, list []json.RawMessage, old json.RawMessage,
) (json.RawMessage, bool, error) {
	had, _ := listIn(old)
	used := make([]bool, len(had))
	from := make([]int, len(list))
	for i, v := range list { // elements that were not edited
		from[i] = slices.IndexFunc(had, func(o json.RawMessage) bool {
			return bytes.Equal(s.item().Mask(o), s.item().Mask(v))
		})
		if from[i] >= 0 {
			if i < len(had) && bytes.Equal(s.item().Mask(had[i]), s.item().Mask(v)) {
				from[i] = i // several may be equal but for their secrets
			}

			used[from[i]] = true
		}
	}

	any := false
	for i, v := range list {
		var previous json.RawMessage
		if from[i] >= 0 {
			previous = had[from[i]]
		} else if i < len(had) && !used[i] {
			previous = had[i]
		}

		is, one, err := s.item().Unmask(v, previous)
		if err != nil {
			return nil, false, err
		}

		list[i] = is
		any = any || one
	}

	if !any {
		return value, false, nil
	}

	return ToJSON(list), true, nil
}

// Texts returns the secret strings and numbers in a value.
func (s *Secrecy) Texts(value json.RawMessage) []string {
	var out []string
	if fields, ok := objectIn(value); ok && s != nil {
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			out = append(out, s.field(name).Texts(fields[name])...)
		}

		return out
	}

	if list, ok := listIn(value); ok && s != nil {
		for _, v := range list {
			out = append(out, s.item().Texts(v)...)
		}

		return out
	}

	var text string
	switch {
	case s == nil, len(value) == 0, string(value) == "null", string(value) == "true", string(value) == "false":
		return nil
	case json.Unmarshal(value, &text) != nil:
		text = string(value)
	}

	if text == "" {
		return nil
	}

	return []string{text}
}

func objectIn(raw json.RawMessage) (fields map[string]json.RawMessage, ok bool) {
	if len(raw) == 0 || raw[0] != '{' {
		return nil, false
	}

	return fields, json.Unmarshal(raw, &fields) == nil
}

func listIn(raw json.RawMessage) (list []json.RawMessage, ok bool) {
	if len(raw) == 0 || raw[0] != '[' {
		return nil, false
	}

	return list, json.Unmarshal(raw, &list) == nil
}
