package jsonschema

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// listOf returns a JSON list of n elements; each contains its number if the format has a verb.
func listOf(n int, format string) string {
	out := make([]string, n)
	for i := range out {
		out[i] = format
		if strings.Contains(format, "%") {
			out[i] = fmt.Sprintf(format, i)
		}
	}

	return "[" + strings.Join(out, ",") + "]"
}

// TestExpensiveSchemasAreRefused gives schemas and values that would take minutes or gigabytes.
func TestExpensiveSchemasAreRefused(t *testing.T) {
	numbers := listOf(40_000, "[%d]")
	for name, c := range map[string]struct{ schema, value, want string }{
		"many subschemas":            {`{"items": {"allOf": ` + listOf(100_000, "{}") + `}}`, `[1]`, "too large"},
		"many repetitions":           {`{"pattern": "` + strings.Repeat("x{1000}", 3000) + `"}`, `"x"`, "too large"},
		"repetitions of repetitions": {`{"pattern": "` + strings.Repeat("(?:x{30}){30}", 100) + `"}`, `"x"`, "too large"},
		"ranges without case": {
			`{"pattern": "(?i)` + strings.Repeat("[B-\U0001e942]", 50) + `"}`,
			`"x"`,
			"too large",
		},
		"repetitions in names": {
			`{"patternProperties": {"` + strings.Repeat("x{1000}", 3000) + `": {}}}`,
			`{"x": 1}`,
			"too large",
		},
		"many values to compare with": {`{"items": {"enum": ` + numbers + `}}`, numbers, "too large"},
		"a long text and a pattern": {
			`{"pattern": "^(?:(?:a?b?){400})*c$"}`,
			`"` + strings.Repeat("ab", 400_000) + `"`,
			"simplify the schema",
		},
		"a long list and some values": {`{"items": {"enum": ` + listOf(2000, "[%d]") + `}}`, numbers, "simplify the schema"},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := Compile(json.RawMessage(c.schema))
			if err == nil {
				err = new(Checker).Check(s, json.RawMessage(c.value))
			}

			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%.200v, want %q", err, c.want)
			}
		})
	}
}

// TestOrdinarySchemasCheckLargeValues checks that the bounds leave room for what people use.
func TestOrdinarySchemasCheckLargeValues(t *testing.T) {
	for _, c := range []struct{ schema, value string }{
		{`{"type": "string", "secret": true, "description": "a certificate"}`, `"` + strings.Repeat("x", 1<<20) + `"`},
		{`{"enum": ` + listOf(1000, `"zone %d"`) + `}`, `"zone 7"`},
		{`{"type": "string", "pattern": "^[A-Za-z0-9._-]{1,255}$"}`, `"example"`},
		{`{"items": {"type": "object", "properties": {"name": {"type": "string"}, "uid": {"type": "integer"}}}}`,
			listOf(10_000, `{"name": "user", "uid": %d}`)},
	} {
		s, err := Compile(json.RawMessage(c.schema))
		if err == nil {
			err = new(Checker).Check(s, json.RawMessage(c.value))
		}

		if err != nil {
			t.Errorf("%.100s: %.200v", c.schema, err)
		}
	}
}

// TestManyExpensiveChecksAreRefused checks that many values of one request do not take what one of them may not.
func TestManyExpensiveChecksAreRefused(t *testing.T) {
	s, err := Compile(json.RawMessage(`{"pattern": "^(?:(?:a?b?){400})*c$"}`))
	if err != nil {
		t.Fatal(err)
	}

	var c Checker
	for range 10_000 {
		if err = c.Check(s, json.RawMessage(`"c"`)); err != nil {
			break
		}
	}

	if err == nil || !strings.Contains(err.Error(), "take too long") {
		t.Errorf("%v", err)
	}
}
