package cli

import (
	"strings"
	"testing"
)

func TestTemplatePreview(t *testing.T) {
	sh := newShell(t).seed()
	good := sh.file("good.tpl", "host ${_host.name}\n")
	bad := sh.file("bad.tpl", "a\n${nope}\n")
	marked := sh.file("marked.tpl", "##_host.name## ${HOME}")
	where := " --host web1 --env Dev --template "
	if got := sh.ok("app render" + where + good); got != "host web1\n" {
		t.Errorf("got %q", got)
	}

	if got := sh.ok("app render" + where + marked + " --start ## --end ##"); got != "web1 ${HOME}" {
		t.Errorf("with marks: %q", got)
	}

	if out, errs, code := sh.run("app render" + where + bad); code == 0 || out != "" ||
		!strings.Contains(errs, "line 2, column 3") {
		t.Errorf("a template that fails: %d %q %q", code, out, errs)
	}

	for _, line := range []string{"app render --template --host web1 --env Dev",
		"app render --env Dev --template " + good} {
		if _, errs, code := sh.run(line); code != 64 {
			t.Errorf("%s: %d %q", line, code, errs)
		}
	}
}

func TestApplicationOfOneFileIsCreatedExpandedAndUpdated(t *testing.T) {
	sh := newShell(t).seed()
	const doc = `format: 2
name: motd
parameters: [{key: teams, value: [a]}]
files:
  - {name: team, each: "${teams}", path: "/etc/${item}", content: "${item} on ${_host.name}"}
`
	sh.ok("app create -f " + sh.file("v1.yaml", doc))
	expands := func(flags string, parts ...string) {
		t.Helper()
		got := sh.ok("app render --host web1 --env Dev " + flags)
		for _, part := range parts {
			if !strings.Contains(got, part) {
				t.Errorf("%q is not in\n%s", part, got)
			}
		}
	}

	expands("motd", "team[a]", "a on web1")
	if got := sh.ok("app render motd --host web1 --env Dev"); strings.Contains(got, "canPull") ||
		strings.Contains(got, "[]") {
		t.Errorf("empty fields are printed:\n%s", got)
	}

	v2 := sh.file("v2.yaml", strings.NewReplacer("[a]", "[b]", "each:", `mode: "600", each:`).Replace(doc)+
		"  - {name: new, path: /new, content: fresh}\n")
	expands("-f "+v2, "b on web1", "fresh")
	sh.ok("app edit -f " + v2 + " --detach")
	expands("motd", "b on web1", `mode: "600"`, "fresh")
	shown := sh.ok("app show motd")
	if !strings.Contains(shown, "content: ${item} on ${_host.name}") {
		t.Errorf("show prints\n%s", shown)
	}

	sh.ok("app edit -f " + sh.file("shown.yaml", shown) + " --detach")
}
