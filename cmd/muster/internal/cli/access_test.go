package cli

import (
	"strings"
	"testing"
	"testing/fstest"
)

// newAccessShell returns a shell whose default environment is Dev, and in whose organization bob is an administrator.
func newAccessShell(t *testing.T) *shell {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("user create bob --new-password-file " + sh.file("bob", "bob-password"))
	sh.prints("group add admin bob", exitDone)
	return sh
}

func (sh *shell) asBob() string {
	return " --user bob --password-file " + sh.file("bob", "bob-password")
}

func TestAccessCommandsActOnTheLevelInTheFlags(t *testing.T) {
	sh := newAccessShell(t)
	sh.prints("group list admin -o jsonpath={.users[*].username}", exitDone, "bob")
	sh.prints("group list --all"+sh.asBob(), exitDone, "bob")
	sh.prints("group add users bob --host web1", exitDone, "host web1 of environment Dev")
	if out := sh.ok("api-key create whole --group users -o json"); strings.Contains(out, "Dev") ||
		!strings.Contains(out, "expirationDate") {
		t.Errorf("the key is limited to an environment, or never expires: %s", out)
	}

	sh.prints("api-key create single --group users --host web1 -o jsonpath={.environment}", exitDone, "Dev")
	sh.ok("group remove users bob --host web1")
	sh.ok("group remove admin bob")
	sh.prints("env list"+sh.asBob(), exitFailed, "no organization")
}

func TestCommandsCallAuditorsDeployersAndWarnOfRoot(t *testing.T) {
	sh := newAccessShell(t)
	for _, line := range []string{"group add auditors bob", "group list auditors", "api-key create ci --group auditors"} {
		sh.prints(line, exitUsage, "Specify readonly")
	}

	sh.prints("group add deployers bob --env Dev", exitDone, "run anything as root")
	if _, notes, _ := sh.run("group add readonly bob"); strings.Contains(notes, "root") {
		t.Errorf("readonly causes a warning: %s", notes)
	}

	for _, line := range []string{
		"api-key create ci --group deployers", "api-key list", "api-key show ci -o yaml", "group list", "group list -o name",
		"group list deployers -o json", "group list --all", "group list --all -o json", "org show acme -o yaml",
		"audit list -o yaml", "group add --help",
	} {
		if out := sh.ok(line); strings.Contains(out, "auditors") || !strings.Contains(out, "deployers") {
			t.Errorf("muster %s:\n%s", line, out)
		}
	}
}

func TestOffboardPrintsItsReportWhateverTheContext(t *testing.T) {
	sh := newAccessShell(t)
	sh.ok("api-key create ci --group admin" + sh.asBob())
	sh.ok("token create" + sh.asBob())
	sh.ok("workflow create nightly --step reapply -l name:web1 --at 2099-01-01T00:00:00Z" + sh.asBob())
	listed := []string{"admin of the organization", "API key", "t1 of Dev", "nightly", "Dev/web1"}
	sh.prints("user delete bob --dry-run", exitDone, listed...)
	sh.prints("user offboard bob --dry-run", exitDone, listed...)

	sh.ok("user disable bob")
	sh.prints("workflow list", exitDone, "user bob is disabled")
	sh.ok("user enable bob")

	if got, status := sh.runWithInput(pipeWithYes(t), "user offboard bob"); status != exitUsage {
		t.Errorf("offboarding without confirmation: exit status %d, %s", status, got)
	}

	sh.prints("user offboard bob --transfer-to admin", exitDone, append(listed, "transferred to admin", "TOKEN")...)
	sh.prints("env list"+sh.asBob(), exitFailed, "no organization")
}

func TestApplyTakesOverTheSchedulesAndWebhooksOfADeletedKey(t *testing.T) {
	sh := newAccessShell(t)
	dir := sh.directory("site", fstest.MapFS{"muster.yaml": {Data: []byte(`site: ops
organization: acme
workflows:
  nightly: {steps: [reapply], hosts: "name:web1", schedule: "0 3 * * *"}
webhooks:
  events: {serverName: example.org, method: POST, protocol: HTTPS, authenticationMethod: NO_AUTH, events: ["*"]}
`)}})
	applyAs := func(key string) {
		token := sh.ok("api-key create " + key + " --group deployers -o jsonpath={.token}")
		sh.ok("apply " + dir + " --api-key-file " + sh.file(key, token) + " --detach")
	}

	applyAs("first")
	sh.prints("api-key delete first", exitDone, "workflow nightly: stopped")
	sh.prints("workflow list", exitDone, "key first was deleted")
	applyAs("second")
	sh.prints("workflow show nightly -o jsonpath={.owner}", exitDone, "key second")
	sh.prints("api GET organizations/{org}/webhooks/events -o jsonpath={.owner}", exitDone, "key second")
}

func TestApplyTakesOverOnlyWhatTheSiteDeclares(t *testing.T) {
	sh := newAccessShell(t)
	for _, name := range []string{"declared", "other"} {
		sh.ok("workflow create " + name + " --step reboot -l name:web1 --at 2099-01-01T00:00:00Z --description leftover" +
			sh.asBob())
		sh.ok(sh.createWebhook(name, "path: /leftover, events: [host.*]") + sh.asBob())
		channel := sh.file("channel.yaml", `{channel: chat, value: "{}", description: leftover}`)
		sh.ok("notification create " + name + " -f " + channel + sh.asBob())
	}

	sh.ok("user disable bob")
	dir := sh.directory("site", fstest.MapFS{"muster.yaml": {Data: []byte(`site: ops
organization: acme
workflows:
  declared: {steps: [reboot], hosts: "name:web1", schedule: "0 3 * * *"}
webhooks:
  declared: {serverName: example.org, method: POST, protocol: HTTPS, authenticationMethod: NO_AUTH, events: ["*"]}
notifications:
  declared: {channel: chat, value: "{}"}
`)}})
	sh.ok("apply " + dir + " --detach")
	for _, show := range []string{"workflow show ", "api GET organizations/{org}/webhooks/", "notification show "} {
		sh.prints(show+"other -o jsonpath={.ownerProblem}", exitDone, "bob is disabled")
		sh.prints(show+"declared -o jsonpath={.owner}", exitDone, "admin")
		if out := sh.ok(show + "declared -o json"); strings.Contains(out, "leftover") || strings.Contains(out, "2099") {
			t.Errorf("%sdeclared has kept fields of its old owner: %s", show, out)
		}
	}

	sh.prints("plan --detailed-exitcode "+dir, exitDone)
}

func TestOffboardWarnsOfWhatTheSuccessorCannotRun(t *testing.T) {
	sh := newAccessShell(t)
	sh.ok("user create pat --new-password-file " + sh.file("pat", "pat-password"))
	sh.ok("group add readonly pat")
	sh.ok("api-key create ci --group deployers" + sh.asBob())
	sh.ok("workflow create nightly --step reboot -l name:web1 --at 2099-01-01T00:00:00Z" + sh.asBob())
	sh.ok(sh.createWebhook("events", "events: [host.*]") + sh.asBob())

	// A job without arguments has no secret to rotate.
	out := sh.ok("user offboard bob --transfer-to admin --dry-run")
	if strings.Contains(out, "limited") || strings.Contains(out, "jobs/nightly") {
		t.Errorf("the report has a false warning: %s", out)
	}

	limited := []string{"workflow nightly", "webhook events", "API key ci", "until pat has the permissions"}
	sh.prints("user offboard bob --transfer-to pat --dry-run", exitDone, limited...)
	sh.prints("user offboard bob --transfer-to pat", exitDone, append(limited, "limited workflow nightly: ")...)
}

func TestUnchangedSealedSecretDoesNotDifferForAnAuthor(t *testing.T) {
	sh := newAccessShell(t)
	sh.ok("group remove admin bob")
	sh.ok("group add authors bob")
	seal := func(level string) string { return sh.typing("hunter2", "secret seal token "+level) }
	inOrganization := seal("")
	inDev := seal("--env Dev")
	text := func(description, sealed string) string {
		return "site: ops\norganization: acme\nsettings:\n  token: " + inOrganization +
			"\nenvironments:\n  Dev:\n    description: " + description + "\n    settings:\n      token: " + sealed + "\n"
	}

	dir := sh.directory("site", fstest.MapFS{"muster.yaml": {Data: []byte(text("first", inDev))}})
	sh.ok("apply " + dir + " --detach")
	sh.prints("plan --detailed-exitcode "+dir+sh.asBob(), exitDone)
	if out := sh.ok("apply " + dir + sh.asBob() + " --detach"); strings.Contains(out, "token") {
		t.Errorf("an unchanged secret was written: %s", out)
	}

	// The same secret differs once it is sealed again, so the comparison confirms no guess.
	sh.file("site/muster.yaml", text("first", seal("--env Dev")))
	sh.prints("plan --detailed-exitcode "+dir+sh.asBob(), exitDifferences, "settings/token")
	if out := sh.ok("env show Dev -o json" + sh.asBob()); strings.Contains(out, "token") {
		t.Errorf("an ordinary read shows the secret setting: %s", out)
	}

	// The condition of an update must accept the version that was read with digests.
	sh.ok("group add deployers bob")
	sh.file("site/muster.yaml", text("second", inDev))
	sh.prints("apply "+dir+sh.asBob()+" --detach", exitDone, "environment Dev updated")
}

func TestRefusalSaysWhereThePermissionIsMissing(t *testing.T) {
	sh := newAccessShell(t)
	sh.ok("group remove admin bob")
	sh.ok("group add readonly bob --env Dev")
	sh.prints("workflow list"+sh.asBob(), exitNotAllowed, `view permission in organization "acme"`)
	sh.prints("setting set a b --env Dev"+sh.asBob()+" --detach", exitNotAllowed, `edit permission in environment "Dev"`)
	sh.prints("setting set a b --host Dev/web1"+sh.asBob()+" --detach", exitNotAllowed, `edit permission on host "web1"`)
}
