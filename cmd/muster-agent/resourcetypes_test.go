package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

func TestAgentHasEveryDefinedCollection(t *testing.T) {
	t.Parallel()
	all, closeAll, err := resourceTypes(t.TempDir(), t.TempDir(), managerFlags{}, nil)
	if err != nil {
		t.Fatal(err)
	}

	defer closeAll()
	for _, d := range resourcetype.List() {
		if !slices.ContainsFunc(all, func(c resource.Type) bool { return c.Name() == d.Name }) {
			t.Errorf("the API accepts %s, but the agent lacks the collection", d.Name)
		}
	}
}

// A wrong SELinux label is drift only for the files of a resource.FileOwner.
func TestEveryCollectionNamesItsFiles(t *testing.T) {
	t.Parallel()
	all, closeAll, err := resourceTypes(t.TempDir(), t.TempDir(), managerFlags{}, nil)
	if err != nil {
		t.Fatal(err)
	}

	defer closeAll()

	// These create no files, or leave that to programs that the system or the user provides.
	withoutFiles := strings.Fields("commands executables groups packages permissions playbooks plugin selinux services users")
	for _, c := range all {
		if _, ok := c.(resource.FileOwner); !ok && !slices.Contains(withoutFiles, c.Name()) {
			t.Errorf("%s does not implement resource.FileOwner", c.Name())
		}
	}
}

func TestEntriesAreAppliedWithoutAnOrchestrator(t *testing.T) {
	t.Parallel()
	r := newTrial(t, `name: shop
resources:
- {collection: ini, name: password, attributes: {path: /etc/shop.ini, key: password, value: "${pw}"}}
- {collection: links, name: current, attributes: {path: /srv/current, target: "releases/${release}"}}
`)
	settings := " --set release=7 --secret pw=" + r.write(t.TempDir(), "pw", "hunter2")
	r.write(r.root, "etc/shop.ini", "password = hunter1\n")
	out := r.run("apply --dry-run"+settings, 2, "would change INI key password in /etc/shop.ini: value differs",
		"link /srv/current: missing")
	out += r.run("apply"+settings, 2, "0 failed")
	r.expect("etc/shop.ini", "password = hunter2\n")
	out += r.run("check"+settings, 0, "0 would change")
	if strings.Contains(out, "hunter") {
		t.Errorf("a secret is shown:\n%s", out)
	}
}

func TestCheckRunsNoScriptWithoutRunChecks(t *testing.T) {
	t.Parallel()
	r := newTrial(t, `format: 2
name: shop
parameters: [{key: port, value: 80}]
files: [{name: conf, path: /conf, content: "${port} "}]
resources:
- {collection: commands, name: make, attributes: {check: "touch checked; test -e made", run: touch made}}
- {collection: commands, name: load, attributes: {run: cat conf >>loaded}}
handlers: [{"on": ["file://conf"], do: [{action: execute, resource: "resource://commands/load"}]}]
`)
	r.write(r.root, "loaded", "")
	r.run("check", 2, "not checked", "run (handler)")
	r.expectMissing("checked")
	r.run("check --run-checks", 2, "its check exited with status 1")
	r.expectMissing("made")
	r.run("apply", 2, "3 changed")
	r.run("apply", 0)
	r.run("apply --set port=81", 2, "2 changed")
	r.expect("loaded", "80 81 ")
}

func TestGeneratedSecretStaysInTheStateAndReachesScriptsOnlyAsData(t *testing.T) {
	t.Parallel()
	const doc = `format: 2
name: db
parameters: [{key: password, generate: 32}, {key: database, value: "a;touch x"}]
files: [{name: conf, path: /conf, content: "${password}"}]
resources:
- collection: commands
  name: database
  attributes:
    environment: {PW: "${password}", DB: "${database}"}
    check: test -e "$DB"
    run: |
      touch "$DB"; echo "set $PW"
      cat /proc/$$/cmdline /proc/$PPID/cmdline >arguments
`
	var secrets []string
	for _, r := range []trial{newTrial(t, doc), newTrial(t, doc)} {
		out := r.run("check --diff", 2)
		r.expectMissing(".")
		out += r.run("apply --diff", 2, "2 changed") + r.run("apply", 0) + r.run("check", 0)
		r.expect("a;touch x", "")
		r.expectMissing("x")
		secret, _ := os.ReadFile(filepath.Join(r.root, "conf"))
		arguments, _ := os.ReadFile(filepath.Join(r.root, "arguments"))
		if len(secret) != 32 || len(arguments) == 0 || strings.Contains(out+string(arguments), string(secret)) ||
			slices.Contains(secrets, string(secret)) {
			t.Errorf("the secret %q, after %q:\n%s\n%s", secret, secrets, out, arguments)
		}

		secrets = append(secrets, string(secret))
	}
}
