// Package views computes CouchDB-style map/reduce views over the inventory documents of hosts.
//
// The map and reduce functions are JavaScript written by tenants, so each job runs in a child process (see package
// worker). The interpreter cannot limit its own memory or interrupt its built-in functions, but the kernel can do both
// for a process.
package views

import (
	"bytes"
	"cmp"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"os/exec"
	"runtime"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// WorkerArgument is the argument with which the server's own program becomes a worker.
const WorkerArgument = "_view-worker"

// Limits of one job.
const (
	DefaultTimeout = 10 * time.Second
	MaxMemory      = 384 << 20
	MaxOutput      = 16 << 20 // of emitted keys and values, and of the result
	MaxRows        = 200_000
)

// Job is the first value on a worker's standard input. Documents follow, all encoded by gob.
type Job struct {
	Views            map[string]model.View // to compile, by the directory that errors name
	Query            string                // the view to compute; "" for none
	StartKey, EndKey string                // JSON, or else a string; "" for no bound
	Descending       bool
	GroupLevel       int // number of elements of a key by which rows are reduced; 0 reduces all to one
	Limit            int
}

// Document is what a map function gets. Its fields are JSON.
type Document struct {
	ID     string
	Fields map[string][]byte
}

// Output is what a worker prints, as JSON.
type Output struct {
	spec.ViewResult
	Error string `json:"error,omitempty"`
}

// Runner runs each job in a new process.
type Runner struct {
	Command []string      // that calls worker.Main; without one, Run returns Unimplemented
	Timeout time.Duration // 0: DefaultTimeout
}

// OwnProgram returns a runner that starts this program with WorkerArgument, also after its file was replaced.
func OwnProgram() Runner {
	if runtime.GOOS != "linux" {
		return Runner{}
	}

	return Runner{Command: []string{"/proc/self/exe", WorkerArgument}}
}

// Run starts a worker process, sends it the job and the documents, and returns its result. The error is Invalid if a
// JavaScript function is faulty or exceeds the limits on time, memory or output.
//
// A job is a CouchDB-style map/reduce query. Its functions are written by tenants, so they run in a process whose
// resources the kernel limits.
func (r Runner) Run(ctx context.Context, job Job, documents iter.Seq[Document]) (spec.ViewResult, error) {
	var out Output
	if len(r.Command) == 0 {
		return out.ViewResult, model.Errorf(model.Unimplemented, "views need a server that runs on Linux")
	}

	timeout := cmp.Or(r.Timeout, DefaultTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout,
		model.Errorf(model.Invalid,
			"the view took longer than %s and was stopped: look for an endless loop, or select fewer hosts", timeout))
	defer cancel()

	printed, err := r.execute(ctx, job, documents)
	switch {
	case err != nil && ctx.Err() != nil:
		return out.ViewResult, context.Cause(ctx)
	case errors.As(err, new(*exec.ExitError)): // the worker reports all other failures in its output
		return out.ViewResult, model.Errorf(model.Invalid,
			"the view needed more than %d MiB of memory and was stopped: keep less data, or select fewer hosts", MaxMemory>>20)
	case err != nil:
		return out.ViewResult, fmt.Errorf("run the worker of a view: %w", err)
	}

	if err := json.Unmarshal(printed, &out); err != nil {
		return out.ViewResult, fmt.Errorf("read the result of a view: %w", err)
	}

	if out.Error != "" {
		return out.ViewResult, model.Errorf(model.Invalid, "%s", out.Error)
	}

	return out.ViewResult, nil
}

// execute runs the worker, writes the job and the documents to its standard input, and returns its standard output.
// Once the worker has started, a deferred function sets both results.
func (r Runner) execute(ctx context.Context, job Job, documents iter.Seq[Document]) (printed []byte, err error) {
	var stdout bytes.Buffer
	cmd := exec.CommandContext(ctx, r.Command[0], r.Command[1:]...)

	// The worker runs untrusted code, so it inherits nothing from the server's environment.
	cmd.Env = []string{"GOMAXPROCS=1", "GOTRACEBACK=none", "TZ=UTC"}
	cmd.Dir = "/"
	cmd.Stdout = &stdout
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}

	if err := cmd.Start(); err != nil {
		return nil, err
	}

	// Wait in a deferred function, because the documents iterator panics if it cannot read a document.
	defer func() {
		_ = stdin.Close()
		err = cmd.Wait()
		printed = stdout.Bytes()
	}()

	// A write fails only if the worker has ended, and then its output or its status says why.
	if input := gob.NewEncoder(stdin); input.Encode(job) == nil {
		documents(func(d Document) bool { return input.Encode(d) == nil })
	}

	return nil, nil
}
