package cli

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/rules/rollout"
)

func TestJobOnASelectionIsCreatedFromFlags(t *testing.T) {
	sh := newShell(t).seed()
	sh.ok("job create tier --action label --arg labels={\"tier\":\"web\"} -l name:web* --batch 10% --max-failures 2 " +
		"--canary web1")
	want := `"arguments":{"labels":{"tier":"web"}}`
	got := strings.Join(strings.Fields(sh.ok("job show tier -o json")), "")
	for _, part := range []string{want, `"batch":"10%"`, `"maxFailures":2`, `"canary":"web1"`, `"q":"name:web*"`} {
		if !strings.Contains(got, part) {
			t.Errorf("the job lacks %s: %s", part, got)
		}
	}

	if _, errs, code := sh.run("job create bad --action pause --arg lenght=1h -l *"); code == exitDone ||
		!strings.Contains(errs, "has no argument") {
		t.Errorf("a misspelled argument: exit status %d, %s", code, errs)
	}

	if out := sh.ok("job actions"); !strings.Contains(out, "verb=install|update") {
		t.Errorf("the actions: %s", out)
	}
}

func TestEmptyCanaryRemovesThatOfAJob(t *testing.T) {
	sh := newShell(t).seed()
	sh.ok("job create j --action resume -l name:web* --canary web1")
	sh.ok("job update j --canary=")
	if out := sh.ok("job show j -o json"); strings.Contains(out, "web1") {
		t.Errorf("the job still has its canary: %s", out)
	}
}

func TestJobRunWarnsIfNoHostMatches(t *testing.T) {
	sh := newShell(t).seed()
	sh.ok("job create j --action resume -l state:drifted")
	for _, line := range []string{"job run j --detach", "job run j"} {
		if _, errs, code := sh.run(line); code != exitDone || !strings.Contains(errs, "no host matches") {
			t.Errorf("%s: exit status %d, %s", line, code, errs)
		}
	}
}

func TestEveryActionHasACommandThatTakesASelector(t *testing.T) {
	offered := map[string]bool{}
	var walk func(all []command)
	walk = func(all []command) {
		for _, c := range all {
			name, _ := c.selectionAction()
			offered[name] = true
			walk(c.sub)
			walk(c.allVariants())
		}
	}

	for _, section := range tree() {
		walk(section.commands)
	}

	offered[rollout.ActionCommand] = runCommand().ownFlags().Lookup("selector") != nil
	for _, action := range rollout.Definitions() {
		if !offered[action.Name] {
			t.Errorf("no command does the action %s", action.Name)
		}
	}
}

func TestHostHasOneStatusAndItsStateOnlyWhenWide(t *testing.T) {
	sh := newShell(t).seed()
	status := strings.TrimSpace(sh.ok("host list name:web1 -o jsonpath=[0].status"))
	for _, line := range []string{"host list --env Dev", "host show web1 --env Dev"} {
		if out := sh.ok(line); status == "" || !strings.Contains(out, status) ||
			strings.Contains(out, "READY") || strings.Contains(out, "SYNC") {
			t.Errorf("%s prints %s, want only the status %q", line, out, status)
		}

		if out := sh.ok(line + " -o wide"); !strings.Contains(out, status) || !strings.Contains(out, "READY") {
			t.Errorf("%s -o wide prints %s", line, out)
		}
	}
}
