package wire

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
)

// SessionParams are the parameters of a stream for SSH.
type SessionParams struct {
	ID      string `json:"id"`
	User    string `json:"user"`              // who opened it, for the machine's log
	Account string `json:"account"`           // on the machine
	Address string `json:"address,omitempty"` // of the user, for SSH_CLIENT
	Browser bool   `json:"browser,omitempty"` // the node is the SSH client, so it has no key
}

// FrameKind is the first byte of a frame of a session.
type FrameKind byte

// The kinds of frames. The node cannot read SSH, so the machine sends what is to be recorded in frames of its own.
const (
	frameSSH      FrameKind = 's'
	FrameOutput   FrameKind = 'o' // to the node: a SessionPart with output of a terminal
	FrameInput    FrameKind = 'i' // to the node: a SessionPart with input for a program without a terminal
	FramePiped    FrameKind = 'p' // to the node: a SessionPart with output of such a program
	FrameComplete FrameKind = 'f' // to the node: an empty SessionPart, whose track has ended
	FrameCut      FrameKind = 'c' // to the node: an empty SessionPart, whose track continues but is no longer recorded
	FrameResize   FrameKind = 'r' // to the node: COLUMNSxROWS
	FrameEvent    FrameKind = 'm' // to the node: what the machine is about to do
	FrameRecorded FrameKind = 'a' // to the machine: an event or input is in the recording
	FrameEnd      FrameKind = 'e' // to either: why the session ends
	FrameRevoke   FrameKind = 'k' // to the machine: like FrameEnd, and the session's programs must end too
)

// SessionPart is the payload of the frames that carry a part of a track, which is one input or output of one program.
// The parts of different tracks interleave, so the node needs their numbers to recognize a secret that spans parts.
type SessionPart struct {
	Track uint32 // unique within the session
	Data  []byte
}

// Encode returns the part as the payload of a frame.
func (p SessionPart) Encode() []byte {
	return append(binary.BigEndian.AppendUint32(nil, p.Track), p.Data...)
}

// DecodeSessionPart is the inverse of Encode. Its error wraps ErrMalformed.
func DecodeSessionPart(payload []byte) (SessionPart, error) {
	if len(payload) < 4 {
		return SessionPart{}, fmt.Errorf("%w: a frame of a session has no track number", ErrMalformed)
	}

	return SessionPart{Track: binary.BigEndian.Uint32(payload), Data: payload[4:]}, nil
}

// MaxFrame is the largest payload of a frame in bytes. An event with the longest command line fits.
const MaxFrame = 256 << 10

const frameHeader = 5 // kind and length

// SessionConn is either end of the stream of a session. Read and Write carry SSH. Write and Send are safe for
// concurrent use.
type SessionConn struct {
	net.Conn
	handle func(FrameKind, []byte) error
	unread int // bytes of the current SSH frame

	mu  sync.Mutex
	out []byte
}

// NewSessionConn wraps a stream. Read calls handle for each frame that is not SSH, and returns its error.
func NewSessionConn(stream net.Conn, handle func(kind FrameKind, payload []byte) error) *SessionConn {
	return &SessionConn{Conn: stream, handle: handle}
}

// Read returns bytes of SSH. The error for a frame that is too large wraps ErrMalformed.
func (c *SessionConn) Read(p []byte) (int, error) {
	for c.unread == 0 {
		if err := c.next(); err != nil {
			return 0, err
		}
	}

	n, err := c.Conn.Read(p[:min(len(p), c.unread)])
	c.unread -= n
	return n, err
}

// next reads the header of an SSH frame, or all of another frame.
func (c *SessionConn) next() error {
	var header [frameHeader]byte
	if _, err := io.ReadFull(c.Conn, header[:]); err != nil {
		return err
	}

	kind := FrameKind(header[0])
	size := binary.BigEndian.Uint32(header[1:])
	if size > MaxFrame {
		return fmt.Errorf("%w: a frame of a session has %d bytes", ErrMalformed, size)
	}

	if kind == frameSSH {
		c.unread = int(size)
		return nil
	}

	payload := make([]byte, size)
	if _, err := io.ReadFull(c.Conn, payload); err != nil {
		return err
	}

	return c.handle(kind, payload)
}

// Write sends bytes of SSH.
func (c *SessionConn) Write(p []byte) (n int, err error) {
	for n < len(p) {
		part := p[n:min(len(p), n+MaxFrame)]
		if err := c.Send(frameSSH, part); err != nil {
			return n, err
		}

		n += len(part)
	}

	return n, nil
}

// Send sends a frame with at most MaxFrame bytes.
func (c *SessionConn) Send(kind FrameKind, payload []byte) error {
	if len(payload) > MaxFrame {
		return fmt.Errorf("%d bytes are too many for a frame of a session", len(payload))
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.out = append(binary.BigEndian.AppendUint32(append(c.out[:0], byte(kind)), uint32(len(payload))), payload...)
	_, err := c.Conn.Write(c.out)
	return err
}
