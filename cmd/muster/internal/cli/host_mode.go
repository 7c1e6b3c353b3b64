package cli

import "time"

const observeHelp = `Put hosts into observe mode. The agent of an observed host changes nothing, whatever its roles say,
and reports each difference from the desired state as drift. It runs no playbook, plugin or handler,
and it refuses commands, SSH sessions, patches, reboots and upgrades.

To observe a server from the start, pass --observe to muster token create or muster agent accept.`

const manageHelp = `End the observe mode of hosts, and apply their whole desired state. The command first shows a plan,
which marks everything that it replaces although Muster didn't create it, and asks for confirmation.

If a guard of an application objects, nothing is changed and the host stays observed.`

func hostObserveCommand() command {
	return command{
		use:     "observe HOST...",
		short:   "Stop changing hosts, and only report how they differ from their desired state",
		long:    observeHelp,
		route:   "hosts.observe",
		waits:   waitsForAll,
		example: "  muster host observe web1\n  muster host observe -l 'env:Prod tier=db'",
		send:    startRollout,
	}
}

func hostManageCommand() command {
	return command{
		use:     "manage HOST...",
		short:   "Start managing observed hosts, and apply their desired state",
		long:    manageHelp,
		route:   "hosts.manage",
		waits:   waitsForAll,
		asks:    true,
		timeout: time.Hour,
		example: "  muster host manage web1 --dry-run\n  muster host manage -l 'mode:observed tier=web' --batch 1",
		send:    startRollout,
	}
}
