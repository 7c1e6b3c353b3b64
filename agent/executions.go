package agent

import (
	"context"
	"path/filepath"
	"time"

	"github.com/muster-hq/muster/agent/once"
	"github.com/muster-hq/muster/dispatch/wire"
)

// newExecutions returns the runner for work that must happen at most once, such as the commands of "muster run". It
// runs them through the "executables" resource type.
func newExecutions(a *Agent, supervisors *once.Supervisors) *once.Runner {
	executors := map[string]once.Executor{wire.ExecuteHealth: rechecker{a}}
	if programs, ok := a.types.Get("executables").(once.Programs); ok {
		executors[wire.ExecuteCommand] = once.Commands{Programs: programs}
	}

	return once.New(once.Options{
		Log:         a.log,
		Dir:         filepath.Join(a.stateDir, "executions"),
		Executors:   executors,
		Supervisors: supervisors,
		Check:       a.permitExecution,
		SinceBoot: func() time.Duration {
			_, since := a.clock.boot()
			return since
		},
	})
}

// sendExecutions sends the messages about executions until ctx ends or the connection fails.
func (a *Agent) sendExecutions(ctx context.Context, l publisher) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case m := <-a.executions.Messages():
			if err := a.send(ctx, l, m.Kind, m.Body); err != nil {
				return err
			}
		}
	}
}

// answerOutput responds to a request for a part of a command's full output.
func (a *Agent) answerOutput(q wire.Question) wire.Answer {
	part, err := a.executions.ReadOutput(q.Name, q.Offset)
	if err != nil {
		return errorAnswer(err)
	}

	return wire.Answer{Part: part, End: len(part) < wire.MaxPart}
}
