package jsonschema

import (
	"encoding/json"
	"errors"

	"github.com/muster-hq/muster/internal/pattern"
	"strings"
)

// maxSize is the largest size of a schema, as sizeOf counts it.
const maxSize = 5000

var errTooLarge = errors.New("it is too large: use fewer rules, and shorter repetitions in patterns")

// sizeOf returns the size of a schema: the number of its JSON values, of which objects count ten times, and the cost of
// its patterns. It stops counting above limit.
func sizeOf(v any, limit int) int {
	size := 1
	switch v := v.(type) {
	case []any:
		for _, e := range v {
			size += sizeOf(e, limit-size)
		}
	case map[string]any:
		size = 10
		for word, e := range v {
			size += sizeOf(e, limit-size)
			if text, ok := e.(string); ok && word == "pattern" {
				size += patternSize(text, limit-size)
			}

			if patterns, ok := e.(map[string]any); ok && word == "patternProperties" {
				for text := range patterns {
					size += patternSize(text, limit-size)
				}
			}
		}
	}

	return size
}

// patternSize returns the cost of a regular expression, or more than limit.
func patternSize(text string, limit int) int {
	cost, err := pattern.Cost(text, limit)
	switch {
	case errors.Is(err, pattern.ErrTooLarge):
		return max(limit, 0) + 1
	case err != nil: // Compile refuses it and says why; parsing it was work, too
		return maxSize / 10
	}

	return cost
}

// Checker checks the values of one request. It bounds what all checks take together, since a check cannot be
// interrupted. The zero value is ready for use.
type Checker struct{ work int }

// maxWork bounds the sum of the sizes of schemas times those of their values. The most expensive checks within it take
// some seconds.
const maxWork = 1 << 26

// compileWork is what compiling a schema takes, as bytes of a value whose check takes as long.
const compileWork = 20

// Check validates a value against a schema. The error says where and why, without quoting the value. null is no value,
// and accepted. Numbers and booleans are also accepted as text, and text as numbers and booleans, since users on a
// command line type both alike. Check also returns an error if the checks so far would take too long with this one.
func (c *Checker) Check(s *Schema, value json.RawMessage) error {
	return c.CheckMasked(s, value, Mask{})
}

// Mask says which strings of a value stand for unknown values. With the zero Mask, none does.
type Mask struct {
	Text   string // such a string
	Inside bool   // also the strings that contain it
}

func (m Mask) hides(text string) bool {
	return text == m.Text || (m.Inside && strings.Contains(text, m.Text))
}

// CheckMasked is Check for a value with masks. It accepts what these may make valid.
func (c *Checker) CheckMasked(s *Schema, value json.RawMessage, mask Mask) error {
	c.work += s.size * (len(value) + compileWork)
	if c.work > maxWork {
		return errors.New("checking it would take too long: simplify the schema, or send fewer or smaller values at once")
	}

	return s.check(value, mask)
}
