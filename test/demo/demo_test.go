package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

// TestMain runs the demonstration instead of the tests if it is given the demonstration's flags.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "-bin" {
		main()
		return
	}

	m.Run()
}

// output collects what the demonstration prints.
type output struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *output) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *output) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// runningProcesses returns the command lines of the processes that mention a directory.
func runningProcesses(t *testing.T, dir string) []string {
	t.Helper()
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil || len(all) == 0 {
		t.Skip("there is no /proc here to look for processes")
	}

	var out []string
	for _, f := range all {
		b, err := os.ReadFile(f)
		if err != nil || !bytes.Contains(b, []byte(dir)) {
			continue // ended meanwhile
		}

		out = append(out, strings.ReplaceAll(string(b), "\x00", " "))
	}

	return out
}

// waitForExit waits until no process that uses a directory is running.
func waitForExit(t *testing.T, dir string) {
	t.Helper()
	err := poll.Wait(context.Background(), "the processes to exit", poll.Timeout, func(context.Context) (bool, error) {
		if left := runningProcesses(t, dir); len(left) > 0 {
			return false, fmt.Errorf("still running:\n%s", strings.Join(left, "\n"))
		}

		return true, nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestDemo(t *testing.T) {
	t.Parallel()
	bin := testenv.Programs(t)
	dir := t.TempDir()
	var out output
	if err := run(t.Context(), bin, dir, false, &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}

	rest := out.String()
	for _, want := range []string{
		"$ cat site/muster.yaml", "3 changed, 0 failed",
		"--canary web1", "v2.0 cannot reach its database", "0 changed, 1 failed, 2 waiting",
		"3 changed, 0 failed",
		"+debug=true", "1 changed, 0 failed",
		"$ kill -9", "3 changed, 0 failed",
		"All 6 steps passed", nextSteps,
	} {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("%q is missing or out of order:\n%s", want, &out)
		}
	}

	if strings.Count(out.String(), "\n") > 100 || strings.Contains(out.String(), "\x1b") {
		t.Errorf("the output has more than 100 lines, or colors without a terminal:\n%s", &out)
	}

	waitForExit(t, dir)
}

func TestDemoNeedsNoRoot(t *testing.T) {
	t.Parallel()
	bin := testenv.Programs(t)

	// Another user can reach neither the test's directories nor its programs.
	dir := t.TempDir()
	const prepare = `chmod 755 ..; chmod 777 .; mkdir -m 755 bin; install "$0" bin/demo; install "$1"/muster* bin`
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	copyPrograms := exec.Command("sh", "-ec", prepare, self, bin)
	copyPrograms.Dir = dir
	if out, err := copyPrograms.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	cmd := exec.CommandContext(t.Context(), dir+"/bin/demo", "-bin", dir+"/bin", "-dir", dir)
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}
	if os.Geteuid() == 0 {
		const nobody = 65534
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}

	if out, err := cmd.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("steps passed")) {
		t.Errorf("it ended with %v:\n%s", err, out)
	}
}

// TestDemoExitsWithStatus1WhenAgentFails runs the program with an agent that exits at once.
func TestDemoExitsWithStatus1WhenAgentFails(t *testing.T) {
	t.Parallel()
	bin := testenv.Programs(t)
	broken := t.TempDir()
	if err := os.Symlink(filepath.Join(bin, "muster"), filepath.Join(broken, "muster")); err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(filepath.Join(broken, "muster-agent"), []byte("#!/bin/sh\necho no agent today >&2\nexit 3\n"),
		0o755); err != nil { //nolint:gosec // a program
		t.Fatal(err)
	}

	dir := t.TempDir()
	out, err := exec.Command(os.Args[0], "-bin", broken, "-dir", dir).CombinedOutput()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 1 {
		t.Errorf("it ended with %v", err)
	}

	for _, w := range []string{"the demonstration failed: step 1, Start", "no agent today"} {
		if !strings.Contains(string(out), w) {
			t.Errorf("expected %q in\n%s", w, out)
		}
	}

	waitForExit(t, dir)
}

// TestDemoStopsEverythingWhenInterrupted interrupts the program in the middle, as Ctrl-C does.
func TestDemoStopsEverythingWhenInterrupted(t *testing.T) {
	t.Parallel()
	bin := testenv.Programs(t)
	dir := t.TempDir()
	var out output
	cmd := exec.Command(os.Args[0], "-bin", bin, "-dir", dir)
	cmd.Stdout = &out
	cmd.Stderr = &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	reached := func(context.Context) (bool, error) { return strings.Contains(out.String(), "\n3. "), nil }
	if err := poll.Wait(t.Context(), "step 3", poll.Timeout, reached); err != nil {
		t.Fatalf("%v:\n%s", err, &out)
	}

	if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}

	select {
	case err := <-ended:
		if err == nil {
			t.Error("it exited with status 0 before it was done")
		}
	case <-time.After(poll.Timeout):
		_ = cmd.Process.Kill()
		t.Fatalf("it did not stop:\n%s", &out)
	}

	waitForExit(t, dir)
}

// TestDemoKeepsRunningWithKeep uses the installation that is still running, and stops it, with the commands
// that were printed.
func TestDemoKeepsRunningWithKeep(t *testing.T) {
	t.Parallel()
	bin := testenv.Programs(t)
	dir := t.TempDir()
	out, err := exec.Command(os.Args[0], "-bin", bin, "-dir", dir, "-keep").CombinedOutput()
	kill := regexp.MustCompile(`(?m)^ *kill [0-9 ]+$`).FindString(string(out))
	if kill != "" {
		defer func() { _ = exec.Command("sh", "-c", kill).Run() }()
	}

	if err != nil || kill == "" {
		t.Fatalf("it ended with %v:\n%s", err, out)
	}

	if n := len(runningProcesses(t, dir)); n != 6 {
		t.Errorf("%d processes run, expected three nodes and three agents", n)
	}

	commands := regexp.MustCompile(`(?m)^ *cd .*\n.*$`).FindString(string(out))
	drift, err := exec.Command("sh", "-c", commands).CombinedOutput()
	if err != nil || !strings.Contains(string(drift), "+debug=true") {
		t.Errorf("by the printed lines %q: %v\n%s", commands, err, drift)
	}

	signIn(t, string(out))

	if out, err := exec.Command("sh", "-c", kill).CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s", kill, err, out)
	}

	waitForExit(t, dir)
}

// signIn redeems the code of the link in the demonstration's output, as the web interface does.
func signIn(t *testing.T, out string) {
	t.Helper()
	link := regexp.MustCompile(`(http://[^/]+)/o/demo#code=(\w+)`).FindStringSubmatch(out)
	if link == nil {
		t.Fatalf("the link is missing:\n%s", out)
	}

	body := strings.NewReader(`{"code": "` + link[2] + `"}`)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, link[1]+"/api/login/code", body)
	if err != nil {
		t.Fatal(err)
	}

	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Origin", link[1])
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	if resp.StatusCode >= http.StatusMultipleChoices || len(resp.Cookies()) == 0 {
		t.Errorf("the link doesn't sign in: %s", resp.Status)
	}
}
