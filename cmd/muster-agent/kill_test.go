package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// file returns a step that writes and watches a file.
func file(t testing.TB, path, content string) wire.Step {
	t.Helper()
	want, err := json.Marshal(map[string]string{"content": content})
	if err != nil {
		t.Fatal(err)
	}

	watch := true
	return wire.Step{
		Type:     "files",
		Resource: path,
		Verb:     wire.VerbApply,
		Want:     want,
		Monitor:  &watch,
		Origin:   wire.Origin{Application: "app", Type: "files", Name: path},
	}
}

// script returns a step that appends a line to the file lines, slowly.
func script(t testing.TB, line string) wire.Step {
	t.Helper()
	args, err := json.Marshal(map[string]any{"argv": []string{
		"sh", "-c", "sleep 0.01; echo " + line + " >> lines; sleep 0.01",
	}})
	if err != nil {
		t.Fatal(err)
	}

	return wire.Step{Type: "executables", Resource: line, Verb: wire.VerbAct, Action: "run", Args: args}
}

func TestKilledAtRandomMoments(t *testing.T) {
	t.Parallel()
	killAtRandomMoments(t, 5)
}

// killAtRandomMoments kills the agent during changes of 20 steps, half of them scripts that append a line. Every
// change ends, no script runs twice, nothing reported as done is missing, and at most one script, which had
// started, is reported as interrupted.
func killAtRandomMoments(t *testing.T, kills int) {
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 1))
	o := agenttest.Start(t)
	root := t.TempDir()
	args := []string{
		"run", "--bus", o.URL, "--token-file", o.TokenFile(), "--state", t.TempDir(), "--root", root, "--name", "web1",
	}
	p := start(t, args...)
	id := o.WaitForAgent()
	if o.HostName(id) != "web1" {
		t.Errorf("enrolled as %q", o.HostName(id))
	}

	interrupted := 0
	for n := 1; n <= kills; n++ {
		var steps []wire.Step
		for i := range 10 {
			steps = append(steps, file(t, fmt.Sprintf("/f%d", i), fmt.Sprint(n)), script(t, fmt.Sprintf("n%d-%d", n, i)))
		}

		order := o.Order(id, n, steps...)
		o.SendUntil(order, "the first script", func() bool {
			lines, _ := os.ReadFile(filepath.Join(root, "lines"))
			return strings.Contains(string(lines), fmt.Sprintf("n%d-0\n", n))
		})

		pause := time.NewTimer(time.Duration(random.IntN(300)) * time.Millisecond)
		<-pause.C
		p.end(syscall.SIGKILL)
		p = start(t, args...)
		o.SendUntil(order, "the end of "+order.ID, func() bool { return o.Completed(order) })
		if checkResults(t, root, steps, o.Results(order.ID)) {
			interrupted++
		}
	}

	if a := o.Alerts(); len(a) > 0 {
		t.Errorf("an order caused an alert: %+v", a[0])
	}

	t.Logf("%d of %d kills hit a running script", interrupted, kills)
}

// checkResults compares the outcomes of steps with the machine.
func checkResults(t *testing.T, root string, steps []wire.Step, results map[int]wire.StepResult) (interrupted bool) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(root, "lines"))
	if err != nil && !os.IsNotExist(err) { // killed before its first script
		t.Fatal(err)
	}

	lines := map[string]int{}
	for line := range strings.SplitSeq(string(data), "\n") {
		lines[line]++
	}

	for i, s := range steps {
		r := results[i]
		switch {
		case !interrupted && r.Status == wire.StatusOK, interrupted && r.Status == wire.StatusSkipped:
		case !interrupted && r.Status == wire.StatusInterrupted && s.Verb == wire.VerbAct:
			interrupted = true
		default:
			t.Errorf("%s: %+v", s.Resource, r)
		}

		if s.Verb != wire.VerbAct {
			continue
		}

		n := lines[s.Resource]
		if n > 1 || (n == 0 && r.Status == wire.StatusOK) || (n == 1 && r.Status == wire.StatusSkipped) {
			t.Errorf("%s was reported as %s, but its line exists %d times", s.Resource, r.Status, n)
		}
	}

	return interrupted
}

func TestDriftReachesTheOrchestrator(t *testing.T) {
	t.Parallel()
	reportDrift(t, poll.Timeout)
}

// reportDrift edits a managed file, and expects the alert within limit.
func reportDrift(t *testing.T, limit time.Duration) {
	o := agenttest.Start(t)
	root := t.TempDir()
	start(t, "run", "--bus", "amqps://127.0.0.1:1", "--bus", o.URL, "--token-file",
		o.TokenFile(), "--state", t.TempDir(), "--root", root)
	order := o.Order(o.WaitForAgent(), 1, file(t, "/motd", "hello\n"))
	o.SendUntil(order, "the agent on the bus", func() bool { return o.Completed(order) })

	// The best of a few attempts counts, since the machine may be busy.
	best := time.Hour
	for n := 2; n < 6 && best > limit; n++ {
		before := len(o.Alerts())
		if err := os.WriteFile(filepath.Join(root, "motd"), []byte("by hand\n"), 0o600); err != nil {
			t.Fatal(err)
		}

		started := time.Now()
		poll.Until(t, "the alert", func() bool { return len(o.Alerts()) > before })
		best = min(best, time.Since(started))
		if a := o.Alerts()[before]; a.Compliant || a.Type != "files" ||
			a.Resource != "/motd" || a.Origin.Application != "app" {
			t.Errorf("%+v", a)
		}

		repair := o.Order(o.WaitForAgent(), n, file(t, "/motd", "hello\n"))
		o.SendUntil(repair, "the end of the drift", func() bool {
			all := o.Alerts()
			return all[len(all)-1].Compliant && o.Completed(repair)
		})
	}

	if best > limit {
		t.Errorf("reported after %v at best", best)
	}
}
