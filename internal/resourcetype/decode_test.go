package resourcetype

import (
	"strings"
	"testing"
)

type sample struct {
	Path  string `json:"path" id:"true"`
	Parts []struct {
		Kind string `json:"kind" enum:"a,b"`
	} `json:"parts,omitempty"`
}

func (s *sample) ID(name string) string { return s.Path + "#" + name }
func (s *sample) Validate(string) error { return checkPath("path", s.Path) }

func TestDecodeNamesTheMistake(t *testing.T) {
	if err := Decode("/a#x", []byte(`{"path":"/a","parts":[{"kind":"b"}]}`), new(sample)); err != nil {
		t.Fatal(err)
	}

	for want, text := range map[string]string{
		`{}`:                                   `"path" is missing`,
		`{"path":"a"}`:                         "absolute",
		`{"path":"/a/"}`:                       `write "/a"`,
		`{"path":"/a\n"}`:                      "control character",
		`{"path":"/b"}`:                        `describe "/b#NAME"`,
		`{"path":"/a","parts":[{}]}`:           `"kind" is missing`,
		`{"path":"/a","parts":[{"kind":"c"}]}`: "one of a, b",
		`{"path":"/a","parts":[{"kind":"a","x":1}]}`: `unknown field "x"`,
	} {
		if err := Decode("/a#x", []byte(want), new(sample)); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Decode(%s) = %v, want an error with %q", want, err, text)
		}
	}
}

func FuzzAttributes(f *testing.F) {
	for _, d := range List() {
		f.Add(d.Name, "example", []byte(d.Example))
	}

	f.Fuzz(func(t *testing.T, resourceType, name string, want []byte) {
		d, ok := Get(resourceType)
		if !ok {
			return
		}

		attributes := d.New()
		if Unmarshal(want, attributes) != nil {
			return
		}

		if id := attributes.ID(name); Decode(id, want, d.New()) == nil && id == "" && name != "" {
			t.Errorf("%s accepts %s without an id", resourceType, want)
		}
	})
}
