package cli

import (
	"strings"
	"testing"
)

// TestTreesShowEachLevel checks that the tables of trees have a line for each group and setting, with where it is.
func TestTreesShowEachLevel(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("user create anna --new-password-file " + sh.file("anna.pw", "a long password"))
	sh.ok("group add readonly anna")
	sh.ok("group add users anna -E Dev --host web1")
	sh.ok("setting set ports [80,443] -E Dev")
	sh.ok("host install web1 web -E Dev")
	sh.ok("setting set greeting hi -E Dev --host web1 --application web")
	for line, want := range map[string][]string{
		"group tree":   {"admin admin", "readonly anna", "users Dev web1 anna"},
		"setting tree": {"ports [80,443] Dev", "greeting hi Dev web1 application web"},
	} {
		var got []string
		for text := range strings.Lines(sh.ok(line)) {
			got = append(got, strings.Join(strings.Fields(text), " "))
		}

		if strings.Join(got[1:], "\n") != strings.Join(want, "\n") {
			t.Errorf("muster %s: %q, want %q", line, got[1:], want)
		}
	}
}
