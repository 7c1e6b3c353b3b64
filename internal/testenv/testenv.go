// Package testenv gives tests what lies outside their package: the built programs and the shared directory.
package testenv

import (
	"os"
	"path/filepath"
	"testing"
)

// Shared returns the path of a file or directory below $MUSTER_SHARED, which has material of others that this
// repository does not contain. If the variable is not set, the test is switched off: Shared returns false, and the test
// returns.
func Shared(t testing.TB, name string) (path string, on bool) {
	t.Helper()
	dir := os.Getenv("MUSTER_SHARED")
	if dir == "" {
		t.Logf("switched off: set MUSTER_SHARED to the directory that has %s", name)
		return "", false
	}

	if !filepath.IsAbs(dir) {
		t.Fatalf("MUSTER_SHARED=%s: give an absolute path, since each package is tested in its own directory", dir)
	}

	path = filepath.Join(dir, name)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("MUSTER_SHARED: %v", err)
	}

	return path, true
}

// Conda returns the directory of the programs that scripts/setup-lab has installed from conda-forge under a name. If
// they are missing, it skips the test.
func Conda(t testing.TB, name string) string {
	t.Helper()
	cache, _ := os.UserCacheDir() // then nothing is found
	dir := filepath.Join(cache, "muster-"+name)
	if _, err := os.Stat(filepath.Join(dir, "installed")); err != nil {
		t.Skipf("%s is not installed: run scripts/setup-lab where micromamba is", name)
	}

	return filepath.Join(dir, "bin")
}
