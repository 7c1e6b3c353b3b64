package output

import (
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// IsTerminal reports whether w is a terminal.
func IsTerminal(w any) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// ScreenBuffer collects output that will appear on a screen with the given number of columns.
type ScreenBuffer struct {
	strings.Builder
	Width int
}

// ScreenWidth returns the number of columns of the terminal that w writes to, or 0 if there is none.
func ScreenWidth(w io.Writer) int {
	if buffer, ok := w.(*ScreenBuffer); ok {
		return buffer.Width
	}

	if !IsTerminal(w) {
		return 0
	}

	if n, _, err := term.GetSize(int(w.(*os.File).Fd())); err == nil && n > 0 {
		return n
	}

	return 80
}
