package cli

func hostServiceCommand() command {
	return command{
		use:   "service",
		short: "Restart, enable and disable the services on hosts",
		sub: []command{
			{
				use:   "restart HOST APPLICATION SERVICE",
				short: "Restart one of an application's services",
				route: "host.applications.services.restart",
				waits: waitsForHost,
			},
			{
				use:   "update HOST APPLICATION SERVICE",
				short: "Restore a service to its desired state",
				route: "host.applications.services.update",
				waits: waitsForHost,
			},
			{
				use:   "enable HOST APPLICATION SERVICE",
				short: "Enable a service, and start it",
				route: "host.applications.services.enable",
				waits: waitsForHost,
			},
			{
				use:   "disable HOST APPLICATION SERVICE",
				short: "Disable a service, and stop it",
				route: "host.applications.services.disable",
				waits: waitsForHost,
			},
		},
	}
}
