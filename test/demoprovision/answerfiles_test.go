//go:build lab

package main

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/site"
)

// answerFile says how to try an answer file without its installer. check judges the file /answers, and commands prints
// the shell commands that the installer would run.
type answerFile struct{ flavor, name, check, commands string }

func answerFiles() []answerFile {
	const schema = "cloud-init schema --config-file "
	yaml := func(expression string) string {
		return `python3 -c 'import shlex, yaml; d = yaml.safe_load(open("/answers")); print(` + expression + `)'`
	}
	return []answerFile{
		{"debian", "preseed.cfg",
			`[ -z "$(debconf-set-selections -c /answers 2>&1)" ]; grep -x 'd-i mirror/suite string trixie' /answers`,
			`sed -z 's/\\\n//g' /answers | sed -n 's/^d-i preseed.[a-z]*_command string//p'`},
		{"centos", "kickstart", `[ $(grep -c '^%' /answers) = $((2 * $(grep -c '^%end' /answers))) ]`,
			`section() { sed -n "/^%$1/,/^%end/{/^%/!p}" /answers; }; section post >/post; section onerror >/onerror
			section pre; echo 'sh /post >/root/install-agent.log 2>&1 || sh /onerror'`},
		{"opensuse", "autoinst.xml", "xmllint --noout /answers",
			`for n in 1 2; do xmllint --xpath "string((//*[local-name()='source'])[$n])" /answers; done`},
		{"ubuntu", "user-data", yaml(`"#cloud-config\n" + yaml.dump(d["autoinstall"]["user-data"])`) + " >/inner; " +
			schema + "/inner; " + schema + "/answers",
			yaml(`" && ".join((a := d["autoinstall"])["early-commands"] + a["late-commands"]), "||", *a["error-commands"]`)},
		{"cloud-init", "user-data", schema + "/answers",
			`echo cloud-init --file /answers single --name write_files --frequency always; ` +
				yaml(`shlex.join(d["runcmd"][0])`)},
	}
}

// checkers returns the packages that check and run answer files.
func checkers() []string { return []string{"busybox", "cloud-init", "curl", "libxml2-utils"} }

// inContainer runs a script in the machine of the host box.
func (r *rig) inContainer(script string) string {
	r.t.Helper()
	out, err := r.RunInContainer(r.t.Context(), "box", "set -e\n"+script)
	if err != nil {
		r.t.Fatalf("%.500s: %v\n%s", script, err, out)
	}

	return out
}

// The commands of each answer file run in a Debian container, which also has the checkers: installing cloud-init beside
// the tests would reconfigure that machine at its next boot.
func TestAnswerFilesAreValidInstallTheAgentAndReport(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1)
	r.must(site.Pack(t.Context(), repository, "1.0.0", r.dir+"/dist", r.bin+"/muster-agent"))
	r.must(hypervisor.Image{
		Packages: checkers(),
		Files: map[string]string{
			"/etc/cloud/cloud-init.disabled": "",
			"/etc/cloud/cloud.cfg.d/99.cfg":  "datasource_list: [None]",
			"/usr/local/bin/in-target":       "#!/bin/sh\nexec \"$@\" >>/var/log/syslog 2>&1",
			"/usr/local/bin/curtin":          "#!/bin/sh\nshift 2; exec systemd-cat \"$@\"",
			"/usr/local/bin/wget":            "#!/bin/sh\nexec busybox wget \"$@\"",
		},
	}.Write(t.Context(), r.Pool+"/box.img"))

	r.sh(`muster platform create lab --driver libvirt --setting libvirt.connectUrl=lxc:///system
		muster platform create byhand --driver free
		muster distribution create box --setting image=box.img
		muster host create box --platform lab --distribution box
		muster machine provision box --detach`)
	r.until("virsh -c lxc:///system net-dhcp-leases default", "192.168.122.")
	r.inContainer(
		"chmod +x /usr/local/bin/*; ln -s / /target; ln -s / /mnt/sysroot; /lib/systemd/systemd-networkd-wait-online")
	for _, f := range answerFiles() {
		t.Run(f.flavor, func(t *testing.T) { (&rig{r.lab, t}).install(f) })
	}
}

// install runs the commands of an answer file twice: while the node has no packages, and when it has them.
func (r *rig) install(f answerFile) {
	host := f.flavor
	download := func() {
		text := r.sh(fmt.Sprintf(`curl -fsS "$(muster api GET organizations/{org}/environments/Dev/hosts/%s/distribution/files/%s/link -o jsonpath={.url})"`, host, f.name))
		r.inContainer("echo " + base64.StdEncoding.EncodeToString([]byte(text)) + " | base64 -d >/answers\n" +
			f.check + "\n{ " + f.commands + "; } >/commands")
	}

	r.sh(strings.ReplaceAll(`muster distribution create NAME --flavor NAME
		muster host create NAME --platform byhand --distribution NAME
		muster machine provision NAME --detach
		mv dist away`, "NAME", host))
	download()

	// The exit status depends on the flavor, because some end with a successful error handler. All report the failure.
	r.inContainer("dpkg --purge muster-agent; rm -rf /etc/muster-agent; sh /commands || :")
	r.sh("mv away dist")
	r.sh("muster host timeline "+host+"; muster host show -o wide "+host, "reports: started", "reports: failed", "ERROR")
	if f.flavor != "ubuntu" { // its log is the journal, which may lag
		r.sh("muster machine console "+host, "the node has no package")
	}

	r.sh(strings.ReplaceAll(`muster setting set root_ssh_keys $'ssh-ed25519 AAAA a@b\nssh-ed25519 BBBB <c> & d' --distribution NAME --detach
		muster setting set root_password_hash '$6$salt$ha/sh.' --distribution NAME --detach
		muster machine provision NAME --detach`, "NAME", host))
	download()
	r.inContainer(`grep -F 'ssh-ed25519 BBBB' /answers; grep -F '$6$salt$ha/sh.' /answers
		[ $(stat -c %a /etc/muster-agent/token) = 600 ]
		sh /commands
		systemctl is-enabled muster-agent
		systemctl start muster-agent
		! grep -rl muster-enroll-1 /var/log`)
	r.until("muster host show -o wide "+host, "READY")
	if f.flavor != "cloud-init" { // there the package starts the agent, which may enroll before the report
		r.sh("muster host timeline "+host, "reports: done")
	}
}
