//go:build load

package torture

import (
	"errors"
	"io"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// logPipeSize is the capacity of a logPipe. It is small, so that a few requests fill it.
const logPipeSize = 8 << 10

// logPipe is a named pipe that receives a node's output, and a collector that copies it to a file.
type logPipe struct {
	pipe    *os.File
	file    *os.File
	stalled sync.Mutex // held while the collector must not read
}

// newLogPipe starts a collector that appends to the file at path.
func newLogPipe(t *testing.T, path string) *logPipe {
	t.Helper()
	fifoErr := unix.Mkfifo(path+".pipe", 0o600)

	// With a writer of its own, the pipe doesn't end when the node restarts.
	pipe, pipeErr := os.OpenFile(path+".pipe", os.O_RDWR, 0)
	file, fileErr := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err := errors.Join(fifoErr, pipeErr, fileErr); err != nil {
		t.Fatal(err)
	}

	p := &logPipe{pipe: pipe, file: file}
	_, err := p.control(func(fd int) (int, error) { return unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, logPipeSize) })
	if err != nil {
		t.Fatal(err)
	}

	var collector sync.WaitGroup
	collector.Go(func() { _, _ = io.Copy(p, struct{ io.Reader }{pipe}) }) // ends when the pipe is closed
	t.Cleanup(func() {
		_ = pipe.Close()
		collector.Wait()
		_ = file.Close()
	})

	return p
}

// Write appends to the file, once the collector is not stalled.
func (p *logPipe) Write(text []byte) (int, error) {
	p.stalled.Lock()
	defer p.stalled.Unlock()
	return p.file.Write(text)
}

// prefix returns the start of a command line that sends the output to the pipe.
func (p *logPipe) prefix() []string {
	return []string{"sh", "-c", `exec "$@" >"$0" 2>&1`, p.pipe.Name()}
}

// unread returns the number of bytes in the pipe.
func (p *logPipe) unread() (int, error) {
	return p.control(func(fd int) (int, error) { return unix.IoctlGetInt(fd, unix.TIOCINQ) })
}

// control makes a system call on the pipe.
func (p *logPipe) control(call func(fd int) (int, error)) (result int, err error) {
	conn, err := p.pipe.SyscallConn()
	if err != nil {
		return 0, err
	}

	controlErr := conn.Control(func(fd uintptr) { result, err = call(int(fd)) })
	return result, errors.Join(err, controlErr)
}
