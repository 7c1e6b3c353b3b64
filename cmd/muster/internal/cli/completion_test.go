package cli

import (
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

// completions returns the completions for the last word of a command line.
func (sh *shell) completions(args ...string) []string {
	sh.t.Helper()
	out, errs, code := sh.runArgs(append([]string{"__complete"}, args...)...)
	if code != exitDone {
		sh.t.Fatalf("completing %q: %d %s", args, code, errs)
	}

	lines := strings.Split(strings.TrimSpace(out), "\n")
	return lines[:len(lines)-1] // the last is the directive
}

func TestLiveCompletion(t *testing.T) {
	t.Parallel()
	sh := newShell(t).fill()
	sh.ok("host create sapp0 --env Dev")
	sh.ok("env create Test")
	for _, c := range []struct {
		line string
		want []string
	}{
		{"host|show|--env|Dev|", []string{"sapp0", "web1", "web2"}},
		{"host|show|--env|Dev|w", []string{"web1", "web2"}},
		{"host|list|--env|", []string{"Dev", "Test"}},
		{"host|list|--org|", []string{"acme"}},
		{"environment|list|", nil},
		{"host|list|web env:D", []string{"web env:Dev"}},
		{"app|uninstall|--env|Dev|", []string{"web"}},
		{"app|install|--env|Dev|web|w", []string{"web1", "web2"}},
		{"app|run-handler|--env|Dev|web|", []string{"again"}},
		{"host|service|restart|--env|Dev|web2|web|", []string{"nginx"}},
		{"host|reapply|--env|Dev|web2|web|m", []string{"motd"}},
		{"host|edit|web1|--platform|", []string{"cloud"}},
		{"application|show|", []string{"web"}},
		{"setting|show|--env|Dev|", []string{"big", "word"}},
		{"setting|list|--host|web2|--env|Dev|--app|", []string{"web"}},
		{"group|show|", []string{
			"admin", "authors", "deployers", "no access", "operators", "readonly", "secret-readers", "shell-users", "users",
		}},
		{"distribution|flavors|d", []string{"debian"}},
		{"distribution|create|--flavor|c", []string{"centos", "cloud-init"}},
		{"host|list|-o|j", []string{"json", "jsonpath="}},
		{"user|delete|", []string{"admin"}},
	} {
		if got := sh.completions(strings.Split(c.line, "|")...); !slices.Equal(got, c.want) && len(got)+len(c.want) > 0 {
			t.Errorf("%s: %q, want %q", c.line, got, c.want)
		}
	}

	sh.env["XDG_CONFIG_HOME"] = sh.dir
	all := contexts{Contexts: map[string]login{"home": {}, "work": {}}}
	if err := all.write(func(k string) string { return sh.env[k] }); err != nil {
		t.Fatal(err)
	}

	if got := sh.completions("context", "use", ""); !slices.Equal(got, []string{"home", "work"}) {
		t.Errorf("contexts: %q", got)
	}

	// Errors are not shown during a completion.
	delete(sh.env, "MUSTER_USER")
	if got := sh.completions("host", "show", "--env", "Dev", ""); len(got) > 0 {
		t.Errorf("not logged in: %q", got)
	}
}

// The completion soon gives up if the server does not answer, and ignores names that could harm the shell.
func TestCompletionIsSafe(t *testing.T) {
	t.Parallel()
	sh := &shell{t: t, dir: t.TempDir()}
	held := make(chan struct{})
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/organizations/" {
			_, _ = w.Write([]byte(`{"count":3,"items":[{"name":"good"},{"name":"bad\u001b[2J\n:0"},{"name":7}]}`))
			return
		}

		<-held
	}))

	t.Cleanup(s.Close)
	t.Cleanup(func() { close(held) })
	sh.env = map[string]string{
		"MUSTER_SERVER":        s.URL + "/api",
		"MUSTER_USER":          "x",
		"MUSTER_PASSWORD_FILE": sh.file("pw", "x"),
	}

	if got := sh.completions("org", "show", ""); !slices.Equal(got, []string{"7", "good"}) {
		t.Errorf("names: %q", got)
	}

	if got := sh.completions("env", "show", "--org", "good", ""); len(got) > 0 {
		t.Errorf("a server that hangs: %q", got)
	}
}

// The installed shells accept their completion scripts.
func TestCompletionScripts(t *testing.T) {
	sh := &shell{t: t, dir: t.TempDir(), env: map[string]string{}}
	for _, name := range []string{"bash", "zsh", "fish"} {
		script := sh.ok("completion " + name)
		if !strings.Contains(script, "__complete") {
			t.Errorf("%s: %.200s", name, script)
		}

		t.Run(name, func(t *testing.T) {
			path, err := exec.LookPath(name)
			if err != nil {
				testenv.RequireLong(t) // make test needs no shell but bash
				t.Skipf("%s is not installed: run scripts/setup-lab %[1]s", name)
			}

			if out, err := exec.CommandContext(t.Context(), path, "-n", sh.file(name, script)).CombinedOutput(); err != nil {
				t.Errorf("%s refuses its script: %v %s", name, err, out)
			}
		})
	}
}
