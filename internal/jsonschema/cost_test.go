package jsonschema

import (
	"encoding/json"
	"fmt"
	"runtime"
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

// signedLists returns all lists of n numbers that are 1 or -1. The library's hash function ignores signs.
func signedLists(n int) string {
	signs := strings.NewReplacer("0", "1,", "1", "-1,")
	lists := make([]string, 1<<n)
	for i := range lists {
		lists[i] = "[" + strings.TrimSuffix(signs.Replace(fmt.Sprintf("%0*b", n, i)), ",") + "]"
	}

	return "[" + strings.Join(lists, ",") + "]"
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
		"an error for each pair":      {`{"items": {"anyOf": ` + listOf(900, "false") + `}}`, listOf(6000, "0"), "64 MiB"},
		"a list inside a string": {
			`{"type": ["number", "array"], "items": {"anyOf": ` + listOf(900, "false") + `}}`,
			`"` + listOf(6000, "0") + `"`,
			"it is a string",
		},
		"numbers to compare with":  {`{"items": {"enum": ` + listOf(4000, "1%d") + `}}`, listOf(6000, "0"), "steps"},
		"items with the same hash": {`{"uniqueItems": true}`, signedLists(14), "steps"},
		"a long name above many rules": {
			`{"properties": {"` + strings.Repeat("n", 200_000) + `": {"anyOf": ` + listOf(900, "true") + `}}}`,
			`1`,
			"too large",
		},
		"a reference under the name of a keyword": {`{"dependencies": {"enum": {"$ref": "#"}}}`, `1`, "not supported"},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := new(Checker).Compile(json.RawMessage(c.schema))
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
		s, err := new(Checker).Compile(json.RawMessage(c.schema))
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
	s, err := new(Checker).Compile(json.RawMessage(`{"pattern": "^c{1,900}"}`))
	if err != nil {
		t.Fatal(err)
	}

	var c Checker
	value := json.RawMessage(`"` + strings.Repeat("c", 1000) + `"`)
	for range 10_000 {
		if err = c.Check(s, value); err != nil {
			break
		}
	}

	if err == nil || !strings.Contains(err.Error(), "take too long") {
		t.Errorf("%v", err)
	}
}

func TestOneRequestChecksTheSettingsOfTenThousandHosts(t *testing.T) {
	var c Checker
	for schema, value := range map[string]string{
		`{"type": "string", "pattern": "^[a-z0-9.-]{1,255}$"}`: `"web1.prod.example.org"`,
		`{"type": "integer", "minimum": 1, "maximum": 65535}`:  `8080`,
		`{"enum": ` + listOf(100, `"zone %d"`) + `}`:           `"zone 7"`,
	} {
		for range 10_000 {
			s, err := c.Compile(json.RawMessage(schema))
			if err == nil {
				err = c.Check(s, json.RawMessage(value))
			}

			if err != nil {
				t.Fatalf("%.60s: %v", schema, err)
			}
		}
	}
}

// TestEstimateCoversWhatTheLibraryAllocates hides failing rules behind each keyword that applies a subschema.
func TestEstimateCoversWhatTheLibraryAllocates(t *testing.T) {
	failing := `{"anyOf": ` + listOf(300, "false") + `}`
	value := json.RawMessage(listOf(50, `{"a": 1}, [1]`))
	for _, rule := range []string{
		`"allOf": [%s]`, `"anyOf": [%s]`, `"oneOf": [%s]`, `"not": %s`, `"if": %s`, `"if": true, "then": %s`,
		`"if": false, "else": %s`, `"items": %s`, `"prefixItems": [%s]`, `"contains": %s`, `"unevaluatedItems": %s`,
		`"additionalItems": %s`, `"properties": {"a": %s}`, `"patternProperties": {"a": %s}`, `"propertyNames": %s`,
		`"additionalProperties": %s`, `"unevaluatedProperties": %s`, `"dependencies": {"a": %s}`,
		`"dependentSchemas": {"a": %s}`,
	} {
		var c Checker
		s, err := c.Compile(json.RawMessage(`{"items": {` + fmt.Sprintf(rule, failing) + `}}`))
		if err != nil {
			t.Fatal(err)
		}

		decoded, err := c.decode(value)
		if err != nil {
			t.Fatal(err)
		}

		cost := estimate{patterns: s.patterns}
		cost.addSchema(s.rules, decoded, 0)

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_ = s.compiled.Validate(decoded)
		runtime.ReadMemStats(&after)

		// About half of what the library allocates is garbage.
		if allocated := int(after.TotalAlloc - before.TotalAlloc); allocated > 3*cost.bytes {
			t.Errorf("%s: allocated %d bytes, but estimated %d", rule, allocated, cost.bytes)
		}
	}
}
