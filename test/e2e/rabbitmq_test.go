//go:build lab

package e2e

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/dispatch/bus/rabbittest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// queryMachine reads a file and a sensor of the machine through the broker.
func (r *killRig) queryMachine(root string) {
	r.t.Helper()
	text := strings.Repeat("0123456789abcdef", 40<<10) // long enough to be sent in several parts
	if err := os.WriteFile(filepath.Join(root, "large"), []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}

	var got []byte
	op := client.Op{
		Name:   "host.instance.files.show",
		Params: r.params("host", "victim"),
		Query:  url.Values{"path": {"/large"}},
	}

	r.call(op, &got)
	if string(got) != text {
		r.t.Errorf("a file of the machine: %d bytes of %d", len(got), len(text))
	}

	var status struct{ Status map[string]float64 }
	op = client.Op{
		Name:   "host.instance.status.show",
		Params: r.params("host", "victim", "coll", "hosts", "sensor", "uptime"),
	}

	r.call(op, &status)
	if status.Status["uptime"] <= 0 {
		r.t.Errorf("a sensor of the machine: %v", status)
	}
}

// discoverThrough accepts a machine without a token, whose address the broker does not report.
func (r *killRig) discoverThrough(broker string) {
	r.call(client.Op{Name: "discovery.update", Params: r.params(), Body: map[string]any{"enabled": true}}, nil)
	a, err := r.site.StartAgent(site.AgentConfig{
		Host:  "found",
		Root:  filepath.Join(r.dir, "found"),
		Buses: []string{broker},
		Args:  []string{"--discover", r.params()["org"] + "/" + r.params()["env"], "--trust", agent.TrustFirstUse},
	})
	if err != nil {
		r.t.Fatal(err)
	}

	var pending spec.List[spec.PendingMachine]
	poll.Until(r.t, "the pending machine", func() bool {
		r.call(client.Op{Name: "discovery.machines.list", Params: r.params()}, &pending)
		return len(pending.Items) == 1
	})

	if pending.Items[0].Address != "" {
		r.t.Errorf("the machine has the address %s", pending.Items[0].Address)
	}

	r.call(client.Op{
		Name:   "discovery.accept",
		Params: r.params(),
		Body:   spec.AcceptRequest{Codes: []string{pending.Items[0].Code}},
	}, nil)

	poll.Until(r.t, "the identity of the accepted machine", func() bool {
		id, _ := agent.ReadIdentity(a.State)
		return id != nil
	})
}

// TestRabbitMQLostMidChange stops RabbitMQ during a change, deletes all its data, and starts it again. The
// change must succeed, and each script must have run exactly once. Before that, the broker must not be able to
// read any message.
func TestRabbitMQLostMidChange(t *testing.T) {
	t.Parallel()
	rabbittest.Need(t)
	ports, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		t.Fatal(err)
	}

	r := &killRig{rig: startSite(t, site.Config{
		Nodes:           1,
		Bus:             fmt.Sprintf("amqp://orchestrator@127.0.0.1:%d", ports[0]),
		BusPasswordFile: rabbittest.PasswordFile(t),
	})}

	b := rabbittest.StartAt(t, rabbittest.Options{Port: ports[0], Auth: "http://" + r.site.Nodes[0].Admin + "/bus/auth"})
	a, err := r.site.StartAgent(site.AgentConfig{
		Host:      "victim",
		TokenFile: r.enrollToken(1),
		Root:      filepath.Join(r.dir, "root"),
		Buses:     []string{b.AgentURL},
	})
	if err != nil {
		t.Fatal(err)
	}

	r.agent = a
	r.waitState("victim", model.HostReady)
	var id *agent.Identity
	poll.Until(t, "the agent's identity", func() bool {
		id, _ = agent.ReadIdentity(a.State)
		return id != nil
	})

	checkTap := r.tapBroker(b.URL, id.Agent)
	r.queryMachine(a.Root)
	r.expectMuster(0, 0, "inventory run facts -n victim --full --wait-offline", "kernelName: linux")
	doc, texts := killApplication()
	for name, text := range texts { // all scripts but the first wait for a file, which keeps the change from ending
		if name != "s0.sh" {
			texts[name] = strings.Replace(text, "\n", "\nwhile [ ! -e go ]; do sleep 0.05; done\n", 1)
		}
	}

	gate := filepath.Join(a.Root, "go")
	open := func() {
		if err := os.WriteFile(gate, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	open()
	r.application(doc, texts)
	r.install("victim", "lines")
	r.set("context", "settings.create", r.params("host", "victim", "app", "lines"), "round", "0")
	r.waitForChanges("victim")
	r.check(0)
	checkTap("/opt/s1.sh", ">> lines", "/large", "0123456789abcdef", "kernelName", `"outcomes"`)
	r.discoverThrough(b.AgentURL)
	r.expectMuster(0, 0, "org rotate-keys "+r.params()["org"], "GENERATION")
	count := func() (n int) {
		for s := range scripts {
			n += r.lines()[r.expectedLine(strconv.Itoa(s))]
		}

		return n
	}

	if err := os.Remove(gate); err != nil {
		t.Fatal(err)
	}

	r.round++
	r.set("context", "settings.update", r.params("host", "victim", "app", "lines", "key", "round"),
		"round", strconv.Itoa(r.round))
	if err := poll.Wait(r.ctx, "the first line", limit, func(context.Context) (bool, error) {
		return count() > 0, nil
	}); err != nil {
		t.Fatal(err)
	}

	b.Ctl(t, "stop_app")
	done := count()
	if done == scripts {
		t.Error("the broker stopped after the change was done, so nothing was tested")
	}

	b.Ctl(t, "reset")
	open()
	at := time.Now()
	b.Ctl(t, "start_app")
	changes := r.waitForChanges("victim")
	if last := changes[len(changes)-1]; last.Failed() {
		t.Errorf("the change failed: %s", describe(last))
	}

	r.check(r.round)
	t.Logf("%d of %d lines were written when the broker stopped; the change was done %.1f s after the broker's restart",
		done, scripts, time.Since(at).Seconds())
	r.cancelChanges()
}

// cancelChanges cancels a change that waits for another, and then the other one while it runs. No step of the
// first may run. The second finishes its current step and starts no other. The next change runs completely.
func (r *killRig) cancelChanges() {
	r.t.Helper()
	gate := func(step int) string { return filepath.Join(r.agent.Root, "go"+strconv.Itoa(step)) }
	open := func(step int) {
		r.t.Helper()
		if err := os.WriteFile(gate(step), nil, 0o600); err != nil {
			r.t.Fatal(err)
		}
	}

	c, err := r.site.Client(0)
	if err != nil {
		r.t.Fatal(err)
	}

	for i := range scripts { // each step writes its line, then waits for a file
		name := fmt.Sprintf("s%d.sh", i)
		text := fmt.Sprintf("#!/bin/sh\necho ${round} %d >> lines\nwhile [ ! -e go%d ]; do sleep 0.05; done\n", i, i)
		op := client.Op{Name: "files.content.set", Level: "application", Params: r.params("app", "lines", "file", name)}
		if err := c.Upload(r.ctx, op, name, []byte(text)); err != nil {
			r.t.Fatal(err)
		}
	}

	r.waitForChanges("victim")
	first := r.round + 1
	next := r.round + 2
	r.round = next
	for _, round := range []int{first, next} {
		r.set("context", "settings.update", r.params("host", "victim", "app", "lines", "key", "round"),
			"round", strconv.Itoa(round))
	}

	line := func(round, step int) int { return r.lines()[fmt.Sprintf("%d %d", round, step)] }
	wait := func(what string, ok func() bool) {
		r.t.Helper()
		if err := poll.Wait(r.ctx, what, limit, func(context.Context) (bool, error) { return ok(), nil }); err != nil {
			r.t.Fatal(err)
		}
	}

	open(0)
	wait("the second step to begin", func() bool { return line(first, 1) == 1 })
	list, err := c.ListChanges(r.ctx, r.site.Org, r.site.Env, "victim")
	pending := list.Items
	if err != nil || len(pending) != 2 {
		r.t.Fatalf("the pending changes: %+v, %v", pending, err)
	}

	num := func(k int) map[string]string {
		return r.params("host", "victim", "num", strconv.Itoa(pending[k].OrderNum))
	}
	r.call(client.Op{Name: "host.changes.cancel", Params: num(1)}, nil)
	var ended model.ChangeView
	r.call(client.Op{Name: "host.changes.show", Params: num(1)}, &ended)
	if ended.Pending() || !ended.Failed() {
		r.t.Errorf("a change that was canceled before its start: %s", describe(ended))
	}

	r.call(client.Op{Name: "host.changes.cancel", Params: num(0)}, nil)
	wait("the agent to receive the cancellation", func() bool {
		return strings.Contains(r.agent.Tail(), "the order was canceled")
	})
	for i := range scripts {
		open(i)
	}

	r.waitForChanges("victim")
	r.call(client.Op{Name: "host.changes.show", Params: num(0)}, &ended)
	for step := range scripts {
		want := 0
		if step <= 1 { // the second step was running when the agent received the cancellation
			want = 1
		}

		if got := line(first, step); got != want || line(next, step) != 0 {
			r.t.Errorf("step %d: %d lines of the change that was canceled while it ran, expected %d, "+
				"and %d of the one that was canceled before its start: %s",
				step, got, want, line(next, step), describe(ended))
		}
	}

	if !ended.Failed() || ended.Pending() {
		r.t.Errorf("the change that was canceled while it ran: %s", describe(ended))
	}

	r.round++
	r.set("context", "settings.update", r.params("host", "victim", "app", "lines", "key", "round"),
		"round", strconv.Itoa(r.round))
	if changes := r.waitForChanges("victim"); changes[len(changes)-1].Failed() {
		r.t.Errorf("the change after both: %s", describe(changes[len(changes)-1]))
	}

	for step := range scripts {
		if line(r.round, step) != 1 {
			r.t.Errorf("step %d of the change after both: %d lines", step, line(r.round, step))
		}
	}
}

func TestLeaderThatCannotReachRabbitMQHandsOver(t *testing.T) {
	t.Parallel()
	rabbittest.Need(t)
	ports, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		t.Fatal(err)
	}

	r := startSite(t, site.Config{
		Bus:             fmt.Sprintf("amqp://orchestrator@127.0.0.1:%d", ports[0]),
		BusPasswordFile: rabbittest.PasswordFile(t),
		Place: func(i int) site.Place {
			if i > 0 {
				return site.Place{}
			}

			return site.Place{Args: []string{"--bus", "amqp://orchestrator@127.0.0.1:1"}}
		},
	})

	b := rabbittest.StartAt(t, rabbittest.Options{Port: ports[0], Auth: "http://" + r.site.Nodes[0].Admin + "/bus/auth"})
	_, err = r.site.StartAgent(site.AgentConfig{
		Host:      "web1",
		TokenFile: r.enrollToken(1),
		Root:      filepath.Join(r.dir, "root"),
		Buses:     []string{b.AgentURL},
	})
	if err != nil {
		t.Fatal(err)
	}

	r.waitState("web1", model.HostReady)
	if leader, err := r.site.Leader(t.Context()); err != nil || leader == 0 {
		t.Errorf("node %d leads: %v", leader, err)
	}
}
