package e2e

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// process is a node that a test can signal and restart. Its log covers all of its runs.
type process struct {
	*node
	bin   string
	log   *output
	cmd   *exec.Cmd
	ended chan error
}

// threeProcesses starts a cluster of three servers.
func threeProcesses(t *testing.T, more ...string) []*process {
	t.Helper()
	bin := musterProgram(t)
	at := testPorts(t, 12)
	var all []*process
	for i := range 3 {
		p := &process{node: nodeOn(t, at[4*i:4*i+4], fmt.Sprintf("n%d", i+1), more...), bin: bin, log: &output{}}
		p.program = &program{ended: make(chan struct{})}
		if i > 0 {
			p.args = append(p.args, "--join", all[0].cluster, "--token-file", all[0].joinToken(all[0].passwordFile()))
		}

		t.Cleanup(func() {
			_ = p.cmd.Process.Kill()
			if t.Failed() {
				t.Logf("%s said:\n%s", p.name, p.log)
			}
		})

		p.run()
		p.waitLogin(all0(all, p).passwordFile())
		all = append(all, p)
	}

	all[0].waitVoters(all[0].passwordFile(), 3)
	return all
}

func all0(all []*process, p *process) *process {
	if len(all) > 0 {
		return all[0]
	}

	return p
}

func (p *process) run() {
	p.t.Helper()
	p.cmd = exec.Command(p.bin, p.args...)
	p.cmd.Stderr = p.log
	if err := site.StartChild(p.cmd); err != nil {
		p.t.Fatal(err)
	}

	ended := make(chan error, 1)
	p.ended = ended
	go func() { ended <- p.cmd.Wait() }()
}

// end sends a signal and waits for the process to end.
func (p *process) end(sig syscall.Signal) error {
	p.t.Helper()
	if err := p.cmd.Process.Signal(sig); err != nil {
		p.t.Fatal(err)
	}

	select {
	case err := <-p.ended:
		return err
	case <-time.After(waitTimeout):
		p.t.Fatalf("%s did not end", p.name)
		return nil
	}
}

// probe returns the HTTP status of a health endpoint, or 0 without a response.
func (p *process) probe(path string) int { return site.Probe(p.http, path) }

// clusterHealth runs `muster cluster status` with the addresses of all nodes.
func clusterHealth(t *testing.T, all []*process, more ...string) (stdout, stderr string, code int) {
	t.Helper()
	var servers []string
	for _, p := range all {
		servers = append(servers, p.http)
	}

	return muster(t, append([]string{"cluster", "status", "--server", strings.Join(servers, ","), "--user", adminName,
		"--password-file", all[0].passwordFile()}, more...)...)
}

// The nodes are killed one by one.
func TestClusterStatusExitCodes(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts and kills three processes")
	}

	t.Parallel()
	all := threeProcesses(t)
	until := func(want int, what string) string {
		t.Helper()
		var out, errs string
		poll.Until(t, fmt.Sprintf("status %d: %s", want, what), func() bool {
			var code int
			out, errs, code = clusterHealth(t, all)
			return code == want
		})

		return out + errs
	}

	out := until(exitDone, "all are healthy")
	for _, want := range []string{"n1", "n2", "n3", "leader", "embedded hubs"} {
		if !strings.Contains(out, want) {
			t.Errorf("the table lacks %q:\n%s", want, out)
		}
	}

	for _, form := range []string{"json", "yaml"} {
		var st spec.ClusterStatus
		var out string
		poll.Until(t, "a healthy cluster as "+form, func() bool { // a busy machine may hold an election
			var code int
			out, _, code = clusterHealth(t, all, "-o", form)
			return code == exitDone
		})

		if (form == "json" && json.Unmarshal([]byte(out), &st) != nil) || !strings.Contains(out, "certificateExpires") {
			t.Errorf("-o %s:\n%s", form, out)
		}

		if form == "json" &&
			(!st.Healthy || st.Voters != 3 || st.Tolerance != 1 || st.Members[0].DiskFree == 0 || st.Schema < 1) {
			t.Errorf("the status is %+v", st)
		}
	}

	poll.Until(t, "all to be alive and ready, and one leader", func() bool {
		leaders := 0
		for _, p := range all {
			if p.probe("/livez") != 200 || p.probe("/readyz") != 200 || p.probe("/readyz?voter") != 200 {
				return false
			}

			if p.probe("/leaderz") == 200 {
				leaders++
			}
		}

		return leaders == 1
	})

	_ = all[0].end(syscall.SIGKILL)
	if out := until(exitTasksFailed, "one of three is dead"); !strings.Contains(out, "not healthy: n1 (does not answer") {
		t.Errorf("the dead node is not named:\n%s", out)
	}

	_ = all[1].end(syscall.SIGKILL)
	if out := until(exitFailed, "no leader"); !strings.Contains(out, "the cluster has no leader") {
		t.Errorf("the reason is missing:\n%s", out)
	}

	poll.Until(t, "the last node to be not ready", func() bool { return all[2].probe("/readyz") == 503 })
	if all[2].probe("/livez") != 200 || all[2].probe("/leaderz") != 503 {
		t.Errorf("without a leader: livez %d, leaderz %d", all[2].probe("/livez"), all[2].probe("/leaderz"))
	}

	_ = all[2].end(syscall.SIGKILL)
	if _, errs, code := clusterHealth(t, all); code != exitUnreachable || !strings.Contains(errs, "no node responds") {
		t.Errorf("with all dead: status %d, %s", code, errs)
	}

	all[2].run()
	poll.Until(t, "the restarted node to look for a leader", func() bool {
		_, errs, _ := muster(t, "cluster", "health", "--server", all[2].http)
		return strings.Contains(errs, "no leader")
	})

	if _, errs, code := clusterHealth(t, all); code != exitFailed || !strings.Contains(errs, "no leader") {
		t.Errorf("with one restarted node: status %d, %s", code, errs)
	}
}
