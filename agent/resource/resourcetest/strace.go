package resourcetest

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// tracedCalls are the system calls that can be made to fail: those on names, descriptors and sockets, and the start of
// a program. The Go runtime does not survive failures of the others (memory, signals, waiting).
const tracedCalls = "%file,%desc,%network,clone,?clone3,sethostname,uname"

// call identifies a system call of a function that is run again.
type call struct {
	name string
	path string // if set, only the calls on this file are counted
	nth  int    // from 1
	// repeated says that the same call with the same names came before.
	repeated bool
}

// parseCalls returns the system calls in strace's output that a test can make fail, skipping the Go runtime's own. A
// call is identified by its name and its number among the calls of that name, which is how strace selects a call for
// injection. Reads and writes are counted per file.
func parseCalls(trace string) []call {
	var calls []call
	counts := map[call]int{}
	seenTexts := map[string]bool{}
	volatile := regexp.MustCompile(`0x\w+|\d+|\{.*| = .*`) // addresses, descriptors, process ids and results
	for _, m := range regexp.MustCompile(`(?m)^(\w+)\((?:\d+<(/[^>]*)>)?.*$`).FindAllStringSubmatch(trace, -1) {
		c := call{name: m[1]}
		switch {
		case strings.HasPrefix(c.name, "epoll"), strings.HasPrefix(c.name, "pidfd"),
			slices.Contains([]string{"mmap", "fcntl", "eventfd2"}, c.name):
			continue // of the runtime
		case c.name == "close":
			continue // strace skips a call that it fails, but Linux always closes
		case c.name == "read" || c.name == "write":
			c.path = m[2]
			if c.path == "" {
				continue // cannot be told from the runtime's own
			}

			if strings.HasSuffix(c.path, "/testlog.txt") {
				continue // go test records the opened files there, and fails the package if it cannot
			}
		}

		counts[c]++

		// A call counts as repeated if it equals an earlier one, apart from the numbers that vary.
		text := volatile.ReplaceAllString(m[0], "")
		if c.name == "read" {
			text = volatile.ReplaceAllString(c.path, "")
		}

		c.nth = counts[c]
		c.repeated = seenTexts[text]
		seenTexts[text] = true
		calls = append(calls, c)
	}

	return calls
}

// failDuring runs do while one of its system calls fails with EIO. It returns that call as strace prints it, or "" if
// do did not make it.
func failDuring(t *testing.T, c call, do func()) string {
	t.Helper()
	args := []string{"--trace=" + c.name, fmt.Sprintf("--inject=%s:error=EIO:when=%d", c.name, c.nth)}
	if c.path != "" {
		args = append(args, "--trace-path="+c.path)
	}

	for line := range strings.Lines(strace(t, do, args...)) {
		if strings.Contains(line, "(INJECTED)") {
			return strings.TrimSpace(line)
		}
	}

	return ""
}

// listCalls runs do and returns its system calls.
func listCalls(t *testing.T, do func()) []call {
	t.Helper()
	return parseCalls(strace(t, do, "--trace="+tracedCalls))
}

// strace runs do on a dedicated thread with strace attached, and returns the trace. args are passed to strace. Other
// threads and child processes are not traced. It skips the test if strace is missing or cannot attach.
func strace(t *testing.T, do func(), args ...string) string {
	t.Helper()
	thread := make(chan int)
	work := make(chan func())
	done := make(chan struct{})
	defer close(work) // other goroutines may use the thread only when strace has left

	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		thread <- unix.Gettid()
		for f := range work {
			f()
			close(done)
		}
	}()

	// Allow strace to attach. This fails on a kernel without Yama, where no permission is needed.
	_ = unix.Prctl(unix.PR_SET_PTRACER, uintptr(os.Getpid()), 0, 0, 0)
	cmd := exec.Command("strace",
		append(args, "--decode-fds=path", "--signal=none", "--attach="+strconv.Itoa(<-thread))...)
	pipe, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := cmd.Start(); err != nil {
		t.Skipf("needs the package strace: %v", err)
	}

	defer func() { _ = cmd.Wait() }() // it ends by our signal

	out := bufio.NewReader(pipe)

	// Wait until strace has attached, so that it sees every call of do.
	for printed := ""; !strings.HasSuffix(printed, " attached\n"); {
		line, err := out.ReadString('\n')
		printed += line
		if err != nil {
			t.Skipf("strace cannot attach to this process: %s", printed)
		}
	}

	work <- do
	go func() {
		<-done

		// strace overlooks a signal that arrives just before it waits for the thread.
		for again := time.Tick(20 * time.Millisecond); cmd.Process.Signal(unix.SIGTERM) == nil; {
			<-again
		}
	}()

	trace, err := io.ReadAll(out)
	<-done
	if err != nil {
		t.Fatal(err)
	}

	return string(trace)
}
