package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// disaster runs the commands of the section "Recover from the loss of all nodes" with real processes. Only directories
// and addresses are replaced.
type disaster struct {
	t     *testing.T
	bin   string
	dir   string  // the working directory, which also holds /media
	nodes []*node // only their addresses and directories are used

	backUp, start, restore string // blocks of the page
}

func newDisaster(t *testing.T) *disaster {
	d := &disaster{t: t, bin: testenv.Programs(t), dir: t.TempDir()}
	_, section, _ := strings.Cut(mustRead(t, filepath.Join(repository, "docs/reference/runbooks.md")),
		"### Recover from the loss of all nodes\n")
	section, _, _ = strings.Cut(section, "\n#")
	parts := strings.Split(strings.ReplaceAll(section, "```sh\n", "```"), "```")
	if len(parts) != 7 {
		t.Fatalf("the section must have three blocks of commands:\n%s", section)
	}

	d.backUp = parts[1]
	d.start = parts[3]
	d.restore = parts[5]
	ports := testPorts(t, 12)
	for i := range 3 {
		d.nodes = append(d.nodes, nodeOn(t, ports[4*i:], fmt.Sprint("n", i+1)))
	}

	for _, dir := range []string{"media/safe", "media/keys"} {
		must(t, os.MkdirAll(filepath.Join(d.dir, dir), 0o700))
	}

	d.write("passphrase", "a passphrase for this test\n")
	return d
}

func (d *disaster) write(name, text string) {
	must(d.t, os.WriteFile(filepath.Join(d.dir, name), []byte(text), 0o600))
}

// shell returns a shell that runs commands on the machine of a node, whose configuration is in variables.
func (d *disaster) shell(n *node, commands string) *exec.Cmd {
	places := []string{"/var/lib/muster", n.data, "/media/", d.dir + "/media/"}
	for _, other := range d.nodes {
		places = append(places, other.name+":8001", other.cluster)
	}

	cmd := exec.Command("bash", "-e", "-c", strings.NewReplacer(places...).Replace(commands))
	cmd.Dir = d.dir
	cmd.Env = []string{"PATH=" + d.bin + ":" + os.Getenv("PATH"), "HOME=" + d.dir, "MUSTER_SERVER=" + n.api()}
	for flag := range slices.Chunk(n.args[3:], 2) { // those after the name
		cmd.Env = append(cmd.Env, "MUSTER_"+strings.ToUpper(strings.ReplaceAll(flag[0][2:], "-", "_"))+"="+flag[1])
	}

	return cmd
}

// run runs commands that must succeed, and returns their output.
func (d *disaster) run(n *node, commands string) string {
	d.t.Helper()
	out, err := d.shell(n, commands).CombinedOutput()
	if err != nil {
		d.t.Fatalf("%v\n%s\nprints\n%s", err, commands, out)
	}

	return string(out)
}

// spawn starts a command in the background, and returns a function that kills it.
func (d *disaster) spawn(n *node, command string) (kill func()) {
	cmd := d.shell(n, "exec "+command)
	log := &output{}
	cmd.Stderr = log
	must(d.t, site.StartChild(cmd))
	kill = func() {
		_ = cmd.Process.Signal(syscall.SIGKILL)
		_ = cmd.Wait()
	}

	d.t.Cleanup(func() {
		kill()
		if d.t.Failed() {
			d.t.Logf("%s said:\n%s", command, log)
		}
	})

	return kill
}

// startNodes starts the three nodes. It returns the one with the administrator's password, and a function that kills
// all and deletes their disks.
func (d *disaster) startNodes(secret string) (first *node, lose func()) {
	d.write("secret", secret)
	var kills []func()
	for i, line := range strings.Split(strings.TrimSpace(d.start), "\n") {
		kills = append(kills, d.spawn(d.nodes[i], line))
	}

	poll.Until(d.t, "the administrator", func() bool {
		i := slices.IndexFunc(d.nodes, func(n *node) bool { return n.login(n.passwordFile()) == nil })
		first = d.nodes[max(i, 0)]
		return i >= 0
	})

	first.waitVoters(first.passwordFile(), 3)
	return first, func() {
		for i, kill := range kills {
			kill()
			must(d.t, os.RemoveAll(d.nodes[i].data))
		}
	}
}

// startAgent starts an agent that knows only one node, and waits until it is enrolled.
func (d *disaster) startAgent(name string, n *node) (kill func()) {
	kill = d.spawn(n, fmt.Sprintf(
		"muster-agent run --bus amqps://%s --token-file token --name %s --state %[2]s/state --root %[2]s/root", n.bus, name))
	poll.Until(d.t, "the enrollment of "+name, func() bool {
		_, err := os.Stat(filepath.Join(d.dir, name, "state", "identity.json"))
		return err == nil
	})

	return kill
}

const asFormerAdministrator = "export MUSTER_USER=admin MUSTER_PASSWORD_FILE=password MUSTER_ORG=acme\n"

// describe creates an application with a secret, and a token for machines that are to have it.
func (d *disaster) describe(first *node) {
	d.write("password", mustRead(d.t, first.passwordFile()))
	d.write("conf.ftl", "${key} ${round}\n")
	d.write("web.yaml", `name: web
format: 1
files: [{name: conf, path: /conf, mode: "600", template: {name: conf}}]
parameters:
  - {name: Key, key: key, schema: {type: string, secret: true}, value: s3cret}
  - {name: Round, key: round, schema: {type: string}, value: before}`)
	d.run(first, asFormerAdministrator+`muster org create acme; muster env create Prod
		muster app create -f web.yaml; muster app edit web --upload conf=conf.ftl --detach
		muster token create --app web --token-only > token`)
}

// have waits until the file of that application has a text on hosts.
func (d *disaster) have(text string, hosts ...string) {
	d.t.Helper()
	for _, host := range hosts {
		poll.Until(d.t, host+" to have "+text, func() bool {
			found, _ := os.ReadFile(filepath.Join(d.dir, host, "root", "conf"))
			return string(found) == text+"\n"
		})
	}
}

func TestSnapshotAndKeysBringBackDataAndAgentsAfterLossOfAllDisks(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts six nodes and four agents in their own processes")
	}

	t.Parallel()
	d := newDisaster(t)
	first, lose := d.startNodes("the secret of the first cluster")
	d.describe(first)
	for i, n := range d.nodes {
		d.startAgent(fmt.Sprint("web", i), n)
	}

	d.have("s3cret before", "web0", "web1", "web2")
	id := first.status(first.passwordFile()).Cluster
	d.run(first, asFormerAdministrator+d.backUp)

	// The agents get keys that the snapshot lacks, and only the keys are exported again.
	_, export, _ := strings.Cut(d.backUp, "\n")
	file := strings.Fields(export)[4]
	d.run(first,
		asFormerAdministrator+
			"muster cluster key rotate; muster org rotate-keys acme; muster setting set round rotated --detach\nrm "+
			file+"\n"+export)
	d.have("s3cret rotated", "web0", "web1", "web2")

	lose()
	first, _ = d.startNodes("the secret of the second cluster")
	if out := d.run(first, d.restore); !strings.Contains(out, "cannot decrypt the backups that this cluster saves") {
		t.Errorf("the restore does not ask for a new export:\n%s", out)
	}

	d.run(first, asFormerAdministrator+"muster setting set round after --detach")
	d.startAgent("late", first) // with the token from before the loss
	d.have("s3cret after", "web0", "web1", "web2", "late")
	if now := first.status(filepath.Join(d.dir, "password")).Cluster; now != id {
		t.Errorf("the cluster was %s, and is %s", id, now)
	}
}
