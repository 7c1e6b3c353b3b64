package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
)

const (
	generatedToken = "token: !generate 16"
	labWithToken   = "environments: {Lab: {settings: {" + generatedToken + "}}}"
)

// declare replaces everything that muster.yaml declares.
func (e exported) declare(content string) exported {
	e.file("site/muster.yaml", "site: shop\norganization: acme\n"+content)
	return e
}

// applyAsPlanned applies the site with the ID of its plan, and returns that plan.
func (e exported) applyAsPlanned() string {
	e.t.Helper()
	plan := e.ok("plan -o markdown " + e.folder)
	e.ok("apply --yes --detach " + e.folder + planIn(e.t, plan))
	return plan
}

// appliedBy returns the same site for a new user.
func (e exported) appliedBy(name string, memberships ...string) exported {
	return exported{e.newUser(name, memberships...), e.folder}
}

// secretValue returns a secret. Its key may be followed by the flags for its level.
func (sh *shell) secretValue(key string) string {
	sh.t.Helper()
	return strings.TrimSpace(sh.ok("secret show --show-secrets -o jsonpath={.value} " + key))
}

func (sh *shell) expectSecret(key, want string) {
	sh.t.Helper()
	if got := sh.secretValue(key); got != want {
		sh.t.Errorf("the secret %s is %q, want %q", key, got, want)
	}
}

func TestGeneratedSecretsReturnAtEveryLevel(t *testing.T) {
	t.Parallel()
	correct := strings.ReplaceAll(`settings: {greeting: hello, TOKEN}
environments: {Lab: {settings: {TOKEN}}}
platforms: {sim: {driver: {className: example.Cloud}, settings: {TOKEN}}}
roles: {db: {hosts: '*', applications: {web: {settings: {TOKEN}}}, settings: {TOKEN}}}
hosts:
  Lab/one:
    settings: {TOKEN}
    platform: {name: sim, settings: {TOKEN}}
    applications: {web: {settings: {TOKEN}}}
`, "TOKEN", generatedToken)
	keys := []string{
		"token", "token --env Lab", "token --platform sim", "token --role db", "web:token --role db",
		"token --host Lab/one", "token --app web --host Lab/one", "token --platform sim --host Lab/one",
	}

	admin := newShell(t).writeSite()
	admin.ok("org create acme")
	e := admin.appliedBy("ci", "users")
	e.file("other", "hunter2")
	e.declare(correct).applyAsPlanned()
	for _, mistake := range []string{
		strings.ReplaceAll(correct, "token", "tokn"),
		strings.ReplaceAll(correct, "!generate 16", "plain"),
		strings.ReplaceAll(correct, "!generate 16", "!file ../other"),
		strings.NewReplacer("Lab", "Lap", "db:", "bd:").Replace(correct),
		strings.NewReplacer("sim:", "sin:", "sim,", "sin,").Replace(correct),
		"roles: {}",
	} {
		t.Logf("%q", mistake)
		want := map[string]string{}
		for _, key := range keys {
			e.ok("secret set --generate --detach " + key)
			want[key] = e.secretValue(key)
		}

		e.declare(mistake).applyAsPlanned()
		plan := e.declare(correct).applyAsPlanned()
		for _, key := range keys {
			e.expectSecret(key, want[key])
			name, level, _ := strings.Cut(key, " ")
			rotation := strings.TrimSpace("muster secret set "+name+" --generate "+level) + ")"
			if strings.Contains(plan, want[key]) || (mistake == "roles: {}" && !strings.Contains(plan, rotation)) {
				t.Errorf("the plan shows the secret %s, or not how to rotate it:\n%s", key, plan)
			}
		}

		e.unchanged()
	}
}

func TestSealedSecretsAndSecretsOfApplicationsReturn(t *testing.T) {
	t.Parallel()
	const app = "parameters: [{key: pw, generate: 16}]\nfiles: [{path: /x, content: '${pw}'}]"
	e := newShell(t).writeSite("applications/db.yaml", app)
	const hosts = "\nhosts: {Lab/one: {applications: [db]}}"
	e.ok("apply --detach " + e.declare("environments: {Lab: {}}"+hosts).folder)
	e.ok("secret set db:pw --generate --host Lab/one --detach")
	lab := "environments:\n  Lab:\n    settings:\n      key: " + e.typing("hunter2\n", "secret seal key --env Lab")
	e.declare(lab + hosts).applyAsPlanned()
	want := e.secretValue("db:pw --host Lab/one")

	for _, mistake := range []string{lab + "\nhosts: {Lab/one: {}}", lab, "environments: {}"} {
		e.declare(mistake).applyAsPlanned()
		e.declare(lab + hosts).applyAsPlanned()
		e.expectSecret("db:pw --host Lab/one", want)
		e.expectSecret("key --env Lab", "hunter2")
	}
}

func TestRemovedSecretDoesNotReturn(t *testing.T) {
	t.Parallel()
	for name, recreate := range map[string]func(e exported){
		"to another site": func(e exported) { e.secondSite(labWithToken).applyAsPlanned() },
		"to another environment that takes the name": func(e exported) {
			e.declare("environments: {Old: {renamedFrom: Lab}}").applyAsPlanned()
			e.declare(strings.Replace(labWithToken, "Lab", "Old: {}, Lab", 1)).applyAsPlanned()
		},
		"after it was deleted by hand": func(e exported) {
			e.declare(labWithToken).applyAsPlanned()
			e.ok("secret delete token --env Lab --yes --detach")
			e.applyAsPlanned()
		},
		"over a value that was set by hand": func(e exported) {
			e.ok("secret set token --generate --env Lab --detach")
			e.ok("apply --detach " + e.declare(labWithToken).folder)
			e.unchanged()
		},
		"after it has expired": func(e exported) {
			e.stopClock()(91 * 24 * time.Hour)
			if _, _, err := new(rollout.Cleaner).DeleteOld(e.t.Context(), e.db); err != nil {
				e.t.Fatal(err)
			}

			e.declare(labWithToken).applyAsPlanned()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e, old := siteWithToken(t)
			e.declare("environments: {Lab: {}}").applyAsPlanned()
			recreate(e)
			if e.secretValue("token --env Lab") == old {
				t.Error("the secret has its old value")
			}
		})
	}
}

// siteWithToken returns a site that has applied labWithToken, and the secret's value.
func siteWithToken(t *testing.T) (exported, string) {
	t.Helper()
	e := newShell(t).writeSite().declare(labWithToken)
	e.ok("apply --detach " + e.folder)
	return e, e.secretValue("token --env Lab")
}

func TestSecretReturnsAfterPartialAndRevertedApplies(t *testing.T) {
	t.Parallel()
	e, want := siteWithToken(t)
	e.declare("environments: {Lab: {}}").edit("applications/web.yaml", "v1", "v2")
	e.ok("apply --detach --only applications " + e.folder)
	e.applyAsPlanned()
	e.declare(labWithToken).applyAsPlanned()
	restoration := e.newestRevision()
	e.ok("revert --yes --detach " + restoration)
	e.ok("apply --detach --override " + restoration + " " + e.folder)
	e.expectSecret("token --env Lab", want)
}

func TestRestorationThatWouldExposeASecretIsRefused(t *testing.T) {
	t.Parallel()
	e, want := siteWithToken(t)
	e.ok("env create Dev")
	e.declare("environments: {Lab: {settings: {token: plain}}}").applyAsPlanned()
	e.ok("secret share token --env Lab --with Dev")
	e.declare(labWithToken).refuses("", exitConflict, "muster secret share --revoke")
	e.ok("secret share --revoke token --env Lab --with Dev")
	e.applyAsPlanned()

	e.declare("environments: {}").applyAsPlanned()
	e.ok("env create Lab")
	eve := e.declare(labWithToken).appliedBy("eve", "authors", "users --env Lab")
	eve.expect("apply --detach "+e.folder, exitConflict, "environment Lab has been replaced")
	e.applyAsPlanned()

	ray := e.appliedBy("ray", "users", "no access --env Lab")
	e.declare("environments: {Other: {}}").applyAsPlanned() // a revert would keep the hand-made Lab
	ray.declare(labWithToken).expect("apply --detach "+e.folder, exitConflict, "ask an administrator")
	e.applyAsPlanned()
	e.expectSecret("token --env Lab", want)
}

func TestLevelWithAnUndeclaredSecretIsNotDeleted(t *testing.T) {
	t.Parallel()
	e, _ := siteWithToken(t)
	for level, command := range map[string]string{
		"--env Lab":                "env delete Lab",
		"--host Lab/one":           "host delete Lab/one",
		"--host Lab/one --app web": "host delete Lab/one",
		"--platform sim":           "platform delete sim",
	} {
		e.declare(labWithToken + "\nhosts: {Lab/one: {applications: [web], settings: {greeting: hi}}}\n" +
			"platforms: {sim: {driver: {className: example.Cloud}}}").applyAsPlanned()
		e.ok("secret set manual --generate --detach " + level)
		e.declare("environments: {}").refuses(" --yes", exitConflict, "muster "+command)
		e.ok(command + " --yes")
		e.applyAsPlanned()
	}
}

func TestTakeOverKeepsGeneratedSecrets(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"users", "deployers"} {
		e, want := siteWithToken(t)
		e.ok("secret set manual hunter2 --detach")
		second := e.secondSite(labWithToken+"\nsettings: {manual: !generate 16}").appliedBy("ci", group)
		second.ok("apply --take-over --detach " + second.folder)
		e.expectSecret("token --env Lab", want)
		e.expectSecret("manual", "hunter2")
	}
}

func TestGeneratedSecretReturnsThroughPromotionsAndHotfixes(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	apply := func(old, now, flags string) {
		e.edit("muster.yaml", old, now)
		e.commit("Change the greeting")
		e.ok("apply --yes --detach " + e.folder + flags)
		hosts.Settle()
	}
	promote := func() {
		e.ok("promote Alpha --yes --detach")
		hosts.Settle()
	}

	apply("hello", "!generate 16", "")
	promote()
	correct := e.secretValue("greeting") + " v1 443"

	apply("!generate 16", "unpromoted", "")
	apply("unpromoted", "!generate 16", "")
	promote()

	apply("!generate 16", "promoted", "")
	promote()
	apply("promoted", "!generate 16", " --hotfix Alpha")
	apply("!generate 16", "hotfixed", " --hotfix Alpha")
	apply("hotfixed", "!generate 16", " --hotfix Alpha")
	apply("!generate 16", "!generate 16 # merged", "")
	promote()
	hosts.ExpectFiles("h00", "hello v1 443", correct, "promoted v1 443", correct, "hotfixed v1 443", correct)
}

func TestSecretsThatTheSiteNeverHadReturnWithTheirOwners(t *testing.T) {
	t.Parallel()
	const correct = `roles: {db: {hosts: '*'}}
webhooks:
  cmdb: {protocol: HTTPS, serverName: a.example.org, method: POST, authenticationMethod: NO_AUTH, events: ["host.*"]}`
	e := newShell(t).writeSite()
	signingSecret := func() string { return e.ok("api GET organizations/acme/webhooks/cmdb -o jsonpath={.signingSecret}") }
	e.ok("apply --detach " + e.declare(correct).folder)
	e.ok("secret set pw --generate --role db --detach")
	password, signing := e.secretValue("pw --role db"), signingSecret()

	for _, other := range []string{"b.example.org", "a.example.org, body: forged"} {
		e.declare("roles: {}").applyAsPlanned()
		e.declare(strings.Replace(correct, "a.example.org", other, 1)).applyAsPlanned()
		if signingSecret() == signing {
			t.Errorf("the webhook for %s has the signing secret", other)
		}
	}

	e.declare("roles: {}").applyAsPlanned()
	e.declare(correct).applyAsPlanned()
	e.unchanged()
	e.expectSecret("pw --role db", password)
	if got := signingSecret(); got != signing {
		t.Errorf("the signing secret is %q, want %q", got, signing)
	}
}

func TestFirstApplyAfterARestoreGeneratesNoSecretUnlessForced(t *testing.T) {
	t.Parallel()
	const lab = "environments: {Lab: {}}\n"
	e := newShell(t).writeSite("applications/db.yaml", "parameters: [{key: pw, generate: 16}]")
	e.ok("apply --detach " + e.declare(lab).folder)
	backup := e.db.Save(t)
	for content, secret := range map[string]string{
		labWithToken: "environments/Lab/settings/token",
		lab + "roles: {db: {hosts: '*', applications: [db]}}": "applications/db/parameters/pw",
	} {
		e.db.Restore(t, backup)
		e.declare(content).refuses("", exitConflict, "secrets that hosts may already have: "+secret)
		e.ok("apply --force --detach " + e.folder)
	}

	// An apply without differences shows that the backup had everything.
	e.db.Restore(t, backup)
	e.ok("apply --detach " + e.declare(lab).folder)
	e.ok("apply --detach " + e.declare(labWithToken).folder)
}

func TestRemovedSecretReturnsAfterItsOwnerWasRenamed(t *testing.T) {
	t.Parallel()
	e, old := siteWithToken(t)
	e.declare("environments: {Lab: {}}").applyAsPlanned()
	e.declare("environments: {Test: {renamedFrom: Lab}}").applyAsPlanned()
	e.declare(strings.Replace(labWithToken, "Lab", "Test", 1)).applyAsPlanned()
	e.expectSecret("token --env Test", old)
}

func TestLevelWithASecretThatTheSiteOnlyMasksIsNotDeleted(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite()
	e.ok("apply --detach " + e.declare("environments: {Lab: {}}").folder)
	e.ok("secret set token --generate --env Lab --detach")
	e.declare("environments: {Lab: {settings: {token: !setting {value: '********', schema: {secret: true}}}}}")
	e.ok("apply --detach " + e.folder)
	e.declare("environments: {}").refuses("", exitConflict, "has the secret environments/Lab/settings/token")
}

func TestPlatformOfAHostIsNotDetachedWithAnUndeclaredSecret(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1, "platforms.yaml", "sim: {driver: {className: example.Cloud}}", "hosts.yaml", "{}")
	e.applyEdit("hosts.yaml", "{}", "Dev/h00: {platform: sim}")
	e.ok("secret set token --generate --host Dev/h00 --platform sim --detach")
	e.edit("hosts.yaml", "platform: sim", "")
	e.refuses("", exitConflict, "muster secret delete KEY --host Dev/h00 --platform sim")
	e.ok("secret delete token --host Dev/h00 --platform sim --yes --detach")
	e.applyEdit("platforms.yaml", "sim: {driver: {className: example.Cloud}}", "{}")
}
