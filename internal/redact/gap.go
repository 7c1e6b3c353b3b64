package redact

import (
	"fmt"

	"github.com/muster-hq/muster/internal/pattern"
)

// GapLine returns the line that replaces n bytes of a long text, such as "[1234 bytes left out]\n".
//
// The line is a format and not a message. Agents send it and the server stores it, and masking relies on it to find the
// halves of a secret that was cut. A new wording would have to be recognized in addition to this one.
func GapLine(n int) string { return fmt.Sprintf("[%d bytes left out]\n", n) }

// The line breaks are optional, because they are escaped in JSON.
var gapLine = pattern.Lazy(`\n?\[\d+ bytes left out\]\n?`)

// Gaps returns the start and end offsets of the first limit lines from GapLine in text, which may be JSON. A gap
// includes the line break before it.
func Gaps(text string, limit int) [][]int { return gapLine().FindAllStringIndex(text, limit) }

// HasGap reports whether a part of a text was replaced with a GapLine.
func HasGap(text string) bool { return gapLine().MatchString(text) }
