package collection

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
)

// SecretsMember is the key under which a step's desired attributes carry their Secrets. Keeping both in one object
// means that no copy of the attributes can lose track of its secrets. Collections reject the key as unknown, so callers
// must remove it with CutSecrets.
const SecretsMember = "_secret"

// Mask stands for a secret in what an agent reports.
const Mask = "***"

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
			decodeExact(encode(value), &plain) == nil:
			out[name] = MapTexts(plain, func(text string) any { return s.MaskText(text) })
		default:
			out[name] = Mask
		}
	}

	return out
}

// maskedPart is the minimum length in bytes at which a fragment of a secret is masked. Fragments matter because tools
// quote, split and truncate what they print.
const maskedPart = 6

// MaskText replaces each secret in text with Mask, as well as each fragment of a secret that is at least maskedPart
// bytes long. Overlapping and adjacent matches become a single Mask.
func (s Secrets) MaskText(text string) string {
	if len(s.Texts) == 0 {
		return text
	}

	// Any longer fragment is covered by overlapping windows of maskedPart bytes, so it is enough to look for those
	// windows. A shorter secret is a window by itself.
	parts := map[string]bool{}
	for _, secret := range s.Texts {
		size := min(len(secret), maskedPart)
		for i := 0; i+size <= len(secret); i++ {
			parts[secret[i:i+size]] = true
		}
	}

	var out strings.Builder
	end := -1 // where the current masked range ends
	for i := range len(text) {
		for size := 1; size <= maskedPart && i+size <= len(text); size++ {
			if !parts[text[i:i+size]] {
				continue
			}

			if i > end {
				out.WriteString(Mask)
			}

			end = max(end, i+size)
		}

		if i >= end {
			out.WriteByte(text[i])
		}
	}

	// A match can start or end in the middle of a character.
	return strings.ToValidUTF8(out.String(), "")
}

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
