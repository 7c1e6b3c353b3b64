package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// typing runs a command line that must succeed with a standard input, and returns its standard output.
func (sh *shell) typing(in, line string) string {
	sh.t.Helper()
	root := RootFor(strings.Fields(line), "dev", func(k string) string { return sh.env[k] })
	var out, errs bytes.Buffer
	root.SetIn(strings.NewReader(in))
	root.SetOut(&out)
	root.SetErr(&errs)
	root.SetArgs(strings.Fields(line))
	if err := root.ExecuteContext(sh.t.Context()); err != nil ||
		strings.Contains(out.String()+errs.String(), strings.TrimSpace(in)) {
		sh.t.Fatalf("muster %s: %v\n%s%s", line, err, &out, &errs)
	}

	return strings.TrimSpace(out.String())
}

func TestSealedSecretIsNowhereInClearAndOpensOnlyInItsPlace(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	sealed := e.typing("hunter2\n", "secret seal greeting --host Dev/h00")
	e.ok("org rotate-keys acme")
	e.writeSite("muster.yaml", shopFile+"    settings:\n      greeting: "+sealed+"\n")
	seen := e.ok("plan "+e.folder) + e.ok("apply "+e.folder+" --dry-run") + e.ok("apply "+e.folder+" --detach")
	site.Settle()
	site.ExpectFiles("h00", "hunter2 v1 80")
	e.unchanged()
	for _, line := range []string{
		"audit list -o json", "events -o json", "rollout list --host Dev/h00 -o json",
		"setting list --all", "host show Dev/h00 -o json",
	} {
		seen += e.ok(line)
	}

	if strings.Contains(seen, "hunter2") {
		t.Errorf("the secret is in: %s", seen)
	}

	exported := exported{e.shell, e.folder + "2"}
	e.ok("export " + exported.folder)
	exported.edit("muster.yaml", sealed, sealed) // it has the text

	e.ok("org create other")
	text := strings.TrimPrefix(sealed, "!sealed ")
	doc := " -f " + e.file("sealed.yaml", "sealed: "+text)
	e.expect("setting set greeting --host Dev/h01"+doc+" --detach", exitFailed, "another level or key")
	e.expect("setting set other --host Dev/h00"+doc+" --detach", exitFailed, "another level or key")
	e.expect("setting set greeting --org other"+doc+" --detach", exitFailed, "another organization")
	e.ok("setting set greeting --host Dev/h00 -f " + e.file("public.yaml", "schema: {secret: false}") + " --detach")
	if got := e.ok("setting show greeting --host Dev/h00"); strings.Contains(got, "hunter2") {
		t.Errorf("a new schema shows it: %s", got)
	}

	e.ok("setting set greeting edited --host Dev/h00 --detach")
	e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "")
}

func TestSealedSecretAndListOfHostsAreCopiedToAnotherOrganization(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	folder := t.TempDir() + "/export"
	text := sh.typing("hunter2", "secret seal key -o jsonpath=$.sealed")
	sh.ok("setting set key -f " + sh.file("sealed.yaml", "sealed: "+text) + " --detach")
	sh.ok("setting set peers --hosts label.a:b --detach")
	sh.ok("export --with-secrets " + folder)
	sh.ok("apply --detach " + folder + " --org other")
	if got := sh.ok("setting show key --org other --show-secrets -o jsonpath=$.value"); got != "hunter2\n" {
		t.Errorf("the copy is %q", got)
	}

	if got := sh.ok("setting show peers --org other -o jsonpath=$.hosts"); got != "label.a:b\n" {
		t.Errorf("the list selects %q", got)
	}
}

func TestSealedSecretOpensAtEveryLevel(t *testing.T) {
	t.Parallel()
	sh := newShell(t).fill().fillLists()
	for _, level := range []string{
		"", "--env Dev", "--role s", "--platform cloud", "--host Dev/web2 --app web",
		"--host Dev/web2 --distribution os",
	} {
		text := sh.typing("hunter2", "secret seal größe+1 -o jsonpath=$.sealed "+level)
		sh.ok("setting set größe+1 " + level + " -f " + sh.file("sealed.yaml", "sealed: "+text) + " --detach")
		if got := sh.ok("setting show größe+1 --show-secrets -o jsonpath=$.value " + level); got != "hunter2\n" {
			t.Errorf("%s: %q", level, got)
		}
	}
}

func TestSetMakesSecretsThatOnlyShowSecretsPrints(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.typing("1234567\n", "secret set typed --detach")
	sh.ok("secret set made --generate --length 40 --detach")
	if got := sh.ok("setting list"); strings.Count(got, model.MaskText) != 2 {
		t.Error(got)
	}

	before := sh.ok("audit list -o json")
	if got := sh.ok("setting list --show-secrets -o jsonpath=$[*].value"); len(got) != 49 ||
		!strings.HasSuffix(got, "\n1234567\n") {
		t.Errorf("%q", got)
	}

	if after := sh.ok("audit list -o json"); after == before || strings.Contains(after, "1234567") {
		t.Errorf("the audit log: %s", after)
	}

	sh.expect("setting set k --detach", exitUsage, "the value is missing")
	sh.expect("secret set k --generate 16 --detach", exitUsage, "omit the value")
	sh.expect("secret set k value --generate", exitUsage, "omit the value")
	sh.expect("setting set k --hosts * -l name:web1", exitUsage, "omit --selector")
}

func TestSiteResolvesListsAndSharedSecretsWithinItsPlan(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.ok("host label Dev/h01 role=web --detach")
	site.Do(func(tx *state.Tx) error {
		return inventory.Put(tx, site.HostRow(site.IDs["h01"]), model.DocumentFacts, []byte(`{"address": "192.0.2.1"}`))
	})
	e.writeSite("muster.yaml", shopFile+`    labels: {role: lb}
roles:
  balancer:
    hosts: label.role:lb
    applications: [lb]
    settings: {backends: !hosts "role:web env:Dev", shared: !setting {generate: 9}}
  web: {hosts: label.role:web}
`, "applications/lb.yaml", `format: 2
parameters: [{key: backends, schema: {minItems: 1}}, {key: shared, generate: 20}, {key: own, generate: 30}]
files: [{name: lb, path: /lb, content: "${backends[0].address} ${shared?length} ${own?length}"}]
`)
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	site.ExpectFiles("h00", "192.0.2.1 9 30")
	e.unchanged()
	if e.ok("setting show backends --role balancer -o jsonpath=$.hosts") != "role:web env:Dev\n" {
		t.Error("the setting has no selector")
	}

	if _, errs, _ := e.run("plan " + e.folder); strings.Contains(errs, "settings/own") {
		t.Errorf("a generated secret is reported: %s", errs)
	}

	exported := exported{e.shell, e.folder + "2"}
	e.ok("export " + exported.folder)
	exported.edit("muster.yaml", "role:web env:Dev", "role:web env:Dev") // it has the selector
	e.expect("plan --take-over --detailed-exitcode "+exported.folder, exitDone, "")
	e.edit("muster.yaml", "{hosts: label.role:web}", "{hosts: name:h01}")
	e.refuses("", exitConflict, "would no longer work")
}
