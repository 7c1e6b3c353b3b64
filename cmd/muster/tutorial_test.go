package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/lab/pages"
)

// step is a block of commands in the tutorial, with lines that they must print.
type step struct{ commands, want string }

// steps returns the commands of a page, each with the following block of output.
func steps(t *testing.T, page string) (out []step) {
	t.Helper()
	for _, b := range pages.Written(t, repository) {
		switch {
		case b.Page != page:
		case b.Kind == "sh":
			out = append(out, step{commands: b.Text})
		case len(out) == 0 || out[len(out)-1].want != "":
			t.Fatalf("%s: output without commands:\n%s", b, b.Text)
		default:
			out[len(out)-1].want = b.Text
		}
	}
	return out
}

// The commands of these pages work and print what is shown there.
func TestTutorial(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts a process for each command of the pages")
	}
	t.Run("tutorial", func(t *testing.T) { t.Parallel(); runPage(t, "docs/tutorial/first-steps.md", 9) })
	t.Run("applications", func(t *testing.T) { t.Parallel(); runPage(t, "docs/reference/applications.md", 3) })
}

// runPage runs the commands of a page, which has at least least blocks of them, in a folder beside simulated machines.
func runPage(t *testing.T, page string, least int) {
	all := steps(t, page)
	if len(all) < least {
		t.Fatalf("only %d steps were found in %s", len(all), page)
	}
	if strings.HasPrefix(all[0].commands, "muster dev ") { // as startDev does
		all = all[1:]
	}
	bin := musterProgram(t)
	dir := t.TempDir()
	_, info := startDev(t, filepath.Join(dir, "muster-dev"), "--http", testPorts(t, 1)[0], "--simulate")
	env := append(os.Environ(), "PATH="+filepath.Dir(bin)+":"+os.Getenv("PATH"), "HOME="+dir, "MUSTER_API="+info.API, "MUSTER_USER="+info.Admin.Username,
		"MUSTER_PASSWORD_FILE="+info.Admin.PasswordFile, "MUSTER_ORGANIZATION="+info.Organization, "MUSTER_ENVIRONMENT="+info.Environment)
	for _, s := range all {
		shell := exec.CommandContext(t.Context(), "bash", "-e", "-o", "pipefail", "-c", s.commands)
		shell.Dir, shell.Env = dir, env
		printed, err := shell.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s\nprints\n%s", err, s.commands, printed)
		}
		for _, line := range strings.Split(strings.TrimSpace(s.want), "\n") {
			if !strings.Contains(string(printed), line) {
				t.Errorf("%s\nprints\n%s\nand not %q", s.commands, printed, line)
			}
		}
	}
}
