//go:build lab

package machine

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/test/lab/guest"
)

var controllerOnly = flag.Bool("controller-only", false,
	"TestAnsibleDifferential runs only ansible-playbook, to try new cases")

// twinHosts are the names of the hosts. Each exists twice: once for the controller, and once for Muster.
var twinHosts = []string{"web1", "web2"}

const (
	// projectsDir has the repositories. The controller and the agents use the same path, so playbook_dir is the same.
	projectsDir = "/var/lib/projects"

	// emptyOutput resets the directory into which cases write their files.
	emptyOutput = "rm -rf /srv/out; install -d -m 777 /srv/out\n"
)

// prepareTwin makes a guest reachable as root, as deploy, who may use sudo, and as app, who may not. It stops the
// timers, which would change the guest in the middle of a case.
const prepareTwin = `
systemctl stop '*.timer'
echo "127.0.1.1 $(hostname)" >>/etc/hosts
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test
apt-get -q update
groupadd -g 1500 crew
useradd -m -s /bin/bash -u 1001 -G crew deploy
useradd -m -s /bin/bash -u 1002 app
echo 'deploy ALL=(ALL:ALL) NOPASSWD: ALL' >/etc/sudoers.d/deploy
for user in root deploy app; do
	home=$(getent passwd $user | cut -d: -f6)
	install -d -o $user -m 700 $home/.ssh
	install -o $user -m 600 /etc/controller.pub $home/.ssh/authorized_keys
done
systemctl start ssh
`

// TestAnsibleDifferential checks that Muster leaves the same machines as ansible-playbook on a controller, or refuses
// before the first task. testdata/ansible/README.md describes the cases.
func TestAnsibleDifferential(t *testing.T) {
	cases := readAnsibleCases(t)
	systems := map[string]guest.System{
		"Debian12": guest.HostRelease, // ansible-core 2.14
		"Debian13": guest.Debian13,    // ansible-core 2.19
	}

	for name, system := range systems {
		t.Run(name, func(t *testing.T) {
			lab := startDifferential(t, system)
			for _, c := range cases {
				lab.behavior(c.name, func(r *rig) {
					run := caseRun{differential: *lab, ansibleCase: c}
					run.rig = r
					run.test()
				})
			}
		})
	}
}

// differential has two sets of equal guests. A controller manages one set over SSH, and Muster manages the other.
type differential struct {
	*rig
	controller *guest.Guest
	twins      map[string]*guest.Guest // managed by the controller
	agents     map[string]*guest.Guest // managed by Muster
}

func startDifferential(t *testing.T, system guest.System) *differential {
	t.Helper()
	if _, err := exec.LookPath("ansible-vault"); err != nil {
		guest.Skip(t, "ansible-vault is not installed (package ansible-core)")
	}

	d := &differential{rig: startNode(t), twins: map[string]*guest.Guest{}, agents: map[string]*guest.Guest{}}
	boot := func(network *guest.Network, name string) *guest.Guest {
		packages := []string{"acl", "ansible-core", "openssh-server", "python3-apt"}
		return guest.Boot(t, guest.Options{Network: network, Hostname: name, System: system, Packages: packages})
	}

	// With a network for each set, a host has the same address as its twin.
	network := guest.NewNetwork(t)
	for _, name := range twinHosts {
		d.twins[name] = boot(network, name)
		d.agents[name] = boot(d.net, name)
	}

	d.controller = boot(network, "controller")
	d.prepareController()
	d.prepareHosts()
	d.enrollAgents()

	d.muster("user", "create", "reader", "--new-password-file", d.local("reader-password", "a long password"))
	d.muster("group", "add", "readonly", "reader")
	return d
}

// on returns a copy of the rig that runs its scripts in a guest.
func (d *differential) on(g *guest.Guest) *rig {
	r := *d.rig
	r.guest = g
	return &r
}

// hosts returns the guests of both sets.
func (d *differential) hosts() []*guest.Guest {
	return slices.AppendSeq(slices.Collect(maps.Values(d.twins)), maps.Values(d.agents))
}

func (d *differential) prepareController() {
	config := "StrictHostKeyChecking accept-new\n"
	for name, twin := range d.twins {
		config += fmt.Sprintf("Host %[1]s %[1]s.example.org\nHostName %s\n", name, twin.Address)
	}

	controller := d.on(d.controller)
	controller.write("/root/.ssh/config", config)
	controller.sh("ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; echo 127.0.1.1 controller >>/etc/hosts")
}

func (d *differential) prepareHosts() {
	repo := guest.NewRepo(d.t)
	repo.Add(d.t, guest.Deb{Name: "tool", Version: "1"}, guest.Deb{Name: "obsolete", Version: "1"},
		guest.Deb{Name: "shop", Version: "1", Depends: "tool", Files: map[string]string{
			"/etc/shop.conf": "port=80\n",
			"/lib/systemd/system/shop.service": "[Service]\nExecStart=/bin/sleep infinity\n" +
				"[Install]\nWantedBy=multi-user.target\n",
		}})

	for _, g := range d.hosts() {
		repo.Use(d.t, g)
		g.Put(d.t, filepath.Join(d.controller.Root, "root/.ssh/id_ed25519.pub"), "/etc/controller.pub", 0o644)
		d.on(g).sh(prepareTwin)
	}
}

func (d *differential) enrollAgents() {
	for name, g := range d.agents {
		token, err := d.site.EnrollToken(d.t.Context(), 1)
		d.must(err)
		d.on(g).startAgent(token)
		d.waitMuster([]string{"host", "show", name, "-o", "wide"}, "READY")
	}
}

// caseRun is one case on the guests of a differential.
type caseRun struct {
	differential
	*ansibleCase
}

// outcome is what ansible-playbook or muster apply printed, and what it did to each host.
type outcome struct {
	output        string
	status        int
	before, after map[string]machineState
}

func (o *outcome) changes(host string) []string { return o.before[host].differingKeys(o.after[host]) }

func (c *caseRun) test() {
	c.t.Log(c.Purpose)
	c.on(c.controller).sh(emptyOutput)
	for _, g := range c.hosts() {
		c.on(g).sh(emptyOutput + c.Prepare)
	}

	defer c.cleanUp()

	c.writeSite()
	for _, files := range c.versions {
		c.commit(c.project(), files)
		ansible, muster := c.runBoth()
		c.checkController(ansible)
		if *controllerOnly {
			continue
		}

		c.judge(ansible, muster)
		c.checkSecrets(muster)
	}
}

// cleanUp uninstalls the case's application, so that no later apply repairs or retries it.
func (c *caseRun) cleanUp() {
	for _, g := range c.hosts() {
		c.on(g).sh(c.Restore)
	}

	c.must(os.RemoveAll(filepath.Join(c.dir, "site/applications")))
	if *controllerOnly {
		return
	}

	c.local("site/muster.yaml", fmt.Sprintf("site: differential\nroles: {}\nenvironments: {%s: {}}\n", c.site.Env))
	c.muster("apply", "site", "--yes")
}

// projectInSite returns the directory of the repository, relative to the site.
func (c *caseRun) projectInSite() string { return "applications/" + c.id + "/trees/project" }

// project returns the directory of the repository on the machine that runs the test.
func (c *caseRun) project() string { return filepath.Join(c.dir, "site", c.projectInSite()) }

// writeSite writes a site that runs the case's playbook on all hosts.
func (c *caseRun) writeSite() {
	site := fmt.Sprintf("site: differential\nroles: {all: {hosts: '*', applications: [%s]}}\n", c.id)
	playbook := struct {
		Name               string `yaml:"name"`
		Tree               string `yaml:"tree"`
		Vault              string `yaml:"vault,omitempty"`
		playbookAttributes `yaml:",inline"`
	}{Name: "site", Tree: "project", playbookAttributes: c.Attributes}

	inEnvironment := ""
	if len(c.Vault) > 0 {
		var paths []string
		for _, pattern := range c.Vault {
			paths = append(paths, fmt.Sprintf("%q", c.projectInSite()+"/"+pattern))
		}

		settings := "settings: {vault: !vault [" + strings.Join(paths, ", ") + "]}"
		if c.VaultInEnvironment {
			inEnvironment = settings
		} else {
			site += settings + "\n"
		}

		playbook.Vault = "${vault}"
	}

	site += fmt.Sprintf("environments: {%s: {%s}}\n", c.site.Env, inEnvironment)

	application, err := yaml.Marshal(map[string]any{
		"trees":     []any{map[string]string{"name": "project", "path": projectsDir + "/" + c.id}},
		"playbooks": []any{playbook},
	})

	c.must(err)
	c.local("site/muster.yaml", site)
	c.local("site/applications/"+c.id+"/application.yaml", string(application))
}

// runBoth runs the repository from the controller and with Muster, concurrently.
func (c *caseRun) runBoth() (ansible, muster *outcome) {
	dir := projectsDir + "/" + c.id
	c.on(c.controller).sh("rm -rf " + projectsDir + "; mkdir " + projectsDir)
	c.runIn(c.project(), "", "cp", "-a", ".", filepath.Join(c.controller.Root, dir))

	// Pipelining only saves time.
	playbook := []string{"env", "-C", dir, "ANSIBLE_PIPELINING=1", "timeout", "180", "ansible-playbook"}
	playbook = append(playbook, c.Attributes.arguments(c.t)...)

	ansible = &outcome{before: readMachines(c.t, c.twins)}
	muster = &outcome{before: readMachines(c.t, c.agents)}
	var wg sync.WaitGroup
	wg.Go(func() { ansible.run(c.controller.Command(playbook...)) })
	if !*controllerOnly {
		muster.run(c.applyCommand())
	}

	wg.Wait()
	ansible.after = readMachines(c.t, c.twins)
	muster.after = readMachines(c.t, c.agents)
	return ansible, muster
}

func (c *caseRun) applyCommand() *exec.Cmd {
	return c.asAdministrator(append([]string{"muster", "apply", "site", "--yes"}, c.Flags...)...)
}

// run records the output and exit status of a command. The status is -1 if the command could not start or was killed.
func (o *outcome) run(cmd *exec.Cmd) {
	out, err := cmd.CombinedOutput()
	o.output = string(out)
	o.status = cmd.ProcessState.ExitCode()
	if _, hasExited := errors.AsType[*exec.ExitError](err); err != nil && !hasExited {
		o.output += err.Error()
	}
}

// checkController stops a case that proves nothing, because the controller can't run it or it changes nothing.
func (c *caseRun) checkController(ansible *outcome) {
	const taskFailed = 2
	want := 0
	if c.Fails {
		want = taskFailed
	}

	if ansible.status != want {
		c.t.Fatalf("the case is broken: ansible-playbook exited with %d, want %d:\n%s",
			ansible.status, want, ansible.output)
	}

	var changes []string
	for _, name := range twinHosts {
		for _, key := range ansible.changes(name) {
			changes = append(changes, fmt.Sprintf("%s: %s: %s", name, key, ansible.after[name].describe(key)))
		}
	}

	if len(changes) == 0 {
		c.t.Fatalf("the case is broken: ansible-playbook changed nothing:\n%s", ansible.output)
	}

	if *controllerOnly {
		c.t.Logf("ansible-playbook left:\n%s", strings.Join(changes, "\n"))
	}
}

func (c *caseRun) judge(ansible, muster *outcome) {
	const timedOut = 124
	report := c.failureReport(muster)
	switch {
	case muster.status < 0 || muster.status == timedOut:
		c.t.Error("muster apply did not finish")
	case c.Expect == expectSame:
		c.judgeRun(ansible, muster)
	default:
		c.judgeRefusal(ansible, muster, report)
	}

	if c.t.Failed() {
		c.t.Logf("== muster apply exited with %d\n%s\n== its failure\n%s", muster.status, muster.output, report)
	}
}

// judgeRun checks that Muster has done what the controller did, and that another apply does nothing.
func (c *caseRun) judgeRun(ansible, muster *outcome) {
	if hasFailed := muster.status != 0; hasFailed != c.Fails {
		c.t.Errorf("muster apply exited with %d, but ansible-playbook with %d", muster.status, ansible.status)
	}

	for _, name := range twinHosts {
		if differences := compareTwins(name, ansible, muster); differences != "" {
			c.t.Errorf("%s differs from its twin:\n%s", name, differences)
		}
	}

	if muster.status != 0 {
		return
	}

	again := &outcome{before: muster.after}
	again.run(c.applyCommand())
	again.after = readMachines(c.t, c.agents)
	if again.status != 0 {
		c.t.Errorf("a second apply exited with %d:\n%s", again.status, again.output)
	}

	for _, name := range twinHosts {
		if changes := again.changes(name); len(changes) > 0 {
			c.t.Errorf("a second apply changed %q on %s", changes, name)
		}
	}
}

// judgeRefusal checks that Muster has said why it refuses, and that no host is left in a state of its own.
func (c *caseRun) judgeRefusal(ansible, muster *outcome, report string) {
	if muster.status == 0 {
		c.t.Error("muster apply succeeded, but must refuse")
	} else if !strings.Contains(report, c.Message) {
		c.t.Errorf("the refusal does not mention %q", c.Message)
	}

	for _, name := range twinHosts {
		changes := muster.changes(name)
		if len(changes) == 0 {
			continue
		}

		if slices.Contains(c.Refuses, name) {
			c.t.Errorf("%s must be refused before the first task, but Muster changed %q", name, changes)
		} else if differences := compareTwins(name, ansible, muster); differences != "" {
			c.t.Errorf("%s was not refused, and differs from its twin:\n%s", name, differences)
		}
	}
}

// failureReport returns the reasons that Muster gives for a failed apply. It omits the plan and its warnings, which
// name the repository's files whether or not anything is refused.
func (c *caseRun) failureReport(muster *outcome) string {
	if muster.status == 0 {
		return ""
	}

	progress, report, _ := strings.Cut("\n"+muster.output, "\nmuster: ")
	for line := range strings.Lines(progress) {
		// The client lists a site's mistakes before its error.
		if strings.HasPrefix(line, "site/") && !strings.Contains(line, "warning") {
			report += line
		}
	}

	for _, name := range twinHosts {
		report += c.muster("host", "show", name) // apply truncates long errors
	}

	// The commands that Muster suggests would match the message "env".
	return strings.ReplaceAll(report, " --env "+c.site.Env, "")
}

// compareTwins describes how a host differs from its twin, or returns "". It compares only what either side has
// changed in this run, because earlier cases may have left the two different.
func compareTwins(host string, ansible, muster *outcome) string {
	keys := slices.Concat(ansible.changes(host), muster.changes(host))
	slices.Sort(keys)
	want := ansible.after[host]
	got := muster.after[host]

	var text strings.Builder
	for _, key := range slices.Compact(keys) {
		if got[key] != want[key] {
			fmt.Fprintf(&text, "%s\n  Ansible: %s\n  Muster:  %s\n", key, want.describe(key), got.describe(key))
		}
	}

	return text.String()
}
