package model

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestOnlyObjectsAreReferences(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		`{"$setting":"a"}`:                          `"a"`,
		`{"z":[{ "$setting" : "a" },1.10],"b":"x"}`: `{"z":["a",1.10],"b":"x"}`,
		`"{\"$setting\":\"a\"}"`:                    `"{\"$setting\":\"a\"}"`,
		`["{","$setting",{"$setting":"b"}]`:         `["{","$setting","b"]`,
	} {
		got := ReplaceReferences(json.RawMessage(value), func(key string) json.RawMessage { return ToJSON(key) })
		if string(got) != want {
			t.Errorf("%s becomes %s, want %s", value, got, want)
		}
	}
}

func TestLiteralSecretsNextToReferencesStaySecret(t *testing.T) {
	t.Parallel()
	const passwords = `{"items":{"properties":{"password":{"secret":true}}}}`
	for _, c := range []struct {
		schema, value string
		want          bool
	}{
		{`{"secret":true}`, `{"a":{"$setting":"k"}}`, false},
		{`{"secret":true}`, `{"a":{"$setting":"k"},"b":false}`, true},
		{passwords, `[{"name":"a","password":{"$setting":"k"}}]`, false},
		{passwords, `[{"password":{"$setting":"k"}},{"password":"x"}]`, true},
		{passwords, `{"a":{"$setting":"k"},"password":"x"}`, true},
	} {
		if got := ParseSecrecy(json.RawMessage(c.schema)).HasLiteralSecret(json.RawMessage(c.value)); got != c.want {
			t.Errorf("%s with the schema %s: got %t", c.value, c.schema, got)
		}
	}
}

// FuzzReferences checks that replacing references keeps a value valid, and finds the keys that ReferencedKeys lists.
func FuzzReferences(f *testing.F) {
	f.Add(`[{"$setting":"a"},"{\"$setting\"",{"x":{ "$setting" : "b\u0063" }}]`)
	f.Add(`{"$setting":{"$setting":"a"}}`)
	f.Fuzz(func(t *testing.T, value string) {
		keys, err := ReferencedKeys(json.RawMessage(value))
		if err != nil || !json.Valid([]byte(value)) {
			return
		}

		var found []string
		replaced := ReplaceReferences(json.RawMessage(value), func(key string) json.RawMessage {
			found = append(found, key)
			return json.RawMessage("0")
		})
		if !json.Valid(replaced) || !slices.Equal(Union(found), keys) {
			t.Errorf("%s has the keys %q, and becomes %s with the keys %q", value, keys, replaced, found)
		}
	})
}
