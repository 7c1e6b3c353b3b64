package program

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"
)

const (
	maxOutput = 4 << 20 // bytes of each of standard output and standard error
	maxTime   = 2 * time.Minute
)

// run executes the program at path with a verb, writes request to its standard input, and returns its standard output.
// It kills a program that runs longer than maxTime or prints more than maxOutput. If the program fails, the error
// includes its standard error. The program inherits only PATH and HOME, because the node's environment may contain
// credentials.
func run(ctx context.Context, path, verb string, request []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, maxTime, fmt.Errorf("it did not end within %s", maxTime))
	defer cancel()

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	stdout := &output{stop: stop}
	stderr := &output{stop: stop}
	cmd := exec.CommandContext(ctx, path, verb)
	cmd.Stdin = bytes.NewReader(request)
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), "LANG=C.UTF-8"}
	cmd.WaitDelay = 3 * time.Second // for children that keep its output open

	// Kill the program if the server dies, and its whole process group if ctx ends.
	isolate(cmd)
	runtime.LockOSThread() // the program is killed when the thread that started it ends
	defer runtime.UnlockOSThread()

	err := cmd.Run()
	switch text := strings.TrimSpace(string(stderr.data)); {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case errors.Is(err, exec.ErrWaitDelay):
		// The program succeeded, but left a child running, such as a shared SSH connection.
		return stdout.data, nil
	case err != nil && text != "":
		return nil, fmt.Errorf("%w: %s", err, text)
	}

	return stdout.data, err
}

// output keeps what a program prints, and stops one that prints too much.
type output struct {
	data []byte
	stop context.CancelCauseFunc
}

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	if len(o.data)+len(p) > maxOutput {
		err := errors.New("it printed more than 4 MiB")
		o.stop(err)
		return 0, err
	}

	o.data = append(o.data, p...)
	return len(p), nil
}
