package virtualenvs

import (
	"path"
	"slices"
	"testing"
)

const nestedRequirements = "-r base.txt # shared\n--constraint=../pins.txt\r\n  -c \\\n'/a b'\n" +
	"# -r old.txt\n-r https://example.org/r.txt\n--require-hashes\nflask-restful\n"

func TestLocalInclusionsAreFound(t *testing.T) {
	want := []string{"/srv/shop/base.txt", "/srv/pins.txt", "/a b"}
	if got := includedFiles("/srv/shop", nestedRequirements); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzIncludedFiles(f *testing.F) {
	f.Add(nestedRequirements)
	f.Fuzz(func(t *testing.T, content string) {
		for _, name := range includedFiles("/srv", content) {
			if !path.IsAbs(name) || path.Clean(name) != name {
				t.Errorf("%q is not a clean absolute path", name)
			}
		}
	})
}
