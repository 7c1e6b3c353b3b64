package session

import (
	"io"

	"github.com/muster-hq/muster/dispatch/wire"
)

// maxExcerpt is how many bytes are recorded of each input and output without a terminal.
const maxExcerpt = 32 << 10

// track sends one input or output of a program to the recording.
type track struct {
	s      *server
	number uint32
	kind   wire.FrameKind
	name   string // for the note that it was cut off
	size   int    // of the excerpt so far
	isCut  bool
}

// copyRecorded is like copy, but first sends the data to the recording, as a track of its own.
func (s *server) copyRecorded(to io.Writer, from io.Reader, kind wire.FrameKind, name string) {
	t := &track{s: s, number: s.tracks.Add(1), kind: kind, name: name}
	s.copy(io.MultiWriter(t, to), from)

	// If the session has ended, the node completes the track by itself.
	_ = t.send(wire.FrameComplete, nil)
}

// Write implements io.Writer. Without a terminal, it records only the first maxExcerpt bytes, and a note if more
// follow. For input, it returns only when the node has recorded it.
func (t *track) Write(p []byte) (int, error) {
	part := p
	if t.kind != wire.FrameOutput {
		part = p[:min(len(p), maxExcerpt-t.size)]
		t.size += len(part)
	}

	if len(part) > 0 {
		if err := t.send(t.kind, part); err != nil {
			return 0, err
		}
	}

	if len(part) == len(p) || t.isCut {
		return len(p), nil
	}

	t.isCut = true
	if err := t.send(wire.FrameCut, nil); err != nil {
		return 0, err
	}

	return len(p), t.s.record("the rest of the %s is not recorded", t.name)
}

func (t *track) send(kind wire.FrameKind, data []byte) error {
	payload := wire.SessionPart{Track: t.number, Data: data}.Encode()
	if kind == wire.FrameInput {
		return t.s.sendAndConfirm(kind, payload)
	}

	return t.s.conn.Send(kind, payload)
}
