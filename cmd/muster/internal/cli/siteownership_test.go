package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/library"
)

// secondSite writes a site with one file next to the site shop.
func (sh *shell) secondSite(content string) exported {
	e := exported{sh, sh.t.TempDir()}
	path, _ := filepath.Rel(sh.dir, filepath.Join(e.folder, "muster.yaml"))
	sh.file(path, "site: second\norganization: acme\n"+content)
	return e
}

func (sh *shell) expectNames(line string, want ...string) {
	sh.t.Helper()
	if got := strings.Fields(sh.ok(line + " -o name")); !slices.Equal(got, want) {
		sh.t.Errorf("muster %s lists %q, want %q", line, got, want)
	}
}

func TestSiteOwnsWhatItDeclaresWhoeverCreatedIt(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	e.ok("role create old -l label.a:b --detach")
	e.ok("setting set extra 1 --detach")
	e.writeSite("roles.yaml", "old: {hosts: 'label.a:b'}", "muster.yaml",
		strings.Replace(strings.Split(shopFile, "hosts:")[0], "  greeting", "  extra: 1\n  greeting", 1))
	e.unchanged()

	e.remove("roles.yaml")
	e.edit("muster.yaml", "  extra: 1\n", "")
	e.edit("muster.yaml", "hello", "not a revert")
	e.ok("apply " + e.folder + " --detach")
	e.expectNames("role list")
	e.expectNames("setting list", "greeting")
}

func TestFirstApplyOfExportedSitePrunesWhatWasRemovedFromIt(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("role create old -l label.a:b --detach")
	sh.ok("setting set word" + sh.secretFile() + " --detach")
	e := exported{sh, filepath.Join(sh.dir, "site")}
	e.ok("export " + e.folder)
	e.ok("role create later -l label.a:b --detach")
	e.edit("muster.yaml", "roles:\n  old:\n    hosts: label.a:b\n", "")
	if got := e.ok("plan " + e.folder); !strings.HasPrefix(got, "- role old\n\n") {
		t.Errorf("the differences are %q", got)
	}

	e.ok("apply " + e.folder + " --detach")
	e.expectNames("role list", "later")
	e.expectNames("setting list", "word")
}

func TestSecondExportOwnsWhatItAdds(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("muster.yaml", "site: acme\norganization: acme\n")
	e.ok("apply --detach " + e.folder)
	e.ok("role create old -l label.a:b --detach")
	e.folder = filepath.Join(e.dir, "exported")
	e.ok("export " + e.folder)
	e.edit("muster.yaml", "roles:\n  old:\n    hosts: label.a:b\n", "")
	e.ok("apply --detach " + e.folder)
	e.expectNames("role list")
}

func TestSecondSiteNeedsTakeOver(t *testing.T) {
	t.Parallel()
	const role = "all: {hosts: '*', applications: [web]}"
	e, _ := shop(t, 0, "roles.yaml", role)
	second := e.secondSite("applications: {web: {}}\nroles: {" + role + "}\nsettings: {greeting: other}")
	second.refuses("", exitConflict, "site shop owns settings/greeting, site shop owns roles/all;")
	second.ok("apply " + second.folder + " --take-over --detach")
	e.refuses("", exitConflict, "site second owns")

	e.remove("roles.yaml")
	e.edit("muster.yaml", "settings:\n  greeting: hello\n", "")
	e.unchanged()
	e.expectNames("role list", "all")
	e.expectGreeting("other")
}

func TestSiteMayNameObjectsOfAnotherSite(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	e.edit("muster.yaml", "  Dev:\n", "  Dev:\n    drift: enforce\n")
	e.edit("muster.yaml", "settings:\n", "library: [nginx]\nsettings:\n")
	e.ok("apply " + e.folder + " --detach")

	second := e.secondSite("library: [nginx]\napplications: {web: {}}\nenvironments: {Dev: {settings: {own: 1}}}")
	second.ok("apply " + second.folder + " --detach")
	second.unchanged()
	e.unchanged()
	e.expect("plan --detailed-exitcode "+e.folder, exitDone, "")
	e.expectNames("setting list --env Dev", "own", "port")
}

func TestManualEditOfWhatASiteOwnsWarns(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0, "roles.yaml", "all: {hosts: '*'}")
	for line, path := range map[string]string{
		"setting set greeting edited --detach":                                         "settings/greeting",
		"setting delete port --env Dev --detach":                                       "environments/Dev/settings/port",
		"env edit Dev --drift enforce --dry-run":                                       "environments/Dev",
		"role edit all --description edited --detach":                                  "roles/all",
		"api PUT organizations/{org}/applications/web/files/motd --field owner=nobody": "applications/web",
	} {
		e.expect(line, exitDone, "warning: site shop owns "+path+", and its next apply will undo this change")
	}

	for _, line := range []string{"setting set other 1 --detach", "setting set other 1 --env Dev --detach",
		"apply " + e.folder + " --detach"} {
		if _, errs, code := e.run(line); code != exitDone || strings.Contains(errs, "site shop owns") {
			t.Errorf("muster %s: exit %d, %s", line, code, errs)
		}
	}
}

// shopWithHosts returns the site shop, which declares the host h00 with a label, a setting and an application. It does
// not declare h01.
func shopWithHosts(t *testing.T) exported {
	t.Helper()
	e, _ := shop(t, 2)
	e.edit("muster.yaml", "environments:", `hosts:
  Dev/h00: {labels: {rack: a}, settings: {own: 1}, applications: [web]}
environments:`)
	e.ok("apply " + e.folder + " --detach")
	return e
}

func TestEditOfASelectionWarnsAboutWhatASiteOwns(t *testing.T) {
	t.Parallel()
	e := shopWithHosts(t)
	const host = "environments/Dev/hosts/h00"
	for line, path := range map[string]string{
		"setting set own 2 --detach":  host + "/settings/own",
		"setting set own 2 --dry-run": host + "/settings/own",
		"setting delete own --detach": host + "/settings/own",
		"host label rack=b --detach":  host,
		"app uninstall web --detach":  host + "/applications/web",
	} {
		e.expect(line+" -l env:Dev --yes", exitDone, "warning: site shop owns "+path+", and its next apply will undo")
	}

	for _, line := range []string{"setting set other 1 -l env:Dev --yes --detach",
		"setting set own 2 -l name:h01 --yes --detach"} {
		if _, errs, code := e.run(line); code != exitDone || strings.Contains(errs, "site shop owns") {
			t.Errorf("muster %s: exit %d, %s", line, code, errs)
		}
	}
}

func TestEverythingThatASiteDeclaresNamesTheSite(t *testing.T) {
	t.Parallel()
	e := shopWithHosts(t)
	e.edit("muster.yaml", "environments:", `description: The shop
webhooks: {chat: {method: GET, protocol: HTTPS, serverName: chat.example.org, authenticationMethod: NO_AUTH}}
notifications: {mail: {channel: mail, value: '{"to": "ops@example.org"}'}}
environments:`)
	e.ok("apply " + e.folder + " --detach")
	for _, line := range []string{
		"org show acme", "notification list", "app list --host Dev/h00",
	} {
		if got := e.ok(line); !strings.Contains(got, "SITE") {
			t.Errorf("muster %s:\n%s", line, got)
		}
	}

	// The mark is not a part of the configuration.
	e.unchanged()
	e.ok("api PUT organizations/{org}/webhooks/chat -f " + e.file("chat.json",
		`{"description": "edited", "site": "shop"}`))
	org, _ := e.ids()
	if hook := lookup.All[model.WebhookRow](e.db.Local(), org)[0]; hook.Document.Site != "" {
		t.Errorf("the webhook is stored as %s", model.ToJSON(hook))
	}
}

func TestListAndShowNameTheOwningSite(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0, "roles.yaml", "all: {hosts: '*'}")
	for _, line := range []string{
		"app list", "app show web -o table", "env list", "role list", "role show all",
		"setting list", "setting show port --env Dev",
	} {
		if got := e.ok(line); !strings.Contains(got, "SITE") || !strings.Contains(got, "shop") {
			t.Errorf("muster %s:\n%s", line, got)
		}
	}

	// A client may send the field back, but it must not be stored.
	e.ok("app edit web -f " + e.file("web.json", `{"description": "edited", "site": "shop"}`) + " --detach")
	org, _ := e.ids()
	if app := lookup.All[model.ApplicationRow](e.db.Local(), org)[0]; strings.Contains(string(model.ToJSON(app)), "site") {
		t.Errorf("the application is stored as %s", model.ToJSON(app))
	}
}

func TestRenamingSecretParameterKeepsItsSettingSecret(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0, "applications/vault.yaml", "format: 2\nparameters: [{key: pw, schema: {secret: true}}]")
	e.ok("setting set pw hunter2 --env Dev --detach")
	e.edit("applications/vault.yaml", "pw", "password")
	e.expect("apply "+e.folder+" --detach", exitDone, "settings/pw stays secret")

	copied := exported{e.shell, filepath.Join(e.dir, "exported")}
	e.expect("export "+copied.folder, exitDone, "secret omitted: environments/Dev settings/pw")
	if got := e.ok("setting list --env Dev") + e.ok("plan "+e.folder); strings.Contains(got, "hunter2") {
		t.Errorf("the secret is shown: %s", got)
	}
}

func TestExportDoesNotDeleteTheSecretsOfItsSite(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("muster.yaml", `site: acme
organization: acme
settings: {token: !file ../token, random: !generate 20}
environments: {Dev: {settings: {keys: !jsonfile ../keys}}}
`)
	e.file("token", "hunter2")
	e.file("keys", `{"a": ["hunter2"]}`)
	e.ok("apply --detach " + e.folder)

	copied := exported{e.shell, filepath.Join(e.dir, "exported")}
	e.expect("export "+copied.folder, exitDone, "secret omitted: environments/Dev settings/keys")
	copied.unchanged()
	copied.refuses(" --org copy", exitConflict, "settings/token")

	// This user doesn't even see that the secrets exist.
	partial := filepath.Join(e.dir, "partial")
	e.newUser("eve", "readonly").ok("export " + partial)
	e.expect("apply --detach "+partial, exitConflict, "whose changes this one may lack")

	e.ok("apply --detach " + copied.folder)
	e.ok("plan --detailed-exitcode " + e.folder)
}

func TestSealedKeyKeepsItsLastNewline(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	e.edit("muster.yaml", "hello", e.typing("BEGIN\nEND\n", "secret seal greeting"))
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	site.ExpectFiles("h00", "BEGIN\nEND\n v1 80")
}

func TestAuthorCanEditASecretDefaultButNotGuessIt(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	eve := e.newUser("eve", "authors")
	e.edit("muster.yaml", "settings:\n", "library: ["+strings.Join(library.Names(), ", ")+"]\nsettings:\n")
	e.ok("apply --detach " + e.folder)
	eve.ok("plan --detailed-exitcode " + e.folder)

	e.file("site/applications/db.yaml", "parameters: [{key: pw, value: hunter2, schema: {secret: true}}]")
	e.ok("apply --detach " + e.folder)
	right := eve.ok("plan -o json " + e.folder)
	for _, edit := range [][2]string{{"hunter2", "hunter3"}, {"hunter3", "''"}} {
		e.edit("applications/db.yaml", edit[0], edit[1])
		if wrong := eve.ok("plan -o json " + e.folder); wrong != right || strings.Contains(wrong, "hunter") {
			t.Errorf("the plans are\n%s\nand\n%s", right, wrong)
		}

		eve.ok("apply --detach " + e.folder)
		e.ok("plan --detailed-exitcode " + e.folder)
	}
}

func TestPlanSaysThatASecretChanges(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	e.edit("muster.yaml", "hello", "!setting {generate: 20}")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()

	// The role's setting is a new secret, although the declaration has only moved.
	e.edit("muster.yaml", "settings:\n  greeting: !setting {generate: 20}",
		"roles:\n  all: {hosts: '*', settings: {greeting: !setting {generate: 20}}}")
	if got := e.ok("apply " + e.folder + " --dry-run"); !strings.Contains(got,
		"a new value for the secret greeting") {
		t.Errorf("the plan is:\n%s", got)
	}
}

func TestSettingOfRemovedInstallationStaysSecret(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1, "applications/vault.yaml", "format: 2\nparameters: [{key: pw, schema: {secret: true}}]",
		"roles.yaml", "vault: {hosts: 'label.vault:yes', applications: [vault]}")
	for _, line := range []string{
		"host label Dev/h00 vault=yes --detach", "setting set pw hunter2 --host Dev/h00 --app vault --detach",
		"host label Dev/h00 vault=no --detach",
	} {
		e.ok(line)
		site.Settle()
	}

	// The setting outlives its installation, and returns with it.
	e.edit("applications/vault.yaml", "pw", "password")
	e.ok("apply " + e.folder + " --detach")
	e.ok("host label Dev/h00 vault=yes --detach")
	site.Settle()
	if got := e.ok("setting show pw --host Dev/h00 --app vault"); !strings.Contains(got, model.MaskText) {
		t.Errorf("the secret is not masked: %s", got)
	}
}

func TestOnlyEditsThatAnApplyWouldUndoWarn(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	e.env["TOKEN"] = "from the environment"
	e.edit("muster.yaml", "{port: 80}", "{port: 80, password: !setting {generate: 32}, token: !env TOKEN}")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	site.Report("h00", "web", "files/motd", `{"mode": "0600"}`, model.Correction{})

	for _, c := range []struct {
		line     string
		warnings int
	}{
		{"secret set password --generate --env Dev", 0},
		{"secret set token --generate --env Dev", 1},
		{"secret delete password --env Dev", 1},
		{"drift adopt h00 /etc/motd --yes", 1},
	} {
		_, errs, code := e.run(c.line + " --detach")
		if code != exitDone || strings.Count(errs, "warning: site shop owns") != c.warnings {
			t.Errorf("muster %s: exit status %d, %s", c.line, code, errs)
		}
	}
}

func TestExportKeepsASettingSecretWithoutItsParameter(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1, "applications/db.yaml", "parameters: [{key: token, schema: {secret: true}}]")
	e.ok("setting set token --host h00 --detach -f " + e.file("token.yaml", "{property: token, schema: {secret: true}}"))
	dir := filepath.Join(e.dir, "exported")
	e.ok("export " + dir)
	if text, err := os.ReadFile(filepath.Join(dir, "muster.yaml")); !strings.Contains(string(text), "secret: true") {
		t.Errorf("the site is\n%s\n%v", text, err)
	}
}

func TestExportedPasswordDiffersOnlyIfItIsRemoved(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("muster.yaml", "site: acme\norganization: acme\n",
		"applications/shop.yaml", `users: [{name: shop, password: "$6$a$b"}]`)
	e.ok("apply --detach " + e.folder)

	copied := exported{e.shell, filepath.Join(e.dir, "exported")}
	e.ok("export " + copied.folder)
	copied.unchanged()

	e.edit("applications/shop.yaml", `, password: "$6$a$b"`, "")
	e.prints("plan "+e.folder, exitDone, "~ application shop")
}

func TestRevisionShowsAnEmptyListOfGroups(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("muster.yaml", "site: acme\norganization: acme\n",
		"applications/shop.yaml", "users: [{name: shop}]")
	e.ok("apply --detach " + e.folder)
	e.edit("applications/shop.yaml", "shop", "shop, groups: []")
	e.ok("apply --detach " + e.folder)
	e.prints("revision diff 2", exitDone, "groups: []")
}
