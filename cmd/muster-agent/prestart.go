package main

import (
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/muster-hq/muster/agent/upgrade"
)

// prestartCommand implements "muster-agent prestart", which takes the flags of "run". After an upgrade, the service
// manager runs it from the previous binary before each start of the agent.
func prestartCommand(args []string, stderr io.Writer) error {
	var f runFlags
	fs := flag.NewFlagSet("muster-agent prestart", flag.ContinueOnError)
	f.define(fs)

	// If this binary can't read the configuration, returning to it would not help.
	if err := parseWithConfig(fs, args, stderr); err != nil {
		return err
	}

	binary, err := upgrade.Open(f.state)
	if err != nil {
		return err
	}

	isRestored, err := binary.CountStart(time.Now())
	if err != nil {
		return fmt.Errorf("watch the upgraded agent for crashes: %w", err)
	}

	if isRestored {
		log := newLog(stderr, f.level)
		log.Error("the upgraded agent keeps crashing, so the previous binary was restored", "version", versionText())
	}

	return nil
}
