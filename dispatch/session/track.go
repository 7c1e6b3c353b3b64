package session

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/redact"
)

// track is one input or output of one program. It has everything that carries over from one part to the next, because
// parts of other tracks can arrive in between.
type track struct {
	kind    wire.FrameKind
	mask    redact.Stream
	partial string // the start of a character whose rest is in the next part
	inLine  bool   // whether the last input has ended in the middle of a line
}

// next returns the text to show for a part. Unless the part is the last one, it holds back the start of a character or
// of a possible secret.
func (t *track) next(secrets *redact.Values, part string, isLast bool) string {
	text := t.partial + t.mask.Next(secrets, part, isLast)
	if !isLast {
		end := endOfWholeCharacters(text)
		t.partial = strings.Clone(text[end:])
		text = text[:end]
	}

	if t.kind == wire.FrameOutput {
		return text
	}

	return t.forTerminal(text)
}

// forTerminal converts text that has passed through a pipe. It wasn't meant for a terminal, so it is shown without
// control characters. Input is shown as output, because players ignore input, and each of its lines starts with "< ".
func (t *track) forTerminal(text string) string {
	var shown strings.Builder
	for _, r := range text {
		if t.kind == wire.FrameInput {
			if !t.inLine {
				shown.WriteString("< ")
			}

			t.inLine = r != '\n'
		}

		switch {
		case r == '\n':
			shown.WriteString("\r\n")
		case r == '\t', unicode.IsPrint(r) && r != utf8.RuneError:
			shown.WriteRune(r)
		default:
			shown.WriteByte('.')
		}
	}

	return shown.String()
}

// endOfWholeCharacters returns the length of text without an incomplete last character.
func endOfWholeCharacters(text string) int {
	for i := len(text) - 1; i >= max(len(text)-utf8.UTFMax, 0); i-- {
		if utf8.RuneStart(text[i]) && !utf8.FullRuneInString(text[i:]) {
			return i
		}
	}

	return len(text)
}
