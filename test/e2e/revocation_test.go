package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/site"
)

func TestRevokedKeyStaysRevokedAfterARollbackUntilItIsDeclaredAgain(t *testing.T) {
	t.Parallel()
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"
	r := startSite(t, site.Config{Nodes: 1})
	r.putFile("root-web1/etc/passwd", fmt.Sprintf("ops:x:%d:%d::/ops:/bin/sh\n", os.Getuid(), os.Getgid()))
	r.putFile("root-web1/ops/notes", "")
	r.startWithPlugins("web1", t.TempDir())
	apply := func(ensure, files string, status int, printed string) {
		t.Helper()
		r.putFile("site/muster.yaml", `site: s
roles: {all: {hosts: "*", applications: [people, web]}}
applications:
  people: {sshkeys: [{name: k, user: ops, ensure: `+ensure+`, keys: [`+key+`]}]}
  web: {files: [`+files+`]}
`)
		out := r.expectMuster(0, status, "apply --yes "+r.dir+"/site", printed)
		keys, _ := os.ReadFile(r.dir + "/root-web1/ops/.ssh/authorized_keys") // it may be missing
		if strings.Contains(string(keys), key) != (ensure == "present") {
			t.Fatalf("the key should be %s, but the file has %q:\n%s", ensure, keys, out)
		}
	}

	const working = "{path: /a, content: a}"
	apply("present", working, 0, "1 changed")

	// The second file fails, because a directory is in its place.
	apply("absent", "{path: /a, content: b, risky: {timeout: 60}}, {path: /ops, content: b}", 3, "undone")

	// If the missing key were drift, a correction would restore it.
	if out := r.expectMuster(0, 0, "drift list"); strings.Contains(out, "ops#") {
		t.Errorf("the revocation counts as drift:\n%s", out)
	}

	apply("present", working, 0, "1 changed")
}
