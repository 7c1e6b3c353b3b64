package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

// A restore without --yes needs the start of the cluster's ID as confirmation.
func TestRestoreAsksForConfirmation(t *testing.T) {
	t.Parallel()
	n := startNode(t, "n1")
	pw := n.passwordFile()
	file := filepath.Join(t.TempDir(), "s")
	n.do(pw, "backup", "save", file)
	id := n.status(pw).Cluster
	const ctrlD = "\x04"
	for word, want := range map[string]int{id[:8] + "\n": exitDone, "yes\n": exitUsage, ctrlD: exitUsage} {
		keyboard, terminal := testenv.Terminal(t)
		cmd := exec.Command(musterProgram(t), n.as(pw, "backup", "restore", file)...)
		cmd.Stdin = terminal
		p := beginCommand(t, cmd)
		must(t, terminal.Close())

		_, err := keyboard.WriteString(word)
		must(t, err)
		if code := p.wait(); code != want || !strings.Contains(p.stderr.String(), "Type "+id[:8]) {
			t.Errorf("%q: status %d, %s", word, code, &p.stderr)
		}
	}
}
