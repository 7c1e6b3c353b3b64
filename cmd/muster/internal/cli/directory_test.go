package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

// fill creates an organization with an object of each type.
func (sh *shell) fill() *shell {
	sh.seed()
	png := sh.file("png", "\x89PNG\x00\xff")
	for _, line := range []string{
		"api POST organizations/{org}/applications/web/parameters --field name=Greeting -f " +
			sh.file("param.json", `{"key": "greeting", "value": "hi", "schema": {"type": "string"}}`),
		"api POST organizations/{org}/applications/web/parameters --field name=Word -f " +
			sh.file("secret.json", `{"key": "word", "schema": {"type": "string", "secret": true}}`),
		"api POST organizations/{org}/applications/web/thumb --upload " + png,
		"api POST organizations/{org}/applications/web/rpmmodules --field name=nodejs --field stream=20",
		"api POST organizations/{org}/applications/web/gits --field name=site --field endpoint=https://example.org/x",
		"platform create -f " + sh.file("cloud.yaml",
			"name: cloud\ndriver: {className: x.CloudDriver}\nsettings: [{key: zone, value: eu}]\nfiles: [{name: boot}]\n"),
		"distribution create os --flavor debian",
		"setting set domain example.org --detach",
		"setting set big 9007199254740993 --env Dev --detach",
		"setting set word -f " +
			sh.file("word.json", `{"value": "planted-secret", "schema": {"type": "string", "secret": true}}`) +
			" --env Dev --detach",
		"host create web2 --app web --platform cloud --distribution os --env Dev",
		"setting set greeting hello --host web2 --app web --env Dev --detach",
		"setting set size big --host web2 --platform cloud --env Dev --detach",
		"api POST organizations/{org}/hostgroups --field name=G -f " +
			sh.file("g.yaml", "hosts: [{environment: Dev, host: web2}]\nsettings: [{key: color, value: red}]\n"),
		"workflow create roll --on domain -f " +
			sh.file("o.yaml", "steps: [{handler: {app: web, name: again}}]\nhostGroups: [G]\n"),
		sh.createWebhook("hook", "token: planted-secret"),
		"notification create chat --url https://chat.example.org/in --on failed",
	} {
		sh.ok(line)
	}

	return sh
}

// edit replaces a string in a file, which must contain it.
func edit(t *testing.T, file, old, now string) {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil || !strings.Contains(string(b), old) {
		t.Fatalf("%s does not hold %q: %v %s", file, old, err, b)
	}

	if err := os.WriteFile(file, []byte(strings.ReplaceAll(string(b), old, now)), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestDirectoryThatIsNotASiteIsRefused(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.file("definition.json", `{"name": "acme"}`)
	sh.expect("apply", exitUsage, "is not a site")
	sh.expect("apply "+sh.dir, exitUsage, "import it with ComodIT's client")
	sh.expect("plan "+sh.dir, exitUsage, "import it with ComodIT's client")
	sh.expect("export x --org", exitUsage, "--org needs a value")
}

// Secrets that an export omits are listed, and their masks are not stored in a copy.
func TestFolderWithSecretDefault(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("app create vault -f " + sh.file("vault.yaml",
		"parameters: [{name: Password, key: pw, value: planted-secret, schema: {type: string, secret: true}}]"))
	sh.ok(sh.createWebhook("hook", "token: planted-secret, headers: [{name: A, value: planted-secret, secret: true}]"))

	e := exported{sh, filepath.Join(sh.dir, "out")}
	_, errs, code := sh.run("export " + e.folder)
	for _, left := range []string{
		"applications/vault parameters/Password",
		"webhooks/hook token",
		"webhooks/hook headers/A",
	} {
		if code != exitDone || !strings.Contains(errs, "secret omitted: "+left) {
			t.Errorf("the export does not name %s: %d %s", left, code, errs)
		}
	}

	e.unchanged()
	e.refuses(" --org copy", exitConflict, "applications/vault/parameters/Password, webhooks/hook/headers/A")
}

// MUSTER_ORG must not send the directory of one organization to another.
func TestVariableDoesNotRenameFolder(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	dir := sh.directory("site", fstest.MapFS{"muster.yaml": {Data: []byte("{site: s, organization: other}")}})
	sh.ok("apply --detach " + dir)
	if got := sh.ok("org list -o name"); got != "acme\nother\n" {
		t.Errorf("the organizations are %q", got)
	}
}
