//go:build lab

package e2e

import (
	"os/exec"
	"strings"
	"testing"
)

// The node has no package for this machine, so the script changes nothing.
func TestInstallLineSurvivesUpgradeAndRotationOfTheCA(t *testing.T) {
	for _, program := range []string{"curl", "openssl"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}

	t.Parallel()
	d := newDisaster(t)
	n := d.nodes[0]
	n.args = append(n.args, "--agent-packages", d.dir)
	d.write("SHA256SUMS", strings.Repeat("1", 64)+"  VERSION\n")
	n.start().waitLogin(n.passwordFile())
	d.describe(n)
	d.run(n, asFormerAdministrator+"muster token create > line")

	d.write("SHA256SUMS", strings.Repeat("2", 64)+"  VERSION\n")
	d.run(n, asFormerAdministrator+"muster cluster key rotate --ca --yes; muster token create > later")
	if out := d.run(n, "! sh line"); !strings.Contains(out, "install.sh: the node has no package") {
		t.Errorf("the script has not run: %s", out)
	}

	if keys := d.run(n, `grep -ho 'echo [^ ]* | base64' line later | uniq`); strings.Count(keys, "\n") != 2 {
		t.Errorf("a new line still trusts the key of the replaced CA: %s", keys)
	}
}
