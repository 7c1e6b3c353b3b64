package plan

import (
	"slices"
	"sort"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// pieceSize is the length of the pieces in which a StreamMask looks for a long secret. It bounds the text that is held
// back, and the work for each byte.
const pieceSize = 64

// SecretPieces are the strings that a StreamMask looks for, in sorted order.
type SecretPieces []string

// SecretPiecesOf returns the present and former secrets of a host, in the forms that MaskTexts masks.
func SecretPiecesOf(r state.Reader, hostID string) SecretPieces {
	h, ok := state.Get[model.HostRow](r, hostID)
	if !ok {
		return nil
	}

	return piecesOf(formsOf(knownSecrets(r, h)))
}

func piecesOf(forms []string) (pieces SecretPieces) {
	for _, form := range forms {
		for from := 0; from+pieceSize < len(form); from += pieceSize {
			pieces = append(pieces, form[from:from+pieceSize])
		}

		pieces = append(pieces, form[max(0, len(form)-pieceSize):])
	}

	slices.Sort(pieces)
	return slices.Compact(pieces)
}

// indexByFirstByte returns, for each byte, the index of the first piece that starts with it or a greater byte.
func (pieces SecretPieces) indexByFirstByte() (first [257]int) {
	for b := range first {
		first[b] = sort.Search(len(pieces), func(i int) bool { return int(pieces[i][0]) >= b })
	}

	return first
}

// match returns the length of the longest piece at the start of text, and whether text ends in the middle of a piece.
func (pieces SecretPieces) match(text string) (length int, isPartial bool) {
	// The pieces that remain all start with text[:depth], so a piece that ends there comes first.
	for depth := 0; len(pieces) > 0; depth++ {
		if len(pieces[0]) == depth {
			length = depth
			pieces = pieces[1:]
		}

		if depth == len(text) {
			return length, len(pieces) > 0
		}

		from := sort.Search(len(pieces), func(i int) bool { return pieces[i][depth] >= text[depth] })
		to := sort.Search(len(pieces), func(i int) bool { return pieces[i][depth] > text[depth] })
		pieces = pieces[from:to]
	}

	return length, false
}

// StreamMask masks secrets in output of any length that arrives in parts, even if a secret is split between parts. The
// zero value is the start of the output.
type StreamMask struct {
	held     string // the end of the text so far, which may be the start of a secret
	covered  int    // how many bytes of held belong to a secret that started earlier
	previous byte   // the byte before held
	isMasked bool   // whether that byte was masked
}

// Next returns the next part of the text with its secrets masked. It holds back what may be the start of a secret,
// unless the part is the last one.
func (m *StreamMask) Next(secrets SecretPieces, part string, isLast bool) string {
	text := m.held + part
	first := secrets.indexByFirstByte()
	var out strings.Builder
	for ; text != ""; text = text[1:] {
		length, isPartial := secrets[first[text[0]]:first[int(text[0])+1]].match(text)
		isShort := length > 0 && length <= shortSecret
		if !isLast && (isPartial || (isShort && length == len(text))) {
			break
		}

		switch {
		case isPartial && len(text) > shortSecret: // the text was cut off inside a secret
			length = len(text)
		case isShort && (isWordRune(rune(m.previous)) || !isWholeWord(text, 0, length)):
			length = 0
		}

		m.covered = max(m.covered, length)
		if m.covered == 0 {
			out.WriteByte(text[0])
		} else if !m.isMasked {
			out.WriteString(lookup.MaskText)
		}

		m.isMasked = m.covered > 0
		m.covered = max(m.covered-1, 0)
		m.previous = text[0]
	}

	m.held = strings.Clone(text)
	return out.String()
}
