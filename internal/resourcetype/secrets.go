package resourcetype

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/internal/exactjson"
	"github.com/muster-hq/muster/internal/redact"
)

// SecretsMember is the key under which a step's desired attributes carry their Secrets. Keeping both in one object
// means that no copy of the attributes can lose track of its secrets. Resource types reject the key as unknown, so
// callers must remove it with CutSecrets.
const SecretsMember = "_secret"

// Mask stands for a secret in what an agent reports.
const Mask = redact.ShortMask

// Secrets describes which parts of a resource must not be shown. The zero value masks nothing.
type Secrets struct {
	Attributes []string `json:"attributes"`      // names of attributes rendered from secrets
	Texts      []string `json:"texts,omitempty"` // secret strings within those attributes
	// Listed names the Attributes whose secrets are all in Texts, so that their other strings may be shown.
	Listed []string `json:"listed,omitempty"`

	public []string // names of the other attributes that are set
}

// CutSecrets removes SecretsMember from the desired attributes want. It returns the remaining attributes and the
// Secrets, to which it adds every string found in a secret attribute that is not Listed. If the member is missing or
// malformed, it returns want unchanged and the zero Secrets.
func CutSecrets(want json.RawMessage) (json.RawMessage, Secrets) {
	var secrets Secrets

	// Most resources have no secrets, so avoid decoding them.
	if !bytes.Contains(want, []byte(`"`+SecretsMember+`"`)) {
		return want, secrets
	}

	attributes, _ := ParseObject(want)
	if attributes[SecretsMember] == nil || json.Unmarshal(encode(attributes[SecretsMember]), &secrets) != nil {
		return want, Secrets{}
	}

	delete(attributes, SecretsMember)
	for name, value := range attributes {
		if !slices.Contains(secrets.Attributes, name) {
			secrets.public = append(secrets.public, name)
			continue
		}

		if !slices.Contains(secrets.Listed, name) {
			secrets.Texts = append(secrets.Texts, TextsOf(value)...)
		}
	}

	return encode(attributes), secrets
}

// TextsOf returns the strings in a decoded JSON value.
func TextsOf(value any) (texts []string) {
	MapTexts(value, func(text string) any {
		texts = append(texts, text)
		return nil
	})

	return texts
}

// MaskState returns an expected or observed state with its secrets masked. Attributes that the resource does not set
// are masked too, because they may be derived from a secret, as a digest is. The exceptions are booleans, Differs, and
// "edits", which holds file names.
func (s Secrets) MaskState(state map[string]any) map[string]any {
	if len(s.Attributes) == 0 || state == nil {
		return state
	}

	secrets := s.values()
	out := make(map[string]any, len(state))
	for name, value := range state {
		_, isBool := value.(bool)
		var plain any
		switch {
		case slices.Contains(s.Attributes, name):
			out[name] = Mask
		case isBool:
			out[name] = value
		case (name == "edits" || name == Differs || slices.Contains(s.public, name)) &&
			exactjson.Decode(encode(value), &plain) == nil:
			out[name] = MapTexts(plain, func(text string) any { return secrets.Mask(text) })
		default:
			out[name] = Mask
		}
	}

	return out
}

// MaskText replaces the secrets in text with Mask, as well as their fragments and encoded forms.
func (s Secrets) MaskText(text string) string {
	if len(s.Texts) == 0 || text == "" {
		return text
	}

	return s.values().Mask(text)
}

func (s Secrets) values() *redact.Values { return redact.New(s.Texts, redact.Options{Fragments: true}) }

// MaskError returns an error that wraps err, and whose text has no secrets. It returns nil for nil.
func (s Secrets) MaskError(err error) error {
	if err == nil || len(s.Texts) == 0 {
		return err
	}

	return &maskedError{s.MaskText(err.Error()), err}
}

type maskedError struct {
	text string
	err  error
}

func (e *maskedError) Error() string { return e.text }
func (e *maskedError) Unwrap() error { return e.err }
