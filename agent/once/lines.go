package once

import (
	"bytes"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/redact"
)

// flushInterval is the time for which output is collected before it is sent.
const flushInterval = 250 * time.Millisecond

// lines is a writer that forwards live output in whole lines, so that a secret is never split across messages. It sends
// at most wire.MaxLines bytes per flushInterval, and replaces the rest with a note.
type lines struct {
	send func(text string) bool

	mu      sync.Mutex
	pending []byte
	omitted int // bytes after pending
	// midLine is set if the beginning of the current line was dropped.
	midLine bool
	timer   *time.Timer
	closed  bool
}

func newLines(send func(text string) bool) *lines { return &lines{send: send} }

// Write implements io.Writer and never fails. It buffers p until the next flush. Once the buffer is full, it drops the
// incomplete last line and everything up to that flush, and only counts the bytes. The rest of a line whose start was
// dropped is dropped too.
func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	n := len(p)
	if n == 0 {
		return 0, nil
	}

	if l.timer == nil {
		l.timer = time.AfterFunc(flushInterval, l.flush)
	}

	// The start of the current line was dropped before the last flush, so skip to its end.
	if l.omitted == 0 && l.midLine {
		_, p, _ = bytes.Cut(p, []byte("\n"))
		l.midLine = p == nil
	}

	if len(p) == 0 {
		return n, nil
	}

	if room := wire.MaxLines - len(l.pending); l.omitted == 0 && len(p) <= room {
		l.pending = append(l.pending, p...)
		return n, nil
	} else if l.omitted == 0 {
		// The buffer overflows: keep the whole lines that fit. room is subtracted because all of p is added below.
		l.pending = append(l.pending, p[:room]...)
		whole := bytes.LastIndexByte(l.pending, '\n') + 1
		l.omitted = len(l.pending) - whole - room
		l.pending = l.pending[:whole]
	}

	l.omitted += len(p)
	l.midLine = p[len(p)-1] != '\n'
	return n, nil
}

// resume sends a note about a gap in the output, and skips the rest of the current line, which may be the end of a
// secret.
func (l *lines) resume(note string) {
	_, _ = l.Write([]byte(note)) // never fails

	l.mu.Lock()
	defer l.mu.Unlock()
	l.midLine = true
}

func (l *lines) flush() {
	l.mu.Lock()
	defer l.mu.Unlock()

	whole := bytes.LastIndexByte(l.pending, '\n') + 1
	text := strings.ToValidUTF8(string(l.pending[:whole]), "\uFFFD")
	if l.omitted > 0 {
		text += redact.GapLine(l.omitted)
	}

	switch {
	case l.closed:
	case text == "" || l.send(text):
		l.pending = l.pending[:copy(l.pending, l.pending[whole:])]
		l.omitted = 0
		l.timer = nil
	default:
		l.timer.Reset(flushInterval)
	}
}

// close stops the sending. Unsent lines are not lost, because the final result has the end of the output.
func (l *lines) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
}
