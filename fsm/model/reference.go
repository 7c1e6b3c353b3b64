package model

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/exactjson"
)

// ReferenceField is the only field of a reference, which is the object {"$setting": "KEY"} within a setting's value. It
// stands for the value that KEY has on the host that reads the setting.
const ReferenceField = "$setting"

// MaxReferences is how many references one value may contain, including the ones in the values that it refers to.
const MaxReferences = 256

// Reference returns the JSON value that refers to a key.
func Reference(key string) json.RawMessage { return ToJSON(map[string]string{ReferenceField: key}) }

// ReferencedKeys returns the sorted keys that a JSON value refers to. It returns an Invalid error if a reference is
// malformed, or if there are too many.
func ReferencedKeys(value json.RawMessage) ([]string, error) {
	var keys []string
	for {
		_, key, after, found := cutReference(value)
		switch {
		case !found:
			return Union(keys), nil
		case checkKey("reference", key) != nil:
			return nil, Errorf(Invalid, `a reference is malformed: write {"%s": "KEY"} with the key of another setting`,
				ReferenceField)
		case len(keys) == MaxReferences:
			return nil, Errorf(Invalid, "the value has more than %d references: split it into several settings", MaxReferences)
		}

		keys = append(keys, key)
		value = after
	}
}

// ReplaceReferences returns a JSON value with the result of replacement in place of each reference. The rest of the
// value keeps its spelling and order.
func ReplaceReferences(value json.RawMessage, replacement func(key string) json.RawMessage) json.RawMessage {
	var out json.RawMessage
	for {
		before, key, after, found := cutReference(value)
		if !found || key == "" {
			return append(out, value...)
		}

		out = append(append(out, before...), replacement(key)...)
		value = after
	}
}

// WithoutReferences returns a JSON value with null in place of each reference.
func WithoutReferences(value json.RawMessage) json.RawMessage {
	return ReplaceReferences(value, func(string) json.RawMessage { return json.RawMessage("null") })
}

// cutReference slices valid JSON around the first object that starts with ReferenceField. key is "" if that object is
// malformed.
func cutReference(value []byte) (before []byte, key string, after []byte, found bool) {
	const space = " \t\r\n"
	field := []byte(`"` + ReferenceField + `"`)

	// Quotes within a string are escaped, so a brace before this quoted name can only start an object.
	for offset := 0; ; {
		i := bytes.Index(value[offset:], field)
		if i < 0 {
			return nil, "", nil, false
		}

		before, found = bytes.CutSuffix(bytes.TrimRight(value[:offset+i], space), []byte("{"))
		offset += i + len(field)
		if !found {
			continue
		}

		rest := bytes.TrimLeft(value[offset:], space+":")
		decoder := json.NewDecoder(bytes.NewReader(rest))
		if decoder.Decode(&key) != nil {
			return nil, "", nil, true
		}

		after, isClosed := bytes.CutPrefix(bytes.TrimLeft(rest[decoder.InputOffset():], space), []byte("}"))
		if !isClosed {
			return nil, "", nil, true
		}

		return before, key, after, true
	}
}

// SecrecyOfReferences returns the parts of a value that are secret because they refer to a secret. of returns the
// secrecy of a key. The elements of a list share one description, so what is secret in one of them is secret in all.
func SecrecyOfReferences(value json.RawMessage, of func(key string) *Secrecy) *Secrecy {
	var decoded any
	if exactjson.Decode(value, &decoded) != nil {
		return &Secrecy{all: true}
	}

	return secrecyOfReferences(decoded, of)
}

func secrecyOfReferences(value any, of func(key string) *Secrecy) *Secrecy {
	secrecy := &Secrecy{}
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			secrecy.items = secrecy.items.Or(secrecyOfReferences(item, of))
		}
	case map[string]any:
		if key, ok := value[ReferenceField].(string); ok && len(value) == 1 {
			return of(key)
		}

		secrecy.fields = map[string]*Secrecy{}
		for name, field := range value {
			secrecy.fields[name] = secrecyOfReferences(field, of)
		}
	}

	if !secrecy.hasSecrets() {
		return nil
	}

	return secrecy
}

// HasLiteralSecret reports whether a secret part of a value has anything but references and nulls.
func (s *Secrecy) HasLiteralSecret(value json.RawMessage) bool {
	var decoded any
	return s != nil && (json.Unmarshal(WithoutReferences(value), &decoded) != nil || s.hasScalar(decoded))
}

func (s *Secrecy) hasScalar(value any) bool {
	switch value := value.(type) {
	case []any:
		return slices.ContainsFunc(value, s.orWhole(s.item()).hasScalar)
	case map[string]any:
		for name, field := range value {
			inner := s.field(name)
			if s != nil && len(s.fields) == 0 {
				inner = s.orWhole(inner)
			}

			if inner.hasScalar(field) {
				return true
			}
		}

		return false
	}

	return s != nil && value != nil
}

// orWhole returns inner, the secrecy of the children of a value. If s expects another type of value, and therefore says
// nothing about those children, they are all secret, as they are for Mask.
func (s *Secrecy) orWhole(inner *Secrecy) *Secrecy {
	if s != nil && inner == nil {
		return &Secrecy{all: true}
	}

	return inner
}

// keySeparator separates the application from the key in a qualified key.
const keySeparator = ":"

// QualifiedKey returns APPLICATION:KEY. Under such a key, a role stores a setting for one application, and a host
// stores the secret that was generated for one.
func QualifiedKey(application, key string) string { return application + keySeparator + key }

// SplitKey is the inverse of QualifiedKey. For any other key, application is "".
func SplitKey(qualified string) (application, key string) {
	if i := strings.LastIndex(qualified, keySeparator); i > 0 {
		return qualified[:i], qualified[i+1:]
	}

	return "", qualified
}

// BaseKey returns the key under which templates and parameters know a setting of the owner.
func (o Owner) BaseKey(key string) string {
	if o.Level == LevelRole {
		_, key = SplitKey(key)
	}

	return key
}

// BaseKey returns the key under which templates and parameters know the setting.
func (s *SettingRow) BaseKey() string { return s.Owner.BaseKey(s.Name) }

// IsForOneApplication reports whether a role's setting applies to a single application.
func (s *SettingRow) IsForOneApplication() bool { return len(s.BaseKey()) != len(s.Name) }

// ReferencesOf returns the range of an organization's additions and settings with references, at all levels.
func ReferencesOf(orgID string) string { return "references/" + orgID }

// ApplicationSettingsOf returns the range of the settings that an organization's roles have for single applications.
func ApplicationSettingsOf(orgID string) string { return "applicationsettings/" + orgID }
