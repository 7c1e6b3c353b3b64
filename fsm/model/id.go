package model

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
) // NewUUID makes an id in the contract's form (section 1.6): 32 upper-case hexadecimal digits, no dashes.
// NewUUID returns an id in the contract's format (section 1.6): 32 upper-case hexadecimal digits without dashes. It
// panics if random fails.
func NewUUID(random io.Reader) string {
	var b [16]byte
	if _, err := io.ReadFull(random, b[:]); err != nil {
		panic(fmt.Sprintf("no randomness: %v", err))
	}

	return strings.ToUpper(hex.EncodeToString(b[:]))
}

// maxName is the maximum length of a name in bytes.
const maxName = 255

// CheckName returns an Invalid error if name can't be used for an object. kind names the object's type in the message.
//
// A name must work as a URL path segment (contract section 1.1). It also must not be able to pass for a different name,
// so invisible characters, unusual spaces and text that is not in Unicode normal form C are rejected.
func CheckName(kind, name string) error { return checkNameIn(kind+": name", name) }

// checkNameIn implements CheckName. field starts the message, such as "setting: key".
func checkNameIn(field, name string) error {
	switch {
	case name == "":
		return Errorf(Invalid, "%s is missing: specify one", field)
	case !utf8.ValidString(name):
		return Errorf(Invalid, "%s is not valid UTF-8", field)
	case len(name) > maxName:
		return Errorf(Invalid, "%s has %d bytes: shorten it to %d", field, len(name), maxName)
	case name == "." || name == "..":
		return Errorf(Invalid, "%s %q cannot be part of a URL: choose another", field, name)
	case strings.ContainsAny(name, "/%"):
		return Errorf(Invalid, "%s %q contains / or %%, which cannot be part of a URL: remove it", field, name)
	case strings.TrimSpace(name) != name:
		return Errorf(Invalid, "%s %q begins or ends with white space: remove it", field, name)
	case strings.IndexFunc(name, unicode.IsControl) >= 0:
		return Errorf(Invalid, "%s %q contains a control character: remove it", field, name)
	}

	for _, r := range name {
		switch {
		case isInvisible(r):
			return Errorf(Invalid, "%s %+q contains U+%04X, which is invisible: remove it", field, name, r)
		case r != ' ' && unicode.IsSpace(r):
			return Errorf(Invalid, "%s %+q contains U+%04X, which looks like a space: write an ordinary space",
				field, name, r)
		}
	}

	if !norm.NFC.IsNormalString(name) {
		return Errorf(Invalid, "%s %+q is not in composed form (NFC), so it looks like %+q: write that",
			field, name, norm.NFC.String(name))
	}

	return nil
}

// isInvisible reports whether a character is invisible: text direction, zero width, fillers, variation selectors and
// line separators.
func isInvisible(r rune) bool {
	if r < 0x80 {
		return false // control characters are checked separately
	}

	return unicode.In(r, unicode.Cf, unicode.Other_Default_Ignorable_Code_Point,
		unicode.Variation_Selector, unicode.Zl, unicode.Zp) &&
		!unicode.Is(unicode.Prepended_Concatenation_Mark, r)
}

// timeForm is the contract's time format (section 6).
const timeForm = "2006-01-02T15:04:05.000-0700"

// FormatTime formats a time as in the contract, in UTC; the zero time is "".
func FormatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}

	return t.UTC().Format(timeForm)
}

// ParseTime parses a time in the contract's format or RFC 3339; "" is the zero time. Errors are Invalid and name the
// field.
func ParseTime(field, s string) (time.Time, error) {
	if s == "" {
		return time.Time{}, nil
	}

	for _, form := range []string{timeForm, "2006-01-02T15:04:05-0700", time.RFC3339Nano} {
		t, err := time.Parse(form, s)
		if err != nil {
			continue
		}

		t = t.UTC()
		if t.Year() < 1970 || t.Year() > 9999 {
			return time.Time{}, Errorf(Invalid, "%s is %q: specify a time between 1970 and 9999", field, s)
		}

		return t, nil
	}

	return time.Time{}, Errorf(Invalid, "%s is %q: write it as 2018-04-04T15:37:30.612+0200", field, s)
}

// NewID returns a random id for a new row.
func NewID() string { return NewUUID(rand.Reader) }

// NewSecret returns an access key or secret: 32 upper-case letters and digits with 160 random bits.
func NewSecret() string { return rand.Text() + rand.Text()[:6] }

// ParseDuration parses a duration like 90m or 7d. It returns 0 for other strings.
func ParseDuration(text string) time.Duration {
	count, inDays := strings.CutSuffix(text, "d")
	if days, err := strconv.ParseUint(count, 10, 16); inDays && err == nil {
		return time.Duration(days) * 24 * time.Hour
	}

	length, _ := time.ParseDuration(text)
	return length
}
