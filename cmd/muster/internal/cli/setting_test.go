package cli

import (
	"strings"
	"testing"
)

func TestShowingASettingOfAnotherLevelSaysWhereItIs(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.ok("role create db -l * --detach")
	e.typing("hunter2hunter2", "secret set password --role db --detach")

	e.expect("setting show port --host h00", exitFailed,
		"its value 80 comes from environments/Dev: see muster setting explain port --host h00")
	e.expect("secret show password --host h00 --show-secrets", exitFailed, "its value ******** comes from roles/db")
	e.expect("secret show password", exitFailed, "run muster secret list --all")
	e.expect("secret show password --role db", exitDone, "pass --show-secrets")

	secrets := e.ok("secret list --all")
	if !strings.Contains(secrets, "role db") || strings.Contains(secrets, "greeting") {
		t.Errorf("all secrets:\n%s", secrets)
	}

	for _, line := range []string{"secret list --all", "setting list --all", "setting list --all -o json"} {
		if got := e.ok(line); !strings.Contains(got, "password") || strings.Contains(got, "hunter2") {
			t.Errorf("muster %s:\n%s", line, got)
		}
	}

	expectPrinted(e.shell, "secret list --all --show-secrets", "hunter2")
}

func TestExplainingAHostsSettingIncludesItsApplications(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.ok("setting set port=8443 --host h00 --app web --detach")
	expectPrinted(e.shell, "setting explain port --host h00", "8443", "application web uses this one", "environments/Dev")
	if got := e.ok("setting explain greeting --host h00"); strings.Contains(got, "uses this one") {
		t.Errorf("an inherited value:\n%s", got)
	}

	e.typing("hunter2hunter2", "secret set token --host h00 --app web --detach")
	if got := e.ok("setting explain token --host h00"); strings.Contains(got, "hunter2") {
		t.Errorf("a secret:\n%s", got)
	}
}

func TestRevisionOfADeepValueHasBoundedIndentation(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	deep := strings.Repeat(`{"a":`, 60) + "9007199254740993" + strings.Repeat("}", 60)
	diff := e.ok("revision diff " + revise(e.shell, "setting set deep "+deep+" --detach"))
	if !strings.Contains(diff, "9007199254740993") || strings.Contains(diff, strings.Repeat(" ", 50)) {
		t.Errorf("the diff is\n%s", diff)
	}
}

func TestSettingThatAMoreSpecificLevelOverridesGetsAWarning(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.ok("role create db -l * --detach")
	e.ok("secret set password --generate --role db --detach")

	const warning = "warning: password is also set on role db, which takes precedence"
	e.expect("secret set password --generate --env Dev --detach", exitDone, warning)
	e.expect("secret set password --generate --env Dev --detach", exitDone, warning)
	e.expect("secret set password --generate --detach", exitDone, "is also set on role db, environment Dev")
	if _, stderr, _ := e.run("secret set password --generate --role db --detach"); strings.Contains(stderr, "also set") {
		t.Errorf("the most specific level: %s", stderr)
	}
}
