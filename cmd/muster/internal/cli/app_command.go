package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
)

func appNoun() noun {
	return noun{
		Type:     typeNamed("application"),
		word:     "application",
		argument: "APPLICATION",
		columns: columns("NAME", "name", "LOCKED", "locked", "PACKAGES", "packages", "SERVICES", "services",
			"DESCRIPTION", "description"),
		waits:  waitsForAll,
		fields: []fieldFlag{descriptionField(), driftField()},
	}
}

func appCommand() command {
	apps := appNoun()
	show := apps.show().withFlags(func(f *pflag.FlagSet) {
		f.Bool("contents", false, "include the contents of the files in JSON output; YAML always has them")
	})
	show.send = showApplication

	return command{
		use:     "app",
		short:   "Define applications, and install them on hosts",
		aliases: []string{"application", "applications"},
		plural:  "apps",
		example: "  muster app create -f nginx.yaml\n" +
			"  muster app install nginx web1\n" +
			"  muster app edit nginx",
		sub: []command{
			apps.list().or(listInstalledApps()),
			show.or(showInstalledApp(), apps.showContent(), apps.showTree()),
			apps.create().or(apps.createFrom()),
			apps.edit().or(apps.editLocked(), apps.editContent(), apps.editTree()),
			apps.delete(),
			{
				use:     "install APPLICATION HOST...",
				short:   "Install an application on hosts",
				route:   "host.applications.create",
				extra:   1,
				waits:   waitsForHost,
				request: installRequest,
				long: "Install an application on hosts. If only the library has one of that name, " +
					"it is added to the organization, too; with --selector, add it before.",
				example: "  muster app install nginx web1\n" +
					"  muster app install web -l 'env:Prod label.tier:web' " +
					"--batch 10% --max-failures 2",
				flags: fileFlag("document of the context (settings, services) in JSON or YAML"),
			},
			{
				use:   "uninstall APPLICATION HOST...",
				short: "Uninstall an application from hosts",
				route: "host.applications.delete",
				waits: waitsForHost,
				flags: func(f *pflag.FlagSet) {
					f.Bool("purge", false,
						"also remove packages and files and stop services that were there before, and delete the packages' configuration")
				},
				long: "Uninstall an application, and restore what the agent found before it: " +
					"what the application added is removed, and what it\n" +
					"changed is restored. Packages that were there, data in directories, and what other applications declare stay.\n" +
					"--dry-run asks the machine, and lists what would be removed, what would be restored and what would stay.",
				example: "  muster app uninstall shop web1 --dry-run\n  muster app uninstall shop web1\n" +
					"  muster app uninstall shop web1 --purge --dry-run",
			},
			{
				use:   "run-handler APPLICATION HANDLER HOST...",
				short: "Run a handler of an application",
				route: "host.applications.handler.run",
				waits: waitsForHost,
			},
			appRenderCommand(),
			appSchemaCommand(),
		},
	}
}

func listInstalledApps() command {
	return command{
		when:    "host",
		route:   "host.applications.list",
		list:    true,
		columns: columns("APPLICATION", "application", "SETTINGS", "settings"),
		flags:   func(f *pflag.FlagSet) { f.String("host", "", "list the applications on this `HOST`") },
	}
}

func showInstalledApp() command {
	return command{
		when:    "host",
		route:   "host.applications.show",
		columns: columns("APPLICATION", "application", "SETTINGS", "settings", "SERVICES", "services", "ENABLED", "enabled"),
		flags:   func(f *pflag.FlagSet) { f.String("host", "", "show its settings and services on this `HOST`") },
	}
}

// installRequest sets the body that installs an application: the document in --file, with the application's name.
func installRequest(s *session, op *client.Op) error {
	doc, err := s.readDocument(op.Name)
	if err != nil {
		return err
	}

	doc["application"] = s.args[1]
	op.Body = doc
	return nil
}
