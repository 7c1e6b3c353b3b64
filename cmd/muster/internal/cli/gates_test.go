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
	sh.ok("host install web1 web -E Dev")
	expect := func(line string, code int, want string) string {
		t.Helper()
		out, errs, got := sh.run(line)
		if got != code || !strings.Contains(out+errs, want) {
			t.Fatalf("muster %s: exit %d, want %d with %q:\n%s%s", line, got, code, want, out, errs)
		}

		return regexp.MustCompile(`\b[0-9a-f]{12}\b`).FindString(out + errs)
	}

	asBob := " --user bob --password-file " + password
	expect("rollout default -E Dev --approval-above 0 --max-hosts 25% --window 00:00-24:00", exitDone, "25%")
	expect("rollout default -E Dev --window 2-6", exitUsage, "specify days, times")
	expect("rollout default -E Dev --max-hosts none", exitStored, "weakens the gates")
	expect("setting set greeting you -E Dev --dry-run", exitDone, "gate: environment Dev: a second person must approve")

	id := expect("setting set greeting you -E Dev --wait", exitStored, "nothing has changed yet")
	expect("setting show greeting -E Dev", exitFailed, "")
	expect("rollout requests --state waiting", exitDone, id)
	expect("rollout requests "+id+asBob, exitDone, "+hello you")
	expect("rollout requests "+id+" --wait --timeout 10ms", exitWaitOver, "")
	expect("rollout approve "+id, exitNotAllowed, "your own request")
	expect("rollout approve "+id+asBob, exitDone, "muster rollout show")
	expect("setting show greeting -E Dev", exitDone, "you")

	id = expect("host reapply -q name:web1 -o json", exitStored, `"state": "waiting"`)
	expect("rollout reject "+id+" --reason later"+asBob, exitDone, "rejected")
	expect("rollout requests "+id+" --wait", exitFailed, "rejected by bob: later")
	id = expect("setting set other 1 -E Dev --at 02:00", exitStored, "it is to run at")
	expect("rollout withdraw "+id, exitDone, "withdrawn")
	expect("setting set other 1 -E Dev --at yesterday", exitUsage, "--at is")
	expect("host session request web1 -E Dev", exitStored, "Allow sessions")
	if _, errs, code := sh.run("host reapply web1 -E Dev --emergency outage"); code != exitDone ||
		!strings.Contains(errs, "as an emergency") || strings.Contains(errs, "no effect") {
		t.Errorf("an emergency: exit %d, %s", code, errs)
	}
}
