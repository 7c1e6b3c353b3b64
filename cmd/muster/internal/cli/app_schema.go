package cli

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

const resourceTypeHelp = `List the resource types that an application can use, or show the attributes of one type.
Resource types are similar to Ansible modules. Each type is a top-level key in the application's
YAML:

  packages: [nginx]
  links:
    - {path: /srv/shop/current, target: "releases/${release}"}

The key for the type hosts is etcHosts. Strings are templates unless the resource has "verbatim:
true".`

func appSchemaCommand() command {
	return command{
		use:     "schema [TYPE]",
		short:   "List the resource types, or show the attributes of one type",
		long:    resourceTypeHelp,
		example: "  muster app schema\n  muster app schema links\n  muster app schema firewall --json-schema",
		flags:   func(f *pflag.FlagSet) { f.Bool("json-schema", false, "print only the JSON Schema of TYPE") },
		run: func(s *session) error {
			if len(s.args) > 0 {
				return command{route: "collections.show", send: showType}.call(s)
			}

			cols := output.Columns("NAME", "name", "DESCRIPTION", "description")
			return command{route: "collections.list", list: true, columns: cols}.call(s)
		},
	}
}

// showType prints the documentation of a resource type: its description, its attributes and an example. With
// --json-schema, it prints only the JSON Schema.
func showType(s *session, op client.Op) error {
	c, err := receive[spec.ResourceType](s, op)
	if err != nil {
		return err
	}

	// Work on a copy, because the output format is overridden below.
	p := s.out
	switch {
	case s.on("json-schema"):
		if s.out.IsTabular() {
			p.Format = "json"
		}

		return p.PrintDocument(c.Schema)
	case !s.out.IsTabular():
		return p.PrintValue(c)
	}

	rows, err := c.Attributes()
	if err != nil {
		return err
	}

	out := s.cmd.OutOrStdout()
	fmt.Fprintf(out, "%s\n\nAttributes:\n", output.OneLine(c.Description))

	// Each row holds an attribute's name, type and description.
	for _, row := range rows {
		fmt.Fprintf(out, "  %s (%s)\n      %s\n", output.OneLine(row[0]), output.OneLine(row[1]), output.OneLine(row[2]))
	}

	example, err := c.YAML()
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(out, "\nIn an application:\n\n%s", example)
	return err
}
