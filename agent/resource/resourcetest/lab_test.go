//go:build lab

package resourcetest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func TestFailureReachesTheCaller(t *testing.T) {
	name := filepath.Join(t.TempDir(), "file")
	var err error
	work := func() {
		err = errors.Join(os.WriteFile(name, []byte("x"), 0o600), os.Chmod(name, 0o640), exec.Command("/bin/true").Run())
	}
	work() // the standard library probes the kernel once
	var noticed []string
	for _, c := range listCalls(t, work) {
		if failDuring(t, c, work) == "" {
			t.Errorf("%v was not made to fail", c)
		}

		if errors.Is(err, syscall.EIO) {
			noticed = append(noticed, c.name)
		}
	}

	for _, name := range []string{"openat", "write", "fchmodat", "clone"} {
		if !slices.Contains(noticed, name) {
			t.Errorf("the failures of %q were noticed, but none of %s", noticed, name)
		}
	}
}
