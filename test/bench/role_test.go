//go:build lab

package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/report"
)

var roleRounds = flag.Int("rounds", 3, "number of guests on which each tool installs each role")

// rolePackages are the packages of the large role. The small role has the first six.
const rolePackages = `nginx redis-server curl rsync jq htop
	bc bzip2 dos2unix ed ethtool file gawk less lsof lz4 make nano ncdu netcat-openbsd patch pigz psmisc pv socat time
	tmux tree unzip zip`

// The same role for each tool, with the placeholders PACKAGES and CONTENT.
const (
	roleFile   = "/etc/nginx/conf.d/role.conf"
	roleScript = `export DEBIAN_FRONTEND=noninteractive
apt-get -qy install PACKAGES
for unit in nginx redis-server; do systemctl -q is-enabled $unit || systemctl enable $unit; done
systemctl start nginx redis-server
if [ "$(cat ` + roleFile + `)" != 'CONTENT' ]; then
	printf 'CONTENT' >` + roleFile + `
	systemctl restart nginx
fi`
	rolePlaybook = `- hosts: all
  gather_facts: false
  tasks:
    - apt: {name: [PACKAGES]}
    - {copy: {dest: ` + roleFile + `, content: 'CONTENT'}, notify: restart}
    - systemd: {name: nginx, state: started, enabled: true}
    - systemd: {name: redis-server, state: started, enabled: true}
  handlers:
    - {name: restart, systemd: {name: nginx, state: restarted}}
`
	roleApplication = `packages: [PACKAGES]
files: [{name: conf, path: ` + roleFile + `, content: 'CONTENT', notify: restart nginx}]
services: [{name: nginx}, {name: redis-server}]
`
)

// The situations in which a role is applied, in their order.
const (
	firstInstallation = "First installation"
	nothingToDo       = "Nothing to do"
	editedFile        = "One edited file"
)

func situations() []string { return []string{firstInstallation, nothingToDo, editedFile} }

// bootWithDownloads boots Debian 13 with its full package index, whose size decides how long each call to apt takes.
func (l *commandLab) bootWithDownloads(name string) *guest.Guest {
	g := l.boot(guest.Options{
		Hostname:  name,
		System:    guest.Debian13,
		Packages:  []string{"openssh-server", "python3-apt"},
		Downloads: strings.Fields(rolePackages + " " + libraryPackages),
	})

	g.MustRun(l.b, "apt-cache", "gencaches")
	return g
}

// roleHost is a guest on which one tool applies a role. Its application has the same name.
type roleHost struct {
	*commandLab
	guest    *guest.Guest
	name     string
	packages []string
}

// render fills in a role's placeholders. separator goes between the packages.
func (h roleHost) render(role, separator, situation string) string {
	content := "# first"
	if situation == editedFile {
		content = "# edited"
	}

	return strings.NewReplacer("PACKAGES", strings.Join(h.packages, separator), "CONTENT", content).Replace(role)
}

func (h roleHost) writeYAML(role, situation string) string {
	path := filepath.Join(h.dir, h.name+".yaml")
	h.must(os.WriteFile(path, []byte(h.render(role, ", ", situation)), 0o644))
	return path
}

func (h roleHost) seconds(argv ...string) float64 {
	_, milliseconds := h.run(argv...)
	return milliseconds / 1000
}

func (h roleHost) applyWithScript(situation string) float64 {
	start := time.Now()
	h.guest.MustRun(h.b, "sh", "-ec", h.render(roleScript, " ", situation))
	return time.Since(start).Seconds()
}

func (h roleHost) applyWithAnsible(situation string) float64 {
	return h.seconds("ansible-playbook", "-i", h.guest.Address+",", "-u", "root",
		"--private-key", filepath.Join(h.dir, "key"), "-e", "ansible_python_interpreter=/usr/bin/python3",
		h.writeYAML(rolePlaybook, situation))
}

func (h roleHost) applyWithMuster(situation string) float64 {
	file := h.writeYAML("name: "+h.name+"\n"+roleApplication, situation)
	switch situation {
	case nothingToDo:
		return h.seconds("muster", "host", "reapply", h.name)
	case editedFile:
		return h.seconds("muster", "app", "edit", h.name, "-f", file)
	}

	h.run("muster", "app", "create", "-f", file)
	h.startAgent(h.guest)
	h.must(poll.Wait(h.b.Context(), "the agent's first inventory", time.Minute, func(context.Context) (bool, error) {
		online, _ := h.run("muster", "host", "list", "agent:online", "-o", "name")
		_, err := h.guest.Run("pgrep", "apt-cache")
		return strings.Contains(online, h.name) && err != nil, nil
	}))

	return h.seconds("muster", "app", "install", h.name, h.name)
}

// roleTimes has a tool's samples in seconds, by situation.
type roleTimes map[string][]float64

// measureRole applies a role to a new guest in each situation, checks the results, and adds to times.
func (l *commandLab) measureRole(name string, size int, apply func(roleHost, string) float64, times roleTimes) {
	h := roleHost{l, l.bootWithDownloads(name), name, strings.Fields(rolePackages)[:size]}
	defer h.guest.Close()

	const check = `dpkg -L PACKAGES >/dev/null; grep -qx 'CONTENT' ` + roleFile + `
		systemctl -q is-active nginx; systemctl -q is-active redis-server; systemctl show -p InvocationID nginx`

	lastStart := ""
	for _, situation := range situations() {
		times[situation] = append(times[situation], apply(h, situation))
		start := h.guest.MustRun(l.b, "sh", "-ec", h.render(check, " ", situation))
		if isRestarted := start != lastStart; isRestarted == (situation == nothingToDo) {
			l.b.Fatalf("%s, %s: nginx restarted = %v", name, situation, isRestarted)
		}

		lastStart = start
	}
}

// withoutHealthWait returns the median of Muster's times without the wait for nginx, which a change restarts last.
func (t roleTimes) withoutHealthWait(situation string) float64 {
	if situation == nothingToDo {
		return report.Median(t[situation])
	}

	return report.Median(t[situation]) - health.MinUptime.Seconds()
}

// BenchmarkRoleAgainstAnsible times a shell script, Ansible over SSH and an enrolled agent in turns.
func BenchmarkRoleAgainstAnsible(b *testing.B) {
	l := startLab(b)
	results := report.New("role", "")
	results.Columns = []string{"Shell script, s", "Ansible, s", "Muster, s", "Muster without the health wait, s"}
	targets := report.New("roletargets", "Compared with")
	for _, size := range []int{6, 30} {
		script := roleTimes{}
		ansible := roleTimes{}
		muster := roleTimes{}
		for round := range *roleRounds {
			suffix := fmt.Sprintf("-%d-%d", size, round)
			l.measureRole("muster"+suffix, size, roleHost.applyWithMuster, muster)
			l.measureRole("ansible"+suffix, size, roleHost.applyWithAnsible, ansible)
			l.measureRole("script"+suffix, size, roleHost.applyWithScript, script)
		}

		for _, s := range situations() {
			values := []float64{
				report.Median(script[s]), report.Median(ansible[s]), report.Median(muster[s]), muster.withoutHealthWait(s),
			}
			name := fmt.Sprintf("%s, %d packages", s, size)
			results.Rows = append(results.Rows, report.Row{Name: name, Values: values, Holds: true})
		}

		name := fmt.Sprintf("Install %d packages without the health wait, against ", size)
		ours := []float64{muster.withoutHealthWait(firstInstallation)}
		targets.Rows = append(targets.Rows,
			report.Compare(name+"Ansible, s", ours, ansible[firstInstallation], report.AtMost(1)),
			report.Compare(name+"the script, s", ours, script[firstInstallation], report.AtMost(1.5)))
	}

	l.save(results)
	l.save(targets)
}
