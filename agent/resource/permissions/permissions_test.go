package permissions_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource/permissions"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
)

// newTree returns the collection for a directory with a few files, and a function that runs a script there.
func newTree(t *testing.T) (*permissions.Type, func(t *testing.T, script string) string) {
	root := t.TempDir()
	sh := func(t *testing.T, script string) string {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = root
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}

		return strings.Join(strings.Fields(string(out)), " ")
	}

	sh(t, `mkdir -p etc/cron.d/sub; touch etc/crontab etc/cron.d/.job etc/other; ln -s ../other etc/cron.d/link
		chmod 755 etc; chmod 775 etc/cron.d etc/cron.d/sub; chmod 666 etc/crontab etc/cron.d/.job etc/other`)
	m, err := sys.New(sys.Options{Root: root, Unprivileged: true})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = m.Close() })
	return permissions.New(m), sh
}

const listModes = "stat -c %a etc/cron.d etc/cron.d/sub etc/cron.d/.job etc/crontab etc/other"

func TestMatchesAreChangedAndRestored(t *testing.T) {
	t.Parallel()
	for want, modes := range map[string]string{
		`{"path":"/etc/cron*","mode":"go-w"}`:                                "755 775 666 644 666",
		`{"path":"/etc/cron*","mode":"go-w","recursive":true}`:               "755 755 644 644 666",
		`{"path":"/etc/cron.d","mode":"600","recursive":true,"type":"file"}`: "775 775 600 666 666",
		`{"path":"/e?c/*/s[t-v]b","mode":"u=rwX,go="}`:                       "775 700 666 666 666",
		`{"path":"/etc/missing/*","mode":"600","owner":"ghost"}`:             "775 775 666 666 666",
		`{"path":"/etc/crontab/below","mode":"600"}`:                         "775 775 666 666 666",
	} {
		c, sh := newTree(t)
		before := sh(t, listModes)
		installed := resourcetest.Host{c}.Install(t, "permissions", "x", want)
		if got := sh(t, listModes); got != modes {
			t.Errorf("%s: the modes are %s, want %s", want, got, modes)
		}

		installed.Release(t)
		if got := sh(t, listModes); got != before {
			t.Errorf("%s: the restored modes are %s, want %s", want, got, before)
		}
	}
}

func TestNewMatchIsDriftThatNamesThePath(t *testing.T) {
	t.Parallel()
	c, sh := newTree(t)
	installed := resourcetest.Host{c}.Install(t, "permissions", "x", `{"path":"/etc/*.key","mode":"go="}`)
	sh(t, "touch etc/new.key; chmod 644 etc/new.key")
	if got := installed.Check(t).Observed["differs"]; got != "/etc/new.key needs mode 0600" {
		t.Errorf("the drift is %q", got)
	}

	installed.Repair(t, "differs")
}
