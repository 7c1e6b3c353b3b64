package cli

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
)

const collectionHelp = `A collection is a kind of resource that an application can describe. Packages, files and a
few others have lists of their own in the application. All others, and plugins, are entries of its list "resources":

  resources:
    - collection: links
      name: current
      attributes: {path: /srv/shop/current, target: "releases/${release}"}

Entries are applied in this order. Strings in attributes are templates, unless the entry has "verbatim: true".`

func appSchemaCommand() command {
	return command{
		use:     "schema [TYPE]",
		short:   "List the resource types, or show the attributes of one",
		long:    collectionHelp,
		example: "  muster app schema\n  muster app schema links\n  muster app schema firewall --json-schema",
		flags:   func(f *pflag.FlagSet) { f.Bool("json-schema", false, "print only the JSON Schema of TYPE") },
		run: func(s *session) error {
			if len(s.args) > 0 {
				return command{route: "collections.show", send: showCollection}.call(s)
			}

			cols := columns("NAME", "name", "LIST", "list", "DESCRIPTION", "description")
			return command{route: "collections.list", list: true, columns: cols}.call(s)
		},
	}
}

// showCollection prints the documentation of a resource type: its description, its attributes and an example. With
// --json-schema, it prints only the JSON Schema.
func showCollection(s *session, op client.Op) error {
	var c spec.Collection
	if err := s.cl.Call(s.ctx, op, &c); err != nil {
		return err
	}

	// Work on a copy, because the output format is overridden below.
	p := s.printer
	switch {
	case s.on("json-schema"):
		if s.tabular() {
			p.form = "json"
		}

		return p.printDocument(c.Schema)
	case !s.tabular():
		return p.printValue(c)
	}

	rows, err := c.Attributes()
	if err != nil {
		return err
	}

	out := s.cmd.OutOrStdout()
	fmt.Fprintf(out, "%s\n\nAttributes:\n", oneLine(c.Description))

	// Each row holds an attribute's name, type and description.
	for _, row := range rows {
		fmt.Fprintf(out, "  %s (%s)\n      %s\n", oneLine(row[0]), oneLine(row[1]), oneLine(row[2]))
	}

	fmt.Fprint(out, "\nIn an application:\n\n")
	p.form = "yaml"
	return p.printDocument(c.Application())
}
