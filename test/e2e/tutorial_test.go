//go:build lab

package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/guest"
	"github.com/muster-hq/muster/test/pages"
	"github.com/muster-hq/muster/test/site"
)

// TestClusterTutorialWorksOnFourMachines runs each block of the tutorial on the machines that its first line names.
// Only scp is replaced, since the guests have no SSH server.
func TestClusterTutorialWorksOnFourMachines(t *testing.T) {
	t.Parallel()
	machines := tutorialMachines(t)
	printed := ""
	ran := 0
	for _, b := range pages.Written(t, repository) {
		if b.Page != "docs/tutorial/cluster.md" {
			continue
		}

		if b.Kind == "text" {
			if !strings.Contains(printed, b.Text) {
				t.Fatalf("%s: the commands print\n%s", b, printed)
			}

			continue
		}

		first, _, _ := strings.Cut(b.Text, "\n")
		for name := range strings.SplitSeq(strings.TrimPrefix(first, "# on "), ", ") {
			if machines[name] == nil {
				t.Fatalf("%s: the first line does not name machines, like # on n1, n2", b)
			}

			printed = runTutorialBlock(t, machines, name, b)
			ran++
		}
	}

	if ran < 10 {
		t.Errorf("only %d blocks were run", ran)
	}
}

// tutorialMachines boots the machines of the tutorial, with what it lists as needed.
func tutorialMachines(t *testing.T) map[string]*guest.Guest {
	t.Helper()
	guest.Require(t)
	bin := testenv.Programs(t)
	dist := t.TempDir()
	if err := site.Pack(t.Context(), repository, "1.0.0", dist, bin+"/muster", bin+"/muster-agent"); err != nil {
		t.Fatal(err)
	}

	packages, err := filepath.Glob(dist + "/muster_*.deb")
	if err != nil || len(packages) != 1 {
		t.Fatalf("packages of the server: %q, %v", packages, err)
	}

	network := guest.NewNetwork(t)
	debs := guest.NewRepo(t)
	debs.Fetch(t, "curl", "openssl", "ca-certificates")
	machines := map[string]*guest.Guest{}
	hosts := "127.0.0.1 localhost\n"
	for _, name := range []string{"n1", "n2", "n3", "web1"} {
		machines[name] = guest.Boot(t, guest.Options{Hostname: name, Network: network, OutboundOnly: name == "web1"})
		hosts += machines[name].Address + " " + name + ".example.com " + name + "\n"
	}

	for _, g := range machines {
		debs.Use(t, g)
		g.MustRun(t, "sh", "-ec", `printf %s "$0" > /etc/hosts; mkdir /root/dist; apt-get -q update
DEBIAN_FRONTEND=noninteractive apt-get install -y -q -o Dpkg::Options::=--force-unsafe-io --no-install-recommends curl openssl ca-certificates`, hosts)
		g.Put(t, packages[0], "/root/dist/"+filepath.Base(packages[0]), 0o644)
	}

	return machines
}

// runTutorialBlock runs a block on one machine and returns its output. It copies the files of scp commands afterwards.
func runTutorialBlock(t *testing.T, machines map[string]*guest.Guest, name string, b pages.Block) string {
	t.Helper()
	g := machines[name]
	out, err := g.Run("timeout", "300", "bash", "-e", "-o", "pipefail", "-c",
		"export HOME=/root; cd; scp() { :; }\n"+b.Text)
	if err != nil {
		log, _ := g.Run("journalctl", "--no-pager", "-o", "cat", "-n", "40", "-u", "muster*")
		t.Fatalf("%s on %s: %v\n%s", b, name, err, log)
	}

	for line := range strings.Lines(b.Text) {
		if words := strings.Fields(line); len(words) > 2 && words[0] == "scp" {
			to, _, _ := strings.Cut(words[len(words)-1], ".")
			for _, file := range words[1 : len(words)-1] {
				machines[to].Put(t, g.Root+"/root/"+file, "/root/"+file, 0o600)
			}
		}
	}

	return out
}
