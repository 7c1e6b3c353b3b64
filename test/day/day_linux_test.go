package day

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

// release holds the two settings that change during a day.
type release struct{ port, tries int }

func firstRelease() release { return release{port: 20000, tries: 3} }

func (r release) portText() string  { return fmt.Sprint(":", r.port) }
func (r release) triesText() string { return fmt.Sprintf("MaxAuthTries %d\n", r.tries) }

// day is the work of the large organization.
type day struct {
	*organization
	release  release // in the site
	commands int     // that have been run

	background sync.WaitGroup // restarts nodes
}

// operation is something that a user waits for.
type operation struct {
	name  string
	do    func()
	check func() // asks the machines whether the operation has had its effect; may be nil
}

const applyName = "`muster apply` in 10 waves"

func newDay(in *installation) *day {
	d := &day{organization: in.large, release: firstRelease()}
	in.t.Cleanup(d.background.Wait)
	return d
}

// enrollment returns the operation that comes before all others.
func (d *day) enrollment() operation {
	do := func() {
		d.staging = d.enroll("Staging", d.hosts/10)
		d.prod = d.enroll("Prod", d.hosts-len(d.staging))
		d.waitUntilSettled()
	}

	return operation{"Enroll and configure all hosts", do, d.checkApplied}
}

// operations returns a sequence of operations that can be repeated.
func (d *day) operations() []operation {
	checkStaged := func() { d.expectText(d.staging, d.release.portText()) }
	checkPromoted := func() { d.expectText(d.prod, d.release.portText()) }
	checkReverted := func() { d.expectText(d.prod, firstRelease().portText()) }
	return []operation{
		{"`muster status`", func() { d.run("status") }, nil},
		{"`muster plan` without changes", func() { d.run("plan", "--detailed-exitcode") }, nil},
		{"`muster plan` with a new setting", d.editAndPlan, nil},
		{applyName, func() { d.rollOut("apply", "--batch", "10%") }, d.checkApplied},
		{"`muster apply` for Staging", d.applySharedSetting, checkStaged},
		{"`muster promote`", func() { d.rollOut("promote", "Prod") }, checkPromoted},
		{"Drift appears on a tenth of the hosts", d.drift, nil},
		{"`muster promote` repairs that drift", func() { d.rollOut("promote", "Prod") }, checkPromoted},
		{"`muster revert`", func() { d.rollOut("revert", d.lastRevision()) }, checkReverted},
		{"`muster run`", d.runCommand, d.checkCommands},
		{"`muster vuln list`", func() { d.expectOutput(sourceName(0), "vuln", "list") }, nil},
	}
}

// failover returns an operation that restarts a node.
func (d *day) failover() operation {
	return operation{"`muster apply` in 10 waves, losing the leader", d.applyAndKillLeader, d.checkApplied}
}

func (d *day) rollOut(args ...string) {
	d.run(append(args, "--yes", "--timeout", waitLimit.String())...)
}

func (d *day) expectOutput(want string, args ...string) {
	d.t.Helper()
	if out := d.run(args...); !strings.Contains(out, want) {
		d.t.Fatalf("muster %s has printed no %q:\n%.2000s", strings.Join(args, " "), want, out)
	}
}

// editSite changes one of Prod's own settings, which needs no promotion.
func (d *day) editSite() {
	d.release.tries++
	d.writeSite(d.release)
}

func (d *day) applySharedSetting() {
	d.release.port++
	d.writeSite(d.release)
	d.rollOut("apply")
}

func (d *day) editAndPlan() {
	d.editSite()
	d.expectOutput(d.release.triesText(), "plan")
}

func (d *day) runCommand() {
	d.commands++
	d.run("run", "-l", "*", "--yes", "--wait-offline", "--", "echo", fmt.Sprint(d.commands))
}

func (d *day) drift() {
	drifting := d.prod[:d.hosts/10]
	for _, a := range drifting {
		a.damage <- struct{}{}
	}

	d.waitForHosts("status:drifted", len(drifting))
}

// applyAndKillLeader kills the leader once a host in the middle of the rollout has the change.
func (d *day) applyAndKillLeader() {
	leader, err := d.site.Leader(d.t.Context())
	must(d.t, err)
	d.editSite()

	d.background.Go(func() {
		for range sleep.Every(d.t.Context(), 10*time.Millisecond) {
			if d.prod[len(d.prod)/2].machine.has(d.release.triesText()) {
				d.site.Nodes[leader].Kill()
				d.startLater(leader)
				return
			}
		}
	})

	d.rollOut("apply", "--batch", "10%")
}

// startLater starts a stopped node after the others have had to do without it.
func (d *day) startLater(node int) {
	if !sleep.For(d.t.Context(), 5*time.Second) {
		return
	}

	if err := d.site.Nodes[node].Start(); err != nil {
		d.t.Error(err)
	}
}

func (d *day) checkApplied() {
	d.expectText(d.prod, d.release.triesText())
	d.expectText(d.staging, d.release.portText())
	d.expectText(d.prod, firstRelease().portText())
}

func (d *day) expectText(agents []*lightAgent, text string) {
	d.t.Helper()
	if n := countMachines(agents, func(m *machine) bool { return !m.has(text) }); n > 0 {
		d.t.Fatalf("%d of %d machines have drift, or no file with %q", n, len(agents), text)
	}
}

func (d *day) checkCommands() {
	d.t.Helper()
	if n := countMachines(d.allAgents(), func(m *machine) bool { return !m.hasRunOnce(d.commands) }); n > 0 {
		d.t.Fatalf("%d machines have not run each of %d commands exactly once", n, d.commands)
	}
}

func (op operation) doAndCheck() {
	op.do()
	if op.check != nil {
		op.check()
	}
}

func TestEachOperationOfADayReachesTheMachines(t *testing.T) {
	d := newDay(install(t, config{hosts: 20, tenants: 1}))
	d.enrollment().doAndCheck()
	for _, op := range append(d.operations(), d.failover()) {
		t.Log(op.name)
		op.doAndCheck()
	}

	d.waitUntilSettled()
}
