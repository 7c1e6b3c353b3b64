package once

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

// repeatDelay is the pause before a failed command with Repeat runs again.
const repeatDelay = 2 * time.Second

// Programs runs programs on a machine.
type Programs interface {
	// Stream runs a program as an account, or as the agent's for "". script is readable at sys.ScriptPath. Both outputs go
	// to live, and to Stdout of the result.
	Stream(ctx context.Context, argv []string, account, script string, live io.Writer) (sys.Result, error)
}

// Commands is the Executor of wire.ExecuteCommand.
type Commands struct{ Programs Programs }

// Execute implements Executor. It runs a user's command, or the script in w.Content with the interpreter that its first
// line names. A command with Repeat set runs again until it succeeds or ctx ends.
func (c Commands) Execute(ctx context.Context, w Work) wire.ExecutionResult {
	var cmd wire.Command
	if json.Unmarshal(w.Payload, &cmd) != nil {
		return wire.ExecutionResult{Failure: "not run: the agent cannot read the command; upgrade it"}
	}

	if len(w.Content) > 0 {
		cmd.Argv = slices.Concat(interpreter(string(w.Content)), []string{sys.ScriptPath}, cmd.Argv)
	}

	out, _ := c.run(ctx, cmd, w)
	for cmd.Repeat && out.Failure != "" {
		if !sleep.For(ctx, repeatDelay) {
			return out
		}

		// If ctx cut this attempt short, the previous failure is more informative.
		if again, isCutShort := c.run(ctx, cmd, w); !isCutShort {
			out = again
		}
	}

	return out
}

func (c Commands) run(ctx context.Context, cmd wire.Command, w Work) (result wire.ExecutionResult, isCutShort bool) {
	r, err := c.Programs.Stream(ctx, cmd.Argv, cmd.As, string(w.Content), w.Live)
	switch {
	case errors.Is(err, sys.ErrStillRunning):
		return wire.ExecutionResult{Failure: "interrupted: " + err.Error(), Output: r.Stdout}, false
	case err != nil && ctx.Err() != nil:
		cause := context.Cause(ctx)
		return wire.ExecutionResult{Failure: cause.Error(), Killed: errors.Is(cause, errKilled), Output: r.Stdout}, true
	case err != nil:
		return wire.ExecutionResult{Failure: "not run: " + err.Error(), Output: r.Stdout}, false
	case r.ExitCode != 0:
		return wire.ExecutionResult{
			Failure:    fmt.Sprintf("exit status %d", r.ExitCode),
			ExitStatus: &r.ExitCode,
			Output:     r.Stdout,
		}, false
	}

	return wire.ExecutionResult{ExitStatus: &r.ExitCode, Output: r.Stdout}, false
}

// interpreter returns the command that the first line of a script names. As in the kernel, that is a program and at
// most one argument. The script is not executed directly, because a machine may forbid that for a file in memory.
func interpreter(script string) []string {
	line, _, _ := strings.Cut(strings.TrimPrefix(script, "#!"), "\n")
	line = strings.TrimSpace(line)
	if i := strings.IndexAny(line, " \t"); i >= 0 {
		return []string{"env", line[:i], strings.TrimSpace(line[i:])}
	}

	return []string{"env", line}
}
