package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/library"
)

// libraryCommand declares "muster library", which copies the applications that ship with Muster into an
// organization. The routes use the names of ComodIT's store, where a copy is "purchased".
func libraryCommand() command {
	ofApplications := func(*session) (string, error) { return "application", nil }
	return command{
		use:     "library",
		short:   "Use the applications that come with Muster",
		example: "  muster library list\n  muster app install nginx web1",
		sub: []command{
			{
				use:     "list",
				short:   "List the applications of the library, and your copies of them",
				route:   "purchased.list",
				level:   ofApplications,
				run:     listLibrary,
				example: "  muster library list",
			},
			{
				use:   "show APPLICATION",
				short: "Print an application of the library: an example, its parameters and its resources",
				route: "store.show",
				level: ofApplications,
				example: "  muster library show nginx\n" +
					"  muster library show nginx > applications/nginx.yaml   # your own, to edit",
				send: showLibrary,
			},
			{
				use:   "add APPLICATION",
				short: "Copy an application of the library into the organization",
				route: "purchased.create",
				level: ofApplications,
				extra: 1,
				long: "Copy an application of the library into the organization. muster app install does that, too, " +
					"if the organization lacks it.",
				example: "  muster library add nginx\n" +
					"  muster library add nginx --name intranet",
				flags: func(f *pflag.FlagSet) { f.String("name", "", "name of the copy, if not that in the library") },
				send: func(s *session, op client.Op) error {
					op.Body = map[string]string{"published": s.args[0], "name": s.text("name")}
					return s.writeCopy(op, "added")
				},
			},
			{
				use:     "upgrade APPLICATION",
				aliases: []string{"update"},
				short:   "Replace your copy with the library's version",
				route:   "purchased.update",
				level:   ofApplications,
				waits:   waitsForAll,
				long: "Print what differs between your copy and the library of the server, and replace the copy. " +
					"Its hosts are changed as after an edit.\n" +
					"Its name, its drift mode and all settings stay. A copy that was edited is refused.",
				example: "  muster library upgrade nginx --dry-run\n" +
					"  muster library upgrade nginx --batch 10%",
				flags: func(f *pflag.FlagSet) { f.Bool("force", false, "overwrite edits") },
				send:  updateFromLibrary,
			},
		},
	}
}

// listLibrary lists the applications that come with Muster, each with the current organization's copies of it and
// whether those are edited or outdated.
func listLibrary(s *session) error {
	all, err := s.cl.ListLibrary(s.ctx)
	if err != nil {
		return err
	}

	var copies []spec.Purchased
	// The library itself can be listed without an organization.
	if org, orgErr := s.organization(); orgErr == nil {
		if copies, err = s.cl.ListLibraryCopies(s.ctx, org); err != nil {
			return err
		}
	}

	var rows []map[string]string
	for _, app := range all {
		var names []string
		for _, c := range copies {
			if c.Library == app.Name {
				names = append(names,
					c.Name+map[bool]string{true: " (edited)"}[c.Edited]+map[bool]string{true: " (outdated)"}[c.CanPull])
			}
		}

		rows = append(rows, map[string]string{
			"name":        app.Name,
			"copies":      strings.Join(names, ", "),
			"description": app.Description,
		})
	}

	return printStructs(s, rows, columns("NAME", "name", "COPIES", "copies", "DESCRIPTION", "description"))
}

func showLibrary(s *session, op client.Op) error {
	if !s.tabular() {
		return command{columns: columns("NAME", "name")}.print(s, op)
	}

	var app spec.Published
	if err := s.cl.Call(s.ctx, op, &app); err != nil {
		return err
	}

	_, err := io.WriteString(s.w, app.Source)
	return err
}

// writeCopy sends a request that creates or updates the organization's copy of a library application, and reports it
// with verb.
func (s *session) writeCopy(op client.Op, verb string) error {
	var doc spec.Purchased
	if err := s.cl.Call(s.ctx, op, &doc); err != nil {
		return err
	}

	if !s.tabular() {
		return s.printOne(model.ToJSON(doc), columns("NAME", "name"))
	}

	s.note("%s: %s application %s from the library", op.Params["org"], verb, oneLine(doc.Name))
	return nil
}

// updateFromLibrary replaces the organization's copy of a library application with the version that the server ships.
// If the output is a table and the copy is edited or outdated, it prints the diff first.
func updateFromLibrary(s *session, op client.Op) error {
	org := op.Params["org"]
	op.Body = spec.Pull{ForceUpdate: s.on("force")}
	old, err := s.cl.GetLibraryCopy(s.ctx, org, s.args[0])
	if err != nil {
		return err
	}

	if !s.tabular() {
		return s.writeCopy(op, "updated")
	}

	// CanPull means that the library has a newer version.
	if !old.CanPull && !old.Edited {
		return s.writeCopy(op, "nothing differs for")
	}

	have, err := s.cl.GetApplication(s.ctx, org, old.Name, client.WithContents(true), client.WithObfuscate(true))
	if err != nil {
		return err
	}

	latest, err := s.cl.GetLibraryApplication(s.ctx, old.Published)
	if err != nil {
		return err
	}

	want, err := model.Decode[model.Application](latest.Definition)
	if err != nil {
		return err
	}

	for line := range strings.Lines(library.Diff(have, want)) {
		if _, err := fmt.Fprintln(s.w, oneLine(strings.TrimSuffix(line, "\n"))); err != nil {
			return err
		}
	}

	return s.writeCopy(op, "updated")
}
