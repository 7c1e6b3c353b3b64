package cli

import (
	"strings"
	"testing"
)

func TestLabelsAreEditedClonedAndAppliedFromFolder(t *testing.T) {
	sh := newShell(t).seed()
	expect := func(host, want string) {
		t.Helper()
		if out := sh.ok("host show -E Dev " + host); !strings.Contains(out, " "+want+"\n") {
			t.Errorf("%s lacks the labels %s:\n%s", host, want, out)
		}
	}

	sh.ok("host label web1 role=web,version=1,zone=a -E Dev")
	sh.ok("host label web1 zone- -E Dev")
	sh.ok("host update web1 --description front -E Dev")
	sh.ok("host clone web1 -E Dev")
	expect("web1-clone", "role=web,version=1")
	dir := t.TempDir()
	sh.ok("export " + dir)
	sh.ok("host label web1 version=2,more= -E Dev")
	expect("web1", "more=,role=web,version=2")
	sh.ok("apply -f " + dir)
	expect("web1", "role=web,version=1")
}
