package cluster

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Operations of requests between nodes, and the two kinds of response. Comments read "request -> response".
const (
	opCommit      = 'c' // a commit -> its result; leader only
	opReadIndex   = 'q' // the sender's term -> readIndex; leader only
	opTerm        = 't' // the node's id in raft -> its term
	opInfo        = 'i' // nothing -> JSON of info
	opLinks       = 'l' // names of voters, separated by spaces -> those that the node cannot reach
	opSample      = 's' // any bytes -> nothing
	opMeasure     = 'b' // nothing -> how long the node takes to send a sample to the voters other than the sender
	opResign      = 'r' // nothing -> nothing: the sender no longer wants to lead
	opCompare     = 'v' // JSON of comparisonRequest -> JSON of comparison
	opPeers       = 'h' // JSON list of peers -> the same; while there is no leader
	opRemove      = 'x' // a name -> nothing; leader only
	opForceRemove = 'X' // likewise, even if no majority remains
	opReplace     = 'e' // a member's id in raft -> nothing: removes it unless it runs; leader only
	opTransfer    = 'm' // a name or nothing -> nothing: transfers the leadership; leader only
	opQuery       = 'a' // a query for Config.HandleQuery -> its response; leader only
	opMemberQuery = 'n' // the member's name, a space and a query for Config.HandleMemberQuery -> its response
	opKeys        = 'k' // JSON ids of cluster keys -> those that the node has
	opAuthority   = 'A' // a fingerprint -> that authority with its key, if the node has it
	opOK          = '+'
	opErr         = '-'
)

const (
	maxBody   = 1 << 20 // a commit may have state.MaxLargeCommit
	frameHead = 4 + 8 + 4 + 1
	frameSum  = 4
)

var errFrame = errors.New("malformed message")

// frame is a request or a response. Its encoding is the body's length, the ID, the timeout in milliseconds, the op, the
// body, and a CRC-32C of all of these. TLS protects the bytes on the network. The checksum protects them in memory on
// both ends, where a corrupted commit would otherwise reach every node's log.
type frame struct {
	id      uint64
	timeout time.Duration // how long the sender waits; 0 in a response
	op      byte
	body    []byte
}

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func (f frame) encode(buf []byte) []byte {
	begin := len(buf)
	buf = binary.BigEndian.AppendUint32(buf, uint32(len(f.body)))
	buf = binary.BigEndian.AppendUint64(buf, f.id)
	buf = binary.BigEndian.AppendUint32(buf, uint32(f.timeout/time.Millisecond))
	buf = append(append(buf, f.op), f.body...)
	return binary.BigEndian.AppendUint32(buf, checksum(buf[begin:]))
}

// readFrame reads the next frame. It returns io.EOF only at a frame boundary, and an error that wraps errFrame if the
// frame is too large, has a truncated body or fails its checksum. The stream is unusable after any error, because the
// start of the next frame is unknown.
func readFrame(r io.Reader) (frame, error) {
	var head [frameHead]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return frame{}, err
	}

	bodyLen := int(binary.BigEndian.Uint32(head[:]))
	if bodyLen > maxBody {
		return frame{}, fmt.Errorf("%w: a body of %d bytes", errFrame, bodyLen)
	}

	b := make([]byte, frameHead+bodyLen+frameSum)
	copy(b, head[:])
	if _, err := io.ReadFull(r, b[frameHead:]); err != nil {
		// Don't pass on io.EOF, which would look like an orderly end.
		return frame{}, fmt.Errorf("%w: %w", errFrame, io.ErrUnexpectedEOF)
	}

	end := frameHead + bodyLen
	if checksum(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return frame{}, fmt.Errorf("%w: its checksum does not match", errFrame)
	}

	return frame{
		// The header holds the body's length (4 bytes), the ID (8), the timeout in milliseconds (4) and the op (1).
		id:      binary.BigEndian.Uint64(b[4:]),
		timeout: time.Duration(binary.BigEndian.Uint32(b[12:])) * time.Millisecond,
		op:      b[16],
		body:    b[frameHead:end:end],
	}, nil
}

// wireError is an error as it is sent to another node.
type wireError struct {
	Unknown    bool          `json:"unknown,omitempty"` // the request may have been done, or may still be
	Expired    bool          `json:"expired,omitempty"` // see errExpired
	Code       model.Code    `json:"code,omitempty"`
	Text       string        `json:"text"`
	RetryAfter time.Duration `json:"retryAfter,omitempty"`
}

func encodeError(err error) []byte {
	w := wireError{
		Unknown: errors.Is(err, errUnknown),
		Expired: errors.Is(err, errExpired),
		Code:    model.CodeOf(err),
		Text:    err.Error(),
	}

	if me := (*model.Error)(nil); errors.As(err, &me) {
		w.RetryAfter = me.RetryAfter
		if len(me.Messages) > 0 {
			w.Text = me.Messages[0]
		}
	}

	return model.ToJSON(w)
}

// decodeError returns an error that wraps errNotDone or errUnknown.
func decodeError(b []byte) error {
	var w wireError
	if err := json.Unmarshal(b, &w); err != nil {
		return fmt.Errorf("%w: an error of %d bytes", errUnknown, len(b))
	}

	switch {
	case w.Unknown:
		return fmt.Errorf("%w: %s", errUnknown, w.Text)
	case w.Expired:
		return fmt.Errorf("%w: %w", errNotDone, errExpired)
	case w.Code == model.Internal || w.Code == "":
		return fmt.Errorf("%w: %s", errNotDone, w.Text)
	}

	return fmt.Errorf("%w: %w", errNotDone, &model.Error{
		Code:       w.Code,
		Messages:   []string{w.Text},
		RetryAfter: w.RetryAfter,
	})
}

// decodeMessage decodes the JSON that another node has sent. Its errors name the kind of message, and wrap errFrame.
func decodeMessage[T any](kind string, text []byte) (T, error) {
	var message, none T
	if err := json.Unmarshal(text, &message); err != nil {
		return none, fmt.Errorf("%w: %s: %w", errFrame, kind, err)
	}

	return message, nil
}

func encodeResult(r state.Result) []byte {
	b := []byte{byte(r.Outcome)}
	b = binary.BigEndian.AppendUint64(b, r.Index)
	b = binary.BigEndian.AppendUint32(b, r.Pos)
	return append(b, r.ConflictKey...)
}

func decodeResult(b []byte) (state.Result, error) {
	if len(b) < 13 {
		return state.Result{}, fmt.Errorf("%w: a result of %d bytes", errFrame, len(b))
	}

	return state.Result{
		Outcome:     state.Outcome(b[0]),
		Index:       binary.BigEndian.Uint64(b[1:]),
		Pos:         binary.BigEndian.Uint32(b[9:]),
		ConflictKey: string(b[13:]),
	}, nil
}

// readIndex is the leader's response to opReadIndex.
type readIndex struct {
	index       uint64
	nanos       int64
	epoch       uint64    // of the leader's state
	requestedAt time.Time // when this node sent the request; not part of the message
}

func (c readIndex) encode() []byte {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, c.index), uint64(c.nanos))
	return binary.BigEndian.AppendUint64(b, c.epoch)
}

func decodeReadIndex(b []byte) (readIndex, error) {
	if len(b) != 24 {
		return readIndex{}, fmt.Errorf("%w: a read index of %d bytes", errFrame, len(b))
	}

	return readIndex{
		index: binary.BigEndian.Uint64(b),
		nanos: int64(binary.BigEndian.Uint64(b[8:])),
		epoch: binary.BigEndian.Uint64(b[16:]),
	}, nil
}

func encodeTerm(t uint64) []byte { return binary.BigEndian.AppendUint64(nil, t) }

func decodeTerm(b []byte) (uint64, error) {
	if len(b) != 8 {
		return 0, fmt.Errorf("%w: a term of %d bytes", errFrame, len(b))
	}

	return binary.BigEndian.Uint64(b), nil
}
