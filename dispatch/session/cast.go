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
	"github.com/muster-hq/muster/fsm/rules/plan"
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

	sealed := make([]byte, size)
	if err == nil {
		_, err = io.ReadFull(from, sealed)
	}

	if errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, io.EOF
	} else if err != nil {
		return nil, err
	}

	// The nonce is the record's number, so a removed or reordered record fails here.
	lines, err := r.aead.Open(sealed[:0], r.nextNonce(), sealed, nil)
	if err != nil {
		return nil, errDamaged
	}

	return lines, nil
}

// caster turns frames into lines of asciicast v2.
type caster struct {
	start   time.Time
	partial []byte // the start of a character whose rest is in the next output
	inLine  bool   // whether the last input has ended in the middle of a line

	secrets plan.SecretPieces
	masks   map[wire.FrameKind]*plan.StreamMask // a secret may be split between frames of a kind
}

// lines returns the lines for a frame from the machine, with the host's secrets masked.
func (c *caster) lines(kind wire.FrameKind, payload []byte) ([]byte, error) {
	switch kind {
	case wire.FrameOutput, wire.FrameInput, wire.FramePiped:
		if c.masks == nil {
			c.masks = map[wire.FrameKind]*plan.StreamMask{wire.FrameOutput: {}, wire.FrameInput: {}, wire.FramePiped: {}}
		}

		return c.output(kind, c.masks[kind].Next(c.secrets, string(payload), false)), nil
	case wire.FrameEvent: // also as output, since players do not show markers
		text := printable(new(plan.StreamMask).Next(c.secrets, string(payload), true))
		return append(c.line("m", text), c.line("o", "["+text+"]\r\n")...), nil
	case wire.FrameResize:
		if columns, rows, ok := parseSize(string(payload)); ok {
			return c.line("r", fmt.Sprintf("%dx%d", columns, rows)), nil
		}
	}

	return nil, fmt.Errorf("%w: frame %q of a session", wire.ErrMalformed, kind)
}

// lastLines returns the lines for what was held back because it could have been the start of a secret.
func (c *caster) lastLines() (lines []byte) {
	for _, kind := range slices.Sorted(maps.Keys(c.masks)) {
		lines = append(lines, c.output(kind, c.masks[kind].Next(c.secrets, "", true))...)
	}

	return lines
}

// output returns the line that shows text. What passes through pipes isn't meant for a terminal, so it is shown without
// control characters. Input is shown as output, because players ignore input, and each of its lines starts with "< ".
func (c *caster) output(kind wire.FrameKind, text string) []byte {
	if text == "" {
		return nil
	}

	if kind == wire.FrameOutput {
		return c.line("o", c.wholeCharacters([]byte(text)))
	}

	var shown strings.Builder
	for _, r := range text {
		if kind == wire.FrameInput {
			if !c.inLine {
				shown.WriteString("< ")
			}

			c.inLine = r != '\n'
		}

		switch {
		case r == '\n':
			shown.WriteString("\r\n")
		case r == '\t', unicode.IsPrint(r) && r != utf8.RuneError:
			shown.WriteRune(r)
		default:
			shown.WriteByte('.')
		}
	}

	return c.line("o", shown.String())
}

func (c *caster) line(code, text string) []byte {
	quoted, _ := json.Marshal(text) // a string cannot fail
	return fmt.Appendf(nil, "[%.6f, %q, %s]\n", time.Since(c.start).Seconds(), code, quoted)
}

// wholeCharacters returns output up to its last complete character, and keeps the rest for the next call.
func (c *caster) wholeCharacters(output []byte) string {
	all := c.partial
	all = append(all, output...)
	end := len(all)
	for i := end - 1; i >= max(len(all)-utf8.UTFMax, 0); i-- {
		if utf8.RuneStart(all[i]) {
			if !utf8.FullRune(all[i:]) {
				end = i
			}

			break
		}
	}

	text := string(all[:end])
	c.partial = append([]byte(nil), all[end:]...)
	return text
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
