package cli

import (
	"strings"
	"testing"
)

func expectRefusal(sh *shell, line, message string) {
	sh.t.Helper()
	if _, stderr, code := sh.run(line); code == exitDone || !strings.Contains(stderr, message) {
		sh.t.Errorf("muster %s: exit %d, %q; want an error with %q", line, code, stderr, message)
	}
}

func TestStatusNamesTheNextCommands(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	expectPrinted(e.shell, "status", "in-sync  3", "No rollout is in progress")

	e.edit("applications/web.yaml", "v1", "http2")
	e.commit("Enable HTTP/2")
	e.expectWhile(hosts.Settle, "apply "+e.folder+" --yes", exitDone, "")
	hosts.SetOnline("h00", false)
	rollout := strings.TrimSpace(e.ok("host reapply -l name:h02 --detach -o jsonpath={.id}"))
	e.ok("env gates Alpha --approval-above 0")
	e.run("host reapply h01 --detach")
	request := strings.TrimSpace(e.ok("approval list -o name"))

	expectPrinted(e.shell, "status", "Next: muster host list state:offline\n",
		"Next: muster rollout show "+rollout+" --follow\n", "Next: muster approval show "+request+"\n",
		"Enable HTTP/2", "Next: muster promote Alpha\n")
	expectPrinted(e.shell, "status -o jsonpath={.promotions[0].environment}", "Alpha")
	expectPrinted(e.shell, "status --by env", "ENV", "Alpha", "Dev")
	if out := e.ok("status --env Dev"); strings.Contains(out, "Waiting for") || strings.Contains(out, "offline") {
		t.Errorf("the status of Dev shows another environment:\n%s", out)
	}

	for line := range strings.Lines(e.ok("status")) {
		if next, ok := strings.CutPrefix(strings.TrimSpace(line), "Next: muster "); ok {
			e.ok(next + " --help")
		}
	}
}

func TestHostRetireCleansUpAndDeletesHosts(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	expectRefusal(e.shell, "host delete h00 --yes", "muster host retire Alpha/h00")
	expectPrinted(e.shell, "host retire h00 --dry-run", "keep its machine", "/etc/")

	hosts.SetOnline("h01", false)
	expectRefusal(e.shell, "host retire h01 --yes", "--skip-cleanup")
	e.expectWhile(hosts.Settle, "host retire h00 h02 --yes", exitDone, "")
	e.expectWhile(hosts.Settle, "host retire h01 --skip-cleanup --yes", exitDone, "Retire without cleanup")
	expectPrinted(e.shell, "status", "There are no hosts yet.", "Next: muster token create")
}

func TestNotificationTakesPlainEventsAndRefusesOthers(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.ok("org create acme")
	sh.ok("notification create chat --url https://chat.example.org/in --on offline --on compError")
	sh.ok("notification create ops --email ops@example.org --on failed")
	sh.ok("notification edit ops --email ops@example.org --code ABC")
	sh.ok("notification test chat")
	expectPrinted(sh, "notification list", "offline,drift", "failed")
	expectPrinted(sh, "notification show ops --show-secrets -o jsonpath={.value}", `"codes":["ABC"]`)
	expectPrinted(sh, "notification create --help", "silent for 5 minutes")

	const document = "{channel: url, notifiableViews: [{actionType: ofline, active: true}]}"
	site := sh.writeSite("muster.yaml", "site: shop\norganization: acme\nnotifications:\n  typo: "+document+"\n")
	for line, message := range map[string]string{
		"notification create x --url https://example.org --on down":  `did you mean "offline"`,
		"notification create x -f " + sh.file("typo.yaml", document): `did you mean "offline"`,
		"validate " + site.folder:                                    `did you mean "offline"`,
		"notification edit chat --on drift,compError":                "twice",
		"notification create x --url https://example.org":            "--on",
		"notification create x --on drift":                           "--url",
		"notification create x --url example.org --on drift":         "HTTPS URL",
		"notification create x --email ops --on drift":               "plain addresses",
	} {
		expectRefusal(sh, line, message)
	}
}
