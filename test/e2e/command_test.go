package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// startHosts starts the agents h00, h01, ..., and waits until they are online. Commands run in the root directory of
// their agent.
func (r *rig) startHosts(n int, args ...string) {
	r.t.Helper()
	token := r.enrollToken(n)
	first := len(r.site.Agents)
	for i := first; i < first+n; i++ {
		name := fmt.Sprintf("h%02d", i)
		_, err := r.site.StartAgent(site.AgentConfig{
			Host:      name,
			TokenFile: token,
			Root:      filepath.Join(r.dir, "root-"+name),
			Args:      args,
		})

		r.must(err)
	}

	r.until("the agents to be online", func() bool {
		out, _ := r.tryMuster(0, 0, "host list agent:online -o name")
		return strings.Count(out, "\n") == first+n
	})
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) until(what string, cond func() bool) {
	r.t.Helper()
	r.must(poll.Wait(r.ctx, what, 3*limit, func(context.Context) (bool, error) { return cond(), nil }))
}

// fileOf returns the content of a file in the root of a host, or "".
func (r *rig) fileOf(host, name string) string {
	text, _ := os.ReadFile(filepath.Join(r.dir, "root-"+host, name))
	return string(text)
}

// running is the command muster in the background.
type running struct {
	*rig
	cmd *exec.Cmd
	mu  sync.Mutex
	out bytes.Buffer
}

func (p *running) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Write(b)
}

func (p *running) text() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.String()
}

// begin starts muster against a node, with the words of line and then the arguments in more.
func (r *rig) begin(node int, line string, more ...string) *running {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, 4*limit)
	r.t.Cleanup(cancel)
	p := &running{
		rig: r,
		cmd: exec.CommandContext(ctx, filepath.Join(testenv.Programs(r.t), "muster"),
			append(strings.Fields(line), more...)...),
	}

	p.cmd.Env = r.musterEnvironment(node)
	p.cmd.Stdout = p
	p.cmd.Stderr = p
	r.must(p.cmd.Start())
	return p
}

// shell starts muster run with a script of sh.
func (r *rig) shell(flags, script string) *running {
	r.t.Helper()
	return r.begin(0, "run "+flags+" -- sh -c", script)
}

func (p *running) prints(text string) *running {
	p.t.Helper()
	if err := poll.Wait(p.ctx, text, 2*limit, func(context.Context) (bool, error) {
		return strings.Contains(p.text(), text), nil
	}); err != nil {
		p.t.Fatalf("%v:\n%.3000s", err, p.text())
	}

	return p
}

// ends waits for the end, checks the exit status and the output, and returns that.
func (p *running) ends(status int, wanted ...string) string {
	p.t.Helper()
	err := p.cmd.Wait()
	ok := p.cmd.ProcessState.ExitCode() == status
	for _, text := range wanted {
		ok = ok && strings.Contains(p.text(), text)
	}

	if !ok {
		p.t.Fatalf("%q: %v\n%.3000s\nwant status %d and %q", p.cmd.Args[1:], err, p.text(), status, wanted)
	}

	return p.text()
}

func rolloutIn(text string) string {
	return regexp.MustCompile(`[Rr]ollout (?:[a-z]+ )?([a-z][2-7][a-z2-7]{6})`).FindStringSubmatch(text)[1]
}

// untilGo is a line of sh that waits for the file go.
const untilGo = "until [ -e go ]; do sleep 0.1; done"

func TestCommandsShowBoundedOutputAndLeaveTheHostAlone(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 1})
	r.startHosts(3)
	r.application(json.RawMessage(`{"name": "db", "parameters": [{"name": "Password", "key": "password", "value": "hunter2hunter2", "schema": {"type": "string", "secret": true}}],
		"files": [{"name": "f", "path": "/f", "mode": "644"}]}`), map[string]string{"f": "${password}"})
	for _, host := range []string{"h00", "h01", "h02"} {
		r.install(host, "db")
	}

	r.putFile("broken", `<#stop "no">`)
	r.expectMuster(0, 3, "app edit db --upload f="+r.dir+"/broken --canary h02", "the canary failed")
	before := r.expectMuster(0, 0, "host list -o csv") // all that follows runs beside a stopped rollout

	r.putFile("root-h02/odd", "")
	out := r.shell("-l name:h*", "echo same; ! test -e odd").ends(3, "production/h00",
		"production/h02: failed: exit status 1\n    same\n", "2 succeeded, 1 failed")
	r.expectMuster(0, 0, "rollout output "+rolloutIn(out),
		"production/h00, production/h01: succeeded\n    same\n", "'echo same; ! test -e odd'")
	r.must(os.Remove(r.dir + "/root-h02/odd"))
	r.expectMuster(0, 0, "rollout retry "+rolloutIn(out), "3 succeeded, 0 failed")
	r.expectMuster(0, 3, "run h00 -- false", "exit status 1")
	r.expectMuster(0, 3, "run h00 -- no-such-program", "not run: the program no-such-program is not installed")
	r.expectMuster(0, 0, "run h00 h01 -o csv -- echo $HOME", "production/h01,succeeded,0,,", "$HOME")
	r.expectMuster(0, 0, "audit", "Run echo on 2 hosts: echo '$HOME'")

	p := r.shell("h00", "printf 'first hunter2'; sleep 1; echo hunter2; "+untilGo+`; printf 'last\033[2J'`).
		prints("production/h00: first ")
	r.putFile("root-h00/go", "")
	if out := p.ends(0, `production/h00: last\x1b[2J`); strings.Count(out, "first") != 1 ||
		strings.Contains(out, "hunter2") {
		t.Errorf("a line is repeated, or has the secret:\n%s", out)
	}

	out = r.expectMuster(0, 3, "run h00 --max-runtime 2s -- yes", "longer than its limit of 2s", "bytes left out")
	if stored := r.expectMuster(0, 0, "rollout output -o jsonpath=[0].output "+rolloutIn(out)); len(stored) > 66<<10 ||
		strings.Count(out, "\n") > 500_000 {
		t.Errorf("%d bytes are stored, and %d lines were shown", len(stored), strings.Count(out, "\n"))
	}

	id := rolloutIn(r.shell("h00 h01", "seq 100000; cat f").ends(0, "--host 'production/h0", " --full"))
	r.expectMuster(0, 0, "rollout output -o json "+id, `"truncated": true`, `"printedBytes": 588909`)
	r.expectMuster(0, 64, "rollout output --full "+id, "--host")
	full := r.expectMuster(0, 0, "rollout output --full --host h01 "+id, "\n50000\n", "\n100000\n********")
	if lines := strings.Count(full, "\n"); lines != 100000 {
		t.Errorf("the full output has %d lines", lines)
	}

	id = rolloutIn(r.shell("h00", "yes 123456789 | head -c 17000000").ends(0))
	if full := r.begin(0, "rollout output --full "+id).ends(1, "only the beginning of the 17000000"); len(full) < 16<<20 {
		t.Errorf("%d bytes were retrieved", len(full))
	}

	r.shell("h00 --max-runtime 60s", "sleep 99 & echo $! >pid").ends(0)
	pid, err := strconv.Atoi(strings.TrimSpace(r.fileOf("h00", "pid")))
	r.must(err)
	r.must(syscall.Kill(pid, syscall.SIGKILL)) // it still runs

	r.putFile("script", "#!/bin/sh -e\necho \"got $1\"\n#"+strings.Repeat("x", model.MaxScript-64))
	r.expectMuster(0, 0, "run -l name:h* --batch 1 --script "+r.dir+"/script -- --word",
		"got --word", "3 succeeded, 0 failed")
	r.expectMuster(0, 3, "run -l name:h* --batch 1 -- false", "stopped", "1 failed, 2 waiting")
	if after := r.expectMuster(0, 0, "host list -o csv"); after != before {
		t.Errorf("the hosts were\n%s\nand are\n%s", before, after)
	}

	r.expectMuster(0, 0, "host pause h01 --env production --for 1h")
	r.expectMuster(0, 3, "run h00 h01 -- true", "production/h01: skipped: paused by admin")
	r.expectMuster(0, 3, "run h01 -- true", "skipped production/h01")
}

func TestFirstInterruptCancelsAndSecondKills(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 1})
	r.startHosts(2)
	p := r.shell("h00 h01 --batch 1 --stream", "echo begun | tee ran; "+untilGo).prints("h00: begun")
	r.must(p.cmd.Process.Signal(os.Interrupt))
	p.prints("Ctrl-C again kills").prints("production/h01: canceled")
	r.expectMuster(0, 0, "rollout hosts --state running", "h00")
	r.must(p.cmd.Process.Signal(os.Interrupt))
	p.ends(3, "production/h00: canceled: killed by a user")
	if r.fileOf("h01", "ran") != "" {
		t.Error("the canceled host has run the command")
	}

	var all []*running
	for range 5 {
		all = append(all, r.shell("h01", "echo >>begun; "+untilGo))
	}

	r.until("four commands to run, and one to wait", func() bool {
		return len(r.fileOf("h01", "begun")) >= 4 &&
			strings.Count(r.expectMuster(0, 0, "rollout list --state running -o name"), "\n") == 5
	})

	r.expectMuster(0, 0, "run h00 -- true") // the fifth had time to begin
	if n := len(r.fileOf("h01", "begun")); n != 4 {
		t.Errorf("%d commands run at once", n)
	}

	r.putFile("root-h01/go", "")
	for _, p := range all {
		p.ends(0)
	}
}

func TestOfflineHostsAreNamedAndNeverRunLate(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 1})
	r.startHosts(2)
	r.startHosts(1, "--allow", "patch,sessions")
	r.expectMuster(0, 3, "run -l name:h* --dry-run -- true",
		"production/h02: would fail: the machine does not allow commands")
	r.expectMuster(0, 3, "run h02 -- touch ran", "refused: the machine does not allow commands")

	away := r.site.Agents[1]
	r.must(away.Pause()) // it seems to be online, so the broker holds the offer
	r.expectMuster(0, 3, "run h01 --expires 2s -- touch held", "not run: the agent did not begin it within 2s")
	away.Kill()
	r.must(away.Start())
	r.expectMuster(0, 0, "run h01 -- true")

	r.must(away.Stop())
	r.awaitMuster(0, "host list agent:offline", "h01")
	r.expectMuster(0, 3, "run h00 h01 --expires 1s --wait-offline -- touch expired",
		"production/h01: failed: not run: agent offline")
	out := r.expectMuster(0, 4, "run h00 h01 -- touch joined", "production/h01: pending: agent offline")
	r.must(away.Start())
	r.expectMuster(0, 0, "rollout output --follow "+rolloutIn(out), "2 succeeded, 0 failed")
	for name, want := range map[string]bool{
		"h01/held":    false,
		"h01/expired": false,
		"h01/joined":  true,
		"h02/ran":     false,
	} {
		if _, err := os.Stat(r.dir + "/root-" + name); (err == nil) != want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRestoreRunsNoCommandAgain(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 1})
	r.startHosts(2)
	p := r.shell("h00 h01 --batch 1 --stream", "echo line | tee -a lines; "+untilGo).prints("h00: line")
	file := filepath.Join(r.dir, "open.snapshot")
	r.muster("backup", "save", file)
	r.putFile("root-h00/go", "")
	r.putFile("root-h01/go", "")
	id := rolloutIn(p.ends(0))
	r.muster("backup", "restore", file, "--yes")
	r.awaitMuster(0, "rollout output "+id, "production/h00: succeeded",
		"production/h01: failed: interrupted: the cluster was restored")
	r.expectMuster(0, 6, "rollout resume "+id+" --detach")
	r.expectMuster(0, 0, "run h00 h01 --wait-offline -- true")
	a := r.fileOf("h00", "lines")
	b := r.fileOf("h01", "lines")
	if a != "line\n" || b != a {
		t.Errorf("the hosts have %q and %q", a, b)
	}
}

func TestCommandRunsOnceWhileLeaderAndAgentsAreKilled(t *testing.T) {
	t.Parallel()
	const hosts = 50
	r := startSite(t, site.Config{Nodes: 3})
	r.startHosts(hosts)
	leader, err := r.site.Leader(r.ctx)
	r.must(err)
	other := (leader + 1) % 3
	p := r.begin(other, "run -l name:h* --batch 50% --max-failures 50 --wait-offline -- sh -c",
		"echo line >>lines; test -e go || sleep 3")
	for i, from := range []int{0, hosts / 2} { // in each wave, once its first command has begun
		wave := r.site.Agents[from : from+hosts/2]
		r.until("a command to begin", func() bool {
			return r.fileOf(wave[0].Host, "lines")+r.fileOf(wave[1].Host, "lines") != ""
		})
		if i == 0 {
			r.site.Nodes[leader].Kill()
		}

		for _, a := range wave[:10] {
			a.Kill()
			r.must(a.Start())
		}
	}

	// A command is only interrupted if its agent was killed between its claim and its start.
	_ = p.cmd.Wait()
	id := rolloutIn(p.text())
	var out model.RolloutOutput
	r.must(json.Unmarshal([]byte(r.expectMuster(other, 0, "rollout output -o json "+id)), &out))
	total := 0
	for _, g := range out.Groups {
		t.Logf("%d %s %s", len(g.Hosts), g.State, g.Reason)
		for _, host := range g.Hosts {
			total++
			lines := r.fileOf(filepath.Base(host), "lines")
			hasRunOnce := g.State == model.RolloutSucceeded && lines == "line\n"
			hasNotRun := strings.HasPrefix(g.Reason, "interrupted") && lines == ""
			if !hasRunOnce && !hasNotRun {
				t.Errorf("%s is %s (%s), and has %q", host, g.State, g.Reason, lines)
			}
		}
	}

	if total != hosts {
		t.Errorf("%d hosts have a result", total)
	}
}
