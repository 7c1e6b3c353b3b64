package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/inventory"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/standalone"
	"github.com/muster-hq/muster/internal/heap"
)

// Exit codes of apply and check. If both conditions hold, apply exits with their sum.
const (
	exitChanges     = 2
	exitStepsFailed = 4
)

// exitStatus ends a command that has printed its outcome.
type exitStatus int

func (e exitStatus) Error() string { return fmt.Sprint("exit status ", int(e)) }

const applyUsage = `Usage:
  muster-agent apply FILE|DIR [flags]   apply an application to this machine
  muster-agent check FILE|DIR [flags]   show what apply would change; the same as --dry-run

These commands need no server. FILE is an application in YAML or JSON, in the same format as for
muster app create -f. Specify - to read standard input. DIR is a directory with application.yaml or
definition.json. If a file has neither content nor source, it is read from files/NAME in that
directory.

The _install handlers run the first time. Other handlers run when their settings have changed.

Examples:
  muster-agent check ./web --set port=8080 --diff
  muster-agent apply ./web --set port=8080 --secret password=/root/web.password
  muster-agent apply ./web --root ./trial

Exit status:
   0   there was nothing to change
   1   an error occurred, such as invalid input
   2   something changed, or would change with check or --dry-run
   4   a step failed (only apply)
   6   something changed, and a step failed (only apply)
  64   the command line is invalid

Flags:
`

// parseApply parses the command line of apply or check, as selected by name. It returns the options for the run and the
// value of --root, and stores the manager flags in manager. Mistakes are returned as a usageError, and --help as
// errHelp.
func parseApply(
	name string, args []string, manager *managerFlags, stderr io.Writer,
) (o standalone.Options, root string, err error) {
	fs := flag.NewFlagSet("muster-agent "+name, flag.ContinueOnError)
	fs.SetOutput(stderr)
	fs.Usage = func() {
		fmt.Fprint(stderr, applyUsage)
		fs.PrintDefaults()
	}

	var values, secrets list
	fs.Var(&values, "set",
		"set a setting, as `KEY=VALUE`; the value is a string, or a JSON number, boolean, list or object; may be repeated")
	fs.Var(&secrets, "secret",
		"read a secret setting from a file, as `KEY=FILE`, and mask it in all output; - reads standard input; "+
			"may be repeated")
	fs.BoolVar(&o.DryRun, "dry-run", false, "show what would change, without changing anything")
	fs.BoolVar(&o.RunChecks, "run-checks", false,
		"during a dry run, also run the checks of command resources, which could change the machine")
	fs.BoolVar(&o.Diff, "diff", false, "show how the contents of files differ, with secrets masked")
	fs.StringVar(&root, "root", "", "write files below this `DIR`, to try an application without root; packages, "+
		"services and accounts are skipped, but commands and handlers still run unconfined")
	fs.StringVar(&o.State, "state", "", "`DIR` that records which handlers have run (default: the agent's state "+
		"directory below --root, or ~/.local/state/muster-agent if you are not root)")
	fs.DurationVar(&o.StepTimeout, "step-timeout", agent.DefaultStepTimeout, "maximum `DURATION` of each step")
	manager.define(fs)

	// The flag package stops at the first argument, so parse repeatedly to allow flags after it.
	var paths []string
	for {
		if err := fs.Parse(args); errors.Is(err, flag.ErrHelp) {
			return o, "", errHelp
		} else if err != nil {
			return o, "", usageError("") // the flag package has printed the message
		}

		if fs.NArg() == 0 {
			break
		}

		paths = append(paths, fs.Arg(0))
		args = fs.Args()[1:]
	}

	if len(paths) != 1 {
		return o, "", usageError(name + " takes one application: specify its YAML or JSON file, or its directory")
	}

	if o.StepTimeout <= 0 {
		return o, "", usageError("--step-timeout must be positive")
	}

	// Refuse --root="", so that an unset shell variable cannot turn a test run into a change of the real machine.
	fs.Visit(func(f *flag.Flag) {
		if f.Name == "root" && root == "" {
			err = usageError("--root is empty: specify a directory, or omit the flag")
		}
	})
	if err != nil {
		return o, "", err
	}

	o.Path = paths[0]
	o.DryRun = o.DryRun || name == "check"
	if o.RunChecks && !o.DryRun {
		return o, "", usageError("apply always runs the checks: omit --run-checks, or add --dry-run")
	}

	o.Settings, err = parseSettings(values, secrets, o.Path == "-")
	return o, root, err
}

// parseSettings parses the KEY=VALUE arguments of --set and the KEY=FILE arguments of --secret. Only one input may be
// "-" (standard input), and stdinUsed tells whether the application itself is read from there. Errors never quote the
// arguments, which may be secret.
func parseSettings(values, secrets []string, stdinUsed bool) (out []standalone.Setting, err error) {
	for _, text := range values {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			return nil, usageError("--set takes KEY=VALUE, such as --set port=8080")
		}

		out = append(out, standalone.Setting{Key: key, Value: value})
	}

	for _, text := range secrets {
		key, file, _ := strings.Cut(text, "=")
		if key == "" || file == "" {
			return nil, usageError("--secret takes KEY=FILE, such as --secret password=/root/password")
		}

		if file == "-" && stdinUsed {
			return nil, usageError("standard input can be read only once: use - for only one file")
		}

		stdinUsed = stdinUsed || file == "-"
		out = append(out, standalone.Setting{Key: key, Secret: file})
	}

	return out, nil
}

// standaloneState returns the default state directory for apply and check. It is below root if that is set, in the home
// directory for a user other than root, and otherwise the installed agent's state directory.
func standaloneState(root string, stderr io.Writer) (string, error) {
	set := flag.NewFlagSet("muster-agent", flag.ContinueOnError)
	state := set.String("state", "/var/lib/muster-agent", "")
	if root != "" {
		return filepath.Join(root, *state), nil
	}

	if home, err := os.UserHomeDir(); err == nil && os.Geteuid() != 0 {
		return filepath.Join(cmp.Or(os.Getenv("XDG_STATE_HOME"), filepath.Join(home, ".local", "state")), "muster-agent"), nil
	}

	err := parseWithConfig(set, nil, stderr)
	return *state, err
}

// applyCommand implements "muster-agent apply" and "muster-agent check", as selected by name. They apply an application
// to this machine, or preview it, without a server. After a completed run it returns an exitStatus, possibly 0, that
// tells whether anything changed or failed.
func applyCommand(ctx context.Context, name string, args []string, stdout, stderr io.Writer) error {
	var manager managerFlags
	o, root, err := parseApply(name, args, &manager, stderr)
	if err != nil {
		return err
	}

	// A dry run must not create a missing root, so it compares against an empty temporary directory instead.
	if _, err := os.Stat(root); root != "" && o.DryRun && errors.Is(err, os.ErrNotExist) {
		if root, err = os.MkdirTemp("", "muster-empty-"); err != nil {
			return err
		}

		defer os.Remove(root)
	}

	if o.State == "" {
		if o.State, err = standaloneState(root, stderr); err != nil {
			return err
		}
	}

	o.Confined = root != "" && root != "/"
	o.Log = newLog(stderr, slog.LevelWarn)
	o.Stdin = os.Stdin
	o.Stdout = stdout
	o.Stderr = stderr
	o.Types = func(contents func(string) ([]byte, error)) ([]resource.Type, func(), error) {
		if err := os.MkdirAll(cmp.Or(root, "/"), 0o755); err != nil {
			return nil, nil, fmt.Errorf("--root: %w", err)
		}

		return resourceTypes(root, o.State, manager, contents)
	}

	o.Facts = func() (map[string]any, error) {
		if err := os.MkdirAll(cmp.Or(root, "/"), 0o755); err != nil {
			return nil, fmt.Errorf("--root: %w", err)
		}

		flags := &runFlags{root: root, state: o.State, manager: manager}
		facts, err := flags.readFacts(ctx, o.Log)
		if err != nil {
			return nil, err
		}

		// These facts stay on the machine, so they can include all packages.
		versions, err := flags.machine().Packages(ctx)
		for name, version := range versions {
			facts[inventory.PackagePrefix+name] = version
		}

		return facts, err
	}

	// The argument true tells the guard that the change comes from this command instead of the running agent.
	if o.Guard, err = newGuard(root, manager, true); err != nil {
		return err
	}

	// Most of what a run allocates is needed until it ends, so garbage collection would be wasted work.
	defer heap.Loading()()

	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()

	context.AfterFunc(ctx, stop) // a second signal ends the process immediately
	summary, err := standalone.Apply(ctx, o)
	switch {
	case err != nil:
		return err
	case summary.Failed > 0 && o.DryRun:
		return exitStatus(exitFailed)
	}

	// The status is the sum of 2 if anything changed and 4 if any step failed.
	return exitStatus(min(summary.Changed, 1)*exitChanges + min(summary.Failed, 1)*exitStepsFailed)
}
