package model

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/internal/redact"
)

// MaskText stands for a secret text.
const MaskText = redact.Mask

// mask is MaskText as JSON.
const mask = `"` + MaskText + `"`

// Secrecy describes which parts of a JSON value are secret. A nil *Secrecy is valid and means that nothing is secret.
type Secrecy struct {
	all    bool
	fields map[string]*Secrecy // an object's declared fields; nil for a field without secrets
	rest   *Secrecy            // fields of objects that are not declared
	items  *Secrecy            // elements of lists
}

// Limits of a Secrecy. Uniting schemas can multiply their parts, and masking decodes a value again at each level.
// Beyond these limits the whole value is secret, which reveals nothing and costs nothing.
const (
	maxSecrecyParts = 2000
	maxSecrecyDepth = 12
)

// ParseSecrecy returns the parts of a value that a JSON schema marks with "secret" or "password". If the marks are too
// intricate, the whole value is secret.
func ParseSecrecy(schema json.RawMessage) *Secrecy {
	// Most schemas mark nothing, so avoid parsing them. A \u escape could hide one of the keywords.
	if !bytes.Contains(schema, []byte(`secret`)) && !bytes.Contains(schema, []byte(`password`)) &&
		!bytes.Contains(schema, []byte(`\u`)) {
		return nil
	}

	// Planning asks about each secret many times, and nearly all secrets have one of these schemas.
	switch string(schema) {
	case `{"secret":true}`, `{"secret":true,"type":"string"}`, `{"type":"string","secret":true}`:
		return &Secrecy{all: true}
	}

	// The schema may not have been validated yet.
	if bytes.Count(schema, []byte("{")) > maxSecrecyParts {
		return &Secrecy{all: true}
	}

	var doc any
	if json.Unmarshal(schema, &doc) != nil {
		return nil
	}

	// Comparing with the schema's length keeps the memory for many small schemas proportional to their size.
	secrecy := secrecyOf(doc)
	if parts, depth := secrecy.size(); parts > len(schema)/2 || depth > maxSecrecyDepth {
		return &Secrecy{all: true}
	}

	return secrecy
}

// size returns the number of parts that s describes, and how deep the deepest secret is nested.
func (s *Secrecy) size() (parts, depth int) {
	if s == nil || s.all {
		return 0, 0
	}

	add := func(child *Secrecy) {
		childParts, childDepth := child.size()
		parts += 1 + childParts
		depth = max(depth, 1+childDepth)
	}

	add(s.rest)
	add(s.items)
	for _, field := range s.fields {
		add(field)
	}

	return parts, depth
}

// secrecyOf returns the parts of a value that a decoded JSON schema marks as secret, or nil if there are none.
//
// It doesn't know the value, so it errs on the side of secrecy: a part is secret if any subschema marks it, whether or
// not that subschema would apply.
func secrecyOf(schema any) *Secrecy {
	keywords, ok := schema.(map[string]any)
	if !ok {
		return nil
	}

	if keywords["secret"] == true || keywords["password"] == true {
		return &Secrecy{all: true}
	}

	secrecy := secrecyOfChildren(keywords)

	// These keywords hold subschemas for the value itself.
	for _, keyword := range []string{"allOf", "anyOf", "oneOf", "if", "then", "else", "not", "contentSchema"} {
		for _, subschema := range oneOrMore(keywords[keyword]) {
			secrecy = secrecy.Or(secrecyOf(subschema))
		}
	}

	dependent, _ := keywords["dependentSchemas"].(map[string]any)
	for _, subschema := range dependent {
		secrecy = secrecy.Or(secrecyOf(subschema))
	}

	return secrecy
}

// secrecyOfChildren handles the schema keywords that describe the fields of an object or the elements of a list. It
// returns nil if they mark nothing as secret.
func secrecyOfChildren(keywords map[string]any) *Secrecy {
	secrecy := &Secrecy{fields: map[string]*Secrecy{}}
	properties, _ := keywords["properties"].(map[string]any)
	for name, subschema := range properties {
		secrecy.fields[name] = secrecyOf(subschema)
	}

	for _, keyword := range []string{"items", "prefixItems", "additionalItems", "unevaluatedItems", "contains"} {
		for _, subschema := range oneOrMore(keywords[keyword]) {
			secrecy.items = secrecy.items.Or(secrecyOf(subschema))
		}
	}

	for _, keyword := range []string{"additionalProperties", "unevaluatedProperties"} {
		secrecy.rest = secrecy.rest.Or(secrecyOf(keywords[keyword]))
	}

	// Patterns are not evaluated. Each one is assumed to match every field.
	patterns, _ := keywords["patternProperties"].(map[string]any)
	for _, subschema := range patterns {
		if matched := secrecyOf(subschema); matched != nil {
			secrecy = secrecy.Or(&Secrecy{rest: matched})
		}
	}

	if !secrecy.hasSecrets() {
		return nil
	}

	return secrecy
}

func oneOrMore(v any) []any {
	if list, ok := v.([]any); ok {
		return list
	}

	return []any{v}
}

// hasSecrets reports whether any part is secret.
func (s *Secrecy) hasSecrets() bool {
	if s == nil {
		return false
	}

	return s.all || s.rest != nil || s.items != nil ||
		slices.ContainsFunc(slices.Collect(maps.Values(s.fields)), func(f *Secrecy) bool { return f != nil })
}

// Schema returns a JSON schema for which ParseSecrecy returns the same parts.
func (s *Secrecy) Schema() json.RawMessage {
	switch {
	case s == nil:
		return json.RawMessage(`{}`)
	case s.all:
		return json.RawMessage(`{"secret":true}`)
	}

	properties := map[string]json.RawMessage{}
	for name, field := range s.fields {
		properties[name] = field.Schema()
	}

	return ToJSON(map[string]any{
		"properties":           properties,
		"additionalProperties": s.rest.Schema(),
		"items":                s.items.Schema(),
	})
}

// Whole reports whether the whole value is secret.
func (s *Secrecy) Whole() bool { return s != nil && s.all }

// Or returns the union of s and o: a part is secret if either marks it. If the union has too many parts, the whole
// value is secret.
func (s *Secrecy) Or(o *Secrecy) *Secrecy {
	if s == nil || o == nil {
		return cmp.Or(s, o)
	}

	budget := maxSecrecyParts
	union := s.unite(o, &budget)
	if budget < 0 {
		return &Secrecy{all: true}
	}

	return union
}

// unite implements Or, and subtracts the parts of the result from budget. If that becomes negative, the result is
// incomplete.
func (s *Secrecy) unite(o *Secrecy, budget *int) *Secrecy {
	*budget--
	switch {
	case *budget < 0 || s.Whole():
		return s
	case o.Whole():
		return o
	case s == nil || o == nil:
		parts, _ := cmp.Or(s, o).size()
		*budget -= parts
		return cmp.Or(s, o)
	}

	out := &Secrecy{
		fields: map[string]*Secrecy{},
		rest:   s.rest.unite(o.rest, budget),
		items:  s.items.unite(o.items, budget),
	}
	for _, name := range s.namesWith(o) {
		out.fields[name] = s.field(name).unite(o.field(name), budget)
	}

	return out
}

// namesWith returns the fields that s or o declares. Each appears once, or a recursion would double at every level.
func (s *Secrecy) namesWith(o *Secrecy) []string {
	names := slices.Collect(maps.Keys(s.fields))
	for name := range o.fields {
		if _, ok := s.fields[name]; !ok {
			names = append(names, name)
		}
	}

	return names
}

// field returns the secrecy of one field of an object.
func (s *Secrecy) field(name string) *Secrecy {
	if s == nil || s.all {
		return s
	}

	if f, ok := s.fields[name]; ok {
		return f
	}

	return s.rest
}

// item returns the secrecy of the elements of a list.
func (s *Secrecy) item() *Secrecy {
	if s == nil || s.all {
		return s
	}

	return s.items
}

// Covers reports whether s marks at least everything that o marks as secret.
func (s *Secrecy) Covers(o *Secrecy) bool {
	switch {
	case o == nil || s.Whole():
		return true
	case s == nil || o.all:
		return false
	}

	for _, name := range s.namesWith(o) {
		if !s.field(name).Covers(o.field(name)) {
			return false
		}
	}

	return s.rest.Covers(o.rest) && s.items.Covers(o.items)
}

// Mask returns value with each secret part replaced by MaskText. If the value has a different type than the schema
// describes, it is masked entirely.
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

// IsUnmasked reports whether a value has a secret part that is not masked. An empty value has none.
func (s *Secrecy) IsUnmasked(value json.RawMessage) bool {
	if s == nil || slices.Contains([]string{"", `""`, "{}", "[]"}, string(bytes.TrimSpace(value))) {
		return false
	}

	var plain, masked any
	if json.Unmarshal(value, &plain) != nil || json.Unmarshal(s.Mask(value), &masked) != nil {
		return true
	}

	return !reflect.DeepEqual(plain, masked)
}

// Unmask reverses Mask, so that a client can send back a value that it read without seeing the secrets. It replaces
// each mask in a secret part of value with the corresponding part of old, the stored value, and reports whether it
// replaced any. It returns an Invalid error if old has nothing in the place of a mask.
func (s *Secrecy) Unmask(value, old json.RawMessage) (json.RawMessage, bool, error) {
	value = bytes.TrimSpace(value)
	if s == nil || !bytes.Contains(value, []byte(mask)) {
		return value, false, nil
	}

	if string(value) == mask {
		if len(old) == 0 {
			return nil, false, Errorf(Invalid, "a mask stands for a secret that was not there before: specify its value")
		}

		return old, true, nil
	}

	if fields, ok := objectIn(value); ok {
		return s.unmaskObject(value, fields, old)
	}

	if list, ok := listIn(value); ok {
		return s.unmaskList(value, list, old)
	}

	return value, false, nil
}

// unmaskObject implements Unmask for an object. fields is value in decoded form, and is modified.
func (s *Secrecy) unmaskObject(
	value json.RawMessage, fields map[string]json.RawMessage, old json.RawMessage,
) (json.RawMessage, bool, error) {
	oldFields, _ := objectIn(old)
	changed := false
	for name, field := range fields {
		unmasked, replaced, err := s.field(name).Unmask(field, oldFields[name])
		if err != nil {
			return nil, false, err
		}

		fields[name] = unmasked
		changed = changed || replaced
	}

	if !changed {
		return value, false, nil
	}

	return ToJSON(fields), true, nil
}

// maxCopyFactor limits how much a list may grow because several of its elements get the same stored secrets.
const maxCopyFactor = 16

// unmaskList implements Unmask for a list. list is value in decoded form, and is modified.
func (s *Secrecy) unmaskList(
	value json.RawMessage, list []json.RawMessage, old json.RawMessage,
) (json.RawMessage, bool, error) {
	oldList, _ := listIn(old)
	previous := s.matchElements(list, oldList)

	// Many masks can stand for the same large secret.
	copied := 0
	for _, element := range previous {
		copied += len(element)
	}

	if copied > len(old)+maxCopyFactor*len(value) {
		return nil, false, Errorf(Invalid, "the masks in a list repeat secrets of more than %d times the list's size: "+
			"specify their values", maxCopyFactor)
	}

	changed := false
	for i, element := range list {
		unmasked, replaced, err := s.item().Unmask(element, previous[i])
		if err != nil {
			return nil, false, err
		}

		list[i] = unmasked
		changed = changed || replaced
	}

	if !changed {
		return value, false, nil
	}

	return ToJSON(list), true, nil
}

// matchElements helps to restore the secrets in a list that a client read with masked secrets and sent back. It
// returns, for each element of list, the element of the stored oldList that supplies its secrets, or nil if there is
// none. The client may have reordered, inserted or edited elements, so positions alone are not enough.
func (s *Secrecy) matchElements(list, oldList []json.RawMessage) []json.RawMessage {
	previous := make([]json.RawMessage, len(list))
	used := make([]bool, len(oldList))

	oldMasked := make([]string, len(oldList))
	firstIndex := map[string]int{}
	for i, old := range slices.Backward(oldList) {
		oldMasked[i] = string(s.item().Mask(old))
		firstIndex[oldMasked[i]] = i
	}

	// An element that wasn't edited equals an old element once both are masked.
	for i, element := range list {
		masked := string(s.item().Mask(element))
		match, ok := firstIndex[masked]

		// Several elements may differ only in their secrets, so prefer the one at the same position.
		if i < len(oldList) && oldMasked[i] == masked {
			match = i
		}

		if ok {
			previous[i] = oldList[match]
			used[match] = true
		}
	}

	// Assume that any other element was edited in place, unless the old element at its position has moved.
	for i := range min(len(list), len(oldList)) {
		if previous[i] == nil && !used[i] {
			previous[i] = oldList[i]
		}
	}

	return previous
}

// Texts returns the plain text of every secret string and number in value, so that callers can mask them in other
// output. s describes which parts of value are secret, and a nil s means none. Texts skips booleans, null and empty
// strings.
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
	// The value is not a string, so use the number as it is written.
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
