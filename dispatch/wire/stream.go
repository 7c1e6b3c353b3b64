package wire

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
)

// StreamProtocol is the name (ALPN) with which an agent dials the port of a hub for a stream.
const StreamProtocol = "muster-stream"

// StreamSecretLife is how long the secret of a StreamRequest works.
const StreamSecretLife = 30 * time.Second

// Purpose is what a stream carries.
type Purpose string

// The purposes.
const (
	PurposeLibvirt Purpose = "libvirt" // the socket of the machine's hypervisor
	PurposeSSH     Purpose = "ssh"     // a session
)

// StreamRequest asks an agent to dial a node, for bytes that would delay orders on the bus.
type StreamRequest struct {
	Purpose Purpose         `json:"purpose"`
	Params  json.RawMessage `json:"params,omitempty"` // defined by the purpose
	Agent   string          `json:"agent"`            // id of the agent that may serve it
	StreamHello
	// Addresses lists the nodes to dial, as HOST:PORT. If it is empty, the agent dials the addresses of its bus.
	Addresses []string `json:"addresses,omitempty"`
	CA        string   `json:"ca"` // SHA-256 of the CA that the nodes present, hexadecimal
}

// LibvirtParams are the Params of PurposeLibvirt.
type LibvirtParams struct {
	VNCPort int `json:"vncPort,omitempty"` // on the machine's loopback, in place of libvirt's socket
}

// StreamHello is the first message of an agent on a stream.
type StreamHello struct {
	ID     string `json:"id"`
	Node   string `json:"node"`   // name of the node at which the caller waits
	Secret string `json:"secret"` // works once
	// Patient makes each hop wait longer for a silent peer. It is for streams whose work can't be repeated.
	Patient bool `json:"patient,omitempty"`
}

// SilenceTimeout returns how long each hop of the stream waits for a silent peer. TCP doubles its pauses, so it may
// need almost two minutes to recover from a gap of one.
func (h StreamHello) SilenceTimeout() time.Duration {
	if h.Patient {
		return 2 * time.Minute
	}

	return 5 * time.Second
}

// StreamStatus is the byte with which a node responds to a StreamHello.
type StreamStatus byte

// The responses to a StreamHello.
const (
	StreamAccepted    StreamStatus = 'A'
	StreamUnknown     StreamStatus = 'U' // the secret is wrong, used or expired
	StreamUnreachable StreamStatus = 'N' // the node of the caller cannot be reached
)

// Errors of Present.
var (
	ErrStreamUnknown     = errors.New("the node does not expect this stream: its secret is wrong, used or expired")
	ErrStreamUnreachable = errors.New("the node cannot forward the stream to the node that has asked for it")
)

// maxStreamHello is the maximum size of an encoded StreamHello in bytes.
const maxStreamHello = 512

// Present sends the hello to a node and reads the response. It returns nil if the stream is accepted.
func (h StreamHello) Present(node io.ReadWriter) error {
	text, _ := json.Marshal(h) // strings cannot fail
	if len(text) > maxStreamHello {
		return fmt.Errorf("%w: the hello of the stream has %d bytes", ErrMalformed, len(text))
	}

	if _, err := node.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(text))), text...)); err != nil {
		return fmt.Errorf("send the hello of the stream: %w", err)
	}

	var status [1]byte
	if _, err := io.ReadFull(node, status[:]); err != nil {
		return fmt.Errorf("read the node's response: %w", err)
	}

	switch StreamStatus(status[0]) {
	case StreamAccepted:
		return nil
	case StreamUnreachable:
		return ErrStreamUnreachable
	}

	return ErrStreamUnknown
}

// ReadStreamHello reads what Present has sent, and no more.
func ReadStreamHello(r io.Reader) (h StreamHello, err error) {
	var size uint16
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return h, fmt.Errorf("read the hello of a stream: %w", err)
	}

	if size > maxStreamHello {
		return h, fmt.Errorf("%w: the hello of a stream has %d bytes", ErrMalformed, size)
	}

	text := make([]byte, size)
	if _, err := io.ReadFull(r, text); err != nil {
		return h, fmt.Errorf("read the hello of a stream: %w", err)
	}

	// The decoder's error could quote the secret.
	if json.Unmarshal(text, &h) != nil || h.ID == "" || h.Node == "" || h.Secret == "" {
		return StreamHello{}, fmt.Errorf("%w: the hello of a stream is incomplete", ErrMalformed)
	}

	return h, nil
}
