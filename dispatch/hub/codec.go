package hub

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// Frame types and other constants (AMQP 0-9-1, section 4.2).
const (
	frameMethod    = 1
	frameHeader    = 2
	frameBody      = 3
	frameHeartbeat = 8
	frameEnd       = 0xCE
	frameOverhead  = 8 // type, channel, size and end
	frameMinMax    = 4096
)

// protocolHeader begins each connection.
const protocolHeader = "AMQP\x00\x00\x09\x01"

var (
	errFrame = errors.New("malformed frame")
	errShort = errors.New("unexpected end of the arguments")
	errDeep  = errors.New("table is nested too deeply")
)

type frame struct {
	kind    byte
	channel uint16
	payload []byte
}

// readFrame reads one AMQP frame: type, channel, payload size, payload and end marker. limit is the maximum size of the
// whole frame, and is checked before any memory is allocated, because the peer is not trusted. Errors for invalid
// frames wrap errFrame.
func readFrame(r *bufio.Reader, limit uint32) (frame, error) {
	var head [7]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return frame{}, err
	}

	f := frame{kind: head[0], channel: binary.BigEndian.Uint16(head[1:])}
	size := binary.BigEndian.Uint32(head[3:])
	switch f.kind {
	case frameMethod, frameHeader, frameBody, frameHeartbeat:
	default:
		return frame{}, fmt.Errorf("%w: type %d", errFrame, f.kind)
	}

	if size > limit-frameOverhead {
		return frame{}, fmt.Errorf("%w: %d bytes, the limit is %d", errFrame, size, limit-frameOverhead)
	}

	f.payload = make([]byte, size)
	if _, err := io.ReadFull(r, f.payload); err != nil {
		return frame{}, err
	}

	end, err := r.ReadByte()
	if err != nil {
		return frame{}, err
	}

	if end != frameEnd {
		return frame{}, fmt.Errorf("%w: it ends with byte %#x", errFrame, end)
	}

	return f, nil
}

func appendFrame(b []byte, kind byte, channel uint16, payload []byte) []byte {
	b = append(b, kind)
	b = binary.BigEndian.AppendUint16(b, channel)
	b = binary.BigEndian.AppendUint32(b, uint32(len(payload)))
	b = append(b, payload...)
	return append(b, frameEnd)
}

// decoder decodes a payload. After the first error, which is kept in err, it returns zero values.
type decoder struct {
	b   []byte
	err error
}

func (d *decoder) take(n int) []byte {
	if d.err != nil {
		return nil
	}

	if n < 0 || n > len(d.b) {
		d.err = errShort
		return nil
	}

	v := d.b[:n]
	d.b = d.b[n:]
	return v
}

// number takes the n bytes of a number. After an error they are all zero.
func (d *decoder) number(n int) []byte {
	if v := d.take(n); v != nil {
		return v
	}

	return make([]byte, n)
}

func (d *decoder) octet() byte      { return d.number(1)[0] }
func (d *decoder) short() uint16    { return binary.BigEndian.Uint16(d.number(2)) }
func (d *decoder) long() uint32     { return binary.BigEndian.Uint32(d.number(4)) }
func (d *decoder) longlong() uint64 { return binary.BigEndian.Uint64(d.number(8)) }

func (d *decoder) shortstr() string { return string(d.take(int(d.octet()))) }

func (d *decoder) longstr() []byte {
	n := d.long()
	if uint64(n) > uint64(len(d.b)) {
		d.fail(errShort)
		return nil
	}

	return d.take(int(n))
}

// fail sets the error unless there is one already. err may be nil.
func (d *decoder) fail(err error) {
	if d.err == nil {
		d.err = err
	}
}

// maxDepth is the maximum nesting of tables and arrays.
const maxDepth = 8

// table is a field table. Its values are bool, int64, string, table, []any or nil, and []byte for types that
// the hub does not interpret.
type table map[string]any

func (d *decoder) table() table { return d.tableAt(0) }

func (d *decoder) tableAt(depth int) table {
	inner := decoder{b: d.longstr()}
	if d.err != nil {
		return nil
	}

	if depth > maxDepth {
		d.fail(errDeep)
		return nil
	}

	t := table{}
	for len(inner.b) > 0 && inner.err == nil {
		key := inner.shortstr()
		t[key] = inner.field(depth)
	}

	d.fail(inner.err)
	return t
}

// field decodes one value of an AMQP table or array: a type letter followed by the data. It accepts the letters that
// RabbitMQ and its clients use. Integers and timestamps become int64, while floats and decimals, which the hub never
// interprets, stay raw bytes. depth is the current nesting level. An unknown type sets d.err.
func (d *decoder) field(depth int) any {
	switch kind := d.octet(); kind {
	case 't':
		return d.octet() != 0
	case 'b':
		return int64(int8(d.octet()))
	case 'B':
		return int64(d.octet())
	case 's':
		return int64(int16(d.short()))
	case 'u':
		return int64(d.short())
	case 'I':
		return int64(int32(d.long()))
	case 'i':
		return int64(d.long())
	case 'l', 'L', 'T':
		return int64(d.longlong())
	case 'S':
		return string(d.longstr())
	case 'x':
		return append([]byte(nil), d.longstr()...)
	case 'f':
		return append([]byte(nil), d.take(4)...)
	case 'd':
		return append([]byte(nil), d.take(8)...)
	case 'D':
		return append([]byte(nil), d.take(5)...)
	case 'F':
		return d.tableAt(depth + 1)
	case 'A':
		return d.array(depth + 1)
	case 'V':
		return nil
	default:
		d.fail(fmt.Errorf("field of unknown type %q", kind))
		return nil
	}
}

func (d *decoder) array(depth int) []any {
	inner := decoder{b: d.longstr()}
	if depth > maxDepth {
		d.fail(errDeep)
		return nil
	}

	var list []any
	for len(inner.b) > 0 && inner.err == nil {
		list = append(list, inner.field(depth))
	}

	d.fail(inner.err)
	return list
}

// encoder encodes a payload.
type encoder struct{ b []byte }

// method returns an encoder for the arguments of a method.
func method(class, id uint16) *encoder {
	e := &encoder{b: make([]byte, 0, 64)}
	return e.short(class).short(id)
}

func (e *encoder) octet(v byte) *encoder {
	e.b = append(e.b, v)
	return e
}
func (e *encoder) short(v uint16) *encoder {
	e.b = binary.BigEndian.AppendUint16(e.b, v)
	return e
}
func (e *encoder) long(v uint32) *encoder {
	e.b = binary.BigEndian.AppendUint32(e.b, v)
	return e
}
func (e *encoder) longlong(v uint64) *encoder {
	e.b = binary.BigEndian.AppendUint64(e.b, v)
	return e
}

// shortstr appends s, cut to 255 bytes.
func (e *encoder) shortstr(s string) *encoder {
	if len(s) > 255 {
		s = s[:255]
	}

	e.b = append(e.b, byte(len(s)))
	e.b = append(e.b, s...)
	return e
}

func (e *encoder) longstr(s string) *encoder {
	e.long(uint32(len(s)))
	e.b = append(e.b, s...)
	return e
}

func (e *encoder) bit(v bool) *encoder {
	if v {
		return e.octet(1)
	}

	return e.octet(0)
}

// table appends a table of strings, bools and nested tables, given as keys and values.
func (e *encoder) table(pairs ...any) *encoder {
	inner := &encoder{}
	for i := 0; i+1 < len(pairs); i += 2 {
		key, _ := pairs[i].(string)
		inner.shortstr(key)
		switch v := pairs[i+1].(type) {
		case bool:
			inner.octet('t').bit(v)
		case string:
			inner.octet('S').longstr(v)
		case []any:
			inner.octet('F').table(v...)
		default:
			inner.octet('V')
		}
	}

	return e.longstr(string(inner.b))
}
