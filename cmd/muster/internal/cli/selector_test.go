package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/suggest"
)

func TestNegatedTermsAreNotFlags(t *testing.T) {
	root := Root("test", func(string) string { return "" })
	args := strings.Fields("host list -state:ready -os:debian -ojson --sort -name -l -app:web -ltier=web -db*")
	want := []string{
		"host", "list", " -state:ready", " -os:debian", "-ojson", "--sort", "-name", "-l", "-app:web", "-ltier=web", " -db*",
	}
	if got, _ := suggest.Normalize(root, args); !slices.Equal(got, want) {
		t.Errorf("the arguments are %q", got)
	}
}

func TestFlagsOfOtherToolsAreRewritten(t *testing.T) {
	root := Root("test", func(string) string { return "" })
	for line, want := range map[string]string{
		"patch --role web,db --serial 2": "patch --selector=role:web,db --batch 2",
		"run --host web1 -- id --role x": "run web1 -- id --role x",
		"hosts --status=failed -json":    "hosts list --selector=state:failed --output=json",
		"reboot --all --wait":            "reboot --selector=* --detach=false",
		"setting list --role web":        "setting list --role web",
		"describe host/web1":             "host describe web1",
	} {
		if got, err := suggest.Normalize(root, strings.Fields(line)); strings.Join(got, " ") != want {
			t.Errorf("%s becomes %q: %v", line, got, err)
		}
	}
}

func TestEnvironmentNarrowsAllAlternatives(t *testing.T) {
	if got := bothSelectors("a or b", "env:x"); got != "(a or b) env:x" {
		t.Errorf("the selector is %s", got)
	}
}

func TestFolderKeepsSelectorsThatUseOthers(t *testing.T) {
	sh := newShell(t).seed()
	sh.ok("role create z -l web* --detach")
	sh.ok("role create m -l role:z --detach")
	sh.ok("role create a -l role:m --detach")
	folder := t.TempDir()
	sh.ok("export " + folder)
	for _, name := range []string{"a", "m", "z"} {
		sh.ok("role delete " + name + " --detach")
	}

	sh.ok("apply --detach " + folder)
	if out := sh.ok("host list role:a -o name"); out != "Dev/web1\n" {
		t.Errorf("the hosts are %q", out)
	}
}

func TestFolderLeavesApplicationsOfRolesToThem(t *testing.T) {
	sh := newShell(t).seed()
	sh.ok("app create base")
	sh.ok("role create all -l * --app base --detach")
	sh.ok("setting set color red --role all --detach")
	if out := sh.ok("setting explain color --host web1 --env Dev"); !strings.Contains(out, "roles/all") {
		t.Errorf("the explanation is %s", out)
	}

	folder := t.TempDir()
	sh.ok("export " + folder)
	sh.ok("role delete all --detach")
	sh.ok("apply --detach " + folder)
	if out := sh.ok("host list role:all app:base setting.color:red name:web1 -o name"); out != "Dev/web1\n" {
		t.Errorf("the hosts are %q", out)
	}

	sh.ok("role delete all --detach")
	if out := sh.ok("host list app:base -o name"); out != "" {
		t.Errorf("the directory has installed the application by hand on %q", out)
	}
}
