package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// commitFormat is the first byte of an encoded commit. A later schema may introduce another format, but must keep the
// fields up to the schema, so that older nodes can report which schema they lack.
const commitFormat = 1

// ErrDecode is wrapped by all errors of the decoders in this package.
var ErrDecode = errors.New("cannot decode")

const (
	flagDelete = 1 << 0
	flagCreate = 1 << 1
)

// EncodedSize returns an upper bound for the number of bytes that Encode appends.
func (c *Commit) EncodedSize() int {
	const number = 10 // of 64 bits
	size := 1 + len(c.ID) + 7*number + len(c.Actor)
	for i := range c.Reads {
		size += 1 + len(c.Reads[i].Table) + len(c.Reads[i].Name) + 4
	}

	for i := range c.Writes {
		w := &c.Writes[i]
		size += 1 + len(w.Table) + len(w.Key) + len(w.Value) + 16 + stringsSize(w.Ranges)
	}

	for i := range c.Events {
		size += len(c.Events[i].Org) + len(c.Events[i].Object) + len(c.Events[i].Note) +
			len(c.Events[i].Kind) + len(c.Events[i].Path) + 16
	}

	for i := range c.Appends {
		size += c.Appends[i].size()
	}

	return size
}

// Encode appends the encoded commit to buf: format byte, ID, then Base, Epoch, Term and Schema as uvarints, the actor,
// reads (kind, table, name), writes (flags, table, key, ranges, value), events (index of the write, organization,
// object, note, kind, path) and log records (log, data). The length of each list and string precedes it as a uvarint.
func (c *Commit) Encode(buf []byte) []byte {
	buf = append(buf, commitFormat)
	buf = append(buf, c.ID[:]...)
	buf = binary.AppendUvarint(buf, c.Base)
	buf = binary.AppendUvarint(buf, c.Epoch)
	buf = binary.AppendUvarint(buf, c.Term)
	buf = binary.AppendUvarint(buf, uint64(c.Schema))
	buf = appendText(buf, c.Actor)
	buf = binary.AppendUvarint(buf, uint64(len(c.Reads)))
	for i := range c.Reads {
		r := &c.Reads[i]
		buf = append(buf, byte(r.Kind))
		buf = appendText(buf, r.Table)
		buf = appendText(buf, r.Name)
	}

	buf = binary.AppendUvarint(buf, uint64(len(c.Writes)))
	for i := range c.Writes {
		w := &c.Writes[i]
		var flags byte
		if w.Delete {
			flags |= flagDelete
		}

		if w.Create {
			flags |= flagCreate
		}

		buf = append(buf, flags)
		buf = appendText(buf, w.Table)
		buf = appendText(buf, w.Key)
		buf = appendTexts(buf, w.Ranges)
		buf = binary.AppendUvarint(buf, uint64(len(w.Value)))
		buf = append(buf, w.Value...)
	}

	buf = binary.AppendUvarint(buf, uint64(len(c.Events)))
	for i := range c.Events {
		e := &c.Events[i]
		buf = binary.AppendUvarint(buf, uint64(e.Write))
		buf = appendText(buf, e.Org)
		buf = appendText(buf, e.Object)
		buf = appendText(buf, e.Note)
		buf = appendText(buf, e.Kind)
		buf = appendText(buf, e.Path)
	}

	buf = binary.AppendUvarint(buf, uint64(len(c.Appends)))
	for i := range c.Appends {
		n := &c.Appends[i]
		buf = appendText(buf, n.Log)
		buf = binary.AppendUvarint(buf, uint64(len(n.Data)))
		buf = append(buf, n.Data...)
	}

	return buf
}

// DecodeCommit decodes a commit that Commit.Encode wrote. The result does not refer to data, so the caller may reuse
// the buffer. All errors wrap ErrDecode. A commit in the format of a newer schema is reported as a *SchemaError, which
// tells the operator to upgrade this node.
func DecodeCommit(data []byte) (*Commit, error) {
	d := decoder{s: string(data)}
	format := d.byte()
	c := &Commit{}
	copy(c.ID[:], d.bytes(len(c.ID)))
	c.Base = d.uvarint()
	c.Epoch = d.uvarint()
	c.Term = d.uvarint()
	c.Schema = d.uint32()
	switch {
	case d.err != nil:
	case format != commitFormat && c.Schema > Schema:
		return nil, &SchemaError{What: fmt.Sprintf("commit %s", c.ID), Schema: c.Schema, MaxSchema: Schema}
	case format != commitFormat:
		d.fail(fmt.Sprintf("unknown format %d of a commit", format))
	}

	// After a failure the decoder returns zero values, so the error is checked only once, at the end. The number passed to
	// decodeList is a lower bound for the size of an item, which stops a damaged length from causing a huge allocation.
	c.Actor = d.text()
	c.Reads = decodeList(&d, 3, func() Read {
		r := Read{Kind: ReadKind(d.byte()), Table: d.text(), Name: d.text()}
		if r.Kind < ReadRow || r.Kind > ReadContent {
			d.fail("unknown kind of read")
		}

		return r
	})

	c.Writes = decodeList(&d, 5, func() Write {
		flags := d.byte()
		if flags&^(flagDelete|flagCreate) != 0 {
			d.fail("unknown flags of a write")
		}

		return Write{
			Table:  d.text(),
			Key:    d.text(),
			Ranges: d.texts(),
			Delete: flags&flagDelete != 0,
			Create: flags&flagCreate != 0,
			Value:  d.data(),
		}
	})

	c.Events = decodeList(&d, 3, func() WriteEvent {
		write := d.uvarint()
		if write > math.MaxInt32 {
			d.fail("an event without a write")
		}

		return WriteEvent{Write: int(write), Org: d.text(), Object: d.text(), Note: d.text(), Kind: d.text(), Path: d.text()}
	})

	c.Appends = decodeList(&d, 2, func() LogAppend { return LogAppend{Log: d.text(), Data: d.data()} })
	return c, d.end()
}

// decodeList decodes a length-prefixed list. Each item takes at least size bytes.
func decodeList[T any](d *decoder, size int, item func() T) []T {
	n := d.count(size)
	if n == 0 {
		return nil
	}

	out := make([]T, n)
	for i := range out {
		out[i] = item()
	}

	return out
}

func appendText(buf []byte, s string) []byte {
	buf = binary.AppendUvarint(buf, uint64(len(s)))
	return append(buf, s...)
}

func appendTexts(buf []byte, list []string) []byte {
	buf = binary.AppendUvarint(buf, uint64(len(list)))
	for _, s := range list {
		buf = appendText(buf, s)
	}

	return buf
}

// decoder reads from a string. After the first error, its methods return zero values.
type decoder struct {
	s   string
	off int
	err error
}

func (d *decoder) fail(why string) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s at byte %d of %d", ErrDecode, why, d.off, len(d.s))
	}
}

func (d *decoder) left() int { return len(d.s) - d.off }

func (d *decoder) byte() byte {
	if d.err != nil || d.left() < 1 {
		d.fail("unexpected end")
		return 0
	}

	d.off++
	return d.s[d.off-1]
}

// uvarint reads a number in the format of binary.AppendUvarint. It fails if the number overflows 64 bits.
func (d *decoder) uvarint() uint64 {
	if d.off < len(d.s) && d.s[d.off] < 0x80 && d.err == nil { // most are this short
		d.off++
		return uint64(d.s[d.off-1])
	}

	var v uint64
	for shift := 0; ; shift += 7 {
		b := d.byte()
		if d.err != nil {
			return 0
		}

		if (shift == 63 && b > 1) || shift > 63 {
			d.fail("number too large")
			return 0
		}

		v |= uint64(b&0x7f) << shift
		if b < 0x80 {
			return v
		}
	}
}

// count reads the length of a list whose items take at least size bytes. It fails if the input is too short for them.
func (d *decoder) count(size int) int {
	n := d.uvarint()
	if d.err == nil && n > uint64(d.left()/size) {
		d.fail("length beyond the end")
	}

	if d.err != nil {
		return 0
	}

	return int(n)
}

func (d *decoder) bytes(n int) string {
	if d.err != nil || n > d.left() {
		d.fail("unexpected end")
		return ""
	}

	d.off += n
	return d.s[d.off-n : d.off]
}

func (d *decoder) text() string { return d.bytes(d.count(1)) }

func (d *decoder) texts() []string { return decodeList(d, 1, d.text) }

// data returns a copy of a byte string, or nil if it is empty.
func (d *decoder) data() []byte { return append([]byte(nil), d.text()...) }

func (d *decoder) uint32() uint32 {
	v := d.uvarint()
	if v > math.MaxUint32 {
		d.fail("number too large")
	}

	return uint32(v)
}

// uint64 reads 8 bytes in big-endian order.
func (d *decoder) uint64() uint64 {
	b := d.bytes(8)
	if d.err != nil {
		return 0
	}

	return binary.BigEndian.Uint64([]byte(b))
}

func (d *decoder) varint() int64 {
	v := d.uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

func (d *decoder) end() error {
	if d.err == nil && d.left() > 0 {
		d.fail("bytes after the end")
	}

	return d.err
}
