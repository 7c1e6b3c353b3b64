// Package pattern compiles regular expressions from tenants within a cost limit. It estimates the cost of parsing and
// of compiling before doing either, because a short expression can take seconds to parse and hundreds of megabytes to
// compile.
package pattern

import (
	"errors"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// ErrTooLarge means that an expression costs more than its limit.
var ErrTooLarge = errors.New(
	"the regular expression is too large: use fewer repetitions, and smaller ranges of characters with (?i)")

// The parts of a cost. Its unit is one instruction of a compiled expression.
const (
	bytesPerUnit   = 8   // of the text
	foldsPerUnit   = 4   // characters of a range whose other cases the parser looks up
	runesPerUnit   = 128 // bounds of the ranges of a class; each instruction may get a copy
	unicodeClass   = 100 // parsing \pL
	lastFoldedRune = 0x1ffff
)

// Cost estimates the number of instructions in the compiled expression, plus the work of parsing it. It returns
// ErrTooLarge if the cost exceeds limit, and a *syntax.Error if the expression is invalid. Its own running time is at
// most proportional to limit and the length of text.
func Cost(text string, limit int) (int, error) {
	cost := parseCost(text)
	if cost > limit {
		return 0, ErrTooLarge
	}

	re, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return 0, err
	}

	cost += instructions(re, limit)
	if cost > limit {
		return 0, ErrTooLarge
	}

	return cost, nil
}

// Compile returns an expression and its cost, with the errors of Cost.
func Compile(text string, limit int) (*regexp.Regexp, int, error) {
	cost, err := Cost(text, limit)
	if err != nil {
		return nil, 0, err
	}

	re, err := regexp.Compile(text)
	return re, cost, err
}

// parseCost estimates the work of parsing an expression. Case-insensitive ranges are expensive, because the parser
// folds each character in them. To stay on the safe side, parseCost treats every "-" as a range, and any (?i) as
// applying to the whole expression.
func parseCost(text string) int {
	cost := len(text)/bytesPerUnit + unicodeClass*(strings.Count(text, `\p`)+strings.Count(text, `\P`))
	if !ignoresCase(text) {
		return cost
	}

	var previous rune
	for text != "" {
		r, rest := nextRune(text)
		if text[0] == '-' {
			high, _ := nextRune(rest)
			cost += int(max(min(high, lastFoldedRune)-previous, 0)) / foldsPerUnit
		}

		previous = r
		text = rest
	}

	return cost
}

func ignoresCase(text string) bool {
	return slices.ContainsFunc(strings.Split(text, "(?")[1:], func(group string) bool {
		return strings.HasPrefix(strings.TrimLeft(group, "msU"), "i")
	})
}

// nextRune splits off the first character of text. Escapes other than \x{...} can only denote small code points, and
// count as 0.
func nextRune(text string) (r rune, rest string) {
	if digits, ok := strings.CutPrefix(text, `\x{`); ok {
		rest = strings.TrimLeft(digits, "0123456789abcdefABCDEF")
		n, _ := strconv.ParseInt(digits[:len(digits)-len(rest)], 16, 32) // the parser rejects invalid code points
		return rune(n), strings.TrimPrefix(rest, "}")
	}

	escaped, isEscape := strings.CutPrefix(text, `\`)
	r, size := utf8.DecodeRuneInString(escaped)
	if isEscape {
		r = 0
	}

	return r, escaped[size:]
}

// instructions returns the size of an expression with all repetitions written out, or more than limit.
func instructions(re *syntax.Regexp, limit int) int {
	size := 0
	for _, sub := range re.Sub {
		size = min(size+instructions(sub, limit), limit+1)
	}

	switch re.Op {
	case syntax.OpLiteral:
		size = len(re.Rune)
	case syntax.OpConcat:
	case syntax.OpRepeat:
		size = size*max(re.Min, re.Max, 1) + max(re.Max-re.Min, 1)
	case syntax.OpCapture, syntax.OpStar:
		size += 2
	default:
		size += max(len(re.Sub), 1) + len(re.Rune)/runesPerUnit
	}

	return min(size, limit+1)
}
