// Package sandbox runs container runtimes for tests without changing the machine. A sandbox has its own mounts,
// network, processes and control groups. It sees the machine's files, except for /run, /var/lib, /var/log, /opt and
// /usr/libexec, which are empty. Its changes to /etc are private, and the kernel's global settings are read-only.
package sandbox

import (
	"bufio"
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/lab/guest"
)

//go:embed init.sh
var initScript string

// Sandbox is a running sandbox. Its methods may be called concurrently.
type Sandbox struct {
	// Dir is an empty directory for the test, at the same path inside and outside.
	Dir string

	groups *cgroups
	logs   string // directory
	pid    int    // of the first process, outside
}

// New starts a sandbox whose network has only a loopback interface. When the test ends, the sandbox's processes are
// killed and its files and control groups are deleted. Without root or the required programs, New skips the test, or
// fails it with CI=true.
func New(t testing.TB) *Sandbox {
	t.Helper()
	if os.Geteuid() != 0 {
		guest.Skip(t, "a sandbox needs root")
	}

	for _, program := range []string{"unshare", "nsenter", "ip", "tini"} {
		if _, err := exec.LookPath(program); err != nil {
			guest.Skip(t, program+" is not installed (scripts/setup-lab installs it)")
		}
	}

	base, err := os.MkdirTemp("", "sandbox") // the path of t.TempDir is too long for sockets
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := os.RemoveAll(base); err != nil {
			t.Errorf("delete the sandbox: %v", err)
		}
	})

	s := &Sandbox{Dir: filepath.Join(base, "test"), logs: base, groups: newCgroups("muster-" + filepath.Base(base))}
	t.Cleanup(func() {
		if err := s.groups.delete(); err != nil {
			t.Error(err)
		}
	})

	if err := os.Mkdir(s.Dir, 0o755); err != nil {
		t.Fatal(err)
	}

	if err := s.groups.create(); err != nil {
		t.Fatalf("create the sandbox's control groups: %v", err)
	}

	if err := s.start(t, filepath.Join(base, "root")); err != nil {
		t.Fatalf("start a sandbox: %v", err)
	}

	return s
}

// start runs init.sh in new namespaces with root as its working area, waits for the line with which it signals
// readiness, and sets s.pid. The script runs until its standard input is closed.
func (s *Sandbox) start(t testing.TB, root string) error {
	argv := strings.Fields("unshare -C -m -n -p -u -i -f --kill-child --mount-proc --propagation private sh -c")
	argv = append(append(argv, initScript, "init", root), s.groups.hierarchies...)
	cmd := exec.Command("sh", append([]string{"-c", s.groups.enter() + `exec "$@"`, "sh"}, argv...)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe() // also ends the sandbox if the test is killed
	if err != nil {
		return err
	}

	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}

	if err := cmd.Start(); err != nil {
		return err
	}

	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		return fmt.Errorf("%w: %s", cmd.Wait(), &stderr)
	}

	t.Cleanup(func() {
		s.groups.thaw()
		stdin.Close()
		_ = cmd.Wait() // the exit status does not matter
	})

	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", cmd.Process.Pid))
	if err != nil {
		return err
	}

	if s.pid, err = strconv.Atoi(strings.TrimSpace(string(children))); err != nil {
		return fmt.Errorf("find the first process: %w", err)
	}

	return s.groups.vacate(cmd.Process.Pid, s.pid)
}

// Command returns a command that runs inside, in Dir unless its Dir is changed. It is killed with its children when ctx
// ends.
func (s *Sandbox) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	script := fmt.Sprintf(`%sexec nsenter -t %d -C -m -n -p -u -i -W "$PWD" -- "$@"`, s.groups.enter(), s.pid)
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", script, "sh", name}, args...)...)
	cmd.Dir = s.Dir
	cmd.WaitDelay = 10 * time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// Run runs a command inside and returns its standard output. It fails the test if the command fails.
func (s *Sandbox) Run(t testing.TB, name string, args ...string) string {
	t.Helper()
	cmd := s.Command(t.Context(), name, args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, out, &stderr)
	}

	return string(out)
}

// Start starts a daemon inside, which runs until the sandbox ends. If the test fails, the end of its output is logged
// under name.
func (s *Sandbox) Start(t testing.TB, name string, argv ...string) {
	t.Helper()
	log, err := os.CreateTemp(s.logs, "log")
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()

	cmd := s.Command(context.Background(), argv[0], argv[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatalf("start %s: %v", name, err)
	}

	go func() { _ = cmd.Wait() }() // its log says why it ended
	t.Cleanup(func() {
		text, _ := os.ReadFile(log.Name())
		if t.Failed() {
			t.Logf("== %s\n%s", name, text[max(0, len(text)-4000):])
		}
	})
}

// Dial connects from inside to an IP address. It has the signature of http.Transport.DialContext.
func (s *Sandbox) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return guest.InNamespace(fmt.Sprintf("/proc/%d/ns/net", s.pid), func() (net.Conn, error) {
		dialer := net.Dialer{FallbackDelay: -1} // a fallback would connect from another thread
		return dialer.DialContext(ctx, network, address)
	})
}
