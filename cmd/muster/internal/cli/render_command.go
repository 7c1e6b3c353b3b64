package cli

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site/check"
	"github.com/muster-hq/muster/fsm/model"
)

func renderCommand() command {
	return command{
		use:    "render [DIR]",
		short:  "Show the files that a role's hosts would receive, without a server",
		run:    renderSite,
		access: offline,
		raw:    true,
		long: `Check a site like muster validate, and print the files that a host of a role would receive.
That includes the files of roles that the host is certain to have too, but no other resources, such
as packages or lines. DIR defaults to the current directory.

The host is made up, so its name, its facts and all host lists are samples. Settings of single hosts
and settings outside the site don't apply. Templates receive ******** instead of each secret, so a
value that they compute from a secret, such as a hash, is not the real one. The command names the
variables whose real values it doesn't know. To see what real hosts would receive, run muster plan.

If a file can't be rendered without the real values, the command skips it and exits with status 1.`,
		example: `  muster render --role web --env Prod
  muster render ./site --role web --env Prod --os 'RHEL 9'
  muster render --role web --env Staging --save /tmp/staging`,
		flags: func(f *pflag.FlagSet) {
			f.String("role", "", "`NAME` of the role (default: the site's only role)")
			f.String("env", "", "`NAME` of the environment (default: the role's only environment)")
			f.String("os", "", "operating `SYSTEM` of the host, such as 'Debian 13' (default: the first compatible one)")
			f.String("save", "", "save the files below this new `DIRECTORY`, without their owners and modes")
		},
	}
}

func renderSite(s *session) error {
	report, err := checkSite(s, false)
	if err != nil {
		return err
	}

	sample, err := report.Preview(check.Target{Role: s.text("role"), Environment: s.text("env"), System: s.text("os")})
	if err != nil {
		return usageError(err)
	}

	if err := printOrSaveFiles(s, sample.Files); err != nil {
		return err
	}

	s.note("Rendered %s for %s.", model.Quantity(len(sample.Files), "file"), output.OneLine(sample.Title))
	if len(sample.StandIns) > 0 {
		s.note("Real hosts may have other values for: %s", output.OneLine(strings.Join(sample.StandIns, ", ")))
	}

	if err := errors.Join(sample.Failures...); err != nil {
		return errors.New("some files are missing; if they need real values, use muster plan: " + err.Error())
	}

	return nil
}

// printOrSaveFiles prints each file below its path, or writes the files to the directory in --save.
func printOrSaveFiles(s *session, files map[string][]byte) error {
	if s.text("save") != "" {
		dir := filepath.Clean(s.text("save"))

		// An existing directory could have stale files, or real ones that a mask must not replace.
		if _, err := os.Lstat(dir); err == nil {
			return usagef("%s exists already: pass a new directory to --save", dir)
		}

		return writeFiles(dir, files)
	}

	for _, path := range slices.Sorted(maps.Keys(files)) {
		content := strings.TrimSuffix(string(files[path]), "\n")
		if !utf8.ValidString(content) || strings.ContainsRune(content, 0) {
			content = "(binary content: use --save)"
		}

		content = escapeControls(content)
		if _, err := fmt.Fprintf(s.out.W, "==> %s <==\n%s\n", output.OneLine(path), content); err != nil {
			return err
		}
	}

	return nil
}

// escapeControls makes the characters visible with which a file could control a terminal, or hide its own lines.
func escapeControls(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsControl(r) && r != '\n' && r != '\t' {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		} else {
			b.WriteRune(r)
		}
	}

	return b.String()
}
