package model_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestSecrecyFollowsTheSchema(t *testing.T) {
	for _, c := range []struct{ schema, value, want string }{
		{`{"type": "string"}`, `"x"`, `"x"`},
		{`{"secret": true}`, `{"a": 1}`, `"********"`},
		{`{"password": true}`, `"x"`, `"********"`},
		{`{"properties": {"password": {"type": "string"}, "secret": {"type": "boolean"}}}`,
			`{"password": "x"}`, `{"password": "x"}`},
		{`{"properties": {"a": {"secret": true}}}`, `{"a": "x", "b": "y"}`, `{"a": "********", "b": "y"}`},
		{`{"properties": {"a": {"\u0073ecret": true}}}`, `{"a": "x"}`, `{"a": "********"}`},
		{`{"properties": {"a": {"properties": {"b": {"secret": true}}}}}`, `{"a": {"b": [1, 2], "c": null}}`,
			`{"a": {"b": "********", "c": null}}`},
		{`{"properties": {"a": {"secret": true}}}`, `"a=x"`, `"********"`}, // not what the schema describes
		{`{"items": {"properties": {"a": {"secret": true}}}}`, `[{"a": 1}, {"b": 1}]`, `[{"a": "********"}, {"b": 1}]`},
		{`{"prefixItems": [{}, {"secret": true}]}`, `["x", "y"]`, `["********", "********"]`},
		{`{"properties": {"a": {}}, "additionalProperties": {"secret": true}}`,
			`{"a": "x", "b": "y"}`, `{"a": "x", "b": "********"}`},
		{`{"properties": {"a": {}}, "patternProperties": {"^a": {"secret": true}}}`,
			`{"a": "x", "ab": "y"}`, `{"a": "********", "ab": "********"}`},
		{`{"anyOf": [{"type": "null"}, {"properties": {"a": {"secret": true}}}], "properties": {"b": {"secret": true}}}`,
			`{"a": "x", "b": "y", "c": "z"}`, `{"a": "********", "b": "********", "c": "z"}`},
		{`{"contentSchema": {"properties": {"a": {"secret": true}}}}`, `"{\"a\": \"x\"}"`, `"********"`}, // JSON in a string
		{`{"secret": true}`, `null`, `null`},
	} {
		got := model.ParseSecrecy(json.RawMessage(c.schema)).Mask(json.RawMessage(c.value))
		if !sameJSON(t, got, json.RawMessage(c.want)) {
			t.Errorf("%s with schema %s is shown as %s, want %s", c.value, c.schema, got, c.want)
		}
	}
}

func sameJSON(t *testing.T, a, b json.RawMessage) bool {
	t.Helper()
	var x, y any
	if err := json.Unmarshal(a, &x); err != nil {
		t.Fatalf("%s: %v", a, err)
	}

	if err := json.Unmarshal(b, &y); err != nil {
		t.Fatalf("%s: %v", b, err)
	}

	return reflect.DeepEqual(x, y)
}

// A masked value has no secret, and sent back it is the value again.
func FuzzSecrecy(f *testing.F) {
	f.Add(`{"items": {"properties": {"pin": {"secret": true}}}}`,
		`[{"name": "a", "pin": "1"}, {"name": "a", "pin": "2"}, {"name": "b"}]`)
	f.Add(`{"properties": {"a": {"additionalProperties": {"password": true}}}, "allOf": [{"items": [{"secret": true}]}]}`,
		`{"a": {"x": [1, "two", null]}, "b": {}}`)
	f.Fuzz(func(t *testing.T, schema, value string) {
		if !json.Valid([]byte(value)) {
			return
		}

		s := model.ParseSecrecy(json.RawMessage(schema))
		v := json.RawMessage(value)
		masked := s.Mask(v)
		if texts := s.Texts(masked); slices.ContainsFunc(texts, func(text string) bool { return text != model.MaskText }) {
			t.Errorf("schema %s, value %s: %s shows %q", schema, value, masked, texts)
		}

		again, _, err := s.Unmask(masked, v)
		if err != nil || !sameJSON(t, again, v) {
			t.Errorf("schema %s, value %s: %s becomes %s, %v", schema, value, masked, again, err)
		}

		if !s.Covers(s) || !s.Or(s).Covers(s) {
			t.Errorf("schema %s does not cover itself", schema)
		}
	})
}

func TestSchemaOfASecrecyMarksTheSameParts(t *testing.T) {
	for _, schema := range []string{
		`{}`,
		`{"password": true}`,
		`{"properties": {"user": {}}, "additionalProperties": {"secret": true}}`,
		`{"items": {"properties": {"token": {"secret": true}}}}`,
	} {
		want := model.ParseSecrecy(json.RawMessage(schema))
		if got := model.ParseSecrecy(want.Schema()); !got.Covers(want) || !want.Covers(got) {
			t.Errorf("%s became %s", schema, want.Schema())
		}
	}
}

// nestedSchema returns inner, wrapped depth times in the format.
func nestedSchema(depth int, format, inner string) string {
	for range depth {
		inner = fmt.Sprintf(format, inner)
	}

	return inner
}

func TestIntricateSecrecyHidesTheWholeValue(t *testing.T) {
	const secret = `{"secret": true}`
	const anyField = `{"additionalProperties": %s}`

	// Each of these names its fields at another level, so their union has a part for each combination of names.
	var levels []string
	var union *model.Secrecy
	for i := range 8 {
		named := `{"properties": {"a": {}, "b": {}, "c": {}}, "additionalProperties": ` +
			nestedSchema(8-i, anyField, secret) + `}`
		levels = append(levels, nestedSchema(i, anyField, named))
		union = union.Or(model.ParseSecrecy(json.RawMessage(levels[i])))
	}

	if !union.Whole() {
		t.Error("the union of several schemas is not limited")
	}

	deep := nestedSchema(28, `{"properties": {"a": %s}}`, secret)
	for name, schemas := range map[string][]string{
		"combinations": levels,
		"deep":         {deep, deep},
		"many":         slices.Repeat([]string{`{"items": ` + secret + `}`}, 5000),
	} {
		if !model.ParseSecrecy(json.RawMessage(`{"allOf": [` + strings.Join(schemas, ",") + `]}`)).Whole() {
			t.Errorf("%s: the value is not secret as a whole", name)
		}
	}
}

func TestUnmaskingAnEditedListTakesLinearWork(t *testing.T) {
	const items = 500
	secrecy := model.ParseSecrecy(json.RawMessage(`{"items": {"properties": {"p": {"secret": true}}}}`))
	old := model.ToJSON(slices.Repeat([]map[string]string{{"name": "old", "p": "s3cret"}}, items))
	edited := model.ToJSON(slices.Repeat([]map[string]string{{"name": "new", "p": model.MaskText}}, items))

	allocations := testing.AllocsPerRun(1, func() {
		if value, _, err := secrecy.Unmask(edited, old); err != nil || strings.Count(string(value), "s3cret") != items {
			t.Errorf("%.100s: %v", value, err)
		}
	})
	if allocations > 500*items {
		t.Errorf("%.0f allocations for %d items", allocations, items)
	}
}

func TestMasksCannotMultiplyALargeSecret(t *testing.T) {
	secrecy := model.ParseSecrecy(json.RawMessage(`{"items": {"secret": true}}`))
	old := model.ToJSON([]string{strings.Repeat("s", 100_000)})
	for count, isValid := range map[int]bool{1: true, 100: false} {
		value, _, err := secrecy.Unmask(model.ToJSON(slices.Repeat([]string{model.MaskText}, count)), old)
		if (err == nil) != isValid {
			t.Errorf("%d masks became %d bytes: %v", count, len(value), err)
		}
	}
}
