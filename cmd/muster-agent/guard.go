package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/agent/sys"
)

// newGuard returns the command line and settings for starting the guard (see risky.Guard).
func newGuard(root string, manager managerFlags, standalone bool) (*risky.Guard, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the guard of risky changes: %w", err)
	}

	if root != "" {
		root, err = filepath.Abs(root)
		if err != nil {
			return nil, fmt.Errorf("find the guard of risky changes: %w", err)
		}
	}

	system, err := sys.New(sys.Options{})
	return &risky.Guard{
		System: system,
		AtBoot: (root == "" || root == "/") && os.Geteuid() == 0,
		Argv: []string{
			program, "guard", "--root=" + root, "--package-manager=" + manager.packages, "--service-manager=" + manager.services,
			fmt.Sprint("--standalone=", standalone), "--state",
		},
	}, err
}

// guardCommand runs the guard process, which rolls back a risky change that is not confirmed before its deadline. It
// takes all of its settings from flags, because the change may have broken the configuration file.
func guardCommand(ctx context.Context, args []string, stderr io.Writer) error {
	m := risky.Machine{Log: newLog(stderr, slog.LevelInfo), Types: resource.Set{}}
	fs := flag.NewFlagSet("muster-agent guard", flag.ContinueOnError)
	fs.StringVar(&m.State, "state", "/var/lib/muster-agent", "the agent's state `DIR`")
	fs.BoolVar(&m.Standalone, "standalone", false,
		"guard a change made by muster-agent apply instead of by the running agent")
	root := fs.String("root", "", "`DIR` that the agent treats as the root of the file system")
	var manager managerFlags
	manager.define(fs)
	if err := parse(fs, args, stderr); err != nil {
		return err
	}

	all, closeAll, err := resourceTypes(*root, m.State, manager, agent.ReadContent(m.State))
	if err != nil {
		return err
	}

	defer closeAll()

	for _, c := range all {
		m.Types[c.Name()] = c
	}

	// The guard needs its own description to remove the job that starts it at boot.
	if m.Guard, err = newGuard(*root, manager, m.Standalone); err != nil {
		return err
	}

	return m.RunGuard(ctx)
}
