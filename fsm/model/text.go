package model

import (
	"strings"
	"unicode"
)

// maxPlainText is the maximum length of PlainText's result in bytes.
const maxPlainText = 1024

// PlainText replaces the control characters in an untrusted string with spaces, and truncates it to 1 KiB.
func PlainText(s string) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}

		return r
	}, strings.ToValidUTF8(s, "?"))

	return CutText(s, maxPlainText)
}

// CutText returns at most n bytes of a string, ending with a whole character.
func CutText(s string, n int) string {
	if len(s) <= n {
		return s
	}

	for n > 0 && s[n]&0xc0 == 0x80 {
		n--
	}

	return s[:n]
}
