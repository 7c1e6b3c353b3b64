// Package commands manages resources that consist of two scripts: a check, and a script that runs when the check fails.
// resourcetype.Command describes the attributes.
package commands

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/executables"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxOutput is how many bytes of each output of a script are kept, from the beginning and the end.
const maxOutput = 4 << 10

// Type implements resource.Type, Actor, Scheduler, Intrusive and Restorer.
type Type struct{ programs *executables.Type }

// New returns the resource type for a machine.
func New(s executables.System) *Type {
	return &Type{executables.New(s, executables.Options{Limit: maxOutput})}
}

// Name returns "commands".
func (*Type) Name() string { return resourcetype.Commands }

func decode(id string, want json.RawMessage) (w resourcetype.Command, err error) {
	err = resourcetype.Decode(id, want, &w)
	return w, wrapError(id, err)
}

// wrapError adds the command to an error, which may be nil.
func wrapError(id string, err error) error {
	if err == nil {
		return nil
	}

	return fmt.Errorf("command %s: %w", id, err)
}

func seconds(declared *int, byDefault int) time.Duration {
	return time.Duration(*cmp.Or(declared, &byDefault)) * time.Second
}

// run runs one of the scripts of a command.
func (c *Type) run(ctx context.Context, w resourcetype.Command, attribute, script string) (resource.Output, error) {
	out, err := c.programs.RunScript(ctx, script, executables.Args{
		Cwd:     w.Directory,
		Env:     w.Environment,
		User:    w.User,
		Timeout: seconds(w.Timeout, resourcetype.DefaultCommandTimeout).Seconds(),
	})

	if exit, ok := errors.AsType[*resource.ExitError](err); ok {
		exit.Stderr = strings.TrimSpace(out.Stdout) + "\n" + out.Stderr // never empty, so that a step reports the whole error
		return out, fmt.Errorf("its %s %w", attribute, exit)
	} else if err != nil {
		return out, fmt.Errorf("its %s: %w", attribute, err)
	}

	return out, nil
}

// runReadOnly is like run, but keeps the script from writing to file systems where the machine supports that.
func (c *Type) runReadOnly(ctx context.Context, w resourcetype.Command, attribute, script string) error {
	return sys.WithReadOnlyMounts(func(tempDir string) error {
		environment := map[string]string{"TMPDIR": tempDir}
		maps.Copy(environment, w.Environment)
		w.Environment = environment
		_, err := c.run(ctx, w, attribute, script)
		return err
	})
}

// check runs the check script if there is one, or the script of a guard. A nonzero exit status is a difference. A
// timeout or a failure to start is an error.
func (c *Type) check(ctx context.Context, w resourcetype.Command) (d resource.Diff, err error) {
	switch {
	case w.Guard:
		err = c.runReadOnly(ctx, w, "guard", w.Run)
	case w.ReadOnly:
		err = c.runReadOnly(ctx, w, "check", w.Check)
	case w.Check != "":
		_, err = c.run(ctx, w, "check", w.Check)
	}

	if _, ended := errors.AsType[*resource.ExitError](err); ended {
		d.Add(resourcetype.Differs, false, err.Error())
		return d, nil
	}

	return d, err
}

// execute runs the command, after which its check must pass.
func (c *Type) execute(ctx context.Context, w resourcetype.Command) (resource.Output, error) {
	out, err := c.run(ctx, w, "script", w.Run)
	if err != nil {
		return out, err
	}

	d, err := c.check(ctx, w)
	if err != nil {
		return out, err
	}

	if !d.Empty() {
		return out, fmt.Errorf("it ran, but then %v", d.Observed[resourcetype.Differs])
	}

	return out, nil
}

// Read returns an error: only the check of a command knows its state.
func (*Type) Read(_ context.Context, id string) (resource.State, error) {
	return nil, wrapError(id, errors.New("it has no state to read: the drift of the host shows whether its check passes"))
}

// Check runs the check.
func (c *Type) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	w, err := decode(id, want)
	if err != nil {
		return resource.Diff{}, err
	}

	d, err := c.check(ctx, w)
	return d, wrapError(id, err)
}

// IsIntrusive implements resource.Intrusive. A check may do anything, unless it is declared as read-only.
func (*Type) IsIntrusive(want json.RawMessage) bool {
	var w resourcetype.Command
	return json.Unmarshal(want, &w) != nil || (w.Check != "" && !w.ReadOnly)
}

// Apply runs the command if its check fails. It returns an error if a guard fails.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	w, err := decode(id, want)
	if err != nil {
		return resource.Diff{}, err
	}

	d, err := c.check(ctx, w)
	switch {
	case err != nil || d.Empty():
	case w.Guard:
		err = fmt.Errorf("%v", d.Observed[resourcetype.Differs])
	default:
		_, err = c.execute(ctx, w)
	}

	if err != nil {
		return resource.Diff{}, wrapError(id, err)
	}

	return d, nil
}

// Act runs the command regardless of its check. The action's arguments are the command's attributes. Their secrets are
// masked in the output and in errors.
func (c *Type) Act(ctx context.Context, id string, a resource.Action) (resource.Output, error) {
	if a.Verb != executables.Run {
		return resource.Output{}, wrapError(id,
			fmt.Errorf("the action %q is not known; a command knows %q", a.Verb, executables.Run))
	}

	if len(a.Args) == 0 {
		return resource.Output{}, wrapError(id, errors.New("the machine does not have it: reapply the host"))
	}

	want, secrets := resourcetype.CutSecrets(a.Args)
	w, err := decode(id, want)
	if err != nil {
		return resource.Output{}, secrets.MaskError(err)
	}

	out, err := c.execute(ctx, w)
	out.Stdout = secrets.MaskText(out.Stdout)
	out.Stderr = secrets.MaskText(out.Stderr)
	return out, secrets.MaskError(wrapError(id, err))
}

// Done always returns resource.ErrOutcomeUnknown.
func (*Type) Done(_ context.Context, id string, _ resource.Action, _ int64) (bool, error) {
	return false, wrapError(id, resource.ErrOutcomeUnknown)
}

// Schedule implements resource.Scheduler.
func (*Type) Schedule(want json.RawMessage) (interval, timeout time.Duration) {
	var w resourcetype.Command
	_ = json.Unmarshal(want, &w) // Check reports the mistakes
	return seconds(w.Interval, resourcetype.DefaultCommandInterval), seconds(w.Timeout, resourcetype.DefaultCommandTimeout)
}

// Record implements resource.Restorer. It runs nothing: a check that fails does not prove that something was missing.
func (*Type) Record(context.Context, string, json.RawMessage, resource.Copies) (resource.Original, error) {
	return resource.Original{Exists: true}, nil
}

// Restore implements resource.Restorer. It plans to run the command's undo script, but only for a purge.
func (c *Type) Restore(_ context.Context, id string, r resource.Release) (resource.Plan, error) {
	stays := resource.Plan{Effect: resource.Stays, Detail: "it has no undo", Lost: "what a command did cannot be put back"}
	want, _ := resourcetype.CutSecrets(r.Applied)
	w, err := decode(id, want)
	if err != nil || w.Undo == "" {
		return stays, nil //nolint:nilerr // a command that was never applied has no attributes to decode
	}

	if !r.Purge {
		stays.Detail = "its undo runs only with --purge"
		return stays, nil
	}

	return resource.Plan{
		Effect: resource.Removed,
		Detail: "by its undo",
		Do: func(ctx context.Context) error {
			_, err := c.run(ctx, w, "undo", w.Undo)
			return wrapError(id, err)
		},
	}, nil
}
