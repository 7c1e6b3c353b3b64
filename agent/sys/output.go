package sys

import (
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// output captures one output of a program.
type output struct {
	headTail
	file   *os.File   // the program writes to it
	pipe   *os.File   // the read end; nil if file is a memory file
	copied chan error // the result of reading the pipe
}

// newOutput prepares to capture one output of c. It normally uses a pipe and reads it in the background, so output
// beyond the limit takes no memory. A program that may outlive the agent gets an in-memory file instead, because a pipe
// would break when the agent exits.
func newOutput(c Command) (*output, error) {
	o := &output{headTail: headTail{limit: c.Limit, onLimit: c.OnLimit}, copied: make(chan error, 1)}
	if o.limit <= 0 {
		o.limit = defaultLimit
	}

	if c.OutlivesAgent {
		fd, err := unix.MemfdCreate("output", unix.MFD_CLOEXEC)
		if err != nil {
			return nil, fmt.Errorf("make a file for the output: %w", err)
		}

		o.file = os.NewFile(uintptr(fd), "output")
		return o, nil
	}

	var err error
	if o.pipe, o.file, err = os.Pipe(); err != nil {
		return nil, fmt.Errorf("make a pipe for the output: %w", err)
	}

	// Only the owner of a pipe can open it again by a name such as /dev/stderr.
	if c.As != nil {
		_ = o.file.Chown(int(c.As.UID), -1) // the inherited descriptor works regardless
	}

	var to io.Writer = &o.headTail
	if c.Live != nil {
		to = io.MultiWriter(to, c.Live)
	}

	go func() {
		_, err := io.Copy(to, o.pipe)
		o.copied <- err
	}()

	return o, nil
}

func (o *output) close() {
	o.file.Close()
	if o.pipe != nil {
		o.pipe.Close()
	}
}

// finishOutputs reads the rest of the outputs after the program has ended.
//
// A background process may still hold a pipe after outputTimeout. Closing the pipe would kill that process with
// SIGPIPE, so finishOutputs starts a cat process that discards the output. It returns the ids of these processes.
func (m *Machine) finishOutputs(outputs ...*output) (readers []string) {
	for _, o := range outputs {
		if o.pipe == nil {
			// The output is in a memory file. Read it by offset, because its position is shared with the program.
			_, _ = io.Copy(&o.headTail, io.NewSectionReader(o.file, 0, math.MaxInt64)) // memory cannot fail
			continue
		}

		// Close our write end, so that the reader sees EOF unless another process still has it.
		o.file.Close()
		_ = o.pipe.SetReadDeadline(time.Now().Add(outputTimeout)) // pipes support deadlines
	}

	for _, o := range outputs {
		if o.pipe == nil || <-o.copied == nil {
			continue
		}

		cat, err := m.program("cat")
		if err != nil {
			continue
		}

		// A goroutine would end when the agent exits, but cat runs until the last writer has closed the pipe.
		reader := &exec.Cmd{
			Path:        cat,
			Dir:         "/",
			Env:         []string{},
			Stdin:       o.pipe,
			SysProcAttr: &syscall.SysProcAttr{Setsid: true},
		}

		if reader.Start() == nil {
			readers = append(readers, strconv.Itoa(reader.Process.Pid))
			go func() { _ = reader.Wait() }()
		}
	}

	return readers
}
