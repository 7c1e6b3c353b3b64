package cli

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// Each output format, for a list and for one object.
func TestOutputFormats(t *testing.T) {
	sh := newShell(t).seed()
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"host", "list", "--env", "Dev", "-o", "jsonpath=[*].name"}, "web1\n"},
		{[]string{"host", "show", "web1", "--env", "Dev", "-o", `jsonpath={.name} is {.state}`}, "web1 is READY\n"},
		{[]string{"host", "list", "--env", "Dev", "-o", "wide"}, "UUID"},
		{[]string{"env", "show", "Dev", "-o", "wide"}, "ORGANIZATION  acme"},
		{[]string{"rollout", "list", "--host", "web1", "--env", "Dev", "-o", "csv", "--state", "open"}, "NUMBER"},
		{[]string{"context", "list", "-o", "jsonpath=[*].name"}, ""},
	} {
		got, errs, code := sh.runArgs(c.args...)
		if code != exitDone || !strings.Contains(got, c.want) {
			t.Errorf("muster %q: %d %q %s, want %q", c.args, code, got, errs, c.want)
		}
	}

	if _, errs, code := sh.run("host list --env Dev -o jsonpath=$["); code != exitUsage ||
		!strings.Contains(errs, "jsonpath") {
		t.Errorf("a wrong path: %d %s", code, errs)
	}
}

// muster without arguments prints the first steps, and each help topic has a page.
func TestFirstSteps(t *testing.T) {
	sh := &shell{t: t, dir: t.TempDir(), env: map[string]string{}}
	sh.env["XDG_CONFIG_HOME"] = filepath.Join(sh.dir, "none")
	if got := sh.ok(""); !strings.Contains(got, "muster dev") || !strings.Contains(got, "muster login") {
		t.Errorf("not logged in: %s", got)
	}

	all := contexts{Current: "x", Contexts: map[string]login{"x": {Server: "http://h/api", User: "anna", Token: "secret"}}}
	if err := all.write(func(k string) string { return sh.env[k] }); err != nil {
		t.Fatal(err)
	}

	if got := sh.ok(""); !strings.Contains(got, "You are anna at http://h/api") || strings.Contains(got, "secret") {
		t.Errorf("anna is logged in: %s", got)
	}

	help := sh.ok("help exit-codes")
	for _, code := range []int{
		exitDone, exitFailed, exitDifferences, exitTasksFailed, exitWaitOver, exitConflict,
		exitUsage, exitUnreachable, exitNotAllowed,
	} {
		if !strings.Contains(help, fmt.Sprintf("\n%4d   ", code)) {
			t.Errorf("muster help exit-codes does not list %d: %s", code, help)
		}
	}

	for _, topic := range []string{"output", "variables"} {
		if got := sh.ok("help " + topic); len(got) < 200 {
			t.Errorf("muster help %s: %s", topic, got)
		}
	}

	for _, line := range []string{
		"nonsense", "cluster key nonsense", "host service nonsense", "app nonsense", "env list extra",
	} {
		if _, errs, code := sh.run(line); code != exitUsage || !strings.Contains(errs, "--help") {
			t.Errorf("muster %s: %d %s", line, code, errs)
		}
	}
}
