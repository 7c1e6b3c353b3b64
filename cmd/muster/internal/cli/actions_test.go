package cli

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/rollout"
)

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
