package jsonschema

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/muster-hq/muster/internal/pattern"
)

// Limits of one schema.
const (
	maxSize   = 5000      // as measure counts it
	maxLength = 256 << 10 // bytes of JSON
)

var errTooLarge = fmt.Errorf("it is too large: use at most about %d objects and %d KiB, "+
	"and shorter repetitions in patterns", maxSize/10, maxLength>>10)

// The prices of compiling a schema.
const (
	stepsPerSize        = 300
	bytesPerSize        = 160
	bytesPerInstruction = 350 // of a pattern, in addition to its size
)

// measure adds a decoded part of the schema to its size, and records the cost of its patterns. An object counts as 10,
// a boolean as 5 because it may be a schema, any other JSON value as 1, and a regular expression as its pattern.Cost.
// The result is exact only up to maxSize, beyond which patterns are no longer parsed.
func (s *Schema) measure(part any, pathLength int) {
	// The library stores several escaped copies of the path to each subschema.
	const pathBytesPerSize = 64
	s.size += pathLength / pathBytesPerSize

	switch part := part.(type) {
	case []any:
		s.size++
		for _, item := range part {
			s.measure(item, pathLength+1)
		}
	case map[string]any:
		s.size += 10
		for keyword, value := range part {
			s.measure(value, pathLength+1+len(keyword))
			for _, text := range patternsOf(keyword, value) {
				s.patterns[text] = patternSize(text, maxSize-s.size)
				s.size += s.patterns[text]
				s.memory += bytesPerInstruction * s.patterns[text]
			}
		}
	case bool:
		s.size += 5
	default:
		s.size++
	}
}

// Memory estimates how many bytes the compiled schema takes.
func (s *Schema) Memory() int { return s.memory }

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

// Checker compiles the schemas and checks the values of one request, and bounds what they take together. The zero value
// is ready for use. It is not safe for concurrent use.
type Checker struct {
	// BeforeWork, if set, is called with the steps that the Checker is about to take. An error prevents the work.
	BeforeWork func(steps int) error

	steps       int
	cache       map[string]*Schema // by their JSON, because the settings of many hosts have the same schemas
	cachedBytes int
}

// Limits of a Checker.
const (
	maxSteps       = 1 << 29
	maxCachedBytes = 16 << 20
)

// ErrExhausted is the error of a Checker that has reached its limit.
var ErrExhausted = fmt.Errorf("the schemas of this request would take too long, more than %d steps together: "+
	"simplify them, or send fewer values in one request", maxSteps)

// Steps returns how much work the Checker has counted. A step takes up to about 40 nanoseconds.
func (c *Checker) Steps() int { return c.steps }

// spend counts work that is about to start, and returns an error if it must not.
func (c *Checker) spend(cost estimate) error {
	// Refused work counts too, because estimating it was not free.
	c.steps += min(cost.steps, maxCheckSteps)
	if c.steps > maxSteps {
		return ErrExhausted
	}

	if err := cost.err(); err != nil || c.BeforeWork == nil {
		return err
	}

	return c.BeforeWork(cost.steps)
}

// Compile compiles a schema. Empty input, null, and an object without rules accept every value. Compile fails if the
// schema is invalid, is too large, or uses references, or if the Checker has reached its limit.
func (c *Checker) Compile(raw json.RawMessage) (*Schema, error) {
	if s, ok := c.cache[string(raw)]; ok {
		return s, c.spend(estimate{steps: len(raw) / bytesPerStep})
	}

	s, err := c.compile(raw)
	if err != nil {
		return nil, err
	}

	if c.cache == nil || c.cachedBytes > maxCachedBytes {
		c.cache = map[string]*Schema{}
		c.cachedBytes = 0
	}

	c.cache[string(raw)] = s
	c.cachedBytes += s.memory
	return s, nil
}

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

	Partial bool // whether the value, a list or an object, may have more entries than it shows
}

func (m Mask) hides(text string) bool {
	return text == m.Text || (m.Inside && strings.Contains(text, m.Text))
}

// CheckMasked is like Check for a value that contains placeholders. It ignores errors that may depend on the hidden
// content.
func (c *Checker) CheckMasked(s *Schema, value json.RawMessage, mask Mask) error {
	return s.check(c, value, mask)
}

// validate applies a schema to a decoded value, unless that could exceed a limit. It returns the violations, or nil if
// the value is valid.
func (c *Checker) validate(s *Schema, value any) (*jsonschema.ValidationError, error) {
	if err := checkNumbers(value); err != nil {
		return nil, err
	}

	cost := estimate{patterns: s.patterns}
	cost.addSchema(s.rules, value, 0)
	if err := c.spend(cost); err != nil {
		return nil, err
	}

	err := s.compiled.Validate(value)
	if invalid, ok := errors.AsType[*jsonschema.ValidationError](err); ok || err == nil {
		return invalid, nil
	}

	return nil, errors.New("it does not match its schema")
}
