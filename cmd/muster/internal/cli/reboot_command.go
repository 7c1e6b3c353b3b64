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
		asks:    true,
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

const rebootHelp = `Reboot hosts cleanly through their agents. A host is done when its agent has reconnected and its
services have started, and the next wave waits for that. A host fails if a service that ran before
doesn't come back. Muster never repeats a reboot automatically, and doesn't reboot a host that has
a partly installed package or a shutdown inhibitor. If a command of muster run is running, the reboot
waits up to a minute for it to end, and otherwise fails.

If a host's agent doesn't respond, use muster machine reboot, which goes through the platform
instead.`
