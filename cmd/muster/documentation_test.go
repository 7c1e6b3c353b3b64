package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/site/check"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/pages"
)

// repository is the path of the repository's root.
var repository = filepath.Join("..", "..")

// Each code block of the documentation is checked by its kind. Those that other tests start are listed here with the
// test's package; a block of a new kind, or for a new file, needs a check first.
func TestDocumentationIsChecked(t *testing.T) {
	root := rootCommand(func(string) string { return "" })
	commands := 0
	sites := t.TempDir()
	tested := pages.Tested(t, repository)
	for _, b := range pages.Written(t, repository) {
		path, _ := b.Path()
		isFileOfTestedPage := path != "" && slices.Contains(tested, b.Page)
		if strings.Contains(b.Text, "MUSTER_SERVER: ") {
			b.Kind = "job"
		} else if isFileOfTestedPage && b.Kind != "sh" {
			continue // test/guides writes the file and uses it
		}

		switch b.Kind {
		case "text": // output and drawings
		case "mermaid": // test/web TestDocumentationSiteInBrowser
		case "console": // test/guides compares the output, except in blocks that it skips
			for _, m := range regexp.MustCompile(`(?m)^\$ ((?:.*\\\n)*.*)`).FindAllStringSubmatch(b.Text, -1) {
				for _, line := range musterCommands(m[1]) {
					commands++
					checkLine(t, root, b.String(), line)
				}
			}

		case "job": // of a CI system
			if err := yaml.Unmarshal([]byte(b.Text), new(any)); err != nil {
				t.Errorf("%s is not YAML: %v", b, err)
			}

			for _, line := range musterCommands(regexp.MustCompile(`(?m)^ *(- )?(run: )?`).ReplaceAllString(b.Text, "")) {
				checkLine(t, root, b.String(), line)
			}
		case "sh":
			if out, err := exec.Command("bash", "-n", "-c", b.Text).CombinedOutput(); err != nil {
				t.Errorf("%s is not a shell script: %v: %s", b, err, out)
			}

			for _, line := range musterCommands(b.Text) {
				commands++
				checkLine(t, root, b.String(), line)
			}
		case "yaml", "json":
			if b.File == pages.ServerFile { // test/e2e TestPrintedSettingsStart
				continue
			}

			text := withLocalRepository(t, b.Text)
			if err := validateDocument(t.Context(), filepath.Join(sites, b.Page), text); err != nil {
				t.Errorf("%s is neither marked as %s nor a valid site or application: %v", b, pages.ServerFile, err)
			}

		case "ini":
			if b.File != "/etc/rabbitmq/rabbitmq.conf" { // test/e2e TestPrintedRabbitMQConfigurationStarts
				t.Errorf("%s: no test starts this configuration", b)
			}
		case "nginx":
			if b.Page != "docs/guides/install-cluster.md" { // test/lab/production
				t.Errorf("%s: no test starts this configuration", b)
			}
		default:
			t.Errorf("%s: no test checks blocks of the kind %q", b, b.Kind)
		}
	}

	if commands < 60 {
		t.Errorf("only %d commands were found", commands)
	}
}

// withLocalRepository replaces the example repository and commit in a site with real ones, because validating a site
// fetches its applications. It returns any other document unchanged.
func withLocalRepository(t *testing.T, site string) string {
	t.Helper()
	example := regexp.MustCompile(`git: https://git\.example\.org/apps\.git(\s+)commit: [0-9a-f]{40}\b`)
	if !example.MatchString(site) {
		return site
	}

	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	cmd := exec.Command("sh", "-ec", `git init -q
		mkdir shop
		echo 'packages: [nginx]' >shop/application.yaml
		git add shop
		git -c user.name=test -c user.email=test@example.org -c commit.gpgsign=false commit -qm shop
		git rev-parse HEAD`)
	cmd.Dir = t.TempDir()
	commit, err := cmd.Output()
	if err != nil {
		t.Fatalf("create the example repository: %v", err)
	}

	return example.ReplaceAllString(site, "git: file://"+cmd.Dir+"${1}commit: "+strings.TrimSpace(string(commit)))
}

// validateDocument validates a site or an application, in YAML or JSON, and may write to dir. One without its name is
// an excerpt, which for an application is in format 2. A site has the applications that its page has shown before.
func validateDocument(ctx context.Context, dir, text string) error {
	if err := os.MkdirAll(filepath.Join(dir, "applications"), 0o700); err != nil {
		return err
	}

	if regexp.MustCompile(`(?m)^(site|library|applications|settings|environments|roles|hosts):`).MatchString(text) {
		if !regexp.MustCompile(`(?m)^site:`).MatchString(text) {
			text += "site: example\n"
		}

		if err := os.WriteFile(filepath.Join(dir, sitedir.SiteFile), []byte(text), 0o600); err != nil {
			return err
		}

		report, err := check.Check(ctx, dir)
		if findings := slices.Concat(report.Mistakes, report.Warnings); len(findings) > 0 {
			return errors.New(strings.Join(findings, "\n"))
		}

		return err
	}

	input, err := appyaml.ReadFile("-", []byte(text), "")
	if err != nil {
		return err
	}

	document := input.Document
	if name, ok := document.Get("name").(string); ok {
		if err := os.WriteFile(filepath.Join(dir, "applications", name+".yaml"), []byte(text), 0o600); err != nil {
			return err
		}
	} else {
		document.SetValueForKey("name", "example")
		document.SetValueForKey("format", 2)
	}

	app, err := appformat.Decode(model.ToJSON(document))
	if err != nil {
		return err
	}

	if unused := model.UnusedParts(reflect.TypeOf(app), model.ToJSON(document)); unused != nil {
		return errors.New(strings.Join(unused, "; "))
	}

	return app.Validate()
}

// musterCommands returns the commands of a shell script that begin with muster, without redirections. It leaves out
// here documents.
func musterCommands(script string) (out []string) {
	script = regexp.MustCompile(`(?s)<<'END'.*?\nEND\n`).ReplaceAllString(script, "\n")
	script = strings.ReplaceAll(script, "\\\n", "")
	command := regexp.MustCompile(`(?m)(?:^|[|;(&] ?|until |do )(?:bin/)?(muster (?:'[^']*'|"[^"]*"|[^'"#|;&<>)\n])*)`)
	for _, m := range command.FindAllStringSubmatch(script, -1) {
		line, _, _ := strings.Cut(m[1], " ...")
		out = append(out, strings.TrimSpace(line))
	}

	return out
}
