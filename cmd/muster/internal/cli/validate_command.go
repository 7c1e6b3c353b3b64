package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client/sitedir"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

func validateCommand() command {
	return command{
		use:    "validate [DIR]",
		short:  "Check a site for mistakes, without a server",
		run:    validateSite,
		access: offline,
		long: `Check a site's YAML, keys, types, selectors, applications and templates. This needs neither a server
nor the site's secrets, so it is suitable for CI. DIR defaults to the current directory.

The command prints each mistake with its file and line, and exits with status 64 if it finds any. To
also check what depends on your hosts, run muster plan.`,
		example: `  muster validate
  muster validate ./site
  muster validate --schema site > .schema/site.json`,
		flags: func(f *pflag.FlagSet) {
			f.String("schema", "",
				"print the JSON Schema with this `NAME` instead: site (for muster.yaml), application, or a key such as roles")
		},
	}
}

func validateSite(s *session) error {
	if of := s.text("schema"); of != "" {
		if len(s.args) > 0 {
			return usagef("--schema does not check a directory: omit --schema or the directory")
		}

		schema, err := sitedir.Schema(of)
		if err != nil {
			return usageError(err)
		}

		_, err = s.w.Write(schema)
		return err
	}

	dir, err := s.siteDirectory()
	if err != nil {
		return err
	}

	tree, err := s.readSite(dir, nil)
	if err != nil {
		return err
	}

	s.noteWarnings(tree.UnusedParts())
	s.note("%s", oneLine(fmt.Sprintf("site %s is valid: %d objects", tree.Site, len(tree.Objects))))
	return nil
}

// readSite reads a site, and prints each mistake on a line of its own. Without getenv it reads no secrets.
func (s *session) readSite(dir string, getenv func(string) string) (*sitedir.Tree, error) {
	tree, err := sitedir.ReadSite(dir, sitedir.SiteOptions{Getenv: getenv, CheckTemplates: checkTemplates})
	if all, ok := errors.AsType[*model.Error](err); ok && len(all.Messages) > 1 {
		for _, text := range all.Messages {
			_, _ = fmt.Fprintln(s.cmd.ErrOrStderr(), oneLine(text)) // also with --quiet
		}

		return nil, usagef("the site has %d mistakes, which are listed above; nothing was done", len(all.Messages))
	}

	if err != nil {
		return nil, usageError(err)
	}

	return tree, nil
}

// checkTemplates parses the templates of an application.
func checkTemplates(app *model.Application, contents map[string][]byte) error {
	rows := state.NewStatic()
	if err := plan.CheckApplication(rows, &model.ApplicationRow{Document: *app}); err != nil {
		return err
	}

	for i := range app.Files {
		if f := &app.Files[i]; f.Content == nil {
			if err := plan.CheckTemplate(rows, "", f, contents[f.Name]); err != nil {
				return model.Errorf(model.Invalid, "files[%d]: %v", i, err)
			}
		}
	}

	return nil
}
