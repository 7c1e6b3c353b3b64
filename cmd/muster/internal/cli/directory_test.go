package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client/sitedir"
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

// An exported organization is imported with another name. Both are equal.
func TestFolderRoundTrip(t *testing.T) {
	t.Parallel()
	sh := newShell(t).fill()
	a := filepath.Join(sh.dir, "a")
	b := filepath.Join(sh.dir, "b")
	_, errs, code := sh.run("comodit export " + a)
	if code != exitDone || !strings.Contains(errs, "secret omitted: environments/Dev settings/word") ||
		!strings.Contains(errs, "webhooks/hook token") {
		t.Fatalf("export: %d %s", code, errs)
	}

	for _, file := range []string{
		"definition.json", "applications/web/definition.json", "applications/web/files/motd", "applications/web/thumb",
		"applications/web/rpmmodules/nodejs/definition.json", "applications/web/gits/site/definition.json",
		"platforms/cloud/definition.json",
		"distributions/os/definition.json", "hostgroups/G/definition.json", "orchestrations/roll/definition.json",
		"orchestrations/roll/handlers/on/definition.json", "webhooks/hook/definition.json",
		"notifications/chat/definition.json",
		"environments/Dev/definition.json", "environments/Dev/hosts/web1/instance.json",
		"environments/Dev/hosts/web2/definition.json",
		"environments/Dev/hosts/web2/applications/web.json", "environments/Dev/hosts/web2/platform.json",
		"environments/Dev/hosts/web2/distribution.json",
	} {
		content, err := os.ReadFile(filepath.Join(a, file))
		if err != nil || strings.Contains(string(content), "planted-secret") ||
			strings.Contains(string(content), "secretKey") {
			t.Errorf("%s: %v, %s", file, err, content)
		}
	}

	if got := sh.ok("comodit import " + a); got != "" {
		t.Errorf("importing it to where it is from does %s", got)
	}

	got := sh.ok("comodit import " + a + " --org copy")
	if !strings.Contains(got, "organization created\n") || !strings.Contains(got, "platform of host Dev/web2 created\n") {
		t.Errorf("import: %s", got)
	}

	sh.ok("comodit export " + b + " --org copy")
	if got := sh.ok("comodit import " + a + " --org copy"); got != "" {
		t.Errorf("the directory and its copy differ: %s", got)
	}

	// The copy lacks the secrets, which are not in the directory.
	original, errA := sitedir.Read(a)
	copied, errB := sitedir.Read(b)
	if err := errors.Join(errA, errB); err != nil {
		t.Fatal(err)
	}

	copied.Rename("acme")
	var differences strings.Builder
	writeDifferences(&differences, sitedir.Compare(copied, original))
	want := "~ environment Dev\n    settings/word: \"********\" -> (none)\n~ webhook hook\n    token: \"********\" -> (none)\n" +
		"~ notification channel chat\n    value: \"********\" -> (none)\n    paused: (none) -> true\n"
	if differences.String() != want {
		t.Errorf("the copy lacks more than the secrets: %s", &differences)
	}

	if got := sh.ok("setting show big --org copy --env Dev -o json"); !strings.Contains(got, "9007199254740993") {
		t.Errorf("a number beyond 2^53: %s", got)
	}

	if got := sh.ok("app show web --download motd --org copy"); got != "hello ${greeting!}\n" {
		t.Errorf("the content: %q", got)
	}

	if _, errs, code := sh.run("comodit export " + a); code != exitConflict || !strings.Contains(errs, "not empty") {
		t.Errorf("into a directory that holds something: %d %s", code, errs)
	}

	kept := filepath.Join(a, ".git")
	if err := os.MkdirAll(kept, 0o700); err != nil {
		t.Fatal(err)
	}

	sh.ok("notification delete chat")
	sh.ok("comodit export " + a + " --force")
	if _, err := os.Stat(kept); err != nil {
		t.Errorf("what is not ours is gone: %v", err)
	}

	if _, err := os.Stat(filepath.Join(a, "notifications", "chat")); err == nil {
		t.Error("a deleted object is still in the directory")
	}

	sh.ok("comodit export " + filepath.Join(sh.dir, "c") + " --with-secrets")
	file := filepath.Join(sh.dir, "c", "environments", "Dev", "definition.json")
	if content, err := os.ReadFile(file); err != nil || !strings.Contains(string(content), "planted-secret") {
		t.Errorf("with secrets: %v %s", err, content)
	}

	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("with secrets: %v %v", info, err)
	}

	sh.ok("comodit import " + filepath.Join(sh.dir, "c")) // a difference would be a conflict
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

// An import changes nothing if an object exists and differs.
func TestImportConflicts(t *testing.T) {
	sh := newShell(t).seed()
	dir := filepath.Join(sh.dir, "acme")
	sh.ok("comodit export " + dir)
	sh.ok("app create other")
	sh.ok("comodit export " + filepath.Join(sh.dir, "more"))
	sh.ok("app delete other")
	more := filepath.Join(sh.dir, "more")
	if got := sh.ok("comodit import " + more + " -o name"); got != "applications/other\n" {
		t.Errorf("what is new alone: %s", got)
	}

	sh.ok("app delete other")
	sh.ok("env edit Dev --description z")
	if _, errs, code := sh.run("comodit import " + more); code != exitConflict ||
		!strings.Contains(errs, "environment Dev") ||
		!strings.Contains(errs, "--skip-conflicts") {
		t.Errorf("a conflict: %d %s", code, errs)
	}

	if _, _, code := sh.run("app show other"); code != exitFailed {
		t.Errorf("in spite of a conflict something was created: %d", code)
	}

	sh.ok("comodit import " + more + " --skip-conflicts")
	if got := sh.ok("env show Dev"); !strings.Contains(got, "DESCRIPTION   z") {
		t.Errorf("the conflict: %s", got)
	}

	for _, c := range []struct{ line, want string }{
		{"comodit import " + filepath.Join(sh.dir, "nowhere"), "no such file"},
		{"comodit import " + sh.dir + "/more/applications/web/files", "not an export of an organization"},
		{"apply", "is not a site"},
		{"apply " + more, "use muster comodit import"},
		{"plan " + more, "use muster comodit import"},
		{"comodit export x --org", "--org needs a value"},
	} {
		if _, errs, code := sh.run(c.line); code != exitUsage || !strings.Contains(errs, c.want) {
			t.Errorf("muster %s: %d %s", c.line, code, errs)
		}
	}
}

// After an import, a directory with a secret default has no differences. Secrets that an export omits are listed, and
// are not replaced by masks in an import.
func TestFolderWithSecretDefault(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	dir := filepath.Join(sh.dir, "vault")
	out := filepath.Join(sh.dir, "out")
	doc := filepath.Join(dir, "applications/vault/definition.json")
	if err := os.MkdirAll(filepath.Dir(doc), 0o755); err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(doc,
		[]byte(`{"name": "vault", "parameters": [{"name": "Password", "key": "pw", "value": "planted-secret", "schema": {"type": "string", "secret": true}}]}`), 0o600); err != nil {
		t.Fatal(err)
	}

	if got := sh.ok("comodit import " + dir + " --dry-run"); got != "+ application vault\n" {
		t.Errorf("what is to do: %s", got)
	}

	sh.ok("comodit import " + dir)
	if got := sh.ok("comodit import " + dir); got != "" {
		t.Errorf("after it was done: %s", got)
	}

	sh.ok(sh.createWebhook("hook", "token: planted-secret, headers: [{name: A, value: planted-secret, secret: true}]"))
	_, errs, code := sh.run("comodit export " + out)
	for _, left := range []string{
		"applications/vault parameters/Password",
		"webhooks/hook token",
		"webhooks/hook headers/A",
	} {
		if code != exitDone || !strings.Contains(errs, "secret omitted: "+left) {
			t.Errorf("the export does not name %s: %d %s", left, code, errs)
		}
	}

	sh.ok("comodit import " + out + " --org copy")
	for _, line := range []string{
		"api GET organizations/{org}/applications/vault/parameters/Password --org copy",
		"api GET organizations/{org}/webhooks/hook --org copy",
	} {
		if got := sh.ok(line); strings.Contains(got, "***") || strings.Contains(got, "planted") {
			t.Errorf("%s: %s", line, got)
		}
	}

}

// MUSTER_ORG must not send the directory of one organization to another.
func TestVariableDoesNotRenameFolder(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "definition.json"), []byte(`{"name": "other"}`), 0o600); err != nil {
		t.Fatal(err)
	}

	sh.ok("comodit import " + dir)
	if got := sh.ok("org list -o name"); got != "acme\nother\n" {
		t.Errorf("the organizations are %q", got)
	}
}

// A directory that is imported as a copy of its organization does not act like the original, and the command says so.
func TestImportOfACopyIsPaused(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	dir := filepath.Join(sh.dir, "o")
	sh.ok(sh.createWebhook("hook", "events: ['*']"))
	sh.ok("workflow create night --step reboot -l name:web1 --at 2050-01-01T00:00:00Z")
	sh.ok("comodit export " + dir)
	for range 2 { // repeating it is not a conflict
		_, errs, code := sh.run("comodit import " + dir + " --org copy")
		if code != exitDone {
			t.Fatalf("import: %d %s", code, errs)
		}

		if got := sh.ok("api GET organizations/{org}/webhooks/hook --org copy -o jsonpath={.paused}") +
			sh.ok("workflow show night --org copy -o jsonpath={.paused}"); got != "true\ntrue\n" ||
			(errs != "" && !strings.Contains(errs, "paused")) {
			t.Errorf("%q, %s", got, errs)
		}
	}

	sh.ok("api PUT organizations/{org}/webhooks/hook --org copy -f " + sh.file("start.yaml", "paused: false"))
	if got := sh.ok("api GET organizations/{org}/webhooks/hook --org copy -o json"); strings.Contains(got, "paused") {
		t.Errorf("enabled again: %s", got)
	}
}
