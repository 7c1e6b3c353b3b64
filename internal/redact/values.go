package redact

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"html"
	"net/url"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	pieceSize    = 64 // bytes of the longest piece
	fragmentSize = 6  // bytes of the shortest fragment that Options.Fragments masks
	shortSecret  = 3  // bytes up to which a string is too common to identify a secret

	// maxCuts limits how many gaps in a string are checked for partial secrets. The agent and the server
	// each add at most one.
	maxCuts = 4

	maxMemory     = 64 << 20 // bytes for the forms of all secrets
	bytesPerPiece = 16       // apart from its text
)

// Options adjust what Values masks.
type Options struct {
	// Mask replaces the secrets. The default is ShortMask.
	Mask string
	// Fragments also masks any 6 consecutive bytes of a secret, because tools split and shorten what they quote. Use it
	// only for the output of a program that has received the secrets. In other text it would mask common words, and
	// someone who chooses the text could guess a secret one byte at a time.
	Fragments bool
	// WholeWords masks a secret of up to 3 bytes only where it isn't part of a longer word, and ignores a secret
	// that is only white space.
	WholeWords bool
}

// Values masks a set of known secrets. It is safe for concurrent use. A nil *Values masks nothing.
type Values struct {
	options Options
	pieces  []string // sorted, and never empty strings
	first   [257]int // for each byte, the index of the first piece that starts with it or a greater byte
}

// New prepares to mask secrets. The result takes memory in proportion to their total length. If that would exceed
// 64 MiB, the result masks all text, and says so.
func New(secrets []string, options Options) *Values {
	var pieces []string
	memory := 0
	for _, secret := range secrets {
		// Pieces overlap, so a cut near the edge of one piece leaves enough of its neighbor to recognize.
		for _, form := range formsOf(secret) {
			memory += len(form) + bytesPerPiece*(1+len(form)/(pieceSize/2))
			if memory > maxMemory {
				return Everything(options, maxMemory)
			}

			if !options.WholeWords || strings.TrimSpace(form) != "" {
				pieces = appendPieces(pieces, form, pieceSize, pieceSize/2)
			}
		}

		if options.Fragments {
			pieces = appendPieces(pieces, secret, fragmentSize, 1)
			for _, form := range embeddedFormsOf(secret) {
				pieces = appendPieces(pieces, form, pieceSize, pieceSize/2)
			}
		}
	}

	return newValues(pieces, options)
}

// Everything returns Values for which every byte is a secret. Its mask names the limit, in bytes, that the real secrets
// exceed.
func Everything(options Options, limit int) *Values {
	pieces := make([]string, 256)
	for b := range pieces {
		pieces[b] = string([]byte{byte(b)})
	}

	mask := fmt.Sprintf("%s (all hidden, because masking the secrets would take more than %d MiB)",
		cmp.Or(options.Mask, ShortMask), limit>>20)
	return newValues(pieces, Options{Mask: mask})
}

func newValues(pieces []string, options Options) *Values {
	pieces = slices.DeleteFunc(pieces, func(piece string) bool { return piece == "" })
	slices.Sort(pieces)

	v := &Values{options: options, pieces: slices.Compact(pieces)}
	for b := range v.first {
		v.first[b] = sort.Search(len(v.pieces), func(i int) bool { return int(v.pieces[i][0]) >= b })
	}

	return v
}

// Text masks secrets in one string, with the default options.
func Text(text string, secrets ...string) string { return New(secrets, Options{}).Mask(text) }

// formsOf returns the ways in which programs print a secret: as it is, line by line, in Base64, and quoted for JSON, a
// shell or a URL.
func formsOf(secret string) []string {
	quoted, _ := json.Marshal(secret) // cannot fail
	forms := []string{
		secret,
		base64.StdEncoding.EncodeToString([]byte(secret)),
		string(quoted[1 : len(quoted)-1]),
		strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`, "\t", `\t`).Replace(secret),
		strings.ReplaceAll(secret, "'", `'\''`),
		strings.ReplaceAll(secret, "'", `\'`),
		strings.ReplaceAll(secret, "'", `'"'"'`),
		url.QueryEscape(secret),
		url.PathEscape(secret),
	}
	for line := range strings.Lines(secret) {
		if trimmed := strings.TrimSpace(line); len(trimmed) > shortSecret {
			forms = append(forms, trimmed)
		}
	}

	slices.Sort(forms)
	return slices.Compact(forms)
}

// embeddedFormsOf returns the ways in which a template may write a secret: escaped for XML or as ASCII, and in Base64
// as a part of a longer string, such as USER:PASSWORD.
func embeddedFormsOf(secret string) []string {
	if len(secret) < fragmentSize {
		return nil
	}

	ascii := strconv.QuoteToASCII(secret)
	forms := []string{html.EscapeString(secret), ascii[1 : len(ascii)-1]}

	// Base64 encodes groups of 3 bytes, so the secret can have three alignments.
	for skip := range 3 {
		rest := secret[skip:]
		forms = append(forms, base64.StdEncoding.EncodeToString([]byte(rest[:len(rest)/3*3])))
	}

	return forms
}

// appendPieces appends substrings of size bytes that start step bytes apart and cover text. A shorter text is one
// piece.
func appendPieces(pieces []string, text string, size, step int) []string {
	for from := 0; from+size < len(text); from += step {
		pieces = append(pieces, text[from:from+size])
	}

	return append(pieces, text[max(0, len(text)-size):])
}

// IsEmpty reports whether there is no secret to mask.
func (v *Values) IsEmpty() bool { return v == nil || len(v.pieces) == 0 }

// Mask returns text with the secrets masked. Valid UTF-8 stays valid.
func (v *Values) Mask(text string) string {
	if v.IsEmpty() {
		return text
	}

	remains := v.remainsAtCuts(text)
	var stream Stream
	var out strings.Builder
	for i := range len(text) {
		length, _ := v.match(stream.previous, text[i:])
		stream.write(&out, v, text[i], max(length, remains[i]))
	}

	// A piece can start or end in the middle of a character.
	if utf8.ValidString(text) {
		return strings.ToValidUTF8(out.String(), "")
	}

	return out.String()
}

// match returns the length of the longest piece at the start of text, which must not be empty and follows the byte
// previous. isPartial reports whether more text could change the result.
func (v *Values) match(previous byte, text string) (length int, isPartial bool) {
	if v == nil {
		return 0, false
	}

	// The pieces that remain all start with text[:depth], so a piece that ends there comes first.
	pieces := v.pieces[v.first[text[0]]:v.first[int(text[0])+1]]
	for depth := 1; len(pieces) > 0; depth++ {
		mustBeWord := v.options.WholeWords && depth <= shortSecret
		if len(pieces[0]) == depth {
			pieces = pieces[1:]
			if !mustBeWord || isBetweenWords(previous, text[depth:]) {
				length = depth
			}
		}

		if depth == len(text) {
			return length, len(pieces) > 0 || mustBeWord
		}

		from := sort.Search(len(pieces), func(i int) bool { return pieces[i][depth] >= text[depth] })
		to := sort.Search(len(pieces), func(i int) bool { return pieces[i][depth] > text[depth] })
		pieces = pieces[from:to]
	}

	return length, false
}

// isBetweenWords reports whether neither the byte before a match nor the text after it continues a word.
func isBetweenWords(before byte, after string) bool {
	return !isWordByte(before) && (after == "" || !isWordByte(after[0]))
}

func isWordByte(b byte) bool {
	isLetter := ('a' <= b && b <= 'z') || ('A' <= b && b <= 'Z')
	return isLetter || ('0' <= b && b <= '9')
}

// remainsAtCuts finds what remains of secrets where the agent or the server cut out the middle of a long text. It
// returns their lengths by their offsets.
func (v *Values) remainsAtCuts(text string) map[int]int {
	remains := map[int]int{}
	for _, cut := range Gaps(text, maxCuts) {
		for _, piece := range v.pieces {
			for n := shortSecret + 1; n < len(piece); n++ {
				if strings.HasSuffix(text[:cut[0]], piece[:n]) {
					remains[cut[0]-n] = max(remains[cut[0]-n], n)
				}

				if strings.HasPrefix(text[cut[1]:], piece[len(piece)-n:]) {
					remains[cut[1]] = max(remains[cut[1]], n)
				}
			}
		}
	}

	return remains
}

// Stream masks secrets in output of any length that arrives in parts, even if a secret is split between parts. The
// zero value is the start of the output.
type Stream struct {
	held     string // the end of the text so far, which may be the start of a secret
	covered  int    // how many bytes of held belong to a secret that started earlier
	previous byte   // the byte before held
	isMasked bool   // whether that byte was masked
}

// Next returns the next part of the text with its secrets masked. It holds back what may be the start of a secret,
// unless the part is the last one.
func (s *Stream) Next(secrets *Values, part string, isLast bool) string {
	text := s.held + part
	var out strings.Builder
	for ; text != ""; text = text[1:] {
		length, isPartial := secrets.match(s.previous, text)
		if isPartial && !isLast {
			break
		}

		if isPartial && len(text) > shortSecret { // the output was cut off inside a secret
			length = len(text)
		}

		s.write(&out, secrets, text[0], length)
	}

	s.held = strings.Clone(text)
	return out.String()
}

// write shows or masks the next byte. length is the length of the match that starts there, or 0.
func (s *Stream) write(out *strings.Builder, secrets *Values, b byte, length int) {
	s.covered = max(s.covered, length)
	if s.covered == 0 {
		out.WriteByte(b)
	} else if !s.isMasked {
		out.WriteString(cmp.Or(secrets.options.Mask, ShortMask))
	}

	s.isMasked = s.covered > 0
	s.covered = max(s.covered-1, 0)
	s.previous = b
}
