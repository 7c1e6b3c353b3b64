package yamldoc

import (
	"encoding/json"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model/ordered"
)

// TestSecondDocumentIsRefused checks that a file with several documents is refused, since only the first would be used.
func TestSecondDocumentIsRefused(t *testing.T) {
	for text, want := range map[string]string{
		"name: a\n":                        "",
		"---\nname: a\n---\n":              "",
		"---\nname: a\n...\n# the end\n":   "",
		"name: a\n---\nname: b\n":          "line 3: there is a second document",
		"name: a\n---\n# none\n---\nb: {}": "line 5: there is a second document",
		"name: a\n---\n}":                  "line 3: this is not YAML",
	} {
		_, err := Decode([]byte(text))
		if (want == "" && err != nil) || (want != "" && (err == nil || !strings.Contains(err.Error(), want))) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestDecodeYAML(t *testing.T) {
	for text, want := range map[string]string{
		"a: 9007199254740993\nb: !!float 1.50\nc: 0.5\nd: 644\ne: 0640\n": `{"a":9007199254740993,"b":1.50,"c":0.5,"d":644,"e":"0640"}`,
		"a: &a {x: 1}\nb: &b {x: 2, y: 2}\nc: {<<: [*a, *b]}\n":           `{"a":{"x":1},"b":{"x":2,"y":2},"c":{"x":1,"y":2}}`,
		"z: 1\na: [x, null, true, ~]\n":                                   `{"z":1,"a":["x",null,true,null]}`,
		"on: [a]\nyes: no\nmode: '0644'\nwhen: 2020-01-01\n":              `{"on":["a"],"yes":"no","mode":"0644","when":"2020-01-01"}`,
		"base: &b {x: 1, y: 2}\nd: {<<: *b, y: 3}\ne: *b\n":               `{"base":{"x":1,"y":2},"d":{"y":3,"x":1},"e":{"x":1,"y":2}}`,
		"": `null`,
	} {
		v, err := Decode([]byte(text))
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}

		if b, err := json.Marshal(v); err != nil || string(b) != want {
			t.Errorf("%q: %s, %v; want %s", text, b, err, want)
		}
	}

	bomb := "a: &a [x,x,x,x,x,x,x,x,x,x]\n"
	for c := 'b'; c < 'k'; c++ {
		bomb += string(c) + ": &" + string(c) + " [" +
			strings.TrimSuffix(strings.Repeat("*"+string(c-1)+",", 10), ",") + "]\n"
	}

	for text, want := range map[string]string{
		"a: 1\na: 2\n":      `line 2: the key "a" is already in line 1`,
		"<<: !env {a: 1}":   "line 1: << must refer to an object without a tag",
		"<<: [!env {a: 1}]": "line 1: << must refer to an object without a tag",
		"a: [":              "line 1",
		"? [x]\n: 1\n":      "line 1: a key must be a string",
		"a: .inf\n":         "line 1: this number",
		bomb:                "too large",
	} {
		if _, err := Decode([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.30q: %v, want %s", text, err, want)
		}
	}
}

func TestValueThatWouldChangeUnnoticedIsRefused(t *testing.T) {
	for _, value := range []string{
		"1.10", "2.0", "0o640", "0x10", "1234567e8", "+3225550100", "1_000", "!env PASSWORD",
		"!secret", "!vault {a: b}", "!!binary aGk=",
	} {
		if v, err := Decode([]byte("a: 1\nb: " + value)); err == nil || !strings.Contains(err.Error(), "line 2") ||
			!strings.Contains(err.Error(), "quote") {
			t.Errorf("%s: %v, %v", value, v, err)
		}
	}
}

func TestPrintedNumberIsReadBack(t *testing.T) {
	for _, number := range []json.Number{"1", "-0.5", "1.50", "1e3", "1E+400", "12345678901234567890123"} {
		text, err := yaml.Marshal(ordered.NumberToYAML(number))
		if err != nil {
			t.Fatal(err)
		}

		if v, err := Decode(text); v != number || err != nil {
			t.Errorf("%s was printed as %s, and read as %#v, %v", number, text, v, err)
		}
	}
}

func FuzzDecodeYAML(f *testing.F) {
	for _, s := range []string{
		"a: 1", "a: &x [1]\nb: *x", "<<: {a: 1}", "- 1e5\n- .nan", "a: !!binary aGk=", "? {}\n: 1",
	} {
		f.Add([]byte(s))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		v, err := Decode(text)
		if err != nil {
			return
		}

		if _, err := json.Marshal(v); err != nil {
			t.Errorf("%q was converted to invalid JSON: %v", text, err)
		}
	})
}
