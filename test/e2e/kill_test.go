package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// scripts is the number of scripts that a change writes and runs.
const scripts = 10

// killApplication returns an application with scripts that each append a line to a file, and a handler that
// writes and runs them in turn: a change of 20 steps.
func killApplication() (json.RawMessage, map[string]string) {
	type m = map[string]any
	var files, do []m
	texts := map[string]string{}
	for i := range scripts {
		name := fmt.Sprintf("s%d.sh", i)
		files = append(files, m{
			"name":     name,
			"path":     "/opt/" + name,
			"mode":     "755",
			"template": m{"name": name, "delimiter": m{"start": "${", "end": "}"}},
		})

		do = append(do, m{"action": "update", "resource": "file://" + name},
			m{"action": "execute", "resource": "file://" + name})
		texts[name] = fmt.Sprintf("#!/bin/sh\necho ${round} %d >> lines\n", i)
	}

	b, _ := json.Marshal(m{
		"name":        "lines",
		"files":       files,
		"directories": []m{{"name": "opt", "path": "/opt", "mode": "755"}},
		"parameters":  []m{{"name": "Round", "key": "round", "schema": m{"type": "string"}, "value": "none"}},
		"handlers":    []m{{"name": "round", "on": []string{"round"}, "do": do}},
	})

	return b, texts
}

// killRig is a site with one agent, on which the application is installed.
type killRig struct {
	*rig
	agent           *site.Agent
	round           int
	killedMidChange int // number of kills that happened before the change was done
	rnd             *rand.Rand
}

// TestKill kills the leader, the node that the agent is connected to, and the agent, each at random moments
// during a change of 20 steps. Every change must end, and each script must have run exactly once.
func TestKill(t *testing.T) { testKill(t, 4) }

// testKill kills each process at least trials times.
func testKill(t *testing.T, trials int) {
	t.Parallel()
	seed := uint64(time.Now().UnixNano())
	if s := os.Getenv("MUSTER_SEED"); s != "" {
		n, err := strconv.ParseUint(s, 10, 64)
		if err != nil {
			t.Fatalf("MUSTER_SEED: %v", err)
		}

		seed = n
	}

	t.Logf("MUSTER_SEED=%d", seed)
	r := &killRig{rig: startSite(t, site.Config{Nodes: 3}), rnd: rand.New(rand.NewPCG(seed, 1))}
	token := r.enrollToken(1)

	// The test reads from the kernel's tables which node the agent is connected to.
	a, err := r.site.StartAgent(site.AgentConfig{Host: "victim", TokenFile: token, Root: filepath.Join(r.dir, "root")})
	if err != nil {
		t.Fatal(err)
	}

	r.agent = a
	r.waitState("victim", model.HostReady)
	doc, texts := killApplication()
	r.application(doc, texts)
	r.install("victim", "lines")
	r.set("context", "settings.create", r.params("host", "victim", "app", "lines"), "round", "0")
	r.waitForChanges("victim")
	r.check(0)

	victims := []struct {
		name string
		find func() (kill func() (restart func())) // called before the change, since it takes time
	}{
		{"leader", r.killLeader},
		{"node of the agent", r.killNodeOfAgent},
		{"agent", r.killAgent},
	}

	interrupted := 0
	for _, v := range victims {
		r.killedMidChange = 0

		// On a busy machine, many kills come after the end of the change.
		for i := 0; i < trials || (r.killedMidChange < trials/2 && i < 200); i++ {
			start := time.Now()
			n := r.runTrial(v.name, i, v.find)
			t.Logf("%s, trial %d: %.1f s, %d interrupted", v.name, i, time.Since(start).Seconds(), n)
			interrupted += n
			if n > 0 && v.name != "agent" {
				t.Errorf("%s, trial %d: a step was interrupted although the agent lived", v.name, i)
			}
		}

		t.Logf("%s: %d kills happened before the change was done", v.name, r.killedMidChange)
		if r.killedMidChange < trials/2 {
			t.Errorf("%s: too few kills happened during a change for a meaningful test", v.name)
		}
	}

	t.Logf("%d trials, %d steps interrupted, %d lines written", r.round, interrupted, r.round*scripts)
}

// runTrial changes the setting, kills a process at a random moment and checks the result. It returns the number
// of interrupted steps.
func (r *killRig) runTrial(victim string, i int, find func() func() func()) int {
	r.t.Helper()
	r.round++
	value := strconv.Itoa(r.round)
	kill := find()
	r.set("context", "settings.update", r.params("host", "victim", "app", "lines", "key", "round"), "round", value)
	after := r.waitForRandomMoment()
	restart := kill()
	if r.lines()[r.expectedLine(strconv.Itoa(scripts-1))] == 0 {
		r.killedMidChange++
	}

	if victim == "agent" || r.rnd.IntN(2) == 0 { // a node may stay down until the change is done
		restart()
		restart = func() {}
	}

	interrupted := 0
	for try := 0; ; try++ {
		changes := r.waitForChanges("victim")
		last := changes[len(changes)-1]
		n, where := interruptedIn(last)
		interrupted += n
		if !last.Failed() {
			break
		}

		if n == 0 || try > scripts {
			r.t.Fatalf("%s, trial %d, killed %s: the change failed: %s", victim, i, after, describe(last))
		}

		// Only the operator can find out whether the interrupted script ran, so the test checks its output.
		ran := r.lines()[r.expectedLine(where)] > 0
		if ran && n == countNotOK(last) {
			break // the last step was interrupted after it had run: nothing to retry
		}

		q := url.Values{"skip_interrupted": {strconv.FormatBool(ran)}}
		r.call(client.Op{
			Name:   "host.changes.retry",
			Params: r.params("host", "victim", "num", strconv.Itoa(last.OrderNum)),
			Query:  q,
		}, nil)
	}

	restart()
	r.check(r.round)
	return interrupted
}

// waitForRandomMoment waits until a random number of lines is written, and up to 8 ms more.
func (r *killRig) waitForRandomMoment() string {
	r.t.Helper()
	n := r.rnd.IntN(scripts)
	more := time.Duration(r.rnd.IntN(8000)) * time.Microsecond
	err := poll.Wait(r.ctx, "the change to begin", limit, func(context.Context) (bool, error) {
		if n == 0 {
			return true, nil
		}

		tick := time.NewTicker(time.Millisecond) // shorter than in poll.Wait, since a step takes a few milliseconds
		defer tick.Stop()
		for range 1000 {
			if got := r.lines(); got[r.expectedLine(strconv.Itoa(n-1))] > 0 {
				return true, nil
			}

			<-tick.C
		}

		return false, nil
	})
	if err != nil {
		r.t.Fatal(err)
	}

	timer := time.NewTimer(more)
	<-timer.C
	return fmt.Sprintf("%s after %d lines", more, n)
}

// expectedLine returns the line that a script writes in this round.
func (r *killRig) expectedLine(script string) string { return strconv.Itoa(r.round) + " " + script }

// interruptedIn returns the number of interrupted tasks of a change, and the number of the first interrupted
// script.
func interruptedIn(c model.ChangeView) (int, string) {
	n := 0
	script := ""
	for _, t := range c.Tasks {
		if t.Interrupted {
			n++
			if i := strings.LastIndex(t.Description, "s"); script == "" && i >= 0 {
				script = digits(t.Description)
			}
		}
	}

	return n, script
}

// countNotOK counts the tasks of a change whose status is not OK.
func countNotOK(c model.ChangeView) int {
	n := 0
	for _, t := range c.Tasks {
		if t.Status != model.TaskOK {
			n++
		}
	}

	return n
}

// digits returns the number in the name of the script that a description mentions.
func digits(s string) string {
	i := strings.Index(s, ".sh")
	if i < 1 {
		return ""
	}

	return s[i-1 : i]
}

func describe(c model.ChangeView) string {
	var b strings.Builder
	for _, t := range c.Tasks {
		fmt.Fprintf(&b, "\n  %2d %s %s %s", t.OrderNum, t.Status, t.Description, t.Error)
	}

	return b.String()
}

// lines returns how often the scripts wrote each line.
func (r *killRig) lines() map[string]int {
	r.t.Helper()
	b, err := os.ReadFile(filepath.Join(r.agent.Root, "lines"))
	if err != nil {
		r.t.Fatal(err)
	}

	m := map[string]int{}
	for _, l := range strings.Fields(strings.ReplaceAll(string(b), " ", "~")) {
		m[strings.ReplaceAll(l, "~", " ")]++
	}

	return m
}

// check checks that every line of all rounds up to this one was written exactly once.
func (r *killRig) check(upTo int) {
	r.t.Helper()
	got := r.lines()
	for round := 0; round <= upTo; round++ {
		for s := range scripts {
			l := fmt.Sprintf("%d %d", round, s)
			if got[l] != 1 {
				r.t.Fatalf("line %q was written %d times, expected once", l, got[l])
			}
		}
	}
}

func (r *killRig) killLeader() func() func() {
	i, err := r.site.Leader(r.ctx)
	if err != nil {
		r.t.Fatal(err)
	}

	return func() func() { return r.killNode(i) }
}

func (r *killRig) killNode(i int) func() {
	r.t.Helper()
	n := r.site.Nodes[i]
	n.Kill()
	return func() {
		if err := n.Start(); err != nil {
			r.t.Fatal(err)
		}

		if err := r.site.WaitReady(r.ctx, i); err != nil {
			r.t.Fatal(err)
		}
	}
}

// killNodeOfAgent finds the node by the agent's TCP connection.
func (r *killRig) killNodeOfAgent() func() func() {
	r.t.Helper()
	var i int
	err := poll.Wait(r.ctx, "the agent's connection", limit, func(context.Context) (bool, error) {
		n, ok, err := connectedTo(r.agent.Pid(), r.site.Nodes)
		i = n
		return ok, err
	})
	if err != nil {
		r.t.Fatal(err)
	}

	return func() func() { return r.killNode(i) }
}

func (r *killRig) killAgent() func() func() {
	return func() func() {
		r.agent.Kill()
		return func() {
			if err := r.agent.Start(); err != nil {
				r.t.Fatal(err)
			}
		}
	}
}

// connectedTo returns the node to whose message bus a process has an established connection, according to
// /proc.
func connectedTo(pid int, nodes []*site.Node) (int, bool, error) {
	inodes := map[string]bool{}
	fds, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return 0, false, err
	}

	for _, fd := range fds {
		l, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%s", pid, fd.Name()))
		if n, ok := strings.CutPrefix(l, "socket:["); err == nil && ok {
			inodes[strings.TrimSuffix(n, "]")] = true
		}
	}

	table, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", pid))
	if err != nil {
		return 0, false, err
	}

	for _, l := range strings.Split(string(table), "\n")[1:] {
		f := strings.Fields(l)
		if len(f) < 10 || f[3] != "01" || !inodes[f[9]] {
			continue
		}

		_, hexPort, _ := strings.Cut(f[2], ":")
		port, err := strconv.ParseUint(hexPort, 16, 16)
		if err != nil {
			return 0, false, err
		}

		for i, n := range nodes {
			if strings.HasSuffix(n.BusAddr, ":"+strconv.FormatUint(port, 10)) {
				return i, true, nil
			}
		}
	}

	return 0, false, nil
}
