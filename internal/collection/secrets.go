package collection

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
)

// SecretsMember is the member of a step's wanted attributes that holds its Secrets. It travels with the attributes, so
// that no copy of them lacks it, and collections refuse attributes from which it was not cut.
const SecretsMember = "_secret"

// Mask stands for a secret in what an agent reports.
const Mask = "***"

// Secrets says what must not be shown of a resource. The zero value masks nothing.
type Secrets struct {
	Attributes []string `json:"attributes"`      // those that were rendered from secrets
	Texts      []string `json:"texts,omitempty"` // secrets that are parts of them

	public []string // the other stated attributes
}

// CutSecrets returns wanted attributes without SecretsMember, and the secrets in them.
func CutSecrets(want json.RawMessage) (json.RawMessage, Secrets) {
	var s Secrets
	if !bytes.Contains(want, []byte(`"`+SecretsMember+`"`)) {
		return want, s
	}

	given, _ := ParseObject(want)
	if given[SecretsMember] == nil || json.Unmarshal(encode(given[SecretsMember]), &s) != nil {
		return want, Secrets{}
	}

	delete(given, SecretsMember)
	for name, value := range given {
		if !slices.Contains(s.Attributes, name) {
			s.public = append(s.public, name)
			continue
		}

		MapTexts(value, func(text string) any {
			s.Texts = append(s.Texts, text)
			return nil
		})
	}

	return encode(given), s
}

// MaskState returns an expected or observed state without secrets. Attributes that were not stated are masked too: they
// may be derived from a secret, like a digest. The exceptions are "edits", which has names of files, and Differs.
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

// maskedPart is the length in bytes from which a part of a secret is masked. Tools quote, split and shorten what they
// print.
const maskedPart = 6

// MaskText replaces the secrets in a string, and their longer parts.
func (s Secrets) MaskText(text string) string {
	if len(s.Texts) == 0 {
		return text
	}

	parts := map[string]bool{}
	for _, secret := range s.Texts {
		size := min(len(secret), maskedPart)
		for i := 0; i+size <= len(secret); i++ {
			parts[secret[i:i+size]] = true
		}
	}

	var out strings.Builder
	end := -1 // of the masked stretch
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
