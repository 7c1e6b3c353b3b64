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
	if testing.Short() {
		t.Skip("-short: runs strace")
	}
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

func TestLogOfGoTestIsNotMadeToFail(t *testing.T) {
	calls := parseCalls(`write(3</tmp/go-build1/b1/testlog.txt>, "open /etc/a"..., 4096) = 4096
write(4</etc/a>, "x", 1) = 1`)
	if want := []call{{name: "write", path: "/etc/a", nth: 1}}; !slices.Equal(calls, want) {
		t.Errorf("calls = %v, want %v", calls, want)
	}
}
