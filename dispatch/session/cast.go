package session

import (
	"bufio"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/redact"
)

// A stored recording is a series of records: a length of 4 bytes, and lines of asciicast that are encrypted with
// AES-GCM. The nonce is the number of the record, so records cannot be removed or reordered.
const (
	recordHeader = 4
	maxRecord    = 16 * wire.MaxFrame // an event is escaped and written twice
)

var errDamaged = errors.New("the recording is damaged")

// records encrypts or decrypts the records of one recording in order.
type records struct {
	aead  cipher.AEAD
	count uint64
}

func newRecords(key []byte) (*records, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fmt.Errorf("key of the recording: %w", err)
	}

	aead, err := cipher.NewGCM(block)
	return &records{aead: aead}, err
}

func (r *records) nextNonce() []byte {
	r.count++
	return binary.BigEndian.AppendUint64(make([]byte, 4, 12), r.count)
}

func (r *records) seal(lines []byte) []byte {
	header := binary.BigEndian.AppendUint32(nil, uint32(len(lines)+r.aead.Overhead()))
	return r.aead.Seal(header, r.nextNonce(), lines, nil)
}

// open reads and decrypts the next record of a recording. It returns errDamaged if the record is too large or fails
// authentication. An incomplete last record counts as io.EOF, because a crash or a session that is still running leaves
// one behind.
func (r *records) open(from io.Reader) ([]byte, error) {
	var header [recordHeader]byte
	_, err := io.ReadFull(from, header[:])
	size := binary.BigEndian.Uint32(header[:])
	if size > maxRecord {
		return nil, errDamaged
	}

	if err != nil {
		return nil, truncatedAsEOF(err)
	}

	sealed := make([]byte, size)
	if _, err := io.ReadFull(from, sealed); err != nil {
		return nil, truncatedAsEOF(err)
	}

	// The nonce is the record's number, so a removed or reordered record fails here.
	lines, err := r.aead.Open(sealed[:0], r.nextNonce(), sealed, nil)
	if err != nil {
		return nil, errDamaged
	}

	return lines, nil
}

// truncatedAsEOF makes an incomplete record count as the end of the recording.
func truncatedAsEOF(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return io.EOF
	}

	return err
}

// maxTracks limits the tracks that a machine can have open. An agent needs three for each of its 64 channels.
const maxTracks = 1024

// caster turns frames into lines of asciicast v2.
type caster struct {
	start   time.Time
	secrets *redact.Values
	tracks  map[uint32]*track // the open ones, by number
}

// lines returns the lines for a frame from the machine, with the host's secrets masked.
func (c *caster) lines(kind wire.FrameKind, payload []byte) ([]byte, error) {
	switch kind {
	case wire.FrameOutput, wire.FrameInput, wire.FramePiped, wire.FrameComplete, wire.FrameCut:
		part, err := wire.DecodeSessionPart(payload)
		if err != nil {
			return nil, err
		}

		return c.partLines(kind, part)
	case wire.FrameEvent: // also as output, since players do not show markers
		text := printable(new(redact.Stream).Next(c.secrets, string(payload), true))
		return append(c.line("m", text), c.line("o", "["+text+"]\r\n")...), nil
	case wire.FrameResize:
		if columns, rows, ok := parseSize(string(payload)); ok {
			return c.line("r", fmt.Sprintf("%dx%d", columns, rows)), nil
		}
	}

	return nil, fmt.Errorf("%w: frame %q of a session", wire.ErrMalformed, kind)
}

// partLines returns the lines for a frame that continues or ends a track.
func (c *caster) partLines(kind wire.FrameKind, part wire.SessionPart) ([]byte, error) {
	if kind == wire.FrameComplete {
		return c.complete(part.Track), nil
	}

	// Drop the text that the track holds back, because it may be the start of a secret whose rest will never arrive.
	if kind == wire.FrameCut {
		delete(c.tracks, part.Track)
		return nil, nil
	}

	if c.tracks[part.Track] == nil {
		if len(c.tracks) >= maxTracks {
			return nil, fmt.Errorf("%w: a session has more than %d open tracks", wire.ErrMalformed, maxTracks)
		}

		c.tracks[part.Track] = &track{kind: kind}
	}

	return c.output(c.tracks[part.Track].next(c.secrets, string(part.Data), false)), nil
}

// complete closes a track, and returns the line for what it has held back.
func (c *caster) complete(number uint32) []byte {
	t := c.tracks[number]
	if t == nil {
		return nil
	}

	delete(c.tracks, number)
	return c.output(t.next(c.secrets, "", true))
}

// lastLines completes the tracks that are still open at the end of the session.
func (c *caster) lastLines() (lines []byte) {
	for _, number := range slices.Sorted(maps.Keys(c.tracks)) {
		lines = append(lines, c.complete(number)...)
	}

	return lines
}

// output returns the line that shows text, or nil if text is empty.
func (c *caster) output(text string) []byte {
	if text == "" {
		return nil
	}

	return c.line("o", text)
}

func (c *caster) line(code, text string) []byte {
	quoted, _ := json.Marshal(text) // a string cannot fail
	return fmt.Appendf(nil, "[%.6f, %q, %s]\n", time.Since(c.start).Seconds(), code, quoted)
}

// printable escapes control characters and invalid bytes, with which a text could hide its parts on a terminal.
func printable(text string) string {
	if utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return text
	}

	quoted := strconv.Quote(text)
	return quoted[1 : len(quoted)-1]
}

// maxCells bounds the columns and rows in a recording, since a player allocates them.
const maxCells = 1000

func parseSize(text string) (columns, rows int, ok bool) {
	_, err := fmt.Sscanf(text, "%dx%d", &columns, &rows)
	return min(columns, maxCells), min(rows, maxCells), err == nil && columns > 0 && rows > 0
}

// writeCast decrypts a stored recording and writes it to w in asciicast v2 format. The asciicast header is not stored,
// and is generated from row and the first record.
func writeCast(w io.Writer, stored io.Reader, row *model.HostSessionRow) error {
	r, err := newRecords(row.Secret)
	if err != nil {
		return err
	}

	in := bufio.NewReader(stored)
	lines, err := r.open(in)
	if err == nil || errors.Is(err, io.EOF) {
		lines = append(castHeader(row, lines), lines...)
	}

	// open returns nil at the end of the recording and after an error.
	for ; lines != nil; lines, err = r.open(in) {
		if _, err := w.Write(lines); err != nil {
			return err
		}
	}

	if errors.Is(err, io.EOF) {
		return nil
	}

	return err
}

// castHeader returns the first line. A session with a terminal begins with its size.
func castHeader(row *model.HostSessionRow, first []byte) []byte {
	width := 80
	height := 24
	var event [3]any
	if json.Unmarshal(first, &event) == nil && event[1] == "r" {
		width, height, _ = parseSize(fmt.Sprint(event[2]))
	}

	// A string cannot fail.
	title, _ := json.Marshal(fmt.Sprintf("%s as %s@%s/%s", row.User, row.Account, row.Environment, row.Host))
	return fmt.Appendf(nil, `{"version": 2, "width": %d, "height": %d, "timestamp": %d, "title": %s}`+"\n",
		width, height, row.Began.Unix(), title)
}
