package once

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/dispatch/wire"
)

const (
	outputSuffix = ".output"
	// smallOutput is the size up to which the server stores all output, even if it is short of space.
	smallOutput = 256
)

// outputFile stores the first wire.MaxFullOutput bytes of a command's output. Its supervisor holds a lock on the file,
// which is how an agent finds the supervisor after a restart.
type outputFile struct {
	file      *os.File // nil if it could not be created
	live      io.Writer
	size      int64 // of all output
	hasFailed bool
}

func (s outcomes) outputPath(id string) string { return filepath.Join(s.dir, id+outputSuffix) }

// createOutput creates and locks the output file of an execution. It ignores errors, because the command may be the one
// that frees a full disk.
func (s outcomes) createOutput(id string) *outputFile {
	_ = os.MkdirAll(s.dir, 0o700)
	file, err := os.OpenFile(s.outputPath(id), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return &outputFile{hasFailed: true}
	}

	_ = unix.FcntlFlock(file.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	return &outputFile{file: file}
}

// Write implements io.Writer and never fails. After an error, the file gets nothing more, so that it has no gaps.
func (o *outputFile) Write(p []byte) (int, error) {
	if room := wire.MaxFullOutput - o.size; room > 0 && !o.hasFailed {
		_, err := o.file.Write(p[:min(int64(len(p)), room)])
		o.hasFailed = err != nil
	}

	o.size += int64(len(p))
	_, _ = o.live.Write(p) // the agent may have stopped
	return len(p), nil
}

// close releases the lock, and deletes output that nobody will ask for.
func (o *outputFile) close() {
	if o.file == nil {
		return
	}

	if o.size <= smallOutput {
		_ = os.Remove(o.file.Name()) // it also expires
	}

	_ = o.file.Close() // a reader notices missing bytes
}

// supervisorOf returns the process id of an execution's supervisor, or 0 if none is running. A supervisor must not ask
// about itself, because closing the file would release its lock.
func (s outcomes) supervisorOf(id string) int {
	file, err := os.Open(s.outputPath(id))
	if err != nil {
		return 0
	}

	defer file.Close()

	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if unix.FcntlFlock(file.Fd(), unix.F_GETLK, &lock) != nil || lock.Type == unix.F_UNLCK {
		return 0
	}

	return int(lock.Pid)
}

// followOutput opens an execution's output at its current end, and notes the gap in live. If the file can't be opened,
// it returns a reader without data.
func (s outcomes) followOutput(id string, live *lines) io.ReadCloser {
	file, err := os.Open(s.outputPath(id))
	if err != nil {
		return io.NopCloser(strings.NewReader(""))
	}

	// Seeking fails if there is no output yet. The last byte is read again, because it may end the line that is skipped.
	if _, err := file.Seek(-1, io.SeekEnd); err == nil {
		live.resume("[the agent was restarted, so lines may be missing here]\n")
	}

	return file
}

// ReadOutput returns up to wire.MaxPart bytes of an execution's output, starting at offset. A shorter part is the last
// one. The error wraps fs.ErrNotExist if the machine doesn't have the output.
func (r *Runner) ReadOutput(id string, offset int64) ([]byte, error) {
	errGone := fmt.Errorf("the machine no longer has the full output: %w", fs.ErrNotExist)
	if !isValidID(id) {
		return nil, errGone
	}

	file, err := os.Open(r.outcomes.outputPath(id))
	if err != nil {
		return nil, errGone
	}

	defer file.Close()

	return io.ReadAll(io.NewSectionReader(file, offset, wire.MaxPart))
}
