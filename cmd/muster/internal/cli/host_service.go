package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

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
			{
				use:     "configure HOST APPLICATION",
				short:   "Choose which of an application's services run on a host",
				route:   "host.applications.update",
				waits:   waitsForHost,
				columns: output.Columns("APPLICATION", "application", "SERVICES", "services"),
				flags: func(f *pflag.FlagSet) {
					fileFlag("YAML or JSON `FILE` with content such as services: [{name: nginx, enabled: true}]; - reads " +
						"standard input")(f)
					f.Bool("force", false, "apply all of the application's resources with the latest facts, even if that removes "+
						"resources; works on only one host")
				},
				request: func(s *session, op *client.Op) (err error) {
					if s.text("file") == "" && !s.on("force") {
						return usagef("the list of services is missing: pass -f FILE, with content such as services: [{name: nginx, " +
							"enabled: true}]")
					}

					op.Strict = true
					op.Body, err = s.readDocument(op.Name)
					return err
				},
			},
		},
	}
}
