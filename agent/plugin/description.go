package plugin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/exactjson"
	"github.com/muster-hq/muster/internal/jsonschema"
	"github.com/muster-hq/muster/internal/pattern"
)

const (
	maxDescription = 64 << 10
	maxState       = 16 << 10 // bytes of a state, and of the attributes of a resource
	maxDepth       = 10
	maxWatched     = 32
	minInterval    = 5 // seconds
	maxInterval    = 24 * 60 * 60
)

// Limits bounds one call of a plugin.
type Limits struct {
	ReadSeconds  int `json:"readSeconds"`
	ApplySeconds int `json:"applySeconds"`
	MemoryMiB    int `json:"memoryMiB"`
}

func defaultLimits() Limits { return Limits{ReadSeconds: 15, ApplySeconds: 60, MemoryMiB: 256} }

// validate returns an error for the first limit that is out of range. The maximum for a read stays below the agent's
// one-minute timeout for a check.
func (l Limits) validate() error {
	if err := checkRange("limits.readSeconds", l.ReadSeconds, 1, 45); err != nil {
		return err
	}

	if err := checkRange("limits.applySeconds", l.ApplySeconds, 1, 900); err != nil {
		return err
	}

	return checkRange("limits.memoryMiB", l.MemoryMiB, 1, 1024)
}

func checkRange(name string, n, lowest, highest int) error {
	if n < lowest || n > highest {
		return fmt.Errorf("%s must be from %d to %d", name, lowest, highest)
	}

	return nil
}

// Description is the response of a plugin to "describe". It is immutable.
type Description struct {
	Summary  string                     `json:"description"`
	Schema   map[string]json.RawMessage `json:"schema"`
	Watch    []string                   `json:"watch"`
	Interval int                        `json:"interval"` // seconds
	Limits   Limits                     `json:"limits"`
	Keep     bool                       `json:"keep"` // uninstalling leaves the resources as they are

	compiled   *jsonschema.Schema
	properties map[string]*property
}

// property is the schema of one attribute or fact.
type property struct {
	Type                        any
	Secret, ReadOnly, WriteOnly bool
	compiled                    *jsonschema.Schema
}

var propertyName = pattern.Lazy(`^[A-Za-z]\w{0,62}$`)

// parseDescription decodes and validates a plugin's response to "describe", fills in the default limits, and compiles
// its schema.
func parseDescription(answer []byte) (*Description, error) {
	// Check the syntax, size and nesting first. A schema is nested more deeply than the values that it describes.
	if _, err := parseObject(answer, maxDescription, 3*maxDepth); err != nil {
		return nil, err
	}

	d := &Description{Limits: defaultLimits()}
	if err := resource.Decode(answer, d); err != nil {
		return nil, err
	}

	d.Summary = oneLine(d.Summary)
	if err := d.Limits.validate(); err != nil {
		return nil, err
	}

	if err := checkRange("interval", cmp.Or(d.Interval, minInterval), minInterval, maxInterval); err != nil {
		return nil, err
	}

	if err := checkRange("the number of paths in watch", len(d.Watch), 0, maxWatched); err != nil {
		return nil, err
	}

	// A path that starts with a placeholder can be validated only once that is filled in.
	for _, name := range d.Watch {
		if err := sys.CheckPath(name); err != nil && !strings.HasPrefix(name, "{") {
			return nil, fmt.Errorf("watch: %w", err)
		}
	}

	if err := d.compile(); err != nil {
		return nil, fmt.Errorf("schema: %w", err)
	}

	return d, nil
}

// compile compiles the plugin's JSON schema, both as a whole and for each property, so that single values can be
// validated. It rejects property names that are not simple identifiers or that the protocol reserves.
func (d *Description) compile() (err error) {
	var properties map[string]json.RawMessage
	if json.Unmarshal(d.Schema["properties"], &properties) != nil {
		return errors.New(`it needs properties, as in {"schema": {"properties": {"size": {"type": "integer"}}}}`)
	}

	delete(d.Schema, "$schema")
	delete(d.Schema, "$id")
	if d.compiled, err = new(jsonschema.Checker).Compile(encode(d.Schema)); err != nil {
		return err
	}

	d.properties = map[string]*property{}
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		if !propertyName().MatchString(name) || slices.Contains([]string{"ensure", "present", "error", "differs"}, name) {
			return fmt.Errorf("rename the property %.70q: use letters, digits and _, and not ensure, present or error", name)
		}

		p := &property{}
		if json.Unmarshal(properties[name], p) != nil {
			return fmt.Errorf("the property %s must be an object", name)
		}

		// Wrapping the schema in allOf makes it strict: a string that contains a number is not accepted as a number.
		strict := fmt.Appendf(nil, `{"secret":%t,"allOf":[%s]}`, p.Secret, properties[name])
		p.compiled, err = new(jsonschema.Checker).Compile(strict)
		if err != nil {
			return err
		}

		d.properties[name] = p
	}

	return nil
}

// Names returns the sorted names of the attributes or facts.
func (d *Description) Names() []string { return slices.Sorted(maps.Keys(d.properties)) }

// checkValues validates each value against the schema of its property.
func (d *Description) checkValues(values resource.State) error {
	var checker jsonschema.Checker
	for _, name := range slices.Sorted(maps.Keys(values)) {
		p := d.properties[name]
		if p == nil {
			return fmt.Errorf("unknown attribute %.70q; the schema has %s", name, strings.Join(d.Names(), ", "))
		}

		if err := checker.Check(p.compiled, encode(values[name])); err != nil {
			return fmt.Errorf("%s does not match the schema: %w", name, err)
		}
	}

	return nil
}

// redact returns a value as it may leave the machine.
func (d *Description) redact(name string, value any) any {
	if p := d.properties[name]; p != nil && p.Secret {
		return "***"
	}

	return value
}

// parseObject decodes one JSON object, without its members that are null. Equal numbers get the same spelling. Errors
// quote nothing of the input, which may be secret.
func parseObject(data []byte, maxBytes, depth int) (object resource.State, err error) {
	value := jsontext.Value(bytes.Clone(bytes.TrimSpace(data)))
	switch {
	case len(value) == 0:
		return nil, errors.New("it is empty: print one JSON object on standard output")
	case len(value) > maxBytes:
		return nil, fmt.Errorf("it is larger than %d KiB", maxBytes>>10)
	}

	var syntax *jsontext.SyntacticError
	if errors.As(value.Canonicalize(jsontext.CanonicalizeRawInts(false)), &syntax) {
		return nil, fmt.Errorf("it is not valid JSON at byte %d: print one object, and messages on standard error",
			syntax.ByteOffset+1)
	}

	if exactjson.Decode(value, &object) != nil || object == nil {
		return nil, errors.New("it is not a JSON object")
	}

	maps.DeleteFunc(object, func(_ string, v any) bool { return v == nil })
	return object, checkTokens(value, depth)
}

// checkTokens refuses deep nesting, and control characters other than tabs and line ends.
func checkTokens(value []byte, depth int) error {
	forbidden := func(r rune) bool { return unicode.IsControl(r) && !strings.ContainsRune("\t\r\n", r) }
	decoder := jsontext.NewDecoder(bytes.NewReader(value))
	for more := true; more; more = decoder.StackDepth() > 0 {
		switch token, err := decoder.ReadToken(); {
		case err != nil:
			return err
		case decoder.StackDepth() > depth:
			return fmt.Errorf("it is nested more than %d levels deep", depth)
		case strings.ContainsFunc(token.String(), forbidden):
			return errors.New("it contains a control character")
		}
	}

	return nil
}

// encode encodes a value that was decoded from JSON.
func encode(value any) []byte {
	data, _ := json.Marshal(value) // such values cannot fail
	return data
}

// text returns a string as it is, and other values as JSON.
func text(value any) string {
	if s, ok := value.(string); ok {
		return s
	}

	return string(encode(value))
}

// oneLine turns a plugin's output into a single line that is safe for a log or a terminal. Long output is shortened to
// its beginning and its end.
func oneLine(s string) string {
	const half = 400
	if len(s) > 2*half {
		s = strings.ToValidUTF8(s[:half]+" ... "+s[len(s)-half:], "")
	}

	return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
}
