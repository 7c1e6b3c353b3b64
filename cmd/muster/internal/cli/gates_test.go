package cli

import (
	"regexp"
	"strings"
	"testing"
)

func TestStoredWriteIsNoSuccessUntilItIsApproved(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	password := sh.file("bob", "a long password\n")
	sh.ok("user create bob --new-password-file " + password)
	sh.ok("group add users bob")
	sh.ok("app install web web1 --env Dev --detach")
	expect := func(line string, code int, want string) string {
		t.Helper()
		out, errs, got := sh.run(line)
		if got != code || !strings.Contains(out+errs, want) {
			t.Fatalf("muster %s: exit %d, want %d with %q:\n%s%s", line, got, code, want, out, errs)
		}

		if strings.Contains(out, "Nothing was done") != strings.Contains(line, "--dry-run") {
			t.Errorf("muster %s: only a dry run may say that nothing was done:\n%s", line, out)
		}

		return regexp.MustCompile(`\b[0-9a-f]{12}\b`).FindString(out + errs)
	}

	asBob := " --user bob --password-file " + password
	expect("env gates Dev --approval-above 0 --max-hosts 25% --window 00:00-24:00", exitDone, "25%")
	expect("env gates Dev --window 2-6", exitUsage, "specify days, times")
	expect("env gates Dev --max-hosts none", exitWaitOver, "weakens the gates")
	expect("setting set greeting you --env Dev --dry-run", exitDone, "gate: environment Dev: a second person must approve")

	id := expect("setting set greeting you --env Dev", exitWaitOver, "Nothing has changed yet")
	expect("setting show greeting --env Dev", exitFailed, "")
	expect("approval list --state waiting", exitDone, id)
	expect("approval show "+id+asBob, exitDone, "+hello you")
	expect("approval show "+id+" --timeout 10ms --follow", exitWaitOver, "")
	expect("approval approve "+id+" --detach", exitNotAllowed, "your own request")
	expect("approval approve "+id+asBob+" --detach", exitDone, "muster rollout show")
	expect("setting show greeting --env Dev", exitDone, "you")

	id = expect("host reapply -l name:web1 -o json --detach", exitWaitOver, `"state": "waiting"`)
	expect("approval reject "+id+" --reason later"+asBob, exitDone, "rejected")
	expect("approval show "+id+" --follow", exitFailed, "rejected by bob: later")
	id = expect("setting set other 1 --env Dev --at 02:00 --detach", exitWaitOver, "it is to run at")
	expect("approval cancel "+id, exitDone, "withdrawn")
	expect("setting set other 1 --env Dev --at yesterday --detach", exitUsage, "--at is")
	expect("session request web1 --env Dev", exitWaitOver, "Allow sessions")
	if _, errs, code := sh.run("host reapply web1 --env Dev --emergency outage --detach"); code != exitDone ||
		!strings.Contains(errs, "as an emergency") || strings.Contains(errs, "no effect") {
		t.Errorf("an emergency: exit %d, %s", code, errs)
	}
}
