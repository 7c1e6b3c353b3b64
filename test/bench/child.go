package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/muster-hq/muster/internal/heap"
)

// childArg as the first argument makes this program a child process. It answers requests, one JSON object per
// line on standard input, until that is closed, and logs to standard error.
const childArg = "-child"

// request is a line to a child process; reply is the response.
type request struct {
	Do   string          `json:"do"`
	Args json.RawMessage `json:"args,omitempty"`
}

type reply struct {
	Error  string          `json:"error,omitempty"`
	Result json.RawMessage `json:"result,omitempty"`
}

// part is what a child process runs. It is created with the arguments of the first request, "start".
type part interface {
	// do answers one request. The result is encoded as JSON.
	do(ctx context.Context, what string, args json.RawMessage) (any, error)
	close() error
}

// parts returns the kinds of child processes.
func parts() map[string]func(ctx context.Context, args json.RawMessage) (part, error) {
	return map[string]func(ctx context.Context, args json.RawMessage) (part, error){
		"member": newMember,
		"bare":   newBare,
	}
}

// childMain runs a child process and returns its exit status.
func childMain(args []string) int {
	// Ctrl-C in the terminal is handled by the parent, which then closes this process's input.
	signal.Ignore(os.Interrupt)
	if len(args) != 1 || parts()[args[0]] == nil {
		fmt.Fprintln(os.Stderr, "unknown kind of child process:", args)
		return 2
	}

	defer heap.Floor()() // as muster server does; here for both systems
	if err := serve(context.Background(), args[0], os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "cluster "+args[0]+":", err)
		return 1
	}

	return 0
}

// serve is the main loop of a child process. It reads JSON requests from in and writes one reply for each to out, until
// in is closed. The first request, "start", creates the part of the given kind, which handles all later requests. A
// failed request is reported in its reply and does not end the loop.
func serve(ctx context.Context, kind string, in io.Reader, out io.Writer) (err error) {
	var p part
	defer func() {
		if p != nil {
			err = errors.Join(err, p.close())
		}
	}()

	requests := json.NewDecoder(in)
	answers := json.NewEncoder(out)
	for {
		var q request
		if err := requests.Decode(&q); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("reading a request: %w", err)
		}

		var result any
		var err error
		switch {
		case q.Do == "start" && p == nil:
			p, err = parts()[kind](ctx, q.Args)
		case p == nil:
			err = errors.New("not started")
		default:
			result, err = p.do(ctx, q.Do, q.Args)
		}

		a := reply{}
		if err != nil {
			a.Error = err.Error()
		} else if a.Result, err = json.Marshal(result); err != nil {
			return fmt.Errorf("encoding the response to %s: %w", q.Do, err)
		}

		if err := answers.Encode(a); err != nil {
			return fmt.Errorf("answering %s: %w", q.Do, err)
		}
	}
}

// child is the parent's handle of a child process. It sends one request at a time.
type child struct {
	name  string
	cmd   *exec.Cmd
	in    io.WriteCloser
	out   *json.Decoder
	ended atomic.Bool // end or kill was called

	mu sync.Mutex
}

// spawn runs this program again as a child process of the given kind, and sends it the request "start" with args. name
// identifies the child in errors.
func spawn(ctx context.Context, kind, name string, args any) (*child, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("finding this program: %w", err)
	}

	cmd := exec.Command(self, childArg, kind)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}

	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}

	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}

	c := &child{name: name, cmd: cmd, in: in, out: json.NewDecoder(out)}
	if err := c.call(ctx, "start", args, nil); err != nil {
		return nil, errors.Join(err, c.kill())
	}

	return c, nil
}

// call sends a request and decodes the response into result, unless that is nil. If ctx ends first, it kills the
// child.
func (c *child) call(ctx context.Context, what string, args, result any) error {
	text, err := json.Marshal(args)
	if err != nil {
		return fmt.Errorf("call %s of %s: %w", c.name, what, err)
	}

	unhook := context.AfterFunc(ctx, func() { _ = c.kill() })
	defer unhook()

	c.mu.Lock()
	defer c.mu.Unlock()

	if err := json.NewEncoder(c.in).Encode(request{what, text}); err != nil {
		return fmt.Errorf("call %s of %s: %w", c.name, what, errors.Join(err, ctx.Err()))
	}

	var a reply
	switch err := c.out.Decode(&a); {
	case err != nil:
		return fmt.Errorf("call %s of %s: %w", c.name, what, errors.Join(err, ctx.Err()))
	case a.Error != "":
		return fmt.Errorf("%s: %s: %s", c.name, what, a.Error)
	case result == nil:
		return nil
	}

	if err := json.Unmarshal(a.Result, result); err != nil {
		return fmt.Errorf("%s: %s: %w", c.name, what, err)
	}

	return nil
}

// end closes the child's input and waits until it exits; after 20 s it kills it. It may be called more than
// once.
func (c *child) end() error {
	if c.ended.Swap(true) {
		return nil
	}

	_ = c.in.Close()
	timer := time.AfterFunc(20*time.Second, func() { _ = c.cmd.Process.Kill() })
	defer timer.Stop()
	if err := c.cmd.Wait(); err != nil {
		return fmt.Errorf("ending %s: %w", c.name, err)
	}

	return nil
}

// kill kills the child process.
func (c *child) kill() error {
	if c.ended.Swap(true) {
		return nil
	}

	if err := c.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("killing %s: %w", c.name, err)
	}

	_ = c.cmd.Wait()
	return nil
}

// decode decodes the arguments of a request.
func decode[T any](args json.RawMessage) (v T, err error) {
	if err = json.Unmarshal(args, &v); err != nil {
		err = fmt.Errorf("reading the arguments: %w", err)
	}

	return v, err
}
