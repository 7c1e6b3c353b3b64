package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
)

func hostServiceCommand() command {
	return command{
		use:   "service",
		short: "Restart, enable and disable the services on hosts",
		sub: []command{
			{
				use:   "restart HOST APPLICATION SERVICE",
				short: "Restart a service",
				route: "host.applications.services.restart",
				waits: waitsForHost,
			},
			{
				use:   "update HOST APPLICATION SERVICE",
				short: "Bring a service into its desired state",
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
				short:   "Change which services of an application run on it",
				route:   "host.applications.update",
				waits:   waitsForHost,
				columns: columns("APPLICATION", "application", "SERVICES", "services"),
				flags: func(f *pflag.FlagSet) {
					fileFlag("document in JSON or YAML; - reads standard input")(f)
					f.Bool("force", false, "apply all its resources, with the latest facts even if they remove some; for one host")
				},
				request: func(s *session, op *client.Op) (err error) {
					if s.text("file") == "" && !s.on("force") {
						return usagef("which document? pass -f FILE, with services: [{name: NAME, enabled: true}]")
					}

					op.Strict = true
					op.Body, err = s.readDocument(op.Name)
					return err
				},
			},
		},
	}
}
