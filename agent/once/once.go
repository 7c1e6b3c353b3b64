// Package once runs work that must never happen twice, such as the commands of muster run. Each piece of work is called
// an execution, and runs independently of the agent's orders. See DESIGN.md.
package once

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// Executor does one kind of work.
type Executor interface {
	// Execute returns when the work is done, or soon after ctx has ended. The cause of ctx is then the Failure of
	// the result. The Runner sets its ID.
	Execute(ctx context.Context, w Work) wire.ExecutionResult
}

// Work is what an Executor gets.
type Work struct {
	Payload json.RawMessage
	Content []byte
	Live    io.Writer // for output that users see while the work runs
}

// Message is a message for the orchestrator. If it is lost, the orchestrator causes it again, except for wire.Lines.
type Message struct {
	Kind wire.Kind
	Body any
}

// Limits of a Runner.
const (
	maxConcurrent = 4
	maxWaiting    = 256
	// grantAge is how long after its claim a grant is valid.
	grantAge = 30 * time.Second
	// Delays between the repetitions of a claim.
	claimMin, claimMax = 3 * time.Second, 12 * time.Second
)

// errKilled is the cause of an execution that a user has ended.
var errKilled = errors.New("killed by a user")

// Options configures a Runner.
type Options struct {
	Log       *slog.Logger
	Dir       string              // for outcomes; it is created when needed
	Executors map[string]Executor // by kind
	// Supervisors runs commands outside this process. If it is nil, their Executor runs them, and they end with the agent.
	Supervisors *Supervisors
	// Check returns why the machine refuses an execution, or nil.
	Check func(wire.Execution) error
	// SinceBoot returns the time since the boot, including the time in which the machine was suspended.
	SinceBoot func() time.Duration
}

// Runner runs executions in the order of their offers. Its methods may be called concurrently.
type Runner struct {
	o        Options
	outcomes outcomes
	waiting  chan *task
	slots    chan struct{} // has an element for each running execution
	messages chan Message

	mu    sync.Mutex
	tasks map[string]*task // by id, from the offer until the outcome is stored
}

type task struct {
	wire.Execution
	token  string
	grants chan wire.Grant
	killed context.Context
	kill   context.CancelFunc
	// isAdopted is set if an earlier agent has started the execution, whose supervisor was still running.
	isAdopted bool
}

func newTask(e wire.Execution) *task {
	// The token exists only in this process, and the orchestrator grants only one. So a restarted agent cannot run the
	// work again.
	t := &task{Execution: e, token: rand.Text(), grants: make(chan wire.Grant, 1)}
	t.killed, t.kill = context.WithCancel(context.Background())
	return t
}

// New returns a Runner that begins nothing until Run. Commands that are still running come first in its queue.
func New(o Options) *Runner {
	r := &Runner{
		o:        o,
		outcomes: outcomes{o.Dir},
		waiting:  make(chan *task, maxWaiting),
		slots:    make(chan struct{}, maxConcurrent),
		messages: make(chan Message, 4*maxConcurrent),
		tasks:    map[string]*task{},
	}

	if o.Supervisors == nil {
		return r
	}

	running := r.outcomes.running()
	for _, id := range running[:min(len(running), maxWaiting)] {
		t := newTask(wire.Execution{ID: id})
		t.isAdopted = true
		r.tasks[id] = t
		r.waiting <- t
	}

	return r
}

// Messages returns what is to be sent to the orchestrator.
func (r *Runner) Messages() <-chan Message { return r.messages }

// send queues a message, unless too many wait for a connection.
func (r *Runner) send(kind wire.Kind, body any) bool {
	select {
	case r.messages <- Message{kind, body}:
		return true
	default:
		return false
	}
}

// Offer handles the orchestrator's offer of an execution, which is work that must run at most once, such as a user's
// command. The orchestrator repeats the offer until it has the result. A new execution is queued or refused. For a
// finished one, the stored result is sent again. For one that is queued or running, the offer has no effect unless it
// asks to kill it. Offer does not block.
func (r *Runner) Offer(e wire.Execution) {
	if !isValidID(e.ID) {
		r.o.Log.Warn("dropped an execution with an invalid id")
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if t := r.tasks[e.ID]; t != nil {
		if e.Kill {
			t.kill()
		}

		return
	}

	if done, ok := r.outcomes.get(e.ID); ok {
		r.send(wire.KindExecutionResult, done)
		return
	}

	if err := r.refusal(e); err != nil {
		r.o.Log.Warn("refused an execution", "id", e.ID, "error", err)
		r.send(wire.KindExecutionResult, wire.ExecutionResult{ID: e.ID, Failure: "refused: " + err.Error()})
		return
	}

	t := newTask(e)
	if e.Kill {
		t.kill()
	}

	select {
	case r.waiting <- t:
		r.tasks[e.ID] = t
	default: // the queue is full, but the offer will be repeated
	}
}

func (r *Runner) refusal(e wire.Execution) error {
	if err := r.o.Check(e); err != nil || r.o.Executors[e.Kind] != nil {
		return err
	}

	return fmt.Errorf("this agent cannot execute %.40q", e.Kind)
}

// Grant passes the response to a claim on to its execution. It does not block.
func (r *Runner) Grant(g wire.Grant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t := r.tasks[g.ID]; t != nil && t.token == g.Token {
		select {
		case t.grants <- g:
		default:
		}
	}
}

// Run works on executions until ctx ends. Commands with a supervisor continue, and other work is interrupted.
func (r *Runner) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	clean := time.Tick(time.Hour)
	for {
		select {
		case <-ctx.Done():
			return
		case <-clean:
			r.outcomes.deleteOld()
		case t := <-r.waiting:
			r.slots <- struct{}{} // cannot block forever, because all running work and any drain end with ctx
			wg.Go(func() {
				defer func() { <-r.slots }()
				r.work(ctx, t)
			})
		}
	}
}

// Drain waits until no execution is running or ctx ends, and reports whether none is running. No other execution starts
// until the caller calls resume, which it must do in either case.
func (r *Runner) Drain(ctx context.Context) (resume func(), isIdle bool) {
	taken := 0
	resume = func() {
		for range taken {
			<-r.slots
		}
	}

	for ; taken < maxConcurrent; taken++ {
		select {
		case r.slots <- struct{}{}:
		case <-ctx.Done():
			return resume, false
		}
	}

	// Right after the agent's start, a command from the earlier agent may not have its slot yet.
	return resume, len(r.outcomes.running()) == 0
}

// work carries out an execution and reports its outcome.
func (r *Runner) work(ctx context.Context, t *task) {
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		t.kill()
		delete(r.tasks, t.ID)
	}()

	out, hasEnded := r.carryOut(ctx, t)
	if !hasEnded {
		return
	}

	out.ID = t.ID
	r.o.Log.Info("an execution has ended", "id", t.ID, "succeeded", out.Failure == "")
	r.send(wire.KindExecutionResult, out)
	if err := r.outcomes.put(out); err != nil {
		r.o.Log.Warn("an outcome was not stored; if its message is lost, it counts as interrupted", "id", t.ID, "error", err)
	}

	r.outcomes.deleteOld()
}

// carryOut claims an execution and runs it, or waits for one that is running already. hasEnded is false if the claim
// was denied, or if the execution continues after ctx has ended.
func (r *Runner) carryOut(ctx context.Context, t *task) (out wire.ExecutionResult, hasEnded bool) {
	live := newLines(func(text string) bool {
		// Live output may fill only half of the queue, to leave room for claims and results.
		return len(r.messages) < 2*maxConcurrent && r.send(wire.KindLines, wire.Lines{ID: t.ID, Text: text})
	})
	defer live.close()

	if t.isAdopted {
		return r.o.Supervisors.adopt(ctx, r.outcomes, t, live)
	}

	g, granted := r.claim(ctx, t)
	if !granted {
		return out, false
	}

	if t.killed.Err() != nil {
		return wire.ExecutionResult{Failure: errKilled.Error(), Killed: true}, true
	}

	r.o.Log.Info("beginning an execution", "id", t.ID, "kind", t.Kind)
	w := Work{Payload: t.Payload, Content: g.Content, Live: live}
	if t.Kind == wire.ExecuteCommand && r.o.Supervisors != nil {
		return r.o.Supervisors.run(ctx, r.o.Dir, t, w)
	}

	return r.execute(ctx, t, w), true
}

// claim asks the orchestrator for permission to start, and repeats the request until it gets a response that is at most
// grantAge old. granted is false if the response is a denial or ctx ends.
func (r *Runner) claim(ctx context.Context, t *task) (g wire.Grant, granted bool) {
	for wait := claimMin; ctx.Err() == nil; wait = min(2*wait, claimMax) {
		r.send(wire.KindClaim, wire.Claim{ID: t.ID, Token: t.token, At: r.o.SinceBoot()})
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		case g = <-t.grants:
			if r.o.SinceBoot()-g.At <= grantAge {
				return g, !g.Denied
			}
		}
	}

	return g, false
}

// execute does work in this process. The work is stopped if agentCtx ends, a user kills it, or it exceeds its time
// limit.
func (r *Runner) execute(agentCtx context.Context, t *task, w Work) wire.ExecutionResult {
	// Detach from agentCtx, so that each of the three ways to stop sets its own cause.
	ctx, stop := context.WithCancelCause(context.WithoutCancel(agentCtx))
	defer stop(nil)
	defer context.AfterFunc(agentCtx, func() { stop(errors.New("interrupted: the agent was stopped")) })()
	defer context.AfterFunc(t.killed, func() { stop(errKilled) })()

	ctx, cancel := withLimit(ctx, t.Limit)
	defer cancel()
	return r.o.Executors[t.Kind].Execute(ctx, w)
}

// withLimit returns a context that ends when work has run for as long as it may.
func withLimit(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, fmt.Errorf("killed: it ran longer than its limit of %s", limit))
}
