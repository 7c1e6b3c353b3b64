package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
)

func TestAuditCommand(t *testing.T) {
	sh := newShell(t).seed()
	sh.ok("env create Audited")
	if out := sh.ok("audit"); !strings.Contains(out, "MESSAGE") ||
		!strings.Contains(out, "created environments/Audited") || !strings.Contains(out, "admin") {
		t.Errorf("the table is\n%s", out)
	}

	var some []spec.AuditLog
	if err := json.Unmarshal([]byte(sh.ok("audit list -o json --kind environment --text audited --limit 5 --since 1h")),
		&some); err != nil || len(some) != 1 || len(some[0].Changes) != 1 {
		t.Errorf("%+v, %v", some, err)
	}

	out := sh.ok("audit export --kind environment")
	lines := strings.Split(strings.TrimSpace(out), "\n")
	var last spec.AuditLog
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &last); err != nil ||
		last.Message != "created environments/Audited" {
		t.Errorf("the export ends with %s, %v", lines[len(lines)-1], err)
	}

	if rest := sh.ok("audit export --kind environment --cursor " + last.Cursor); rest != "" {
		t.Errorf("behind the last comes %s", rest)
	}

	sh.ok("notification create h --url https://hooks.example.org --on drift")
	sh.expect("notification deliveries h", exitDone, "found.")

	for line, code := range map[string]int{
		"audit list --limit 0":                   exitUsage,
		"audit list --since soon":                exitFailed,
		"audit list extra":                       exitUsage,
		"notification deliveries h --limit 2000": exitUsage,
	} {
		if _, errs, got := sh.run(line); got != code {
			t.Errorf("muster %s: %d, %s", line, got, errs)
		}
	}
}
