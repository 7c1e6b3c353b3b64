//go:build lab

package atomicfile

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// A power failure cannot be caused here, so strace shows the system calls of a child.
func TestWriteSyncsFileAndDirectory(t *testing.T) {
	const variable = "MUSTER_TEST_WRITE"
	if path := os.Getenv(variable); path != "" {
		must(t, Write(path, []byte("new")))
		return
	}

	dir := t.TempDir()
	cmd := exec.Command("strace", "-f", "-y", "-e", "trace=fsync,/^rename", "-e",
		"signal=none", os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"="+filepath.Join(dir, "file"))
	calls, err := cmd.CombinedOutput()
	quoted := regexp.QuoteMeta(dir)
	want := regexp.MustCompile(`(?s)fsync\(\d+<` + quoted + `/file\.new>.*rename.*fsync\(\d+<` + quoted + `>`)
	if err != nil || !want.Match(calls) {
		t.Errorf("%v\n%s", err, calls)
	}
}
