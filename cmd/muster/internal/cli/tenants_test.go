package cli

import (
	"strings"
	"testing"
)

func TestSuspendedOrganizationShowsItsReason(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	if _, stderr, code := sh.run("organization suspend acme"); code == 0 || !strings.Contains(stderr, "--reason") {
		t.Errorf("without a reason: %d %s", code, stderr)
	}

	sh.ok("organization suspend acme --reason unpaid --dry-run")
	sh.ok("environment list -O acme")
	sh.ok("organization suspend acme --reason unpaid")
	for _, line := range []string{"organization list", "organization show acme", "organization quota list"} {
		if out := sh.ok(line); !strings.Contains(out, "unpaid") {
			t.Errorf("%s prints %s", line, out)
		}
	}

	if _, stderr, code := sh.run("environment list -O acme"); code == 0 ||
		!strings.Contains(stderr, "is suspended: unpaid") {
		t.Errorf("%d %s", code, stderr)
	}

	sh.ok("organization resume acme")
	sh.ok("environment list -O acme")
}

func TestAdministratorOfAnOrganizationListsOnlyItsUsage(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("organization create gone")
	sh.ok("organization delete gone")
	if out := sh.ok("organization usage -o csv"); !strings.HasPrefix(out, "DAY,ORGANIZATION,HOST-HOURS,") ||
		!strings.Contains(out, ",gone,0,0,0,") {
		t.Errorf("the site gets %s", out)
	}

	password := sh.file("olga", "a long password")
	sh.ok("user create olga --new-password-file " + password)
	sh.ok("group add admin olga -O acme")
	sh.env["MUSTER_USER"] = "olga"
	sh.env["MUSTER_PASSWORD_FILE"] = password
	sh.env["MUSTER_ORGANIZATION"] = "acme"
	if out := sh.ok("organization usage"); strings.Contains(out, "gone") {
		t.Errorf("a tenant gets %s", out)
	}

	if _, stderr, code := sh.run("organization usage gone"); code == 0 || !strings.Contains(stderr, "no organization") {
		t.Errorf("%d %s", code, stderr)
	}
}
