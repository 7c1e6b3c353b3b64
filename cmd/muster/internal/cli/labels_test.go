package cli

import (
	"strings"
	"testing"
)

func TestLabelsAreEditedClonedAndExported(t *testing.T) {
	sh := newShell(t).seed()
	expect := func(host, want string) {
		t.Helper()
		if out := sh.ok("host show --env Dev " + host); !strings.Contains(out, " "+want+"\n") {
			t.Errorf("%s lacks the labels %s:\n%s", host, want, out)
		}
	}

	sh.ok("host label web1 role=web,version=1,zone=a --env Dev --detach")
	sh.ok("host label web1 zone- --env Dev --detach")
	sh.ok("host edit web1 --description front --env Dev")
	sh.ok("host create --from web1 --env Dev")
	expect("web1-clone", "role=web,version=1")
	dir := t.TempDir()
	sh.ok("export --with-secrets " + dir)
	sh.ok("host label web1 version=2,more= --env Dev --detach")
	expect("web1", "more=,role=web,version=2")
	sh.ok("apply --detach " + dir + " --org copy")
	expect("web1 --org copy", "role=web,version=1")
}
