package cli

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestSuspendedOrganizationShowsItsReason(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	if _, stderr, code := sh.run("org suspend acme"); code == 0 || !strings.Contains(stderr, "--reason") {
		t.Errorf("without a reason: %d %s", code, stderr)
	}

	sh.ok("org suspend acme --reason unpaid --dry-run")
	sh.ok("env list --org acme")
	sh.ok("org suspend acme --reason unpaid")
	for _, line := range []string{"org list", "org show acme", "org quota --all"} {
		if out := sh.ok(line); !strings.Contains(out, "unpaid") {
			t.Errorf("%s prints %s", line, out)
		}
	}

	if _, stderr, code := sh.run("env list --org acme"); code == 0 ||
		!strings.Contains(stderr, "is suspended: unpaid") {
		t.Errorf("%d %s", code, stderr)
	}

	sh.ok("org resume acme")
	sh.ok("env list --org acme")
}

func TestAdministratorOfAnOrganizationListsOnlyItsUsage(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("org create gone")
	sh.ok("org delete gone")
	if out := sh.ok("report usage -o csv"); !strings.HasPrefix(out, "DAY,ORGANIZATION,HOST-HOURS,") ||
		!strings.Contains(out, ",gone,0,0,0,") {
		t.Errorf("the site gets %s", out)
	}

	password := sh.file("olga", "a long password")
	sh.ok("user create olga --new-password-file " + password)
	sh.ok("group add admin olga --org acme")
	sh.env["MUSTER_USER"] = "olga"
	sh.env["MUSTER_PASSWORD_FILE"] = password
	sh.env["MUSTER_ORG"] = "acme"
	if out := sh.ok("report usage"); strings.Contains(out, "gone") {
		t.Errorf("a tenant gets %s", out)
	}

	if _, stderr, code := sh.run("report usage gone"); code == 0 || !strings.Contains(stderr, "no organization") {
		t.Errorf("%d %s", code, stderr)
	}
}

func TestOperatorRescuesAndDeletesACustomersOrganization(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	password := sh.file("password", "a long password")
	sh.ok("org create acme")
	for _, user := range []string{"olga", "ben"} {
		sh.ok("user create " + user + " --new-password-file " + password)
	}

	sh.ok("group add admin olga")
	sh.ok("group remove admin admin")
	for line, advice := range map[string]string{
		"org delete acme --yes":  "run muster org suspend first",
		"user delete olga --yes": "run muster org appoint",
		"org appoint acme ben":   "muster group add admin ben",
	} {
		if _, stderr, code := sh.run(line); code == 0 || !strings.Contains(stderr, advice) {
			t.Errorf("%s: %d %s", line, code, stderr)
		}
	}

	sh.ok("user disable olga")
	sh.ok("org appoint acme ben")
	sh.ok("org suspend acme --reason unpaid")
	sh.ok("export " + filepath.Join(sh.dir, "exported") + " --user ben --password-file " + password)
	sh.ok("org delete acme --yes")
	sh.ok("org create acme")
}

func TestEarlyInvitationSaysWhoMustConfirmIt(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	password := sh.file("password", "a long password")
	sh.ok("org create acme")
	sh.ok("group add users newt")
	sh.ok("user create newt --new-password-file " + password)

	asNewt := " --user newt --password-file " + password
	stdout, stderr, code := sh.run("account accept acme" + asNewt)
	if code != exitWaitOver || strings.Contains(stdout, "Accepted") || !strings.Contains(stderr, "muster group confirm newt") {
		t.Errorf("accepting: %d %s%s", code, stdout, stderr)
	}

	if _, notes, _ := sh.run("group add users newt"); !strings.Contains(notes, "muster group confirm newt") {
		t.Errorf("adding again: %s", notes)
	}

	sh.ok("group confirm newt")
	sh.ok("env list --org acme" + asNewt)
}
