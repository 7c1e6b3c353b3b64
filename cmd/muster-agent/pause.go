package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/fsm/model"
)

// Limits of a pause, as on the orchestrator.
const (
	maxPause       = 30 * 24 * time.Hour
	maxPauseReason = 200 // bytes
)

// pauseCommand implements "muster-agent pause" and "muster-agent resume", as selected by name. A pause stops the agent
// from correcting drift for a while, so that someone can work on the machine. It is stored in the agent's state
// directory, so it needs no connection to the server.
func pauseCommand(name string, args []string, stdout, stderr io.Writer) error {
	set := flag.NewFlagSet("muster-agent "+name, flag.ContinueOnError)
	var f runFlags
	f.defineState(set)
	lengthText := "1h"
	reason := ""
	if name == "pause" {
		set.StringVar(&lengthText, "for", lengthText, "`DURATION` of the pause, up to 30d")
		set.StringVar(&reason, "reason", "", "`TEXT` that tells others why; it appears in the host's status")
	}

	if err := parseWithConfig(set, args, stderr); err != nil {
		return withRootHint(err)
	}

	length := model.ParseDuration(lengthText) // unlike time.ParseDuration, it accepts days
	if length < time.Second || length > maxPause {
		return usageError("--for must be between 1s and 30d, like 2h")
	}

	if len(reason) > maxPauseReason {
		return usageError(fmt.Sprintf("--reason has %d bytes; use at most %d", len(reason), maxPauseReason))
	}

	id, err := agent.ReadIdentity(f.state)
	if err != nil {
		return withRootHint(err)
	}

	if id == nil {
		return fmt.Errorf("%s holds no enrolled agent: pass the agent's state directory with --state", f.state)
	}

	if name == "resume" {
		return resume(f.state, stdout)
	}

	user := cmp.Or(os.Getenv("SUDO_USER"), os.Getenv("USER"), fmt.Sprint("user ", os.Getuid()))
	if err := agent.Pause(f.state, length, user, reason); err != nil {
		return withRootHint(err)
	}

	_, err = fmt.Fprintf(stdout,
		"%s\nThe agent will not correct drift. Changes from the server still run: to hold them too, run muster host pause.\n",
		agent.LocalPause(f.state))
	return err
}

func resume(state string, stdout io.Writer) error {
	if agent.LocalPause(state) == "" {
		return errors.New(
			"this machine has no local pause, or it has expired; to end a pause that was set on the server, run " +
				"muster host resume")
	}

	if err := agent.Resume(state); err != nil {
		return withRootHint(err)
	}

	_, err := fmt.Fprintln(stdout, "The pause on this machine has ended.")
	return err
}
