package cli

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

const retireHelp = `Take hosts out of service. The command shows its plan and asks first. Then, for each host, Muster:

  1. Removes it from all host lists, and waits until their reachable readers have been updated.
  2. Uninstalls all its applications, including the ones that roles assign.
  3. Revokes its agent's access and deletes the host. Its history stays in muster host timeline.

The machine keeps running unless you pass --destroy. If a step fails, the host is not deleted: fix the cause and run
the command again, or put the host back in service with muster host reapply.

A host that is offline is refused, because it cannot be cleaned up. If its machine is gone, pass --skip-cleanup.`

func hostRetireCommand() command {
	return command{
		use:     "retire HOST...",
		short:   "Take hosts out of service: uninstall their applications and delete them",
		long:    retireHelp,
		route:   "hosts.retire",
		waits:   waitsForAll,
		asks:    true,
		timeout: time.Hour,
		example: "  muster host retire web1\n" +
			"  muster host retire web1 web2 --destroy --batch 1\n" +
			"  muster host retire web3 --skip-cleanup",
		flags: func(f *pflag.FlagSet) {
			f.Bool("destroy", false, "also destroy the machine and its disks, if Muster created it")
			f.Bool("skip-cleanup", false, "delete the host immediately, and leave its applications on the machine")
		},
		request: func(s *session, op *client.Op) error {
			var action model.HostAction
			readRetireArguments(s, &action)
			op.Body = action
			return nil
		},
		send: startRollout,
	}
}

func readRetireArguments(s *session, action *model.HostAction) {
	action.Destroy = s.on("destroy")
	action.SkipCleanup = s.on("skip-cleanup")
}
