//go:build load

package torture

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/test/site"
)

const upgradeSite = `site: upgrade
organization: demo
environments: {production: {}}
applications:
  release:
    defaults: {release: "1"}
    files: [{path: /etc/release, content: "${release}"}]
roles:
  web: {hosts: "*", applications: [nginx, release]}
`

// Both applications start with a file that any agent could write.
const (
	newAttribute = "name: attribute\nfiles: [{path: /attribute, content: a}]\nlinks: [{path: /l, target: /, future: true}]\n"
	newStepField = "name: field\nfiles: [{path: /field, content: a}, {path: /r, content: a, risky: {future: true}}]\n"
	newGate      = "name: gated\ngates: {maxHosts: '5', future: true}\n"
)

// fleet is an upgrade with a site and simulated hosts, whose agents are from the previous release.
type fleet struct {
	*upgrade
	dir    string // the site, and the working directory of commands
	agents map[string]*site.Agent
}

func newFleet(t *testing.T, nodes int, hosts ...string) *fleet {
	f := &fleet{upgrade: newUpgrade(t, nodes, nextTags), dir: t.TempDir(), agents: map[string]*site.Agent{}}
	f.write(filepath.Join(f.dir, "muster.yaml"), upgradeSite)
	f.write(filepath.Join(f.packages, "VERSION"), newVersion)
	f.must(os.Link(f.new+"-agent", filepath.Join(f.packages, "muster-agent-linux-"+runtime.GOARCH)))
	f.expect(f.old, "apply --yes", 0, "muster.lock")

	token, err := f.site.EnrollToken(t.Context(), len(hosts))
	f.must(err)
	for _, host := range hosts {
		bin := t.TempDir() // each agent replaces its own binary
		f.must(os.Link(f.old+"-agent", filepath.Join(bin, "muster-agent")))
		f.agents[host], err = f.site.StartAgent(site.AgentConfig{
			Host: host, TokenFile: token, Root: t.TempDir(), Bin: bin, Args: []string{"--simulate"},
		})
		f.must(err)
	}

	for _, host := range hosts {
		f.waitForOutput("host show "+host, "in-sync")
	}

	return f
}

func (f *fleet) write(path, content string) { f.must(os.WriteFile(path, []byte(content), 0o644)) }

// muster runs a command line with an input, and returns its output and its exit status.
func (f *fleet) muster(program, command, input string) (string, int) {
	cmd := exec.CommandContext(f.t.Context(), program, strings.Fields(command)...)
	cmd.Dir = f.dir
	cmd.Stdin = strings.NewReader(input)
	cmd.Env = []string{
		"HOME=" + f.packages, "MUSTER_SERVER=" + f.node(0).API(), "MUSTER_USER=admin",
		"MUSTER_PASSWORD_FILE=" + f.site.AdminPasswordFile(),
	}
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

func (f *fleet) expect(program, command string, wantStatus int, want string) {
	f.t.Helper()
	f.expectWith(program, command, "", wantStatus, want)
}

func (f *fleet) expectWith(program, command, input string, wantStatus int, want string) {
	f.t.Helper()
	out, status := f.muster(program, command, input)
	f.t.Logf("muster %s\n%s", command, out)
	if status != wantStatus || !strings.Contains(out, want) {
		f.t.Fatalf("got status %d, want %d and %q", status, wantStatus, want)
	}
}

func (f *fleet) waitForOutput(command, want string) {
	f.t.Helper()
	f.waitFor("muster "+command+" to print "+want, func(context.Context) (bool, error) {
		out, _ := f.muster(f.old, command, "")
		if !strings.Contains(out, want) {
			return false, errors.New(out)
		}

		return true, nil
	})
}

// restartNodes starts the nodes with another build, one after the other.
func (f *fleet) restartNodes(program string) {
	f.t.Helper()
	for i, node := range f.site.Nodes {
		f.must(node.Stop())
		f.setBuild(i, program)
		f.must(node.Start(), f.site.WaitReady(f.t.Context(), i))
		f.waitFor("a healthy cluster", func(ctx context.Context) (bool, error) {
			status, err := f.site.Status(ctx)
			return status.Healthy, err
		})
	}
}

// files returns the contents and modification times of all files on all hosts.
func (f *fleet) files() map[string]string {
	all := map[string]string{}
	for host, agent := range f.agents {
		f.must(fs.WalkDir(os.DirFS(agent.Root), ".", func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}

			info, err := entry.Info()
			f.must(err)
			all[host+":/"+path] = fmt.Sprint(info.ModTime(), f.read(host, path))
			return nil
		}))
	}

	return all
}

func (f *fleet) read(host, path string) string {
	content, err := os.ReadFile(filepath.Join(f.agents[host].Root, path))
	f.must(err)
	return string(content)
}

func (f *fleet) checkFiles(before map[string]string, after string) {
	f.t.Helper()
	if now := f.files(); !maps.Equal(before, now) {
		f.t.Fatalf("the hosts have changed after %s: %s", after, differences(before, now))
	}
}

// checkDrift edits a file on a host, and has the drift reported and restored.
func (f *fleet) checkDrift(program, host string) {
	f.t.Helper()
	const path = "etc/nginx/nginx.conf"
	original := f.read(host, path)
	f.write(filepath.Join(f.agents[host].Root, path), "edited")
	f.waitForOutput("drift list "+host, path)
	f.expect(program, "drift reapply "+host+" --yes", 0, "1 changed")
	if f.read(host, path) != original {
		f.t.Fatalf("%s on %s is not what it was", path, host)
	}
}

// The steps build on each other, as they do in a real upgrade.
func TestUpgradeKeepsHostsAndAgents(t *testing.T) {
	f := newFleet(t, 3, "web1", "web2", "web3")

	// A rollout has reached web1 and is paused, and web3 is offline.
	f.must(f.agents["web3"].Stop())
	f.expect(f.old, "host pause web2", 0, "")
	f.expect(f.old, "setting set release=2 --batch 1 --yes --detach", 0, "")
	f.waitFor("web1 to change", func(context.Context) (bool, error) { return f.read("web1", "etc/release") == "2", nil })
	f.expect(f.old, "rollout pause", 0, "")
	f.expect(f.old, "host resume web2", 0, "")
	before := f.files()

	c := newClients(f.lab, "traffic")
	stop := sync.OnceFunc(c.run(rand.New(rand.NewPCG(1, 2)), fastPace))
	defer stop()
	f.restartNodes(f.new)
	c.waitForEnough()
	stop()
	c.check()
	f.checkFiles(before, "the upgrade of the nodes")

	for _, node := range f.site.Nodes {
		const refusal = "future is not available until the cluster's upgrade is complete"
		f.expectWith(f.new, "env create -f - --server "+node.API(), newGate, 6, refusal)
		f.expectWith(f.new, "app create -f - --server "+node.API(), newAttribute, 6, refusal)
		f.expectWith(f.new, "app create -f - --server "+node.API(), newStepField, 6, refusal)
	}

	f.expect(f.new, "cluster finalize", 0, "The schema is now 2.")
	f.checkFiles(before, "cluster finalize")

	// The old agents still work.
	f.checkDrift(f.new, "web1")
	f.must(f.agents["web3"].Start())
	f.waitForOutput("host show web3", "online, version")
	f.expect(f.new, "rollout resume", 0, "")
	for host := range f.agents {
		f.waitFor(host+" to change", func(context.Context) (bool, error) { return f.read(host, "etc/release") == "2", nil })
		f.waitForOutput("host show "+host, "in-sync")
	}

	// The two command lines have different versions of nginx.
	before = f.files()
	for _, program := range []string{f.new, f.old, f.new} {
		f.expect(program, "apply --yes --detailed-exitcode", 0, "")
	}

	f.checkOldCommandLine()
	f.checkOldAgents()
	f.checkFiles(before, "the refused changes")

	f.expect(f.new, "agent upgrade -l * --yes", 0, "3 changed")
	f.checkFiles(before, "the upgrade of the agents")
	f.expect(f.new, "host reapply -l * --yes", 0, "0 failed")
	f.read("web1", "attribute")
	f.read("web2", "field")

	f.expect(f.new, "library upgrade nginx --yes", 0, "in the next version")
	f.expect(f.new, "apply --yes", 0, "3 changed")
}

// checkOldCommandLine checks that the old command line loses no field that it doesn't know.
func (f *fleet) checkOldCommandLine() {
	f.expectWith(f.new, "env create -f -", newGate, 0, "")
	f.expect(f.old, "env edit gated --description edited", 0, "")
	f.expect(f.old, "env gates gated --max-hosts 6", 1, "future")
	f.expect(f.old, "export "+f.t.TempDir(), 1, "future")
	f.expect(f.old, "env show gated -o json", 0, `"future": true`)
}

// checkOldAgents sends a new attribute and a new step field to old agents.
func (f *fleet) checkOldAgents() {
	for _, test := range []struct{ host, name, application string }{
		{"web1", "attribute", newAttribute},
		{"web2", "field", newStepField},
	} {
		install := "app install " + test.name + " " + test.host
		f.expectWith(f.new, "app create -f -", test.application, 0, "")
		f.expect(f.new, install+" --dry-run", 0, "version "+oldVersion+`, is too old for "future"`)
		f.expect(f.new, install+" --yes", 3, "run muster agent upgrade")
	}
}

func TestUpgradeCanBeUndoneUntilItIsFinalized(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			f := newFleet(t, nodes, "web1")
			for i, program := range []string{f.new, f.old} {
				before := f.files()
				f.restartNodes(program)
				f.waitForOutput("host inspect web1 /etc/os-release", "simulated")
				f.expect(program, "apply --yes --detailed-exitcode", 0, "")
				f.checkFiles(before, "a restart of the nodes")

				release := fmt.Sprint(i + 2)
				f.expect(program, "setting set release="+release+" --yes", 0, "1 changed")
				if got := f.read("web1", "etc/release"); got != release {
					t.Fatalf("web1 has release %q, want %q", got, release)
				}

				f.checkDrift(program, "web1")
			}

			// This reads what the new version has written.
			f.expect(f.old, "backup save muster.backup", 0, "")
			f.expect(f.old, "backup verify muster.backup", 0, "")
			f.expect(f.old, "host timeline web1", 0, "release")
			if nodes == 1 {
				f.returnAfterFinalizing()
			}
		})
	}
}

// returnAfterFinalizing follows the help of cluster finalize.
func (f *fleet) returnAfterFinalizing() {
	node := f.node(0)
	data := filepath.Join(node.Dir, "data")
	f.restartNodes(f.new)
	f.expect(f.new, "cluster finalize", 0, "The schema is now 2.")
	f.expect(f.new, "cluster key export keys --clear --data "+data, 0, "")
	before := f.files()

	f.must(node.Stop(), os.Rename(data, data+".new"))
	f.setBuild(0, f.old)
	f.must(node.Start(), f.site.WaitReady(f.t.Context(), 0))
	backups, _ := filepath.Glob(data + ".new/upgrade-backups/*") // the pattern is valid
	f.expect(f.old, "backup restore "+backups[0]+" --key-file keys --yes", 0, "")
	f.must(os.Rename(data+".new/admin-password", f.site.AdminPasswordFile()))

	f.waitForOutput("host inspect web1 /etc/os-release", "simulated")
	f.checkFiles(before, "the restore")
	f.expect(f.old, "setting set release=restored --yes", 0, "1 changed")
}
