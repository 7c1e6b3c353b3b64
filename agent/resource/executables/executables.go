// Package executables runs programs on demand. A program runs once; it has no state that could be watched or
// applied.
package executables

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// System is the part of the machine that the resource type uses.
type System interface {
	Lstat(name string) (sys.Info, error)
	Run(ctx context.Context, c sys.Command) (sys.Result, error)
	LookupUser(ctx context.Context, name string) (sys.User, bool, error)
	Groups() ([]sys.Group, error)
}

// Options configures New.
type Options struct {
	// Limit is how many bytes of each output are kept, from the beginning and the end; 0 means 64 KiB.
	Limit int
	// OwnsProcess is for a process that exists only to call Stream. See sys.Command.
	OwnsProcess bool
}

// stopGrace is the time between SIGTERM and SIGKILL for a program that owns its process.
const stopGrace = 10 * time.Second

// Type implements resource.Type and resource.Actor. The id is a name for the log, or the path of
// the program if the action has no argv.
type Type struct {
	sys         System
	limit       int
	ownsProcess bool
}

// New returns the resource type for a machine.
func New(s System, o Options) *Type {
	return &Type{sys: s, limit: o.Limit, ownsProcess: o.OwnsProcess}
}

// Name returns "executables".
func (c *Type) Name() string { return "executables" }

// Args are the arguments of the action "run".
type Args = resourcetype.ExecutableArgs

// Run is the only verb.
const Run = "run"

// stderrTail is how much of standard error an ExitError contains.
const stderrTail = 2 << 10

// Read reports whether the program with this absolute path exists.
func (c *Type) Read(_ context.Context, id string) (resource.State, error) {
	if err := sys.CheckPath(id); err != nil {
		return nil, fmt.Errorf("executable: %w", err)
	}

	_, err := c.sys.Lstat(id)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("executable %s: %w", id, err)
	}

	return resource.State{"present": err == nil, "path": id}, nil
}

// Check returns an error: a program has no state to compare.
func (c *Type) Check(_ context.Context, id string, _ json.RawMessage) (resource.Diff, error) {
	return resource.Diff{}, fmt.Errorf("executable %s: it can only be run; use the action %q", id, Run)
}

// Apply returns an error, as Check does.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	return c.Check(ctx, id, want)
}

// Act runs the program and waits for it. The program and its process group are killed when ctx or the timeout
// ends, the program also when the agent dies. An exit status other than 0 is a *resource.ExitError; the Output
// is valid with it. Processes that the program leaves in the background continue, also without the agent.
func (c *Type) Act(ctx context.Context, id string, a resource.Action) (resource.Output, error) {
	out, err := c.act(ctx, id, a)
	if err != nil {
		return out, fmt.Errorf("executable %s: %w", id, err)
	}

	return out, nil
}

func (c *Type) act(ctx context.Context, id string, a resource.Action) (resource.Output, error) {
	args, err := parse(id, a)
	if err != nil {
		return resource.Output{}, err
	}

	cmd, err := c.command(ctx, args)
	if err != nil {
		return resource.Output{}, err
	}

	cmd.Verify = true
	cmd.Digest = a.Digest
	return c.run(ctx, cmd, args)
}

// RunScript is like Act, but runs a script with "sh -e". It ignores args.Argv.
func (c *Type) RunScript(ctx context.Context, script string, args Args) (resource.Output, error) {
	cmd, err := c.command(ctx, args)
	if err != nil {
		return resource.Output{}, err
	}

	cmd.Argv = []string{"sh", "-e", sys.ScriptPath}
	cmd.Script = script
	return c.run(ctx, cmd, args)
}

// Stream runs a program like Act, and copies its standard output and standard error to live. It reports a nonzero exit
// status in the result, not as an error.
func (c *Type) Stream(
	ctx context.Context, argv []string, account, script string, live io.Writer,
) (sys.Result, error) {
	cmd, err := c.command(ctx, Args{Argv: argv, User: account})
	if err != nil {
		return sys.Result{}, err
	}

	cmd.Script = script
	cmd.Live = live
	if c.ownsProcess {
		cmd.OwnsProcess = true
		cmd.Grace = stopGrace
	}

	return c.sys.Run(ctx, cmd)
}

// run runs cmd with the timeout in args. For a nonzero exit status it returns the output together with a
// *resource.ExitError that holds the end of standard error.
func (c *Type) run(ctx context.Context, cmd sys.Command, args Args) (resource.Output, error) {
	if args.Timeout > 0 {
		limit := time.Duration(args.Timeout * float64(time.Second))
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit,
			fmt.Errorf("it ran longer than its timeout of %v: %w", limit, context.DeadlineExceeded))
		defer cancel()
	}

	result, err := c.sys.Run(ctx, cmd)
	out := resource.Output{
		ExitCode:  result.ExitCode,
		Stdout:    result.Stdout,
		Stderr:    result.Stderr,
		Truncated: result.Truncated,
	}
	if err != nil {
		return out, err
	}

	if result.ExitCode != 0 {
		tail := result.Stderr
		if len(tail) > stderrTail {
			tail = strings.ToValidUTF8(tail[len(tail)-stderrTail:], "")
		}

		// Advice is the agent's own hint about the likely cause.
		if result.Advice != "" {
			tail = result.Advice + "\n" + tail
		}

		return out, &resource.ExitError{Code: result.ExitCode, Stderr: tail}
	}

	return out, nil
}

// parse decodes and validates the arguments of a "run" action. If they have no argv, the program is id.
func parse(id string, a resource.Action) (Args, error) {
	var args Args
	if a.Verb != Run {
		return args, fmt.Errorf("the action %q is not known; an executable knows %q", a.Verb, Run)
	}

	if err := resource.Decode(a.Args, &args); err != nil {
		return args, fmt.Errorf("arguments of %q: %w", Run, err)
	}

	if len(args.Argv) == 0 {
		args.Argv = []string{id}
	}

	for _, word := range args.Argv {
		if strings.ContainsRune(word, 0) {
			return args, errors.New("argv contains a NUL character")
		}
	}

	if args.Cwd != "" && args.Cwd != "/" {
		if err := sys.CheckPath(args.Cwd); err != nil {
			return args, fmt.Errorf("cwd: %w", err)
		}
	}

	// One day; converting to a Duration must not overflow.
	if args.Timeout < 0 || args.Timeout > 86400 {
		return args, fmt.Errorf("timeout %v: it must be between 0 and 86400 seconds", args.Timeout)
	}

	for name, value := range args.Env {
		if name == "" || strings.ContainsAny(name, "=\x00") || strings.ContainsRune(value, 0) {
			return args, fmt.Errorf("env: %q cannot be the name of a variable, or its value holds a NUL character", name)
		}
	}

	return args, nil
}

// command builds the command for args, with the credentials and environment variables of args.User if that is set. It
// returns an error if the user does not exist, or if switching to it requires root and the agent is not root.
func (c *Type) command(ctx context.Context, args Args) (sys.Command, error) {
	cmd := sys.Command{Argv: args.Argv, Dir: args.Cwd, Limit: c.limit, StartsDaemons: true}
	if args.User != "" {
		user, ok, err := c.sys.LookupUser(ctx, args.User)
		if err != nil {
			return cmd, err
		}

		// A negative GID marks a numeric user that has no account.
		if !ok || user.GID < 0 {
			return cmd, fmt.Errorf("user %q does not exist on this machine; create it first or change user", args.User)
		}

		if user.UID != os.Geteuid() {
			if os.Geteuid() != 0 {
				return cmd, fmt.Errorf("the agent does not run as root and cannot run a program as %q", args.User)
			}

			if cmd.As, err = c.credential(ctx, user); err != nil {
				return cmd, err
			}
		}

		cmd.Env = append(cmd.Env, "HOME="+user.Home, "USER="+user.Name, "LOGNAME="+user.Name)
	} else if os.Geteuid() == 0 {
		cmd.Env = append(cmd.Env, "HOME=/root")
	}

	for name, value := range args.Env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}

	return cmd, nil
}

// credential returns the ids of a user, with the groups from /etc/group and from directory services.
func (c *Type) credential(ctx context.Context, user sys.User) (*sys.Credential, error) {
	groups, err := c.sys.Groups()
	if err != nil {
		return nil, err
	}

	cred := &sys.Credential{UID: uint32(user.UID), GID: uint32(user.GID), Groups: []uint32{uint32(user.GID)}}
	for _, g := range groups {
		if slices.Contains(g.Members, user.Name) && g.GID != user.GID {
			cred.Groups = append(cred.Groups, uint32(g.GID))
		}
	}

	// A static program can't ask NSS itself. id fails if a group has no name, so only its output counts.
	listed, err := c.sys.Run(ctx, sys.Command{Argv: []string{"id", "-G", "--", user.Name}})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("look up the groups of %s: %w", user.Name, err)
	}

	for field := range strings.FieldsSeq(listed.Stdout) {
		if id, err := strconv.ParseUint(field, 10, 32); err == nil && !slices.Contains(cred.Groups, uint32(id)) {
			cred.Groups = append(cred.Groups, uint32(id))
		}
	}

	return cred, nil
}

// Done always returns resource.ErrOutcomeUnknown.
func (c *Type) Done(_ context.Context, id string, _ resource.Action, _ int64) (bool, error) {
	return false, fmt.Errorf("executable %s: %w", id, resource.ErrOutcomeUnknown)
}
