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

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/redact"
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

// diff records the differences between two JSON values at path, for an audit record. A nil value is absent. It descends
// into objects and into lists of named objects, up to maxAuditDepth, and records any other difference as one field. A
// secret value is recorded as a whole and masked, so that its structure is not revealed either.
func (d *differ) diff(path string, before, after json.RawMessage, secret bool) {
	if bytes.Equal(before, after) {
		return
	}

	depth := strings.Count(path, ".") + strings.Count(path, "[")

	// objects and lists return false if the values are not of their kind.
	if !secret && depth < maxAuditDepth {
		if d.objects(path, before, after) {
			return
		}

		if before != nil && after != nil && d.lists(path, before, after) {
			return
		}
	}

	if len(d.fields) == maxAuditFields {
		d.cut = true
		return
	}

	d.fields = append(d.fields, model.AuditField{
		Field:  path,
		Before: ShownValue(before, secret),
		After:  ShownValue(after, secret),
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

		// A mask in place of an empty list of arguments would claim that a secret was set.
		hasNoArguments := name == "schedule.comodit.operation.arguments" && isEmptyList(before) && isEmptyList(after)
		isMasked := slices.Contains(d.masked, name) && !hasNoArguments
		isMarked := model.IsMarkedSecret(b, key) || model.IsMarkedSecret(a, key)
		secret := isMasked || isMarked || isSecretName(key, before, after)
		d.diff(name, before, after, secret)
	}
}

func isEmptyList(raw json.RawMessage) bool { return raw == nil || string(raw) == "[]" }

// isServerField reports whether a field is set by the server.
func isServerField(key string) bool {
	switch key {
	case "id", "orgId", "version", "created", "owner", "ownerId", "envId", "hostId",
		"appId", "ofId", "lastFile", "fileIndexes", stampField:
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

// fieldsOf decodes the fields of a JSON object. It treats nil as an empty object, and returns false for other values.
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

// elementsOf returns the elements of a JSON list by their "key" or "name" field, so that two lists can be compared
// regardless of order. It returns false unless every element is an object with a unique, non-empty name.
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

// isSecretName reports whether a field is secret because of its name. A boolean is a mark, not a secret.
func isSecretName(key string, values ...json.RawMessage) bool {
	// A digest would allow guessing a secret in the file.
	if strings.EqualFold(key, "content") || strings.EqualFold(key, "thumb") {
		return slices.ContainsFunc(values, isDigest)
	}

	return redact.IsSecretField(key) && !slices.ContainsFunc(values, func(v json.RawMessage) bool {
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

// isDigest reports whether v is a JSON string of 64 hex digits, like the digest of a file's content.
func isDigest(v json.RawMessage) bool {
	return len(v) == 66 && v[0] == '"' && len(bytes.Trim(v[1:65], "0123456789abcdef")) == 0
}

// ShownValue returns a value as an audit record shows it, with secrets masked and long values truncated. Absent and
// empty values are shown as they are, even if they are secret.
func ShownValue(raw json.RawMessage, secret bool) json.RawMessage {
	if raw == nil || string(raw) == "null" || string(raw) == `""` {
		return raw
	}

	if secret {
		return json.RawMessage(lookup.Mask)
	}

	raw = maskedValue(raw)
	if bytes.Contains(raw, []byte("://")) { // mask passwords in URLs before cutting
		raw = json.RawMessage(redact.URLPasswords(string(raw), lookup.MaskText))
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

	return model.ToJSON(redact.JSON(raw, redact.Mask, isMaskedField))
}

// isMaskedField reports whether a field of a decoded JSON object must be masked.
func isMaskedField(object map[string]any, key string) bool {
	value := object[key]
	if value == nil || value == "" {
		return false
	}

	_, isBool := value.(bool)
	return model.IsMarkedSecret(object, key) || (!isBool && isSecretName(key, quoted(value)))
}
