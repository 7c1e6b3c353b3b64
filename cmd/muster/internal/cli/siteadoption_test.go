package cli

import (
	"strings"
	"testing"
)

const (
	emptyLab    = "environments: {Lab: {}}\n"
	cmdbWebhook = `{"protocol": "HTTPS", "serverName": "a.example.org", "method": "POST", ` +
		`"authenticationMethod": "NO_AUTH", "events": ["host.*"]}`
)

// appliedLab returns a site that has the content emptyLab, for an administrator and for a member of a group.
func appliedLab(t *testing.T, group string) (admin, member exported) {
	t.Helper()
	admin = newShell(t).writeSite()
	admin.ok("org create acme")
	member = admin.appliedBy("ci", group)
	member.declare(emptyLab).applyAsPlanned()
	return admin, member
}

func TestRevertRestoresTheSettingsThatACommitAdopted(t *testing.T) {
	t.Parallel()
	admin, e := appliedLab(t, "deployers") // who can't see the secret
	e.file("other", "hunter2")
	e.ok("setting set size 1 --detach")
	admin.ok("secret set token --generate --env Lab --detach")
	token := admin.secretValue("token --env Lab")

	for _, value := range []string{"1", "2", "!generate 16", "!file ../other", "!hosts '*'"} {
		t.Log(value)
		mistake := "settings: {added: 1, size: VALUE}\nenvironments: {Lab: {settings: {token: VALUE}}}"
		e.declare(strings.ReplaceAll(mistake, "VALUE", value))
		for range 2 {
			e.ok("apply --yes --detach " + e.folder)
		}

		e.declare(emptyLab).expect("plan "+e.folder, exitDone, "gives up settings/size")
		if plan := e.applyAsPlanned(); strings.Contains(plan, token) || strings.Contains(plan, "hunter2") {
			t.Errorf("the plan shows a secret:\n%s", plan)
		}

		e.applyAsPlanned()
		e.expectNames("setting list", "size")
		admin.expectSecret("token --env Lab", token)
		if got := e.ok("setting show size -o jsonpath={.value}"); strings.TrimSpace(got) != "1" {
			t.Errorf("the size is %q, want 1", got)
		}

		if got := e.ok("setting list --env Lab"); strings.Contains(got, token) {
			t.Errorf("the token is no longer secret:\n%s", got)
		}
	}
}

func TestRevertRestoresAHandMadeSecretAfterASealedOne(t *testing.T) {
	t.Parallel()
	_, e := appliedLab(t, "users")
	e.ok("secret set token --generate --detach")
	want := e.secretValue("token")
	sealed := e.typing("hunter2", "secret seal token -o jsonpath=$.sealed")
	e.declare(emptyLab + "settings:\n  token: !sealed " + sealed).applyAsPlanned()
	e.expectSecret("token", "hunter2")
	e.declare(emptyLab).applyAsPlanned()
	e.expectSecret("token", want)
}

func TestRevertOfAnAdoptionKeepsALaterManualEdit(t *testing.T) {
	t.Parallel()
	_, e := appliedLab(t, "users")
	e.ok("setting set size 1 --detach")
	e.declare(emptyLab + "settings: {size: 1}").applyAsPlanned()
	e.ok("setting set size 3 --detach")
	e.declare(emptyLab).applyAsPlanned()
	e.prints("setting show size -o jsonpath={.value}", exitDone, "3")
}

func TestRevertRestoresTheSourceOfAnAdoptedSetting(t *testing.T) {
	t.Parallel()
	_, e := appliedLab(t, "users")
	e.ok("setting set base 1 --detach")
	for key, doc := range map[string]string{
		"hosts": `{hosts: "env:Lab"}`,
		"link":  `{link: organizations/acme/settings/base}`,
	} {
		e.ok("setting set " + key + " --detach -f " + e.file("setting.yaml", doc))
		show := "api GET organizations/acme/settings/" + key + " -o jsonpath={." + key + "}"
		want := e.ok(show)
		e.declare(emptyLab + "settings: {" + key + ": 2}").applyAsPlanned()
		e.declare(emptyLab).applyAsPlanned()
		e.prints(show, exitDone, want)
	}
}

func TestRevertKeepsTheDefaultOfAnAdoptedLinkSecret(t *testing.T) {
	t.Parallel()
	admin, e := appliedLab(t, "deployers")
	const link = `{link: organizations/acme/settings/missing, value: hunter2, schema: {type: string, secret: true}}`
	admin.ok("setting set token --detach -f " + admin.file("setting.yaml", link))
	e.declare(emptyLab + "settings: {token: x}").applyAsPlanned()

	shown := e.declare(emptyLab).applyAsPlanned() + e.ok("setting list -o json")
	if strings.Contains(shown, "hunter2") {
		t.Errorf("a deployer sees the default:\n%s", shown)
	}

	admin.expectSecret("token", "hunter2")
}

func TestRevertKeepsTheObjectsThatACommitAdopted(t *testing.T) {
	t.Parallel()
	_, e := appliedLab(t, "users")
	e.ok("role create old -l label.a:b --detach")
	e.ok("setting set size 1 --role old --detach")
	e.ok("api POST organizations/acme/environments/Lab/hosts --field name=one")
	e.ok("api POST organizations/acme/webhooks -f " + e.file("cmdb.json", `{"name": "cmdb", `+cmdbWebhook[1:]))
	const adopting = emptyLab + "roles: {old: {hosts: 'label.a:b', settings: {size: 2, added: 1}}}\n" +
		"hosts: {Lab/one: {labels: {a: c}}}\nwebhooks: {cmdb: " + cmdbWebhook + "}\n"
	const later = "settings: {later: 1}\n"

	for _, content := range []string{adopting, adopting + later, adopting, emptyLab, emptyLab} {
		e.declare(content).applyAsPlanned()
	}

	e.expectNames("role list", "old")
	e.expectNames("setting list --role old", "size")
	e.prints("setting show size --role old -o jsonpath={.value}", exitDone, "1")
	e.prints("api GET organizations/acme/webhooks/cmdb", exitDone, "host.*")
	e.ok("host show Lab/one")
	e.expectNames("host list -l label.a:c")

	// This removal is not a revert.
	e.declare(adopting).applyAsPlanned()
	e.declare(emptyLab + later).applyAsPlanned()
	e.expectNames("role list")
	e.expectNames("host list")
}

func TestCommitOverwritesAHandMadeObjectOnlyWithTakeOver(t *testing.T) {
	t.Parallel()
	_, e := appliedLab(t, "users")
	e.ok("role create old -l label.a:b --detach")
	e.declare(emptyLab+"roles: {old: {hosts: '*'}}").refuses("", exitConflict, "would overwrite role old")
	e.ok("apply --take-over --detach " + e.folder)
	e.unchanged()

	e.ok("env create Live")
	e.declare("environments: {Live: {waves: {batch: 1}}}").applyAsPlanned()
}

func TestSiteDoesNotOwnAMachineThatOnlyEnrolled(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1, "platforms.yaml", "sim: {driver: {className: example.Cloud}}",
		"distributions.yaml", "linux: {}")
	e.applyHosts("Dev/h00: {platform: sim, distribution: linux, machine: true}")
	e.applyHosts("Dev/h00: {platform: sim, distribution: linux}")
	e.expect("plan --detailed-exitcode "+e.folder, exitDone, "")
}

func TestFirstApplyFromCIAddsPromoteFromToAnExistingEnvironment(t *testing.T) {
	t.Parallel()
	admin := newShell(t).writeSite()
	admin.ok("org create acme")
	admin.ok("env create Live")
	admin.appliedBy("ci", "deployers").declare("environments: {Lab: {}, Live: {promoteFrom: Lab}}").applyAsPlanned()
}

func TestOnlyAnAdministratorAddsPromoteFromToAnExistingEnvironment(t *testing.T) {
	t.Parallel()
	_, e := appliedLab(t, "users")
	e.declare("environments: {Lab: {}, Live: {promoteFrom: Lab}}").applyAsPlanned()
	e.declare(emptyLab).applyAsPlanned()

	e.declare("environments: {First: {}, Lab: {promoteFrom: First}}")
	if _, errs, code := e.run("apply --yes --detach " + e.folder); !strings.Contains(errs, "only an administrator") {
		t.Errorf("exit status %d, %s", code, errs)
	}
}

func TestGeneratedSigningSecretReturnsAfterADeclaredOne(t *testing.T) {
	t.Parallel()
	const correct = "webhooks: {cmdb: " + cmdbWebhook + "}"
	const show = "api GET organizations/acme/webhooks/cmdb -o jsonpath={.signingSecret}"
	mistake := strings.Replace(correct, "]", "], signingSecret: whsec_"+strings.Repeat("A", 32), 1)
	e := newShell(t).writeSite()
	e.ok("apply --detach " + e.declare(correct).folder)
	want := e.ok(show)

	e.declare(mistake).applyAsPlanned()
	e.declare(correct).applyAsPlanned()
	e.unchanged()
	if got := e.ok(show); got != want {
		t.Errorf("the signing secret is %q, want %q", got, want)
	}

	e.declare(mistake).applyAsPlanned()
	e.ok("api PUT organizations/acme/webhooks/cmdb --field body=forged")
	e.declare(correct).applyAsPlanned()
	if e.ok(show) == want {
		t.Error("the signing secret has returned for another body")
	}
}
