package structure

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestFuzzingPageListsTheDirectoriesWithTargets(t *testing.T) {
	files := sources(t, os.DirFS("../.."))
	withTargets := map[string]bool{}
	for name, source := range files {
		if strings.HasSuffix(name, "_test.go") && strings.Contains(source, "\nfunc Fuzz") {
			directory, _, _ := strings.Cut(name, "/")
			withTargets[directory] = true
		}
	}

	var listed []string
	for _, match := range regexp.MustCompile("`(\\w+)`(?:,| \\|)").FindAllStringSubmatch(files["docs/develop/fuzzing.md"], -1) {
		listed = append(listed, match[1])
	}

	slices.Sort(listed)
	if want := slices.Sorted(maps.Keys(withTargets)); !slices.Equal(listed, want) {
		t.Errorf("docs/develop/fuzzing.md lists %q, but the fuzz targets are in %q", listed, want)
	}
}
