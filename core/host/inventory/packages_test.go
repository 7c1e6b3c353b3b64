package inventory

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestPackagesOfAnotherShapeAreRefused(t *testing.T) {
	for _, text := range []string{
		`[]`, `"a"`, `{"a": 1}`, `{"a": ["1"]}`, `{"a": "1", "a": "2"}`, `{"a\n": "1"}`, `{"a": "1"`,
	} {
		if validateValue(model.DocumentPackages, []byte(text)) == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

func FuzzPackagesReadLikeAMap(f *testing.F) {
	for _, text := range []string{`{}`, `null`, `{"z": "1", "kernel": "5.1 5.2", "\u00e4": ""}`} {
		if err := validateValue(model.DocumentPackages, []byte(text)); err != nil {
			f.Errorf("%s: %v", text, err)
		}

		f.Add([]byte(text))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		var got Packages
		if got.UnmarshalJSON(text) != nil || validateValue(model.DocumentPackages, text) != nil {
			return
		}

		var want map[string]string
		if err := json.Unmarshal(text, &want); err != nil || len(got) != len(want) {
			t.Fatalf("%d packages, want %v: %v", len(got), want, err)
		}

		for name, versions := range want {
			if !slices.Equal(got.Versions(name), strings.Fields(versions)) {
				t.Errorf("%q has %q, want %q", name, got.Versions(name), versions)
			}
		}
	})
}
