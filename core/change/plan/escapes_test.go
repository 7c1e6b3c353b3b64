package plan

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func FuzzStripEscapes(f *testing.F) {
	f.Add("\x1b[2J\x1b]52;c;eA==\a\u009b31m\xff\r\n\x1b")
	f.Fuzz(func(t *testing.T, text string) {
		got := StripEscapes(text)
		if !utf8.ValidString(got) || strings.ContainsAny(got, "\x00\a\b\r\x1b\u009b") ||
			strings.Count(got, "\n") != strings.Count(text, "\n") {
			t.Errorf("%q gives %q", text, got)
		}
	})
}
