package notify

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
)

// Limits for one object in a record.
const (
	maxAuditFields = 40
	maxAuditValue  = 512 // bytes of a value's JSON
	maxAuditDepth  = 6
)

// differ compares two documents field by field.
type differ struct {
	masked []string // paths of fields whose values are masked
	fields []model.AuditField
	cut    bool
}

// diff compares two values; nil is an absent one. With secret, values are masked.
func (d *differ) diff(path string, before, after json.RawMessage, secret bool) {
	if bytes.Equal(before, after) {
		return
	}

	depth := strings.Count(path, ".") + strings.Count(path, "[")
	if !secret && depth < maxAuditDepth && d.objects(path, before, after) {
		return
	}

	if !secret && before != nil && after != nil && depth < maxAuditDepth && d.lists(path, before, after) {
		return
	}

	if len(d.fields) == maxAuditFields {
		d.cut = true
		return
	}

	d.fields = append(d.fields, model.AuditField{
		Field:  path,
		Before: shownValue(before, secret),
		After:  shownValue(after, secret),
	})
}

// objects compares two objects key by key. It returns false for other values.
func (d *differ) objects(path string, before, after json.RawMessage) bool {
	b, okB := fieldsOf(before)
	a, okA := fieldsOf(after)
	if !okB || !okA {
		return false
	}

	d.fieldsOf(path, b, a)
	return true
}

// fieldsOf compares the fields of two objects.
func (d *differ) fieldsOf(path string, b, a map[string]json.RawMessage) {
	hidden := isSecretObject(b) || isSecretObject(a)
	for _, key := range keysOf(b, a) {
		before := b[key]
		after := a[key]
		if (path == "" && isServerField(key)) || bytes.Equal(before, after) {
			continue
		}

		name := key
		if path != "" {
			name = path + "." + key
		}

		d.diff(name, before, after, slices.Contains(d.masked, name) ||
			(hidden && isSecretPart(key)) || isSecretName(key, before, after))
	}
}

// isServerField reports whether a field is set by the server.
func isServerField(key string) bool {
	switch key {
	case "id", "orgId", "version", "created", "owner", "ownerId", "envId", "hostId",
		"appId", "ofId", "lastFile", "fileIndexes":
		return true
	}

	return false
}

// lists compares two lists of named objects. It returns false for other values.
func (d *differ) lists(path string, before, after json.RawMessage) bool {
	b, okB := elementsOf(before)
	a, okA := elementsOf(after)
	if !okB || !okA {
		return false
	}

	for _, key := range keysOf(b, a) {
		d.diff(path+"["+key+"]", b[key], a[key], false)
	}

	return true
}

func keysOf(b, a map[string]json.RawMessage) []string {
	all := slices.Concat(slices.Collect(maps.Keys(b)), slices.Collect(maps.Keys(a)))
	slices.Sort(all)
	return slices.Compact(all)
}

// fieldsOf reads an object; what is absent counts as an empty one.
func fieldsOf(raw json.RawMessage) (fields map[string]json.RawMessage, ok bool) {
	if raw == nil {
		return nil, true
	}

	if jsontext.Value(raw).Kind() != '{' {
		return nil, false
	}

	err := jsonv2.Unmarshal(raw, &fields)
	return fields, err == nil
}

// elementsOf returns the elements of a list of objects by their names; false for other lists.
func elementsOf(raw json.RawMessage) (map[string]json.RawMessage, bool) {
	if len(raw) == 0 || raw[0] != '[' {
		return nil, false
	}

	var list []json.RawMessage
	if json.Unmarshal(raw, &list) != nil {
		return nil, false
	}

	m := map[string]json.RawMessage{}
	for _, e := range list {
		var h struct{ Name, Key string }
		if len(e) == 0 || e[0] != '{' || json.Unmarshal(e, &h) != nil {
			return nil, false
		}

		name := cmp.Or(h.Key, h.Name)
		if _, twice := m[name]; twice || name == "" {
			return nil, false
		}

		m[name] = e
	}

	return m, true
}

// isSecretObject reports whether an object marks its value as secret.
func isSecretObject(fields map[string]json.RawMessage) bool {
	marked := fields["secret"]
	if string(marked) == "false" { // a header or parameter may be secret because of its name
		var name string
		if json.Unmarshal(fields["name"], &name) == nil && model.CredentialName(name) {
			return true
		}
	}

	return string(marked) == "true" || string(fields["password"]) == "true" || model.ParseSecrecy(fields["schema"]) != nil
}

// isSecretPart reports whether a field of a secret object is masked: the value, and fields of a schema that contain
// values.
func isSecretPart(key string) bool {
	switch key {
	case "value", "default", "const", "enum", "examples":
		return true
	}

	return false
}

// isSecretName reports whether a field is secret because of its name. A boolean is a mark, not a secret.
func isSecretName(key string, values ...json.RawMessage) bool {
	switch strings.ToLower(key) {
	case "content", "thumb": // a digest would allow guessing a secret in the file
		return slices.ContainsFunc(values, isDigest)
	case "password", "passwordhash", "token", "tokenhash", "secret", "secrethash", "secretkey", "seed",
		"privatekey", "signingsecret", "sealed", "cipher":
	default:
		return false
	}

	return !slices.ContainsFunc(values, func(v json.RawMessage) bool {
		return string(v) == "true" || string(v) == "false"
	})
}

// quoted returns a string without escapes as JSON, and nil for other values.
func quoted(e any) json.RawMessage {
	s, ok := e.(string)
	if !ok {
		return nil
	}

	return json.RawMessage(`"` + s + `"`)
}

// isDigest reports whether a value is the digest of a content.
func isDigest(v json.RawMessage) bool {
	return len(v) == 66 && v[0] == '"' && len(bytes.Trim(v[1:65], "0123456789abcdef")) == 0
}

// shownValue returns a value as shown in a record: masked and cut.
func shownValue(raw json.RawMessage, secret bool) json.RawMessage {
	if raw == nil || string(raw) == "null" || string(raw) == `""` {
		return raw
	}

	if secret {
		return json.RawMessage(lookup.Mask)
	}

	raw = maskedValue(raw)
	if bytes.Contains(raw, []byte("://")) { // mask passwords in URLs before cutting
		raw = json.RawMessage(model.MaskedAddresses(string(raw), lookup.MaskText))
	}

	if len(raw) <= maxAuditValue {
		return raw
	}

	head := bytes.ToValidUTF8(raw[:maxAuditValue/2], nil) // remove a partial character
	return model.ToJSON(fmt.Sprintf("%s... (%d bytes)", head, len(raw)))
}

// maskedValue masks secrets within a value.
func maskedValue(raw json.RawMessage) json.RawMessage {
	if raw[0] != '{' && raw[0] != '[' {
		return raw
	}

	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	var v any
	if d.Decode(&v) != nil {
		return json.RawMessage(lookup.Mask)
	}

	return model.ToJSON(maskedDeep(v))
}

func maskedDeep(v any) any {
	switch v := v.(type) {
	case map[string]any:
		name, _ := v["name"].(string)
		hidden := v["secret"] == true || (v["secret"] == false && model.CredentialName(name)) || v["password"] == true ||
			(v["schema"] != nil && model.ParseSecrecy(model.ToJSON(v["schema"])) != nil)
		for key, e := range v {
			_, flag := e.(bool)
			if e != nil && e != "" && ((hidden && isSecretPart(key)) || (!flag && isSecretName(key, quoted(e)))) {
				v[key] = lookup.MaskText
				continue
			}

			v[key] = maskedDeep(e)
		}
	case []any:
		for i := range v {
			v[i] = maskedDeep(v[i])
		}
	}

	return v
}
