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
	sh.ok("group add users anna --env Dev --host web1")
	sh.ok("setting set ports [80,443] --env Dev --detach")
	sh.ok("app install web web1 --env Dev --detach")
	sh.ok("setting set greeting hi --env Dev --host web1 --app web --detach")
	for line, want := range map[string][]string{
		"group list --all":   {"admin admin", "readonly anna", "users Dev web1 anna"},
		"setting list --all": {"ports [80,443] Dev", "greeting hi Dev web1 application web"},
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
