package cli

import (
	"os"
	"path/filepath"
	"testing"
)

func TestInitKeepsSchemasOutOfGitAndRestoresThemInClone(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	e := exported{sh, filepath.Join(sh.dir, "new")}
	e.ok("init " + e.folder)
	e.git("init")
	e.git("add", ".")
	e.git("commit", "-m", "Add the site")
	if got := e.git("ls-files"); got != "applications/motd.yaml\nmuster.yaml" {
		t.Errorf("Git has %q", got)
	}

	clone := exported{sh, filepath.Join(sh.dir, "clone")}
	e.git("clone", ".", clone.folder)
	e.expect("init "+clone.folder, exitDone, "only the schemas")
	if got := clone.git("status", "--porcelain"); got != "" {
		t.Errorf("init has changed the clone: %s", got)
	}

	for _, dir := range []string{e.folder, clone.folder} {
		for _, name := range []string{"site.json", "application.json"} {
			if _, err := os.Stat(filepath.Join(dir, ".schema", name)); err != nil {
				t.Error(err)
			}
		}
	}

	clone.remove("muster.yaml")
	e.expect("init "+clone.folder, exitConflict, "motd.yaml exists already")
}
