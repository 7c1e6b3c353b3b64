package cli

import (
	"strings"
	"testing"
	"time"
)

// One command shows who changed a host and why, and the audit log of the host has what was done elsewhere and changed
// it.
func TestChangesOfAHostShowUserAndCause(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	stop := sh.agent("")
	sh.ok("app install web web1")
	sh.ok("setting set greeting hello")
	sh.ok("setting set greeting hi --env Dev")
	sh.ok("setting set unrelated 1 --detach")
	sh.ok("app edit web --upload motd=" + sh.file("new.ftl", "now ${greeting!}\n") + " --detach")
	sh.ok("rollout show --host web1 --follow")
	stop()
	list := sh.ok("rollout list --host web1 --since yesterday")
	audit := sh.ok("audit list --host web1 --since yesterday")
	for _, want := range []string{
		"created environments/Dev/hosts/web1/applications/web",
		"updated settings: greeting",
		"updated environments/Dev/settings: greeting",
		"applications/web/files/motd/content",
	} {
		if got := strings.Map(letters, list); !strings.Contains(got, strings.Map(letters, want)) ||
			!strings.Contains(got, "admin") {
			t.Errorf("the changes lack %q:\n%s", want, list)
		}

		if !strings.Contains(audit, want) {
			t.Errorf("the audit log of the host lacks %q:\n%s", want, audit)
		}
	}

	if strings.Contains(audit, "unrelated") {
		t.Errorf("the audit log of the host:\n%s", audit)
	}

	if got := sh.ok("rollout list --host web1 --since 0s"); strings.Contains(got, "admin") {
		t.Errorf("since now:\n%s", got)
	}

	if _, errs, code := sh.run("rollout list --host web1 --since soon"); code != exitUsage ||
		!strings.Contains(errs, "yesterday") {
		t.Errorf("--since soon: %d, %s", code, errs)
	}

	// A user who may only see the host does not see what was done to the organization.
	pw := sh.file("anna", "anna's password")
	sh.ok("user create anna --new-password-file " + pw)
	sh.ok("group add users anna --host Dev/web1")
	for id := range strings.FieldsSeq(sh.ok("group list --invitations -o name")) {
		sh.ok("group confirm " + id)
	}

	sh.env["MUSTER_USER"] = "anna"
	sh.env["MUSTER_PASSWORD_FILE"] = pw
	list = sh.ok("rollout list --host web1")
	audit = sh.ok("audit list --host web1")
	if strings.Contains(list+audit, "settings") ||
		!strings.Contains(strings.Map(letters, list), "createdenvironments/Dev/hosts/web1/applications/web") {
		t.Errorf("a user of the host sees:\n%s%s", list, audit)
	}
}

func TestTimesCanBeNamed(t *testing.T) {
	now := time.Date(2026, 3, 2, 15, 4, 5, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"yesterday":  "2026-03-01T00:00:00+01:00",
		"today":      "2026-03-02T00:00:00+01:00",
		"2d":         "48h",
		"24h":        "24h",
		"2026-01-31": "2026-01-31",
		"xd":         "xd",
		"-1d":        "-1d",
	} {
		if got := normalizeTime(text, now); got != want {
			t.Errorf("%s is %s, want %s", text, got, want)
		}
	}
}

// letters removes spaces, which change when a string is wrapped.
func letters(r rune) rune {
	if r == ' ' || r == '\n' {
		return -1
	}

	return r
}
