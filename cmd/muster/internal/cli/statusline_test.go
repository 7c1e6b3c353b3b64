package cli

import (
	"bytes"
	"strings"
	"testing"
)

// TestProgressIsOneLine checks that progress is cut to the width of the terminal, since only one line can be
// overwritten.
func TestProgressIsOneLine(t *testing.T) {
	for text, want := range map[string]string{
		"12 of 40: host Dev/web1":     "12 of 40: ",
		"漢字漢字漢字":                      "漢字漢字漢",
		"1 of 2: x":                   "1 of 2: x",
		strings.Repeat("q\u0303", 20): strings.Repeat("q\u0303", 10),
	} {
		var b bytes.Buffer
		line := statusLine{w: &b, width: func() int { return 11 }}
		line.set(text)
		if got := strings.TrimPrefix(b.String(), "\r\x1b[K"); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}

	var b bytes.Buffer
	line := newStatusLine(&b)
	line.set("x")
	line.clear()
	if b.Len() > 0 {
		t.Errorf("without a terminal: %q", &b)
	}
}
