package main

import (
	"context"
	"fmt"

	"github.com/muster-hq/muster/agent/once"
	"github.com/muster-hq/muster/agent/resource/executables"
	"github.com/muster-hq/muster/agent/sys"
)

// supervisors returns what runs the commands of muster run, or nil for a simulated machine, which runs none.
func (f *runFlags) supervisors(machine *sys.Machine) *once.Supervisors {
	if f.simulate {
		return nil
	}

	return &once.Supervisors{Machine: machine, Arguments: []string{machine.HostPath("/")}}
}

// superviseCommand runs the supervisor of one command. Its arguments are the directory of the outcomes, the id of the
// execution, and the machine's root directory.
func superviseCommand(ctx context.Context, args []string) error {
	if len(args) != 3 {
		return usageError("this command is only for the agent's own use: to run a command, use muster run")
	}

	machine, err := sys.New(sys.Options{Root: args[2]})
	if err != nil {
		return fmt.Errorf("open the machine: %w", err)
	}

	defer machine.Close()

	programs := executables.New(machine, executables.Options{OwnsProcess: true})
	return once.Supervise(ctx, args[0], args[1], once.Commands{Programs: programs})
}
