package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/mattn/go-runewidth"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

// statusLine shows progress on a terminal, in one line that is overwritten.
type statusLine struct {
	w     io.Writer
	width func() int // current width of the terminal; nil if there is none
}

func newStatusLine(w io.Writer) statusLine {
	if !output.IsTerminal(w) {
		return statusLine{w: w}
	}

	return statusLine{w: w, width: func() int { return output.ScreenWidth(w) }}
}

func (l statusLine) set(text string) {
	if l.width != nil { // some terminals start a new line after the last column
		// errors are ignored for progress
		_, _ = fmt.Fprint(l.w, "\r\x1b[K"+runewidth.Truncate(output.OneLine(text), l.width()-1, ""))
	}
}

func (l statusLine) clear() {
	if l.width != nil {
		_, _ = fmt.Fprint(l.w, "\r\x1b[K")
	}
}

// meter is a writer that shows the number of written bytes on a terminal.
type meter struct {
	w     io.Writer
	line  statusLine
	verb  string
	bytes int64
	shown time.Time
}

func (s *session) meter(w io.Writer, verb string) *meter {
	return &meter{w: w, line: s.statusLine(), verb: verb}
}

// Write writes p, and updates the number.
func (m *meter) Write(p []byte) (int, error) {
	n, err := m.w.Write(p)
	m.bytes += int64(n)
	if time.Since(m.shown) > 200*time.Millisecond {
		m.shown = time.Now()
		m.line.set(fmt.Sprintf("%s %.1f MiB", m.verb, float64(m.bytes)/(1<<20)))
	}

	return n, err
}

func (m *meter) end() { m.line.clear() }
