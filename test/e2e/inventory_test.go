package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// musterEnvironment returns the variables with which muster calls a node as the administrator.
func (r *rig) musterEnvironment(node int) []string {
	return []string{
		"MUSTER_SERVER=" + r.site.Nodes[node].API(), "MUSTER_USER=admin",
		"MUSTER_PASSWORD_FILE=" + r.site.AdminPasswordFile(),
		"MUSTER_ORG=" + r.site.Org, "XDG_CONFIG_HOME=" + r.dir,
	}
}

// tryMuster runs a command line against a node. It fails unless the exit status is as given and the output has all
// wanted strings.
func (r *rig) tryMuster(node, status int, line string, wanted ...string) (string, error) {
	ctx, cancel := context.WithTimeout(r.ctx, 2*limit)
	defer cancel()

	cmd := exec.CommandContext(ctx, filepath.Join(testenv.Programs(r.t), "muster"), strings.Fields(line)...)
	cmd.Env = r.musterEnvironment(node)
	out, err := cmd.CombinedOutput()
	ok := cmd.ProcessState.ExitCode() == status
	for _, text := range wanted {
		ok = ok && strings.Contains(string(out), text)
	}

	if !ok {
		return "", fmt.Errorf("muster %s: %s\n%.3000s\nwant status %d and %q", line, fmt.Sprint(err), out, status, wanted)
	}

	return string(out), nil
}

func (r *rig) expectMuster(node, status int, line string, wanted ...string) string {
	r.t.Helper()
	out, err := r.tryMuster(node, status, line, wanted...)
	if err != nil {
		r.t.Fatal(err)
	}

	return out
}

// awaitMuster repeats a command line until it prints the wanted strings.
func (r *rig) awaitMuster(node int, line string, wanted ...string) {
	r.t.Helper()
	err := poll.Wait(r.ctx, line, 2*limit, func(context.Context) (bool, error) {
		_, err := r.tryMuster(node, 0, line, wanted...)
		return err == nil, err
	})
	if err != nil {
		r.t.Fatal(err)
	}
}

// putFile writes an executable file below the rig's directory.
func (r *rig) putFile(name, text string) {
	r.t.Helper()
	path := filepath.Join(r.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		r.t.Fatal(err)
	}

	if err := os.WriteFile(path+".new", []byte(text), 0o755); err != nil {
		r.t.Fatal(err)
	}

	if err := os.Rename(path+".new", path); err != nil {
		r.t.Fatal(err)
	}
}

// startWithPlugins starts an agent that finds programs in the rig's directory bin.
func (r *rig) startWithPlugins(host, pluginDir string) *site.Agent {
	r.t.Helper()
	a, err := r.site.StartAgent(site.AgentConfig{
		Host:      host,
		TokenFile: r.enrollToken(1),
		Root:      filepath.Join(r.dir, "root-"+host),
		Prefix:    []string{"env", "PATH=" + r.dir + "/bin:" + os.Getenv("PATH")},
		Args:      []string{"--plugin-dir", pluginDir},
	})
	if err != nil {
		r.t.Fatal(err)
	}

	r.waitState(host, model.HostReady)
	return a
}

// TestVogelerSession follows Vogeler's README with its published plugin files. Scripts stand in for Facter, Ohai and
// rpm.
func TestVogelerSession(t *testing.T) {
	t.Parallel()
	published := testenv.Shared(t, "vogeler-plugins")
	r := startSite(t, site.Config{Nodes: 1})
	r.putFile("bin/facter", "#!/bin/sh\necho 'kernel: Linux'; echo \"argument: $1\"")
	r.putFile("bin/ohai", "#!/bin/sh\necho '{\"cpu\": {\"total\": 2}}'")
	r.putFile("bin/rpm", "#!/bin/sh\necho bash-5.1-6.el9.x86_64")
	r.putFile("root-node1/var/lib/dpkg/status", "Package: curl\nVersion: 7.9\n")
	r.startWithPlugins("node1", published)
	r.awaitMuster(0, "inventory packages curl --older-than 7.10", "node1", "before")
	r.putFile("root-node1/var/lib/dpkg/status", "Package: curl\nVersion: 7.10\n")

	r.expectMuster(0, 0, "inventory run -c facter -n all", "node1: changed, version 1", "kernel: Linux")
	r.expectMuster(0, 0, "inventory show node1 facter -o json", `"argument": "-y"`, `"format": "yaml"`)
	r.expectMuster(0, 0, "inventory run get_facts -n node1", "unchanged, version 1")
	r.expectMuster(0, 3, "inventory run broken -n all", "broken.cfg:5:")
	r.expectMuster(0, 1, "inventory run facter -n node1 -n node9", `no host "node9"`)
	r.expectMuster(0, 0, "inventory run ps -l node*", "PPID")
	r.expectMuster(0, 0, "inventory run ohai -n all -o json", `"total": 2`)
	r.expectMuster(0, 0, "inventory run rpm -l document.ohai.cpu.total:2 -o csv", "bash-5.1")

	const views = "_design/system_records/views/"
	r.putFile(views+"by_name/map.js",
		"function(doc) {\n  if (doc.doc_type == 'SystemRecord') emit(doc.system_name, doc.system_packages);\n}\n")
	r.putFile(views+"kernels/map.js", "function(doc) { emit(doc.facter.kernel, 1); }\n")
	r.putFile(views+"kernels/reduce.js", "function(keys, values) { return sum(values); }\n")
	r.expectMuster(0, 0, "inventory view load "+r.dir+"/_design", "system_records/kernels")
	r.expectMuster(0, 0, "inventory view query system_records/by_name --key node1", `{"curl":`)
	r.expectMuster(0, 0, "inventory view query system_records/kernels --group -o csv", "Linux,1")
	r.awaitMuster(0, "inventory diff node1 packages --from yesterday -o csv", "curl,changed,7.9,7.10")
}

func TestOfflineHostAnswersToNextLeader(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 3})
	r.putFile("plugins/large.cfg",
		"[large]\nname = large\nresult_format = output\ncommand = sh -c 'head -c 1000000 /dev/urandom | base64'\n")
	a := r.startWithPlugins("away", r.dir+"/plugins")
	r.awaitMuster(0, "inventory facts kernelName", "linux")
	if err := a.Stop(); err != nil {
		t.Fatal(err)
	}

	r.awaitMuster(0, "host list agent:offline", "away")
	id := regexp.MustCompile(`inventory runs (\w+)`).
		FindStringSubmatch(r.expectMuster(0, 4, "inventory run large -n all", "1 offline", "/away"))[1]
	if err := r.site.WaitVoters(r.ctx, 3); err != nil {
		t.Fatal(err)
	}

	leader, err := r.site.Leader(r.ctx)
	if err != nil {
		t.Fatal(err)
	}

	r.site.Nodes[leader].Kill()
	if err := a.Start(); err != nil {
		t.Fatal(err)
	}

	r.expectMuster((leader+1)%3, 0, "inventory runs "+id+" --wait-offline", "away: changed, version 1", "17532 more lines")
}
