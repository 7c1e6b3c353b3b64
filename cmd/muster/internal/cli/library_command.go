package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/library"
)

// libraryCommand declares "muster library", which copies the applications that ship with Muster into an
// organization. The routes use the names of ComodIT's store, where a copy is "purchased".
func libraryCommand() command {
	ofApplications := func(*session) (string, error) { return "application", nil }
	return command{
		use:   "library",
		short: "Browse and copy the ready-made applications, such as nginx",
		example: `  muster library list
  muster library show nginx
  muster role create web -l tier=web --app nginx`,
		sub: []command{
			{
				use:   "list",
				short: "List the library's applications, and your copies of them",
				route: "purchased.list",
				level: ofApplications,
				run:   listLibrary,
				long: `List the library's applications, the systems that they support, and your copies of them.

An application's tests run on the systems under TESTED. For the systems under EXPECTED, they have run
at most on a stand-in, which is Debian with some traits of that system. RHEL includes Rocky and Alma.
To try an application on another system, list that system in the setting accepted_systems.`,
				example: "  muster library list",
			},
			{
				use:     "show APPLICATION",
				short:   "Print a library application, with an example, its settings and its resources",
				route:   "store.show",
				level:   ofApplications,
				example: "  muster library show nginx",
				send:    showLibrary,
			},
			{
				use:    "export APPLICATION [DIR]",
				short:  "Copy a library application's files into a site, to start your own version",
				run:    exportFromLibrary,
				access: offline,
				long: `Copy an application from this program's library into a new directory, with its README,
application.yaml, templates and scripts. In a site, DIR defaults to applications/APPLICATION. The
site then uses your version, which muster library upgrade no longer changes.

You don't need a copy to use an application or to change its settings.`,
				example: "  muster library export nginx\n" +
					"  muster library export nginx site/applications/proxy",
			},
			{
				use:   "add APPLICATION",
				short: "Copy a library application into your organization",
				route: "purchased.create",
				level: ofApplications,
				extra: 1,
				long: `Copy a library application into your organization. This happens automatically when you add the
application to a role or install it on one host.`,
				example: "  muster library add nginx\n" +
					"  muster library add nginx --name intranet",
				flags: func(f *pflag.FlagSet) { f.String("name", "", "`NAME` for the copy (default: the name in the library)") },
				send: func(s *session, op client.Op) error {
					op.Body = map[string]string{"published": s.args[0], "name": s.text("name")}
					return writeCopy(s, op, "Added application %s from the library")
				},
			},
			{
				use:     "upgrade APPLICATION",
				aliases: []string{"update"},
				short:   "Upgrade your copy of an application to the library's current version",
				route:   "purchased.update",
				level:   ofApplications,
				waits:   waitsForAll,
				long: `Show how your copy of an application differs from the server's library, replace the copy, and roll
the change out to its hosts. The copy keeps its name, its drift mode and all settings.

If you have edited the copy, the upgrade is refused unless you pass --force.

In a site's directory, the command instead shows how your copy differs from this program's library,
and records that version in muster.lock. Nothing else changes until you apply the site.`,
				example: "  muster library upgrade nginx --dry-run\n" +
					"  muster library upgrade nginx --batch 10%",
				flags: func(f *pflag.FlagSet) { f.Bool("force", false, "upgrade even if that overwrites your edits") },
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
				names = append(names, describeCopy(c))
			}
		}

		rows = append(rows, map[string]string{
			"name":        app.Name,
			"copies":      strings.Join(names, ", "),
			"tested":      joinSystems(app.Tested),
			"expected":    joinSystems(app.Expected),
			"description": app.Description,
		})
	}

	return printStructs(s, rows, output.Columns("NAME", "name", "TESTED", "tested", "EXPECTED", "expected",
		"COPIES", "copies", "DESCRIPTION", "description"))
}

// joinSystems lists systems without repeating a distribution, as in "Ubuntu 22.04, 24.04, RHEL 9".
func joinSystems(names []string) string {
	var parts []string
	previous := ""
	for _, name := range names {
		distribution, version, _ := strings.Cut(name, " ")
		if distribution == previous {
			name = version
		}

		parts = append(parts, name)
		previous = distribution
	}

	return strings.Join(parts, ", ")
}

func describeCopy(c spec.Purchased) string {
	text := c.Name
	if c.Edited {
		text += " (edited)"
	}

	if c.CanPull {
		text += " (outdated)"
	}

	return text
}

func showLibrary(s *session, op client.Op) error {
	if !s.out.IsTabular() {
		return command{columns: output.Columns("NAME", "name")}.print(s, op)
	}

	var app spec.Published
	if err := s.cl.Call(s.ctx, op, &app); err != nil {
		return err
	}

	_, err := io.WriteString(s.out.W, app.Source)
	return err
}

// exportFromLibrary writes the files of a library application into a directory that doesn't exist yet.
func exportFromLibrary(s *session) error {
	app, err := library.Get(s.args[0])
	if err != nil {
		return err
	}

	dir := filepath.Join("applications", app.Name)
	if len(s.args) > 1 {
		dir = s.args[1]
	} else if !sitedir.IsSite(".") {
		return usagef("the current directory is not a site: change to one, or specify a directory for the files")
	}

	if _, err := os.Lstat(dir); err == nil {
		return model.Errorf(model.Conflict, "%s already exists: remove it, or specify another directory", dir)
	}

	if err := os.CopyFS(dir, app.Files()); err != nil {
		return err
	}

	s.note("Copied %s to %s", app.Name, output.OneLine(dir))
	return nil
}

// writeCopy sends a request that creates or updates the organization's copy of a library application, and confirms it
// with a format for the copy's name.
func writeCopy(s *session, op client.Op, format string) error {
	var doc spec.Purchased
	if err := s.cl.Call(s.ctx, op, &doc); err != nil {
		return err
	}

	if !s.out.IsTabular() {
		return s.out.PrintOne(model.ToJSON(doc), output.Columns("NAME", "name"))
	}

	s.reported = true
	s.note(format, output.OneLine(doc.Name))
	return nil
}

// updateFromLibrary replaces the organization's copy of a library application with the version that the server ships.
// If the output is a table and the copy is edited or outdated, it prints the diff first. In a site, it updates the lock
// instead.
func updateFromLibrary(s *session, op client.Op) error {
	org := op.Params["org"]
	if sitedir.IsSite(".") {
		return upgradeLock(s, org, s.args[0])
	}

	op.Body = spec.Pull{ForceUpdate: s.on("force")}
	old, err := s.cl.GetLibraryCopy(s.ctx, org, s.args[0])
	if err != nil {
		return err
	}

	// An earlier upgrade may have failed on hosts.
	if !old.CanPull && !old.Edited {
		s.expectDesiredState(client.Op{Params: map[string]string{"org": org, "app": old.Name}})
	}

	// CanPull means that the library has a newer version.
	if !s.out.IsTabular() || (!old.CanPull && !old.Edited) {
		return writeCopy(s, op, "Application %s already matches the library")
	}

	latest, err := s.cl.GetLibraryApplication(s.ctx, old.Published)
	if err != nil {
		return err
	}

	want, err := model.Decode[model.Application](latest.Definition)
	if err != nil {
		return err
	}

	if err := printLibraryDiff(s, org, old.Name, want); err != nil {
		return err
	}

	return writeCopy(s, op, "Upgraded application %s from the library")
}

// printLibraryDiff prints the diff from the organization's application to a version from the library.
func printLibraryDiff(s *session, org, name string, want model.Application) error {
	have, err := s.cl.GetApplication(s.ctx, org, name, client.WithContents(true), client.WithObfuscate(true))
	if err != nil {
		return err
	}

	for line := range strings.Lines(library.Diff(have, want)) {
		if _, err := fmt.Fprintln(s.out.W, output.OneLine(strings.TrimSuffix(line, "\n"))); err != nil {
			return err
		}
	}

	return nil
}
