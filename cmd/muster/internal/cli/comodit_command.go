package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

func comoditCommand() command {
	return command{
		use:     "comodit",
		short:   "Import and export ComodIT's JSON directory layout",
		hidden:  true,
		example: "  muster comodit import ./acme",
		sub: []command{
			{
				use:   "import DIR",
				short: "Create the objects in a ComodIT directory that don't exist on the server yet",
				run:   importDirectory,
				long: `Create the objects in a ComodIT directory that don't exist on the server yet. The directory must
have the layout that muster comodit export writes.

If an object exists and differs, nothing is imported unless you pass --skip-conflicts. To change
existing objects, export them as a site with muster export, and use muster apply.

Secrets whose values are not in the directory are listed instead of created.`,
				example: "  muster comodit import ./acme\n  muster comodit import ./acme --org acme-copy\n" +
					"  muster comodit import ./demo-apps --only applications/wordpress --org acme",
				flags: func(f *pflag.FlagSet) {
					onlyFlag(f)
					f.Bool("skip-conflicts", false, "skip objects that already exist and differ")
					f.Bool("dry-run", false, "list what would be created, without creating anything")
				},
			},
			{
				use:   "export DIR",
				short: "Export an organization in ComodIT's directory layout",
				run:   exportDirectory,
				long: `Export an organization in the directory layout of ComodIT's client:

  definition.json
  applications/APPLICATION/definition.json, files/FILE, trees/TREE/..., thumb, ` + subdirectoriesOf("application") + `
  distributions/DISTRIBUTION/..., platforms/PLATFORM/...
  ` + subdirectoriesOf("organization") + `
  environments/ENVIRONMENT/definition.json, hosts/HOST/definition.json, applications/APPLICATION.json,
                           platform.json, distribution.json, instance.json

Secret values are omitted and listed. If you pass --with-secrets, they are included, and only you
can read the files.

DIR must be empty unless you pass --force, which replaces the directories above and keeps everything
else, such as .git. To export a whole organization to one file with encrypted secrets, use
muster org export.`,
				example: "  muster comodit export ./acme --org acme\n" +
					"  muster comodit export ./acme --only applications/web --force",
				flags: func(f *pflag.FlagSet) {
					onlyFlag(f)
					f.Bool("force", false, "replace an earlier export in the directory")
					f.Bool("with-secrets", false, "include the values of secrets")
				},
			},
		},
	}
}

// subdirectoriesOf lists, for the help text, the subdirectories in which an export stores the remaining objects of an
// organization or application.
func subdirectoriesOf(owner string) string {
	var all []string
	for _, t := range model.TypesOf(owner) {
		if !t.Local && !t.Files && t.Name != "environment" {
			all = append(all, t.Path+"/")
		}
	}

	return strings.Join(all, ", ")
}

// exportDirectory implements "muster comodit export". It names the secrets whose values it omitted.
func exportDirectory(s *session) error {
	if sitedir.IsSite(s.args[0]) {
		return usagef("%s is a site, which Muster never rewrites: choose another directory", s.args[0])
	}

	org, err := s.organization()
	if err != nil {
		return err
	}

	tree, err := s.fetchTree(org, sitedir.FetchOptions{Secrets: s.on("with-secrets")})
	if err != nil {
		return err
	}

	for _, path := range s.list("only") {
		if len(tree.Only(path).Objects) == 0 {
			return model.Errorf(model.NotFound, "the organization has no object at %s: check the path in --only", path)
		}
	}

	tree = tree.Only(s.list("only")...)
	if err := tree.Write(s.args[0], s.on("force"), s.on("with-secrets")); err != nil {
		return err
	}

	s.noteOmittedSecrets(tree)
	return nil
}

// importDirectory implements "muster comodit import". It creates the objects of an exported directory that the server
// lacks, and never updates or deletes any. Objects that exist and differ abort the import, unless --skip-conflicts is
// set. When it imports under another organization's name, it pauses the jobs, webhooks and notification channels, so
// that the copy does not repeat what the original does.
func importDirectory(s *session) error {
	if sitedir.IsSite(s.args[0]) {
		return usagef("%s is a site: use muster apply", s.args[0])
	}

	var pausable, paused, conflicts []string
	c, err := s.compare(s.args[0], func(local *sitedir.Tree) {
		if local.Renamed {
			pausable = local.Pause()
		}
	})
	if err != nil {
		return err
	}

	var create []sitedir.Difference
	for _, d := range c.all {
		if d.Action == sitedir.Create {
			create = append(create, d)
			if slices.Contains(pausable, d.Path) {
				paused = append(paused, d.Path)
			}
		} else if !d.Extra() {
			// Differences that consist only of extra things on the server are not conflicts.
			conflicts = append(conflicts, d.Title())
		}
	}

	if !s.on("skip-conflicts") && len(conflicts) > 0 {
		return model.Errorf(model.Conflict, "these objects already exist and differ: %s; nothing was done: pass "+
			"--skip-conflicts to leave them unchanged",
			oneLine(strings.Join(conflicts, ", ")))
	}

	if err := s.createAll(c.local.Organization, create); err != nil {
		return err
	}

	s.noteMissing(c.missing)
	s.notePaused(paused)
	return nil
}

// createAll creates objects one at a time, and prints a line for each.
func (s *session) createAll(org string, all []sitedir.Difference) error {
	if s.on("dry-run") {
		return s.printDifferences(all)
	}

	line := s.statusLine()
	step := 0
	done, err := sitedir.CreateAll(s.ctx, s.cl, org, all, func(d *sitedir.Difference) {
		step++
		line.set(fmt.Sprintf("%d of %d: %s", step, len(all), d.Title()))
	})
	line.clear()
	if err != nil && done > 0 {
		err = fmt.Errorf("%w (%d of %d were created: run it again to continue)", err, done, len(all))
	}

	// Print what was created even after a failure, because those objects remain.
	return errors.Join(err, s.printApplied(all[:done]))
}
