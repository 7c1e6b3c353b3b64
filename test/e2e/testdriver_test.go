package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

// fileDriver keeps a file for each machine. NAME is the name of a new one.
const fileDriver = `#!/bin/sh
cd "$(dirname "$0")/machines"
key=$(sed -n 's/.*"key":"\([^"]*\)".*/\1/p')
case $1 in
describe) echo '{"description": "files", "discover": true}' ;;
check) echo '{}' ;;
create) touch NAME; echo '{"state": "running"}' ;;
status) if [ -e "$key".* ]; then echo '{"state": "running"}'; else echo '{"state": "gone"}'; fi ;;
destroy) rm -f "$key".*; echo '{}' ;;
discover) echo "{\"machines\": [$(ls | sed 's/\(.*\)\..*/{"id": "&", "key": "\1", "state": "running"}/' | paste -sd,)]}" ;;
esac
`

func TestDriverChecksFindAProgramThatCreatesTwice(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, flag, want string }{
		{"$key.0", "--image=any", "ok  cuts\n"},
		{"$key.$$", "--image=any", "asked for three times there are 3"},
		{"$key.0", "--dry-run", "unknown flag --dry-run"},
	} {
		dir := t.TempDir()

		// The shell writes the program: a file that this process has had open may still be busy in one of its children.
		cmd := exec.CommandContext(t.Context(), "sh", "-ec",
			`mkdir machines; cat >files; chmod +x files; exec "$0" platform test files "$1"`,
			filepath.Join(testenv.Programs(t), "muster"), c.flag)
		cmd.Dir = dir
		cmd.Stdin = strings.NewReader(strings.Replace(fileDriver, "NAME", c.name, 1))
		out, err := cmd.CombinedOutput()
		left, _ := os.ReadDir(dir + "/machines")
		if !strings.Contains(string(out), c.want) || (err == nil) != strings.HasPrefix(c.want, "ok") || len(left) > 0 {
			t.Errorf("%+v: %v; %d machines are left\n%s", c, err, len(left), out)
		}
	}
}
