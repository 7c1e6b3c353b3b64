package cli

import (
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

func rebootCommand() command {
	return command{
		use:     "reboot HOST...",
		short:   "Reboot hosts, and wait until they are back",
		long:    rebootHelp,
		route:   "hosts.reboot",
		waits:   waitsForHost,
		timeout: 4 * time.Hour,
		example: "  muster reboot web1\n  muster reboot -l reboot:required --batch 1",
		flags:   rebootTimeoutFlag,
		request: func(s *session, op *client.Op) error {
			a := model.HostAction{Action: "reboot"}
			readPatchArguments(s, &a)
			op.Body = a
			return nil
		},
	}
}

const rebootHelp = `Ask the agent for an orderly reboot. A host has its turn until its agent is back and its
services are started, so the next wave waits for it. A reboot is never repeated.

Use this command for a machine that works. For one whose agent does not answer, muster machine reboot goes through
the platform.`
