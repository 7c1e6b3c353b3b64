package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

func appNoun() noun {
	return noun{
		Type:     typeNamed("application"),
		word:     "application",
		argument: "APPLICATION",
		columns: output.Columns("NAME", "name", "LOCKED", "locked", "PACKAGES", "packages", "SERVICES", "services",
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
		short:   "Define applications (packages, files and services), and install them on hosts",
		aliases: []string{"application", "applications"},
		plural:  "apps",
		long: `Define applications, and install them on hosts. An application declares the packages, files,
services and other resources that belong together, like a role in Ansible. This is a complete one:

  defaults: {port: 8080}
  packages: [nginx]
  services: [nginx]
  files:
    - path: /etc/nginx/conf.d/shop.conf
      content: "server { listen ${port}; }"
      notify: reload nginx

muster library list shows the ready-made applications, and muster app schema lists the resource
types. To install an application on a group of hosts, see muster role --help.`,
		example: `  muster app install nginx web1    # from the library
  muster app create -f shop.yaml
  muster app edit shop`,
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
				long: `Install an application on specific hosts. To install it on a group of hosts, including hosts that
you add later, use a role instead: see muster role --help.

When you specify one host, an application that exists only in the library is copied into your
organization automatically. For several hosts, run muster library add first.`,
				example: `  muster app install nginx web1
  muster app install shop -l 'env:Prod tier=web' --batch 10% --max-failures 2`,
				flags: fileFlag("read the application's settings and services for these hosts from this YAML or JSON `FILE`"),
			},
			{
				use:   "uninstall APPLICATION HOST...",
				short: "Uninstall an application from hosts",
				route: "host.applications.delete",
				waits: waitsForHost,
				flags: func(f *pflag.FlagSet) {
					f.Bool("purge", false,
						"also remove the packages and files and stop the services that existed before the installation, and delete "+
							"the packages' configuration")
				},
				long: `Uninstall an application from hosts. Muster removes what the application added, and restores what it
changed. It keeps packages that were already installed, the data in directories, and anything that
another application declares.

With --dry-run, the agent lists what it would remove, restore and keep.`,
				example: "  muster app uninstall shop web1 --dry-run\n  muster app uninstall shop web1\n" +
					"  muster app uninstall shop web1 --purge --dry-run",
			},
			{
				use:   "run-handler APPLICATION HANDLER HOST...",
				short: "Run one of an application's handlers on hosts",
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
		columns: output.Columns("APPLICATION", "application", "SETTINGS", "settings"),
		flags: func(f *pflag.FlagSet) {
			f.String("host", "",
				"list only the applications that are installed on this `HOST`")
		},
	}
}

func showInstalledApp() command {
	return command{
		when:  "host",
		route: "host.applications.show",
		columns: output.Columns("APPLICATION", "application", "SETTINGS", "settings", "SERVICES", "services",
			"ENABLED", "enabled"),
		flags: func(f *pflag.FlagSet) {
			f.String("host", "",
				"show the application's settings and services on this `HOST` instead")
		},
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
