//go:build lab

// Package machine tests what the agent does to a real machine. Each test has one node and a Debian guest that runs
// the agent under systemd, and uses both as a person would: with the command muster and with a shell.
package machine

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/production"
	"github.com/muster-hq/muster/test/site"
)

const (
	host  = "web1"
	limit = 3 * time.Minute // of each wait
)

const agentUnit = `[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/usr/bin/muster-agent run --token-file /etc/muster-token --bus %s
Restart=always
[Install]
WantedBy=multi-user.target
`

// rig is a node with an organization and an environment, and a guest.
type rig struct {
	t     *testing.T
	bin   string // directory of the programs
	dir   string // working directory of the command muster
	api   string // that it calls; "" is the first node
	net   *guest.Network
	site  *site.Site
	guest *guest.Guest
	limit time.Duration // of each wait, if not the default
	// system is the operating system of the guests that boot starts.
	system guest.System
	// cluster is set by startProduction. The administrator is then the organization's, who uses the load balancer.
	cluster *production.Cluster
}

// start returns a rig whose guest is enrolled as host.
func start(t *testing.T, serverArgs ...string) *rig {
	t.Helper()
	r := startNode(t, serverArgs...)
	r.boot(host)
	r.enrollHost()
	return r
}

// startOn is like start for a guest with another operating system.
func startOn(t *testing.T, system guest.System) *rig {
	t.Helper()
	r := startNode(t)
	r.system = system
	r.boot(host)
	r.enrollHost()
	return r
}

// enrollHost starts the agent in the guest, and waits until its host is ready.
func (r *rig) enrollHost() {
	r.t.Helper()
	token, err := r.site.EnrollToken(r.t.Context(), 1)
	r.must(err)
	r.startAgent(token)
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY")
}

// startNode returns a rig without a guest. The test runs in parallel with others.
func startNode(t *testing.T, serverArgs ...string) *rig {
	t.Helper()
	return startNodes(t, 1, serverArgs...)
}

// startNodes is like startNode for a cluster.
func startNodes(t *testing.T, nodes int, serverArgs ...string) *rig {
	t.Helper()
	guest.Require(t)
	t.Parallel()
	r := &rig{t: t, bin: testenv.Programs(t), dir: t.TempDir(), net: guest.NewNetwork(t)}
	var err error
	r.site, err = site.StartChecked(t, site.Config{
		Bin:    r.bin,
		Dir:    t.TempDir(),
		Nodes:  nodes,
		Host:   r.net.Address,
		Prefix: []string{"ip", "netns", "exec", r.net.Name},
		Args:   serverArgs,
		Dial:   func(_ context.Context, _, address string) (net.Conn, error) { return r.net.Dial(address) },
	})

	r.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			for _, n := range r.site.Nodes {
				t.Logf("== %s\n%s", n.Name, n.Tail())
			}
		}

		_ = r.site.Stop()
	})

	r.muster("org", "create", r.site.Org)
	r.muster("env", "create", r.site.Env)
	return r
}

// boot starts a guest without an agent, and makes it the guest of the rig.
func (r *rig) boot(hostname string) {
	r.t.Helper()
	g := guest.Boot(r.t, guest.Options{Network: r.net, OutboundOnly: true, Hostname: hostname, System: r.system})
	r.guest = g
	r.t.Cleanup(func() {
		if r.t.Failed() {
			out, _ := g.Run("journalctl", "-o", "cat", "-n", "25", "-u", "muster-agent")
			r.t.Logf("== agent of %s\n%s", hostname, out)
		}
	})
}

// startAgent installs the agent in the guest and starts it with the token of a file.
func (r *rig) startAgent(tokenFile string) {
	r.t.Helper()
	r.guest.Put(r.t, filepath.Join(r.bin, "muster-agent"), "/usr/bin/muster-agent", 0o755)
	r.guest.Put(r.t, tokenFile, "/etc/muster-token", 0o600)
	r.write("/etc/systemd/system/muster-agent.service", fmt.Sprintf(agentUnit, r.site.Nodes[0].BusURL()))
	r.sh("systemctl enable --now muster-agent")
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// asAdministrator returns a command in whose environment muster works as the administrator.
func (r *rig) asAdministrator(args ...string) *exec.Cmd {
	args = append([]string{"timeout", fmt.Sprint(cmp.Or(r.limit, limit).Seconds())}, args...)
	if r.cluster != nil {
		cmd := r.cluster.Command(args...)
		cmd.Dir = r.dir
		return cmd
	}

	cmd := r.net.Command(args...)
	cmd.Dir = r.dir
	cmd.Env = []string{
		"PATH=" + r.bin + ":" + os.Getenv("PATH"), "HOME=" + r.dir,
		"MUSTER_SERVER=" + cmp.Or(r.api, r.site.Nodes[0].API()), "MUSTER_USER=admin",
		"MUSTER_PASSWORD_FILE=" + r.site.AdminPasswordFile(), "MUSTER_ORG=" + r.site.Org,
	}

	return cmd
}

// tryMuster runs the command muster as the administrator. It returns standard output and standard error.
func (r *rig) tryMuster(args ...string) (string, error) {
	out, err := r.asAdministrator(append([]string{"muster"}, args...)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("muster %s: %w\n%s", strings.Join(args, " "), err, out)
	}

	return string(out), err
}

// muster is like tryMuster for a command that must succeed.
func (r *rig) muster(args ...string) string {
	r.t.Helper()
	out, err := r.tryMuster(args...)
	r.must(err)
	return out
}

// musterFails is like tryMuster for a command that must fail.
func (r *rig) musterFails(args ...string) string {
	r.t.Helper()
	out, err := r.tryMuster(args...)
	if err == nil {
		r.t.Fatalf("muster %s succeeded:\n%s", strings.Join(args, " "), out)
	}

	return out
}

// local writes a file for the command muster and returns its path.
func (r *rig) local(name, text string) string {
	r.t.Helper()
	path := filepath.Join(r.dir, name)
	r.must(os.MkdirAll(filepath.Dir(path), 0o755))
	r.must(os.WriteFile(path, []byte(text), 0o644))
	return path
}

// create creates an application from JSON and returns its name. files are pairs of name and content.
func (r *rig) create(doc string, files ...string) string {
	r.t.Helper()
	var app struct{ Name string }
	r.must(json.Unmarshal([]byte(doc), &app))
	r.muster("app", "create", "-f", r.local("application.json", doc))
	for i := 0; i < len(files); i += 2 {
		r.muster("app", "edit", app.Name, "--upload", files[i]+"="+r.local("content", files[i+1]), "--detach")
	}

	return app.Name
}

// install creates an application and installs it on the host.
func (r *rig) install(doc string, files ...string) {
	r.t.Helper()
	r.muster("app", "install", r.create(doc, files...), host)
}

// sh runs a script in the guest and returns its output without surrounding space. Each command must succeed.
func (r *rig) sh(script string) string {
	r.t.Helper()
	return strings.TrimSpace(r.guest.MustRun(r.t, "sh", "-ec", script))
}

// write writes a file in the guest.
func (r *rig) write(name, text string) {
	r.t.Helper()
	r.guest.MustRun(r.t, "sh", "-ec", `mkdir -p "${1%/*}/"; printf %s "$2" > "$1"`, "sh", name, text)
}

// expect checks the output of a script in the guest.
func (r *rig) expect(script, want string) {
	r.t.Helper()
	if got := r.sh(script); got != want {
		r.t.Errorf("%s printed %q, want %q", script, got, want)
	}
}

// lacks returns an error unless the text has all parts.
func lacks(text string, parts ...string) error {
	for _, p := range parts {
		if !strings.Contains(text, p) {
			return fmt.Errorf("%q is missing in:\n%s", p, text)
		}
	}

	return nil
}

// contains checks that the text has all parts.
func (r *rig) contains(text string, parts ...string) {
	r.t.Helper()
	if err := lacks(text, parts...); err != nil {
		r.t.Error(err)
	}
}

// wait repeats check until it returns nil.
func (r *rig) wait(what string, check func() error) {
	r.t.Helper()
	if err := poll.Wait(context.Background(), what, cmp.Or(r.limit, limit),
		func(context.Context) (bool, error) { return true, check() }); err != nil {
		r.t.Fatal(err)
	}
}

// waitMuster repeats a command until it succeeds and prints all parts. It returns that output.
func (r *rig) waitMuster(args []string, parts ...string) (out string) {
	r.t.Helper()
	r.wait("muster "+strings.Join(args, " "), func() (err error) {
		if out, err = r.tryMuster(args...); err != nil {
			return err
		}

		return lacks(out, parts...)
	})

	return out
}

// changePath returns the path of one of the host's changes, for muster api.
func (r *rig) changePath(number int) string {
	return fmt.Sprintf("organizations/{org}/environments/%s/hosts/%s/changes/%d", r.site.Env, host, number)
}

// waitSh repeats a script in the guest until it succeeds.
func (r *rig) waitSh(script string) {
	r.t.Helper()
	r.wait(script, func() error {
		_, err := r.guest.Run("sh", "-ec", script)
		return err
	})
}

// waitDrift waits until the host has n compliance errors, and returns them as JSON.
func (r *rig) waitDrift(n int) (out string) {
	r.t.Helper()
	r.wait(fmt.Sprint(n, " compliance errors"), func() error {
		out = r.muster("drift", "list", host, "-o", "json")
		var all []json.RawMessage
		r.must(json.Unmarshal([]byte(out), &all))
		if len(all) != n {
			return fmt.Errorf("there are %d: %.2000s", len(all), out)
		}

		return nil
	})

	return out
}
