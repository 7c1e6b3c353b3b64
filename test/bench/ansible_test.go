//go:build lab

package main

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

var guestCount = flag.Int("guests", 20, "number of guests for the comparison with Ansible")

// commandLab is a node, and guests that have both an agent and sshd.
type commandLab struct {
	b        *testing.B
	bin, dir string
	net      *guest.Network
	site     *site.Site
}

// run runs a program beside the node, and returns its output and its time in milliseconds.
func (l *commandLab) run(argv ...string) (string, float64) {
	l.b.Helper()
	cmd := l.net.Command(argv...)
	cmd.Env = []string{
		"PATH=" + l.bin + ":" + os.Getenv("PATH"), "HOME=" + l.dir, "LC_ALL=C.UTF-8",
		"MUSTER_SERVER=" + l.site.Nodes[0].API(),
		"MUSTER_ORG=" + l.site.Org, "XDG_CONFIG_HOME=" + l.dir,
		"ANSIBLE_PIPELINING=true", "ANSIBLE_HOST_KEY_CHECKING=false",
		"ANSIBLE_SSH_CONTROL_PATH_DIR=" + l.dir, "ANSIBLE_HOME=" + l.dir,
		"ANSIBLE_SSH_ARGS=-o ControlMaster=auto -o ControlPersist=60s -o UserKnownHostsFile=/dev/null",
	}

	start := time.Now()
	out, err := cmd.CombinedOutput()
	if err != nil {
		l.b.Fatalf("%q: %v\n%s", argv, err, out)
	}

	return string(out), time.Since(start).Seconds() * 1000
}

func (l *commandLab) must(err error) {
	l.b.Helper()
	if err != nil {
		l.b.Fatal(err)
	}
}

// startLab starts a node with an organization and an environment.
func startLab(b *testing.B) *commandLab {
	guest.Require(b)
	l := &commandLab{b: b, bin: testenv.Programs(b), dir: b.TempDir(), net: guest.NewNetwork(b)}
	var err error
	l.site, err = site.StartChecked(b, site.Config{
		Bin:    l.bin,
		Dir:    b.TempDir(),
		Nodes:  1,
		Host:   l.net.Address,
		Prefix: []string{"ip", "netns", "exec", l.net.Name},
		Dial:   func(_ context.Context, _, address string) (net.Conn, error) { return l.net.Dial(address) },
	})

	l.must(err)
	b.Cleanup(func() { _ = l.site.Stop() })
	l.run("muster", "login", "--user", "admin", "--password-file", l.site.AdminPasswordFile())
	l.run("muster", "org", "create", l.site.Org)
	l.run("muster", "env", "create", l.site.Env)
	l.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(l.dir, "key"))
	return l
}

// boot boots a guest that accepts the lab's SSH key, and has an agent that is not started yet.
func (l *commandLab) boot(o guest.Options) *guest.Guest {
	token, err := l.site.EnrollToken(l.b.Context(), 1)
	l.must(err)

	o.Network = l.net
	g := guest.Boot(l.b, o)
	g.MustRun(l.b, "mkdir", "-p", "/root/.ssh")
	g.Put(l.b, filepath.Join(l.dir, "key.pub"), "/root/.ssh/authorized_keys", 0o600)
	g.Put(l.b, filepath.Join(l.bin, "muster-agent"), "/usr/bin/muster-agent", 0o755)
	g.Put(l.b, token, "/etc/muster-token", 0o600)
	g.MustRun(l.b, "systemctl", "start", "ssh")
	return g
}

func (l *commandLab) startAgent(g *guest.Guest) {
	g.MustRun(l.b, "systemd-run", "--unit", "muster-agent", "muster-agent", "run", "--token-file",
		"/etc/muster-token", "--bus", l.site.Nodes[0].BusURL())
}

// save prints results, and saves them for make bench-publish.
func (l *commandLab) save(results report.Report) {
	l.must(results.Print(os.Stdout))
	l.must(results.Save("../../bench"))
}

// BenchmarkCommandAgainstAnsible times both command lines from their start to their end, in turns, after a round that
// warms up.
func BenchmarkCommandAgainstAnsible(b *testing.B) {
	l := startLab(b)
	var addresses string
	for i := range *guestCount {
		g := l.boot(guest.Options{Hostname: fmt.Sprintf("g%02d", i), Packages: []string{"openssh-server", "python3"}})
		l.startAgent(g)
		addresses += g.Address + ","
	}

	l.must(poll.Wait(b.Context(), "the agents", 3*time.Minute, func(context.Context) (bool, error) {
		out, _ := l.run("muster", "host", "list", "agent:online", "-o", "name")
		return strings.Count(out, "production/") == *guestCount, nil
	}))

	var ours, theirs []float64
	for range 6 {
		out, took := l.run("muster", "run", "-l", "name:g*", "--", "uname")
		other, tookOther := l.run("ansible", "all", "-i", addresses, "-u", "root",
			"--private-key", filepath.Join(l.dir, "key"),
			"-f", strconv.Itoa(*guestCount), "-e", "ansible_python_interpreter=/usr/bin/python3", "-m", "command", "-a", "uname")
		if !strings.Contains(out, fmt.Sprintf(": %d succeeded, 0 failed", *guestCount)) ||
			!strings.Contains(out, "Linux") || strings.Count(other, "Linux") != *guestCount {
			b.Fatalf("not all guests have run it:\n%s\n%s", out, other)
		}

		ours = append(ours, took)
		theirs = append(theirs, tookOther)
	}

	name := fmt.Sprintf("A command on %d guests, ms", *guestCount)
	results := report.New("ansible", "Ansible")
	results.Rows = []report.Row{report.Speedup(name, ours[1:], theirs[1:], report.AtLeast(12))}
	l.save(results)
}
