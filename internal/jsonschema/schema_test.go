package jsonschema

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	const user = `{"type": "array", "items": {"type": "object", "properties": {"name": {"type": "string", "index": true, "required": true},
		"age": {"type": "integer", "minimum": 0}, "kind": {"enum": ["a", "b"]}}}}`
	for _, c := range []struct{ schema, value, want string }{
		{``, `{"a": 1}`, ""},
		{`null`, `1`, ""},
		{`{"secret": true, "final": true}`, `1`, ""},
		{`{"type": "integer"}`, `8080`, ""},
		{`{"type": "integer"}`, `9007199254740993`, ""},
		{`{"type": "integer", "maximum": 9007199254740992}`, `9007199254740993`, "it must be at most 9007199254740992"},
		{`{"type": "integer"}`, `8080.5`, "it is a number, and an integer is required"},
		{`{"type": "integer"}`, `"8080"`, ""}, // as the published client types it
		{`{"type": "integer"}`, `"eighty"`, "it is a string, and an integer is required"},
		{`{"type": "integer"}`, `null`, ""},
		{`{"type": "integer"}`, `1e400`, errOutOfRange.Error()},
		{`{"type": "boolean"}`, `"true"`, ""},
		{`{"type": "boolean"}`, `"yes"`, "it is a string, and a boolean is required"},
		{`{"type": "string"}`, `8080`, ""}, // as a command line types it
		{`{"type": "string"}`, `[8080]`, "it is a list, and a string is required"},
		{`{"type": "string", "maxLength": 3}`, `8080`, "it is a number, and a string is required"},
		{`{"type": ["string", "array"]}`, `{}`, "it is an object, and a string or a list is required"},
		{`{"type": "string", "required": true, "pattern": "\\S+@\\S+"}`, `"a@b"`, ""},
		{`{"type": "string", "pattern": "\\S+@\\S+"}`, `"s3cret"`, `it does not match the pattern \S+@\S+`},
		{`{"enum": [1, "two"]}`, `"s3cret"`, `it is not one of [1,"two"]`},
		{`{"enum": ["s3cret-a"], "secret": true}`, `"s3cret"`, "it is not one of the allowed values"},
		{`{"type": "string", "minLength": 3, "maxLength": 4}`, `"s3cret"`, "it has 6 characters, and at most 4 are allowed"},
		{user, `[{"name": "n", "age": 3, "kind": "a"}]`, ""},
		{user, `[{"age": 3}]`, "at /0: it lacks name"},
		{user, `[{"name": "n", "age": -3}]`, "at /0/age: it must be at least 0"},
		{user, `[{"name": 3}]`, "at /0/name: it is a number, and a string is required"}, // within a list types are exact
		{user, `"s3cret"`, "it is a string, and a list is required"},
	} {
		s, err := new(Checker).Compile(json.RawMessage(c.schema))
		if err != nil {
			t.Errorf("%s: %v", c.schema, err)
			continue
		}

		got := ""
		if err := s.check(new(Checker), json.RawMessage(c.value), Mask{}); err != nil {
			got = err.Error()
		}

		if got != c.want || strings.Contains(got, "s3cret") {
			t.Errorf("%s of %s: %q, want %q", c.value, c.schema, got, c.want)
		}
	}
}

func TestExtremeNumbersAreRefusedAlsoAsStrings(t *testing.T) {
	s, err := new(Checker).Compile(json.RawMessage(`{"type": "number", "minimum": 0}`))
	if err != nil {
		t.Fatal(err)
	}

	for number, isValid := range map[string]bool{
		"5e-324": true, "1.7E+308": true, "0.0": true,
		"1e-9999999": false, "1E-999999": false, "0e99999999999999999999": false, "1e309": false,
		"0." + strings.Repeat("1", 1000): false,
	} {
		for _, value := range []string{number, `"` + number + `"`} {
			err := new(Checker).Check(s, json.RawMessage(value))
			if (err == nil) != isValid || (err != nil && !strings.Contains(err.Error(), "out of range")) {
				t.Errorf("%.30s: %v", value, err)
			}
		}
	}
}

func TestCompileRefuses(t *testing.T) {
	for schema, want := range map[string]string{
		`[]`:                              "a schema is a JSON object",
		`{"type": "text"}`:                `schema: type "text" is unknown`,
		`{"secret": "true"}`:              "schema: secret must be true or false",
		`{"items": {"password": 1}}`:      "schema.items: password must be true or false",
		`{"items": {"type": "text"}}`:     `schema.items: type "text" is unknown`,
		`{"$ref": "file:///etc/passwd"}`:  "schema: $ref is not supported",
		`{"allOf": [{"$ref": "#"}]}`:      "schema.allOf[0]: $ref is not supported",
		`{"pattern": "("}`:                "/pattern: it is not of the format regex",
		`{"minLength": "x"}`:              "/minLength: ",
		`{"maximum": 1e999}`:              "a number in it is out of range",
		`{"$schema": "http://x.example"}`: "$schema is not supported",
	} {
		_, err := new(Checker).Compile(json.RawMessage(schema))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", schema, err, want)
		}
	}
}

func FuzzCheck(f *testing.F) {
	f.Add([]byte(`{"type": "integer", "minimum": 3}`), []byte(`"12"`))
	f.Add([]byte(`{"properties": {"a": {"required": true, "pattern": "^x"}}, "anyOf": [{}, {"not": {}}]}`),
		[]byte(`{"a": "y"}`))
	f.Add([]byte(`{"items": [1], "uniqueItems": true}`), []byte(`[1, 1]`))
	f.Fuzz(func(t *testing.T, schema, value []byte) {
		s, err := new(Checker).Compile(schema)
		if err != nil {
			if err.Error() == "" {
				t.Error("a refusal without a message")
			}

			return
		}

		if err := s.check(new(Checker), value, Mask{}); err != nil && err.Error() == "" {
			t.Error("a refusal without a message")
		}
	})
}
