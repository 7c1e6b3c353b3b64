package sys

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// maxFirstLine is how much of a first line the kernel reads.
const maxFirstLine = 256

// startAdvice explains why a program could not be started and what to do about it, or returns "" if the reason is
// unknown. The kernel's error is often misleading: it reports a missing interpreter as if the program itself were
// missing.
func startAdvice(program string, err error) string {
	line := firstLine(program)
	interpreter, isScript := strings.CutPrefix(line, "#!")
	words := strings.Fields(interpreter)
	var st unix.Statfs_t
	switch {
	case isScript && strings.HasSuffix(line, "\r"):
		return lineEndAdvice(program)
	case errors.Is(err, unix.ENOEXEC) && strings.HasPrefix(line, "\x7fELF"):
		return "it is built for another type of processor: install the one for this machine"
	case errors.Is(err, unix.ENOEXEC) && strings.HasPrefix(line, "\ufeff"):
		return "it begins with a byte order mark: save it as UTF-8 without one"
	case errors.Is(err, unix.ENOEXEC):
		return "its first line names no interpreter: begin it with one, such as #!/bin/sh"
	case errors.Is(err, fs.ErrNotExist) && isScript && len(words) > 0:
		return "its interpreter " + words[0] + " does not exist on this machine: install it, or correct the first line"
	case errors.Is(err, fs.ErrNotExist) && strings.HasPrefix(line, "\x7fELF"):
		return "it is built for another system, whose loader is missing: install the one for this machine"
	case errors.Is(err, fs.ErrPermission) && unix.Statfs(program, &st) == nil && st.Flags&unix.ST_NOEXEC != 0:
		return "its file system is mounted with noexec: move it to another file system, for example below /usr/local"
	}

	return ""
}

// lineEndAdvice says what to do about a script whose lines end as on Windows, and returns "" for other programs.
func lineEndAdvice(program string) string {
	if line := firstLine(program); !strings.HasPrefix(line, "#!") || !strings.HasSuffix(line, "\r") {
		return ""
	}

	return "its lines end with CR LF, as on Windows: save it with LF only, such as with dos2unix"
}

// firstLine returns the beginning of a file up to its first line end, and "" if it cannot be read.
func firstLine(program string) string {
	f, err := os.OpenFile(program, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return ""
	}
	defer f.Close()

	head, err := io.ReadAll(io.LimitReader(f, maxFirstLine))
	if err != nil {
		return ""
	}

	line, _, _ := bytes.Cut(head, []byte("\n"))
	return string(line)
}
