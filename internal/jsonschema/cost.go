package jsonschema

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"strings"

	"github.com/muster-hq/muster/internal/pattern"
)

// maxSize is the largest size of a schema, as sizeOf counts it.
const maxSize = 5000

var errTooLarge = errors.New("it is too large: use fewer rules, and shorter repetitions in patterns")

// sizeOf estimates the cost of a decoded schema. An object counts as 10, any other JSON value as 1, and a regular
// expression as its pattern.Cost. The result is exact only up to limit, beyond which patterns are no longer parsed.
func sizeOf(v any, limit int) int {
	size := 1
	switch v := v.(type) {
	case []any:
		for _, item := range v {
			size += sizeOf(item, limit-size)
		}
	case map[string]any:
		size = 10
		for keyword, value := range v {
			size += sizeOf(value, limit-size)
			for _, text := range patternsOf(keyword, value) {
				size += patternSize(text, limit-size)
			}
		}
	}

	return size
}

// patternsOf returns the regular expressions that a schema keyword defines, if any.
func patternsOf(keyword string, value any) []string {
	if text, ok := value.(string); ok && keyword == "pattern" {
		return []string{text}
	}

	if patterns, ok := value.(map[string]any); ok && keyword == "patternProperties" {
		return slices.Collect(maps.Keys(patterns))
	}

	return nil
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

// maxWork limits the work of a Checker, where each check costs the schema's size times the value's length. The most
// expensive checks within this limit take a few seconds.
const maxWork = 1 << 26

// compileWork is the cost of compiling a schema, expressed as the length of a value that takes as long to check.
const compileWork = 20

// Check validates a value against a schema. The error says where and why the value is invalid, without quoting it. A
// null value counts as unset and is always accepted. Numbers and booleans are accepted as strings and vice versa,
// because they look the same on a command line. Check also fails if this check would exceed the Checker's work limit.
func (c *Checker) Check(s *Schema, value json.RawMessage) error {
	return c.CheckMasked(s, value, Mask{})
}

// Mask identifies the strings in a value that are placeholders for unknown content. The zero Mask matches nothing.
type Mask struct {
	Text   string // the placeholder
	Inside bool   // whether strings that contain Text are placeholders too
}

func (m Mask) hides(text string) bool {
	return text == m.Text || (m.Inside && strings.Contains(text, m.Text))
}

// CheckMasked is like Check for a value that contains placeholders. It ignores errors that may depend on the hidden
// content.
func (c *Checker) CheckMasked(s *Schema, value json.RawMessage, mask Mask) error {
	c.work += s.size * (len(value) + compileWork)
	if c.work > maxWork {
		return errors.New("checking it would take too long: simplify the schema, or send fewer or smaller values at once")
	}

	return s.check(value, mask)
}
