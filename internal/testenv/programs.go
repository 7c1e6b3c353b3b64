//go:build unix

package testenv

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// binVariable names the directory of programs that are already built. The Makefile sets it.
const binVariable = "MUSTER_TEST_BIN"

// mainModule has to be named, because the benchmarks run in a module of their own.
const mainModule = "github.com/muster-hq/muster"

// Programs returns the directory with muster and muster-agent. Unless $MUSTER_TEST_BIN names that directory, it runs
// make build first. Callers in all test processes wait for one another, so the programs are linked only once.
func Programs(t testing.TB) string {
	t.Helper()
	if dir := os.Getenv(binVariable); dir != "" {
		return dir
	}

	dir, err := build()
	if err != nil {
		t.Fatal(err)
	}

	return dir
}

func build() (string, error) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", mainModule).Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}

	return buildIn(strings.TrimSpace(string(root)))
}

// buildIn runs make build in the repository at root, and returns the directory with the programs. A lock on the
// Makefile serializes the builds of concurrent test binaries.
func buildIn(root string) (string, error) {
	lock, err := os.Open(filepath.Join(root, "Makefile"))
	if err != nil {
		return "", err
	}
	defer lock.Close()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("wait for another build: %w", err)
	}

	if dir := os.Getenv(binVariable); dir != "" { // a parallel test has built them
		return dir, nil
	}

	if out, err := exec.Command("make", "-s", "-C", root, "build").CombinedOutput(); err != nil {
		return "", fmt.Errorf("make build: %w\n%s", err, out)
	}

	dir := filepath.Join(root, "bin")
	if err := listSources(root, dir); err != nil {
		return "", err
	}

	return dir, os.Setenv(binVariable, dir)
}

// listSources reads each directory of the source tree. go test records which directories a test has read, and so
// discards a cached result when the source of the programs changes.
func listSources(root, bin string) error {
	return filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() || path == root {
			return err
		}

		if path == bin || strings.HasPrefix(entry.Name(), ".") {
			return filepath.SkipDir
		}

		return nil
	})
}
