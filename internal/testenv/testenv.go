// Package testenv gives tests access to what lies outside their package: the built programs, installed tools, and the
// environment variables that enable optional tests.
//
// A test that was not enabled is skipped with a reason that starts with "opt-in: " and says how to enable it. CI lists
// such skips, and fails on all others.
package testenv

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// longVariable enables the long tests, and holds the duration of the randomized ones. make test-full sets it.
const longVariable = "MUSTER_LONG"

// quickSeeds is the number of seeds that a randomized test runs in make test.
const quickSeeds = 10

// IsLong reports whether long tests are enabled. A test that normally tries a sample of its cases should then try all.
func IsLong() bool { return os.Getenv(longVariable) != "" }

// RequireLong skips the test unless long tests are enabled.
func RequireLong(t testing.TB) {
	t.Helper()
	if !IsLong() {
		t.Skipf("opt-in: run make test-full, or set %s=1m", longVariable)
	}
}

// Long returns how long a randomized test should keep trying new cases. It returns 0 unless long tests are enabled.
func Long(t testing.TB) time.Duration {
	t.Helper()
	if !IsLong() {
		return 0
	}

	duration, err := time.ParseDuration(os.Getenv(longVariable))
	if err != nil {
		t.Fatalf("%s must be a duration such as 10m: %v", longVariable, err)
	}

	return duration
}

// Seeds returns how many of its fixed seeds a randomized test should run: all of them if long tests are enabled, and at
// most 10 otherwise.
func Seeds(all uint64) uint64 {
	if IsLong() {
		return all
	}

	return min(all, quickSeeds)
}

// OptIn returns the path in an environment variable, and skips the test if the variable is not set. It is for programs
// and files that scripts/setup-lab cannot install. description completes the sentence "set VARIABLE to".
func OptIn(t testing.TB, variable, description string) string {
	t.Helper()
	path := os.Getenv(variable)
	if path == "" {
		t.Skipf("opt-in: set %s to %s", variable, description)
	}

	if !filepath.IsAbs(path) {
		t.Fatalf("%s=%s must be an absolute path, because each package is tested in its own directory", variable, path)
	}

	return path
}

// PublishedClient returns the directory with the source of ComodIT's client, which this repository does not contain. It
// skips the test unless $COMODIT_CLIENT is set.
func PublishedClient(t testing.TB) string {
	t.Helper()
	return OptIn(t, "COMODIT_CLIENT", "the directory with the source of ComodIT's client (make test-full PART=client)")
}

// Shared returns the path of a file or directory below $MUSTER_SHARED, which holds third-party material that this
// repository does not contain. It skips the test unless the variable is set.
func Shared(t testing.TB, name string) string {
	t.Helper()
	path := filepath.Join(OptIn(t, "MUSTER_SHARED", "the directory that contains "+name), name)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("MUSTER_SHARED: %v", err)
	}

	return path
}

// Conda returns the directory with the programs that "scripts/setup-lab --conda name" installs. It skips the test if
// they are missing.
func Conda(t testing.TB, name string) string {
	t.Helper()
	cache, _ := os.UserCacheDir() // then nothing is found
	dir := filepath.Join(cache, "muster-"+name)
	if _, err := os.Stat(filepath.Join(dir, "installed")); err != nil {
		t.Skipf("%s is not installed: run scripts/setup-lab --conda %[1]s", name)
	}

	return filepath.Join(dir, "bin")
}
