package cli

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/systems"
)

// movingSite has the applications, roles and hosts of the organization that moves. Every secret contains "planted".
const movingSite = `
environments:
  Prod: {promoteFrom: Test, settings: {zone: !setting {link: organizations/acme/environments/Test/settings/zone}}}
  Test: {settings: {zone: north}}
settings:
  line: !setting {value: "planted\n", schema: {secret: true}}
  Line: !setting {value: " planted\r\n", schema: {password: true}}
  pem: !setting {value: "planted\nkey é\n\n", schema: {secret: true}}
  empty: !setting {value: "", schema: {secret: true}}
  pin: !setting {value: 9007199254740993, schema: {secret: true}}
  flag: !setting {value: false, schema: {secret: true}}
  codes: !setting {value: [planted, 2], schema: {secret: true}}
  login: !setting {value: {user: ann, pw: planted}, schema: {properties: {pw: {secret: true}}}}
  random: !generate 20
  alias: !ref pem
  peers: !hosts role:db
  clients: !hosts {select: "role:shop", publicKey: "shop:identity"}
applications:
  shop:
    parameters:
      - {key: fallback, value: planted-default, schema: {secret: true}}
      - {key: keys, value: {a: planted}, schema: {secret: true}}
      - {key: cookie, generate: 16}
      - {key: identity, generate: ssh}
    users: [{name: shop, password: $6$planted$hash}]
    files:
      - name: conf
        path: /etc/shop-${login.user}
        content: |
          ${line}|${Line}|${pem}|${empty}|${pin?c}|${flag?c}|${codes[0]}|${login.pw}|${random}|${alias}
          ${fallback}|${keys.a}|${cookie}|${word!}|${sealed!}|${zone!}|${identity}
roles:
  shop:
    hosts: label.tier:shop
    applications: {shop: {settings: {fallback: planted-role}}, redis: {}}
  db:
    hosts: label.tier:db
    applications: [postgresql]
    settings: {postgresql_passwords: {ann: planted}}
hosts:
  Prod/shop1: {labels: {tier: shop}}
  Prod/db1: {labels: {tier: db}}
  Test/shop2: {applications: [shop, redis]}
`

// fillWithSecrets adds movingSite to the objects of fill, and a secret in every place that can have one.
func (sh *shell) fillWithSecrets() *shell {
	sh.fill()
	sh.ok("apply --detach " + sh.secondSite(movingSite).folder)
	sh.ok("role create motd -l label.motd:on --app web --detach")
	sh.ok("host label Dev/web1 motd=on --detach")
	for _, level := range []string{
		"", "--role shop", "--platform cloud", "--distribution os", "--host Test/shop2", "--host Prod/shop1 --app shop",
		"--host Dev/web2 --app web", "--host Dev/web2 --platform cloud", "--host Dev/web2 --distribution os",
	} {
		sh.typing("planted at "+level, "secret set word --detach "+level)
	}

	sealed := sh.typing("planted-sealed", "secret seal sealed -o jsonpath=$.sealed")
	sh.ok("setting set sealed --detach -f " + sh.file("sealed.yaml", "sealed: "+sealed))
	for path, doc := range map[string]string{
		"hostgroups/G/settings":       "{key: word, value: planted-group, schema: {secret: true}}",
		"platforms/cloud/parameters":  "{name: Key, key: key, value: planted, schema: {secret: true}}",
		"applications/web/parameters": "{name: Old, key: old, value: planted, schema: {secret: true}}",
		"applications/web/gits":       "{name: private, endpoint: 'https://ann:planted@example.org/x', token: planted}",
		"applications/web/files":      "{name: logo, path: /srv/logo}",
	} {
		sh.ok("api POST organizations/{org}/" + path + " -f " + sh.file("doc.yaml", doc))
	}

	sh.ok("app edit web --detach --upload logo=" + sh.file("logo", "\x89PNG\x00\xff"))
	sh.ok("app edit web --detach --upload motd=" + sh.file("motd", "${greeting!} ${word} ${old} \r\n\n"))
	sh.ok(sh.createWebhook("signed", "headers: [{name: A, value: planted, secret: true}]"))
	sh.ok("promote Prod --yes --detach")
	return sh
}

func TestExportWithSecretsNamesWhatACopyWouldAlsoRun(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("muster.yaml", `site: acme
organization: acme
workflows:
  nightly: {steps: [reapply], hosts: "*", schedule: "0 3 * * *"}
  paused: {steps: [reapply], hosts: "*", schedule: "0 3 * * *", paused: true}
  manual: {steps: [reapply], hosts: "*"}
  triggered: {steps: [reapply], hosts: "*", on: [port]}
webhooks:
  chat: {serverName: example.org, method: POST, protocol: HTTPS, authenticationMethod: NO_AUTH, events: ["*"]}
notifications: {mail: {channel: mail, value: '{"to": "ops@example.org"}'}}
`)
	e.ok("apply --detach " + e.folder)
	e.expect("export --with-secrets "+filepath.Join(e.dir, "copy"), exitDone,
		"active in both: notification channel mail, webhook chat, workflow nightly, workflow triggered;")
}

func TestExportWithSecretsCopiesAnOrganizationToAnotherCluster(t *testing.T) {
	t.Parallel()
	source := newShell(t).fillWithSecrets()
	target := exported{newShell(t), filepath.Join(source.dir, "moved")}
	source.enrollDebian()
	source.expect("export --with-secrets "+target.folder, exitDone, "Prod/shop1/shop has its own settings")

	// Whoever removed a generated secret because of a warning would replace it on the host.
	if out, errs, code := target.run("validate " + target.folder); code != exitDone || strings.Contains(out+errs, "cookie") {
		t.Errorf("validate: exit %d, %s%s", code, out, errs)
	}

	out, errs, code := target.run("apply --detach " + target.folder)
	if code != exitDone || strings.Contains(out+errs, "planted") {
		t.Fatalf("apply: exit %d, %s%s", code, out, errs)
	}

	target.ok("promote Prod --yes --detach")
	target.unchanged()
	target.enrollDebian()
	expectSame := func(line string) {
		t.Helper()
		want := source.ok(line)
		if got := target.ok(line); got != want || want == "" {
			t.Errorf("muster %s prints %q in the copy, want %q", line, got, want)
		}
	}

	const get = "api GET organizations/{org}/"
	for _, host := range []string{"Dev/web1", "Dev/web2", "Prod/shop1", "Prod/db1", "Test/shop2"} {
		hostPath := get + "environments/" + strings.Replace(host, "/", "/hosts/", 1)
		listApps := hostPath + " -o jsonpath=$.applications[*]"
		expectSame(listApps)
		for app := range strings.FieldsSeq(source.ok(listApps)) {
			for file := range strings.FieldsSeq(source.ok(get + "applications/" + app + " -o jsonpath=$.files[*].name")) {
				render := hostPath + "/applications/" + app + "/files/" + file
				if _, errs, _ := source.run(render); strings.Contains(errs, "has no file") { // its condition is false
					target.expect(render, exitFailed, "has no file")
				} else {
					expectSame(render)
				}
			}
		}
	}

	// No file shows these.
	for path, field := range map[string]string{
		"roles/shop":                               "applications",
		"applications/shop":                        "users[*].password",
		"applications/web/gits/private":            "endpoint",
		"platforms/cloud":                          "parameters[*].value",
		"distributions/os":                         "settings[*].value",
		"hostgroups/G":                             "settings[*].value",
		"environments/Dev/hosts/web2/platform":     "settings[*].value",
		"environments/Dev/hosts/web2/distribution": "settings[*].value",
		"webhooks/hook":                            "token",
		"webhooks/signed":                          "headers[*].value",
		"notifications/chat":                       "value",
	} {
		expectSame(get + path + " -o jsonpath=$." + field)
	}

	// The same values are secret in the copy.
	_, got, _ := target.run("export " + t.TempDir())
	_, want, _ := source.run("export " + t.TempDir())
	for line := range strings.Lines(want) {
		if strings.Contains(line, "secret omitted") && !strings.Contains(got, line) {
			t.Errorf("an export of the copy doesn't print %q", line)
		}
	}

	if _, err := os.Stat(filepath.Join(target.folder, "applications/postgresql.yaml")); err == nil {
		t.Error("the site has its own copy of a library application")
	}

	target.expectSecretsArePrivate()
}

// enrollDebian enrolls a Debian machine for each host of movingSite, because the library's applications read facts.
func (sh *shell) enrollDebian() {
	sh.t.Helper()
	w := &coretest.World{T: sh.t, DB: sh.db, Org: lookup.Organizations(sh.db.Local())[0].ID}
	for name, envName := range map[string]string{"shop1": "Prod", "db1": "Prod", "shop2": "Test"} {
		env, err := lookup.ByName[model.EnvironmentRow](sh.db.Local(), w.Org, envName)
		w.Must(err)
		w.Env = env.ID
		w.Token(name, 1, time.Time{})
		w.Do(func(tx *state.Tx) error { return enrollment.SetTokenHosts(tx, w.Org, name, "", true) })

		request := coretest.Enrollment(name, name, name)
		request.Report = enrollment.ReportFacts(model.ToJSON(systems.Supported()[0].SampleFacts()))
		w.Do(func(tx *state.Tx) error { return coretest.Err(enrollment.Enroll(tx, request)) })
	}
}

// expectSecretsArePrivate checks that neither other users nor Git get a file with a planted secret.
func (e exported) expectSecretsArePrivate() {
	e.t.Helper()
	err := filepath.Walk(filepath.Join(e.folder, "secrets"), func(path string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			e.t.Errorf("%s has the mode %s", path, info.Mode())
		}

		return err
	})
	if err != nil {
		e.t.Fatal(err)
	}

	e.git("init")
	e.git("add", "--all")
	if added := e.git("diff", "--cached", "--text"); strings.Contains(added, "planted") {
		e.t.Errorf("Git would commit a secret:\n%s", added)
	}
}

func TestExportWithSecretsRequiresThePermissionEverywhere(t *testing.T) {
	sh := newAccessShell(t)
	dir := filepath.Join(sh.dir, "site")
	export := "export --with-secrets " + dir
	sh.ok("group add users bob")
	sh.ok("group remove admin bob")
	sh.ok("group add readonly bob --env Dev")
	sh.expect(export+sh.asBob(), exitNotAllowed, "permission to read all secrets of acme:")

	reader := sh.ok("api-key create reader --group readonly -o jsonpath=$.token")
	admin := sh.ok("api-key create mover --group admin -o jsonpath=$.token")
	delete(sh.env, "MUSTER_USER")
	delete(sh.env, "MUSTER_PASSWORD_FILE")
	sh.env["MUSTER_API_KEY"] = strings.TrimSpace(reader)
	sh.expect(export, exitNotAllowed, "permission to read all secrets of acme:")
	if _, err := os.Stat(dir); err == nil {
		t.Error("a refused export has created its directory")
	}

	sh.env["MUSTER_API_KEY"] = strings.TrimSpace(admin)
	sh.ok(export)
}

func TestInvalidJSONSecretIsNotQuoted(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	site := sh.secondSite("settings:\n  a: !jsonfile " + sh.file("a", `{"planted": 1, "planted": 2}`))
	_, errs, code := sh.run("plan " + site.folder)
	if code != exitUsage || !strings.Contains(errs, "is not valid JSON") || strings.Contains(errs, "planted") {
		t.Errorf("exit %d, %s", code, errs)
	}
}

func TestStringFromAFileIsSecretWhateverItsSchemaMarks(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	site := sh.secondSite("settings:\n  a: !setting {schema: {properties: {pw: {secret: true}}}, value: !file " +
		sh.file("a", "planted") + "}")
	if out := sh.ok("apply --detach "+site.folder) + sh.ok("setting show a -o json"); strings.Contains(out, "planted") {
		t.Errorf("the secret is shown: %s", out)
	}
}
