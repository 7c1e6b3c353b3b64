package guides

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// shellLoop runs the scripts that arrive on descriptor 3, and prints the exit status of each between two record
// separators. Standard input stays free for the answers to prompts. When the loop ends for any reason, it takes its
// background processes with it.
const shellLoop = `trap 'kill -KILL 0' EXIT
set -o pipefail
while IFS= read -r -d '' page_script <&3; do
	eval "$page_script" 3<&-
	printf '\036%d\036' $?
done`

// shell is one bash process on a terminal.
type shell struct {
	terminal *os.File // the master side
	scripts  *os.File
}

// startShell runs cmd, which must start bash with shellLoop, until the test ends.
func startShell(t *testing.T, cmd *exec.Cmd) *shell {
	t.Helper()
	master, slave, err := openTerminal()
	if err != nil {
		t.Fatalf("open a terminal: %v", err)
	}

	defer slave.Close()

	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	defer reader.Close()

	cmd.Stdin = slave
	cmd.Stdout = slave
	cmd.Stderr = slave
	cmd.ExtraFiles = []*os.File{reader}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
		_ = writer.Close()
		_ = master.Close()
	})

	return &shell{terminal: master, scripts: writer}
}

// openTerminal returns a wide terminal without echo. With echo, a password would show up whenever it is typed before
// the program has turned echo off.
func openTerminal() (master, slave *os.File, err error) {
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}

	master = os.NewFile(uintptr(fd), "terminal")
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		return nil, nil, err
	}

	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 50, Col: 160}); err != nil {
		return nil, nil, err
	}

	mode, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return nil, nil, err
	}

	mode.Lflag &^= unix.ECHO
	if err := unix.IoctlSetTermios(fd, unix.TCSETS, mode); err != nil {
		return nil, nil, err
	}

	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil {
		return nil, nil, err
	}

	slave, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	return master, slave, err
}

// run runs a script and returns what it has printed, even with an error. It confirms every question, and types the
// answers in their order. After an error, the shell is no longer usable.
func (s *shell) run(script string, answers []answer, timeout time.Duration) (output string, status int, err error) {
	if _, err := s.scripts.WriteString(script + "\x00"); err != nil {
		return "", 0, err
	}

	if err := s.terminal.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return "", 0, err
	}

	end := regexp.MustCompile("\x1e(\\d+)\x1e")
	question := regexp.MustCompile(`(?:Type (\S+) to continue:|\[(y)/N\]) $`)
	buffer := make([]byte, 64<<10)
	for {
		n, err := s.terminal.Read(buffer)
		output += string(buffer[:n])
		if os.IsTimeout(err) {
			return output, 0, fmt.Errorf("it is still running after %v", timeout)
		}

		if err != nil {
			return output, 0, errors.New("it failed and ended the shell")
		}

		if m := end.FindStringSubmatchIndex(output); m != nil {
			status, err = strconv.Atoi(output[m[2]:m[3]])
			return output[:m[0]], status, err
		}

		if m := question.FindStringSubmatch(output); m != nil {
			word := m[1] + m[2]
			output += word + "\n" // in place of the echo
			_, err = s.terminal.WriteString(word + "\n")
		} else if len(answers) > 0 && strings.HasSuffix(strings.TrimRight(output, " "), answers[0].prompt) {
			_, err = s.terminal.WriteString(answers[0].text + "\n")
			answers = answers[1:]
		}

		if err != nil {
			return output, 0, err
		}
	}
}

// quote returns text as one word of the shell.
func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
