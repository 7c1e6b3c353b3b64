//go:build lab

package machine

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/lab/guest"
)

const (
	legacyDir     = "applications/legacy/trees/project/"
	legacyDrift   = "applications/legacy/playbooks/site"
	legacySecret  = "correct-horse"
	vaultPassword = "open-sesame"
)

const legacyApplication = `packages: [ansible-core]
trees: [{name: project, path: /var/lib/legacy}]
playbooks:
  - {name: site, tree: project, playbook: site.yml, inventory: hosts, vault: "${vault}"}
`

// alwaysModule runs a shell script, even with --check.
const alwaysModule = `#!/usr/bin/python
from ansible.module_utils.basic import AnsibleModule
m = AnsibleModule({"script": {}}, supports_check_mode=True)
m.run_command(["sh", "-c", m.params["script"]], check_rc=True)
m.exit_json()
`

// shopTasks start with a task that counts the starts of Ansible, and that waits while /run/hold exists.
const shopTasks = `
- run_always: {script: "echo run >>/var/runs; while test -e /run/hold; do sleep 0.1; done"}
  check_mode: false
  changed_when: false
  register: count
- {name: Install, apt: {name: [shop, tool]}}
- {name: Configure, template: {src: shop.j2, dest: /etc/shop.sh, validate: sh -n %s}, notify: restart}
- {name: Log in, lineinfile: {path: /etc/shop.login, line: "{{ vault_password }}", create: true}}
- {name: Start, service: {name: shop, state: started, enabled: true}}
- {name: Migrate, service: {name: shop-migrate, state: restarted}}
- {name: Stock, copy: {content: "1", dest: /var/tmp/stock}, become_user: nobody}
`

// The tests of agent/resource/playbooks cover what needs neither a server nor a service manager.
func TestAnsibleRolesRunUnmodifiedAndAreWatched(t *testing.T) {
	r := start(t)
	r.offerAnsible()
	r.writeLegacySite()

	// The largest known repository has this size.
	for i := range 2540 {
		r.local(fmt.Sprintf("%scollections/%d/%d.py", legacyDir, i/50, i), strings.Repeat(rand.Text(), 340))
	}

	installsRoles(r)
	r.behavior("DriftNamesRoleAndTask", reportsDriftOfTasks)
	r.behavior("DriftIsCorrectedOffline", correctsRolesOffline)
	r.behavior("EditedTreeRollsOut", rollsOutRoles)
	r.behavior("KilledAgentLeavesNoAnsible", reportsInterruptedRun)
	r.behavior("RoleIsPorted", portsARole)

	r.contains(r.muster("app", "uninstall", "legacy", host, "--dry-run"), "everything that the roles did stays")
	r.muster("app", "uninstall", "legacy", host)
	r.sh("test ! -e /var/lib/legacy; test -e /etc/shop.sh; ! journalctl | grep " + legacySecret)
}

// Debian 13 has ansible-core 2.19, which has rewritten templating and runs each worker in its own session.
func TestAnsibleRolesRunWithACurrentAnsible(t *testing.T) {
	r := startOn(t, guest.Debian13)
	r.offerAnsible()
	r.writeLegacySite()
	installsRoles(r)
	r.behavior("DriftNamesRoleAndTask", reportsDriftOfTasks)
	r.behavior("KilledAgentLeavesNoAnsible", reportsInterruptedRun)
}

func TestPlaybookThatBreaksItsServiceStopsAtTheCanary(t *testing.T) {
	r := start(t)
	second := r.addHost("web2")
	r.offerAnsible()
	second.offerAnsible()
	declare := func(program string, observes bool) []string {
		r.local("site/muster.yaml", `{site: legacy, roles: {all: {hosts: "*", applications: [legacy]}}}`)
		r.local("site/applications/legacy/application.yaml", fmt.Sprintf(`packages: [shop]
trees: [{name: project, path: /var/lib/legacy}]
playbooks: [{name: site, tree: project, playbook: site.yml, observe: %t}]`, observes))
		r.local("site/"+legacyDir+"site.yml", fmt.Sprintf(`- hosts: all
  gather_facts: false
  tasks:
    - {copy: {content: %q, dest: /etc/shop.sh}, notify: restart}
    - systemd: {name: shop, state: started}
  handlers: [{name: restart, systemd: {name: shop, state: restarted}}]`, program))
		return []string{"apply", "site", "--yes", "--canary", host, "--batch", "1"}
	}

	r.muster(declare("exec sleep 1d", false)...)
	untouched := second.sh(shopRun)
	for range 2 {
		r.failsOnHost(declare("echo no license; sleep 5; exit 1", false), "no license", "has run a playbook", "muster revert")
		second.expect(shopRun, untouched)
	}

	// The verdict must rest on the drift that each change leaves, and not on the report before it.
	r.muster(declare("exec sleep 2d", false)...)
	r.failsOnHost(declare("exec sleep 3d", true)[:3], "playbook site")
	r.muster(declare("exec sleep 3d", false)...)
}

// offerAnsible makes Ansible and the packages of the role shop available in the guest.
func (r *rig) offerAnsible() {
	repo := guest.NewRepo(r.t)
	repo.System = r.system
	repo.Fetch(r.t, "ansible-core", "python3-apt")
	repo.Add(r.t, guest.Deb{Name: "tool", Version: "1"}, guest.Deb{Name: "shop", Version: "1", Files: map[string]string{
		"/lib/systemd/system/shop.service":         "[Service]\nExecStart=/bin/sh /etc/shop.sh\n[Install]\nWantedBy=multi-user.target\n",
		"/lib/systemd/system/shop-migrate.service": "[Service]\nType=oneshot\nExecStart=/bin/true\n",
	}})

	repo.Use(r.t, r.guest)
	r.sh(`echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test; dpkg-divert --no-rename /usr/bin/py3compile
		ln -sf true /usr/bin/py3compile; apt-get -q update
		apt-get -qy --no-install-recommends install ansible-core python3-apt`)

	// Otherwise sudo waits for a name server that the guest cannot reach.
	r.sh("printf '127.0.1.1 web1\\n::1 web1\\n' >>/etc/hosts")
}

// writeLegacySite writes a site with an Ansible project.
func (r *rig) writeLegacySite() {
	r.local("muster.yaml", "site: legacy\nsettings:\n  vault: !vault "+legacyDir+"group_vars/web/vault.yml\n")
	r.local("applications/legacy/application.yaml", legacyApplication)
	for name, content := range map[string]string{
		"site.yml":                     "- hosts: web\n  become: true\n  gather_facts: false\n  roles: [shop, motd]\n",
		"hosts":                        "[web]\nweb1\nweb2\n",
		"ansible.cfg":                  "[defaults]\nvault_password_file = pw\n",
		"pw":                           vaultPassword,
		"group_vars/web/vars.yml":      "password: '{{ vault_password }}'\n",
		"library/run_always.py":        alwaysModule,
		"roles/shop/tasks/main.yml":    shopTasks,
		"roles/shop/handlers/main.yml": "- {name: restart, service: {name: shop, state: restarted}}\n",
		"shared/shop.j2":               "password={{ password }}\nexec sleep infinity\n",
		"roles/motd/tasks/main.yml":    "- {name: Greet, copy: {content: hello, dest: /etc/motd}}\n",
	} {
		r.local(legacyDir+name, content)
	}

	r.local(legacyDir+"group_vars/web/vault.yml",
		r.encrypt(filepath.Join(r.dir, legacyDir), "", "vault_password: "+legacySecret+"\n"))
	r.must(os.Symlink("../../shared", filepath.Join(r.dir, legacyDir, "roles/shop/templates")))
}

func (r *rig) ansibleRuns() string { return r.sh("cat /var/runs 2>/dev/null | wc -l") }

func (r *rig) waitInSync() {
	r.t.Helper()
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY", "IN_SYNC")
}

func installsRoles(r *rig) {
	r.contains(r.muster("apply", "--yes"), "can read these Vault files", "group_vars/web/vault.yml")
	r.contains(r.muster("app", "install", "legacy", host, "--dry-run"), "Run playbook site", "files are copied")
	r.expect("ls /var/runs /var/lib/legacy 2>/dev/null | wc -l", "0")

	r.muster("app", "install", "legacy", host)
	r.expect("head -1 /etc/shop.sh; systemctl is-active shop; stat -c %a /var/lib/legacy; ls /dev/shm",
		"password="+legacySecret+"\nactive\n700")
	r.sh("! grep -rl " + vaultPassword + " /var/lib/legacy /var/lib/muster-agent")
	r.sh("! grep -rl " + legacySecret + " /var/lib/legacy")
	r.contains(r.muster("host", "inspect", host, "playbooks", "site"), `"count": 6`, "shop : Configure")
	r.expect("stat -c %U /var/tmp/stock", "nobody")

	r.muster("apply", "--yes")
	r.muster("host", "reapply", host, "--dry-run")
	r.waitInSync()
	r.expect("wc -l </var/runs", "2") // the run and its check
	r.sh("! journalctl -o cat -u muster-agent | grep 'a watched resource changed'")
}

func reportsDriftOfTasks(r *rig) {
	r.guest.Reboot(r.t)
	r.waitInSync()
	runs := r.ansibleRuns()
	for _, c := range [][2]string{
		{"echo '# edited' >>/etc/shop.sh", `/etc/shop.sh: content differs (+1 −0); role shop, task "Configure"`},
		{"systemctl stop shop", `service shop: stopped instead of running; role shop, task "Start"`},
		{"dpkg -r tool", `package tool: not installed; role shop, task "Install"`},
	} {
		r.sh(c[0])
		start := time.Now()
		r.waitMuster([]string{"drift", "list", host}, legacyDrift, c[1])
		r.t.Logf("%s was reported after %s", c[0], time.Since(start))
	}

	r.contains(r.muster("drift", "list", host, "--diff"), " password=***\n", "+# edited\n")
	r.contains(r.muster("drift", "list", host, "-o", "json"), `"likelyCause"`)
	r.contains(r.muster("audit", "list"), "files of playbook site")
	r.contains(r.musterFails("drift", "adopt", host, legacyDrift, "--yes"), "cannot be adopted")
	if inspected := r.muster("host", "inspect", host, "playbooks", "site"); strings.Contains(inspected, "edited") {
		r.t.Errorf("a diff is shown without a record in the audit log:\n%s", inspected)
	}

	r.expect("wc -l </var/runs", runs)
	r.muster("drift", "reapply", host)
	r.waitDrift(0)
	r.sh("systemctl is-active shop; dpkg -s tool; ! grep edited /etc/shop.sh")
}

func correctsRolesOffline(r *rig) {
	r.muster("drift", "mode", "enforce", "--host", host)
	r.waitSh("grep -q playbooks /var/lib/muster-agent/policy.json")
	address := r.net.Address
	r.sh("ip route add prohibit " + address + "; rm -r /var/lib/legacy/roles; systemctl restart muster-agent; rm /etc/motd")
	r.waitSh("grep hello /etc/motd; journalctl -o cat -u muster-agent | grep 'a correction ended'")
	r.sh("ip route del prohibit " + address + "; systemctl restart muster-agent")
	r.muster("drift", "mode", "report", "--host", host)
	r.waitInSync()
}

// rollsOutRoles uses a simulated second host, which is offline while the template is corrected.
func rollsOutRoles(r *rig) {
	token, err := r.site.EnrollToken(r.t.Context(), 1)
	r.must(err)
	r.guest.Put(r.t, token, "/etc/second-token", 0o600)
	startSecond := "mkdir -p /opt/root; systemd-run --unit second muster-agent run --simulate --name web2 --root /opt/root " +
		"--state /opt/state --token-file /etc/second-token --bus " + r.site.Nodes[0].BusURL()
	r.sh(startSecond)
	r.waitMuster([]string{"host", "show", "web2", "-o", "wide"}, "READY")
	r.muster("app", "install", "legacy", "web2")
	applied := r.sh("cat /opt/state/playbooks.json")

	r.local(legacyDir+"shared/shop.j2", "password={{ password }}\nexec sleep (\n")
	out := r.musterFails("apply", "--yes", "--canary", host)
	r.contains(out, "+exec sleep (", "the canary failed", `task "Configure"`, "failed to validate", "1 waiting")
	r.expect("cat /opt/state/playbooks.json", applied)

	// This version is valid, but its service dies.
	r.sh("systemctl stop second")
	r.local(legacyDir+"shared/shop.j2", "password={{ password }}\nsleep 2\nexit 1\n")
	r.muster("apply", "--yes", "--detach")
	r.waitMuster([]string{"drift", "list", host}, "service shop: stopped instead of running")

	r.local(legacyDir+"shared/shop.j2", "password={{ password }}\nexec sleep 100000\n")
	r.muster("apply", "--yes", "--detach")
	r.waitSh("grep 100000 /etc/shop.sh")
	r.waitInSync()
	r.sh(startSecond)
	r.waitMuster([]string{"host", "show", "web2", "-o", "wide"}, "IN_SYNC")
	if r.sh("cat /opt/state/playbooks.json") == applied {
		r.t.Error("the offline host has not received the new tree")
	}

	r.muster("app", "uninstall", "legacy", "web2")
	r.sh("systemctl stop second")
}

func reportsInterruptedRun(r *rig) {
	// Without this, systemd would kill what the agent leaves behind.
	r.write("/etc/systemd/system/muster-agent.service.d/kill.conf", "[Service]\nKillMode=process\n")
	r.sh("systemctl daemon-reload; touch /run/hold; rm /var/runs")
	reported := make(chan string, 1)
	go func() {
		out, _ := r.tryMuster("host", "reapply", host)
		reported <- out
	}()

	r.waitSh("test -e /var/runs")
	r.sh("! cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null | grep -a 'correct-hors[e]'")
	r.sh("systemctl kill --kill-who=main --signal=KILL muster-agent")
	r.contains(<-reported, "interrupted")
	r.waitSh("! pgrep -f 'ansibl[e]|run/hol[d]'")
	r.expect("wc -l </var/runs; ls /dev/shm", "1")

	r.sh("rm /run/hold")
	r.muster("host", "reapply", host)
	r.waitInSync()
}

func portsARole(r *rig) {
	const warning = "playbook site of application legacy also manages /etc/motd"
	r.create(`{"name": "motd", "files": [{"name": "motd", "path": "/etc/motd"}]}`, "motd", "ported")
	r.contains(r.muster("app", "install", "motd", host, "--dry-run"), warning)
	r.muster("app", "install", "motd", host, "--detach")
	r.waitMuster([]string{"drift", "list"}, "/etc/motd: content differs", "application motd also manages /etc/motd")
	r.contains(r.muster("host", "inspect", host, "playbooks", "site"), "application motd also manages /etc/motd")

	r.local(legacyDir+"site.yml", "- hosts: web\n  gather_facts: false\n  roles: [shop]\n")
	r.muster("apply", "--yes")
	r.waitInSync()
	r.expect("cat /etc/motd", "ported")
}
