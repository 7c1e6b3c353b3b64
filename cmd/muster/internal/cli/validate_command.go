package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site/check"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

func validateCommand() command {
	return command{
		use:    "validate [DIR]",
		short:  "Check a site for mistakes, without a server",
		run:    validateSite,
		access: offline,
		long: `Check a site's YAML, selectors, settings and applications. This needs neither a server nor the site's
secrets, so it is suitable for CI. DIR defaults to the current directory.

The command renders the applications of each role as the server would, in each environment, and with
sample facts for each supported operating system. Applications without a role are rendered with their
defaults. To limit the systems, list an application's compatibility. If a template reads a setting that
is stored outside the site, declare its key under the application's parameters.

The command prints each mistake with its file and line, and exits with status 64 if it finds any. It
also warns about likely mistakes, such as Jinja syntax or a setting that nothing reads. To check what
depends on your real hosts, run muster plan. To see the rendered files, run muster render.`,
		example: `  muster validate
  muster validate ./site --strict
  muster validate --schema roles > .schema/roles.json`,
		flags: func(f *pflag.FlagSet) {
			f.Bool("strict", false, "treat warnings as mistakes")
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

		_, err = s.out.W.Write(schema)
		return err
	}

	report, err := checkSite(s, s.text("strict") == "true")
	if err != nil {
		return err
	}

	summary := fmt.Sprintf("site %s is valid: %d objects", report.Tree.Site, len(report.Tree.Objects))
	if len(report.Warnings) > 0 {
		summary += ", but see the warnings above"
	}

	s.note("%s", output.OneLine(summary))
	return nil
}

// checkSite checks the site in the command's argument without a server, and prints the warnings. It returns a usage
// error if the site has mistakes. If isStrict is set, warnings count as mistakes.
func checkSite(s *session, isStrict bool) (check.Report, error) {
	dir, err := s.siteDirectory()
	if err != nil {
		return check.Report{}, err
	}

	report, err := check.Check(s.ctx, dir)
	if err != nil {
		return report, usageError(err)
	}

	if isStrict {
		report.Mistakes = append(report.Mistakes, report.Warnings...)
		report.Warnings = nil
	}

	s.noteWarnings(report.Warnings)
	if len(report.Mistakes) > 0 {
		return report, listMistakes(s, report.Mistakes)
	}

	return report, nil
}

// readSite reads a site, for comparing it with the server. It renders nothing, because the server does that for the
// real hosts.
func (s *session) readSite(dir string, secrets secretMode) (*sitedir.Site, error) {
	how := sitedir.SiteOptions{CacheDir: s.env("XDG_CACHE_HOME"), CheckTemplates: check.CheckTemplates}
	if secrets == distrustSite {
		how.Trust = sitedir.TrackedOnly
	}

	if secrets == readSecrets {
		s.vault = sitedir.NewVault(s.ctx, dir, output.IsTerminal(s.cmd.InOrStdin()))
		s.sops = sitedir.NewSOPS(s.ctx)
		how.Getenv = s.env
		how.Vault = s.vault
		how.SOPS = s.sops
	}

	tree, err := sitedir.ReadSite(dir, how)
	if err != nil {
		s.siteMistake = mistakeReason(dir, err)
	}

	if all, ok := errors.AsType[*model.Error](err); ok && len(all.Messages) > 1 {
		return nil, listMistakes(s, all.Messages)
	}

	if err != nil {
		return nil, usageError(err)
	}

	return tree, nil
}

// listMistakes returns the usage error for the mistakes in a site. If there are several, it prints one on each line.
func listMistakes(s *session, mistakes []string) error {
	if len(mistakes) == 1 {
		return usagef("%s", mistakes[0])
	}

	for _, text := range mistakes {
		_, _ = fmt.Fprintln(s.cmd.ErrOrStderr(), output.OneLine(text)) // also with --quiet
	}

	return usagef("nothing was done because of the %d problems above", len(mistakes))
}
