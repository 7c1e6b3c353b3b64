package formats

import (
	"os"
	"path/filepath"
	"testing"
)

// forEachRelease runs a parallel subtest with the directory of each recorded release.
func forEachRelease(t *testing.T, test func(t *testing.T, dir string)) {
	t.Helper()
	for _, dir := range releases(t) {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			t.Parallel()
			test(t, dir)
		})
	}
}

func releases(t *testing.T) []string {
	t.Helper()
	dirs, _ := filepath.Glob("testdata/releases/*") // the pattern is valid
	if len(dirs) == 0 {
		t.Fatal("no release has been recorded")
	}

	return dirs
}

func readFile(t *testing.T, path ...string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return data
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
