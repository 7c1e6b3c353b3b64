package api_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/provision"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/free"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

const (
	serverMAC    = "52:54:00:00:00:0a"
	createServer = `{"method": "POST", "path": "` + waveEnv + `/hosts/", "body": {"name": "vm", "platform": "rack"}}`
	createRack   = `{"method": "POST", "path": "` + inAcme + `/platforms/",
		"body": {"name": "rack", "driver": {"className": "metal"}}}`
	installWeb  = `{"method": "POST", "path": "` + siteVM + `/applications/", "body": {"application": "web"}}`
	siteOutcome = inAcme + "/outcome?site=s"
)

// erasing is siteWrites with --destroy for a host.
func erasing(host string, writes ...string) string {
	return strings.Replace(siteWrites(writes...), "{", `{"destroy": ["`+host+`"], `, 1)
}

// forSuccessor turns writes for the host vm into writes for the host next.
func forSuccessor(writes ...string) string {
	return strings.NewReplacer(`"vm"`, `"next"`, "/vm/", "/next/").Replace(strings.Join(writes, ", "))
}

// machineOf returns the machine of a host in Dev, or nil.
func (g gatedSite) machineOf(name string) *model.MachineRow {
	view := g.db.Local()
	host, err := lookup.ByName[model.HostRow](view, g.Env, name)
	if err != nil {
		return nil
	}

	machine, _ := state.Get[model.MachineRow](view, host.ID)
	return machine
}

// enrollMachine starts the agent of a host's new machine.
func (g gatedSite) enrollMachine(name string) {
	machine := g.machineOf(name)
	g.Do(func(tx *state.Tx) error {
		token, _, err := instances.MachineToken(tx, g.Org, machine.ID)
		g.Must(err)
		key := make([]byte, 32)
		_, err = enrollment.Enroll(tx,
			enrollment.Enrollment{TokenID: token, AgentID: name, Name: name, PublicKey: key, SealingKey: key})
		return err
	})

	g.Names = append(g.Names, name)
	g.IDs[name] = machine.HostID
	g.SetOnline(name, true)
}

// reportState records the state in which the platform has seen a host's machine.
func (g gatedSite) reportState(name string, status model.MachineState) {
	seen := g.machineOf(name)
	g.Do(func(tx *state.Tx) error {
		return machines.RecordMachineStatus(tx, seen, machines.MachineStatus{State: status})
	})
}

// bootsInstaller lets the driver of physical servers do its work, and reports whether the server would now be erased
// if it booted from the network.
func (g gatedSite) bootsInstaller() bool {
	g.answerDriver(machines.DriverResult{Handle: "server", Addresses: []string{serverMAC}, Next: model.StepCall})
	machine := g.machineOf("vm")
	if machine == nil {
		return false
	}

	boot := machines.NetworkBoot{MAC: serverMAC, ID: "boot"}
	installs, err := machines.RecordNetworkBoot(state.DryRun(g.db.Local(), ""), g.Org, machine.ID, boot)
	g.Must(err)
	return installs
}

// Naming a server allows one installation. That permission ends with the installation, its record, or a restore.
func TestNoSequenceInstallsAServerThatWasNotNamed(t *testing.T) {
	g := newGatedSite(t, 0, `{}`, withMachines)
	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	declaration := []string{createRack, createServer, provisionVM}
	backups := [][]byte{g.db.Save(t)}
	retire := func(destroy bool) {
		g.raw("POST", runOnHosts,
			fmt.Sprintf(`{"q": "name:vm", "action": "retire", "skipCleanup": true, "destroy": %t}`, destroy))
		g.Lead()
	}

	steps := []struct {
		name string
		run  func()
	}{
		{"apply", func() { g.write("POST", siteApply, siteWrites(declaration...)) }},
		{"apply", func() { g.write("POST", siteApply, erasing("other", declaration...)) }},
		{"name", func() { g.write("POST", siteApply, erasing("vm", declaration...)) }},
		{"name", func() { g.write("POST", siteApply, erasing("Dev/vm", declaration...)) }},
		{"restore", func() { g.db.Restore(t, backups[random.IntN(len(backups))]) }},
		{"forget", func() { g.raw("PUT", siteVM+"/instance/_forget", "") }},
		{"retire", func() { retire(random.IntN(2) == 0) }},
		{"fail", func() { g.answerDriver(machines.DriverResult{Error: "timeout", Final: true}) }},
		{"enroll", g.confirmMachines},
	}

	var history []string
	isAllowed := false
	for range 400 {
		before := g.machineOf("vm")
		step := steps[random.IntN(len(steps))]
		history = append(history, step.name)
		step.run()
		if step.name != "apply" {
			isAllowed = step.name == "name" && (before == nil || before.Provisioning)
		}

		if got := g.bootsInstaller(); got != isAllowed {
			t.Fatalf("seed %d: the server gets the installer: %t, after %v", seed, got, history)
		}

		backups = append(backups, g.db.Save(t))
	}
}

func TestApplyRedirectsOrRepeatsAnInstallationOnlyByName(t *testing.T) {
	g := newGatedSite(t, 0, `{}`, withMachines)
	g.write("POST", siteApply, erasing("vm", createRack, createServer, provisionVM))
	otherServer := `{"method": "POST", "path": "` + siteVM + `/settings/", "body": {"key": "mac_address", "value": "b"}}`
	g.ask("admin", "POST", siteApply, siteWrites(createRack, otherServer), 409, "may belong to another server")
	inherited := strings.Replace(otherServer, siteVM, waveEnv, 1)
	g.ask("admin", "POST", siteApply, siteWrites(createRack, inherited), 409, "may belong to another server")
	g.ask("admin", "POST", siteApply, strings.ReplaceAll(siteWrites(createRack, otherServer), "mac_", "power."), 409, "")
	g.write("POST", siteApply, erasing("vm", createRack, otherServer))

	g.answerDriver(machines.DriverResult{Error: "timeout", Final: true})
	g.ask("ann", "GET", siteOutcome, "", 200, `"state":"blocked"`)
}

func TestMachineStaysWhileItsSuccessorMayNotBeInstalled(t *testing.T) {
	g, _ := newSiteWithMachine(t)
	g.write("POST", siteApply, siteWrites(createRack, forSuccessor(createServer, provisionVM), destroyVM, deleteVM))
	if work := machines.Machines(g.db.Local(), g.Org); len(work) > 0 {
		t.Errorf("the drivers have the work %+v", work)
	}
}

func TestApplyRebuildsOnlyAMachineThatNeverEnrolled(t *testing.T) {
	g := newMachineSite(t, 0, `{}`)
	g.write("POST", siteApply, siteWrites(createVM, provisionVM))
	expectRebuild := func(when string, want bool) {
		t.Helper()
		g.answerDriver(machines.DriverResult{Handle: "handle", Next: model.StepEnroll})
		old := g.machineOf("vm").ID
		plan := g.plan("POST", siteApply+"?", erasing("vm", provisionVM))
		g.ask("ann", "POST", siteApply+"?plan="+plan.ID, erasing("vm", provisionVM), 200, "")
		if machines.IsBeingDestroyed(g.db.Local(), old) != want || (g.machineOf("vm").ID != old) != want {
			t.Fatalf("%s: want a rebuild: %t, got %+v", when, want, machines.Machines(g.db.Local(), g.Org))
		}
	}

	for range 5 { // the plan's ID must not depend on the order of the machines' random IDs
		expectRebuild("before the enrollment", true)
	}

	backup := g.db.Save(t)
	g.answerDriver(machines.DriverResult{Handle: "handle", Next: model.StepEnroll})
	g.enrollMachine("vm")
	expectRebuild("after the enrollment", false)
	g.Do(func(tx *state.Tx) error {
		_, err := enrollment.CreateEnrollToken(tx, g.Env, "again", make([]byte, 32), 1, time.Time{}, "admin")
		g.Must(err)
		return enrollment.Reenroll(tx, g.Org, g.IDs["vm"], "again")
	})
	expectRebuild("while it waits to enroll again", false)

	g.db.Restore(t, backup)
	expectRebuild("after a restore", false)
	g.answerDriver(machines.DriverResult{Error: "timeout", Final: true})
	g.write("POST", siteApply, siteWrites(provisionVM))
	expectRebuild("after a restore and a retry", false)
}

// finishMachineWork runs the leader's provisioning until the machine with an ID has no work.
func (g gatedSite) finishMachineWork(id string) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(g.t.Context())
	defer cancel()

	duty := provision.New(provision.Config{
		Store: g.db,
		Log:   slog.New(slog.DiscardHandler),
		Poll:  time.Millisecond,
		DriverQueries: provision.DriverQueries{
			Drivers:   drivers.Set{ByClass: map[string]drivers.Driver{"sim": free.Driver{}}},
			ClusterID: func() string { return "here" },
		},
	})
	wg.Go(func() { _ = duty.Run(ctx) }) // the term never ends
	poll.Until(g.t, "the end of the work", func() bool {
		_, hasWork := state.Get[model.MachineWork](g.db.Local(), id)
		return !hasWork
	})
}

func TestReplacedMachineIsDestroyedOnlyIfTheRestSucceeds(t *testing.T) {
	succeed := func(g gatedSite) {
		g.enrollMachine("next")
		g.Settle()
	}
	fail := func(g gatedSite) {
		g.Failing = []string{"next"}
		succeed(g)
	}
	promoted := func(g gatedSite) {
		g.write("POST", inAcme+"/environments/", `{"name": "First"}`)
		g.write("PUT", waveEnv, `{"promoteFrom": "First"}`)
	}

	for name, c := range map[string]struct {
		before, after func(gatedSite)
		edit          string
		isDestroyed   bool
	}{
		"success":                  {after: succeed, isDestroyed: true},
		"success with promoteFrom": {before: promoted, after: succeed, isDestroyed: true},
		"failure":                  {after: fail},
		"failure with promoteFrom": {before: promoted, after: fail},
		"old host has failed": {after: succeed, isDestroyed: true, before: func(g gatedSite) {
			g.Failing = []string{"vm"}
			g.setPort("81", "")
		}},
		"old host misses an edit": {
			before:      func(g gatedSite) { g.SetOnline("vm", false) },
			edit:        `, {"method": "PUT", "path": "` + portOf + `", "body": ` + port("81") + `}`,
			after:       succeed,
			isDestroyed: true,
		},
		"new machine is off": {after: func(g gatedSite) {
			succeed(g)
			g.reportState("next", model.MachineStopped)
		}},
		"new host stays offline": {after: func(g gatedSite) {
			g.enrollMachine("next")
			g.SetOnline("next", false)
			g.Advance(25 * time.Hour)
		}},
		"restore": {after: func(g gatedSite) {
			succeed(g)
			g.db.Restore(g.t, g.db.Save(g.t))
		}},
		"revert": {after: func(g gatedSite) {
			g.ask("ann", "POST", siteApply, siteWrites(provisionVM), 200, "")
			succeed(g)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			g := newMachineSite(t, 1, `{}`)
			g.write("POST", siteApply, siteWrites(createVM, installWeb, provisionVM))
			started := machines.DriverResult{Handle: "handle", Next: model.StepEnroll}
			g.answerDriver(started)
			g.enrollMachine("vm")
			g.Settle()
			if c.before != nil {
				c.before(g)
				g.Settle()
			}

			old := g.machineOf("vm").ID
			replacement := siteWrites(forSuccessor(createVM, installWeb, provisionVM), destroyVM, deleteVM+c.edit)
			g.ask("ann", "POST", siteApply+"?batch=1", replacement, 200, "")
			g.Settle()
			work, _ := state.Get[model.MachineWork](g.db.Local(), g.machineOf("next").ID)
			g.Do(func(tx *state.Tx) error { return machines.RecordDriverResult(tx, work.MachineID, work.Mark, started) })

			c.after(g)
			g.finishMachineWork(old)
			if got := g.machineOf("vm") == nil; got != c.isDestroyed {
				t.Errorf("the old machine is destroyed: %t, with the outcome %s", got, g.raw("GET", siteOutcome, "").body)
			}
		})
	}
}

func TestSiteIsBlockedWhileItsMachineDoesNotRun(t *testing.T) {
	g, _ := newSiteWithMachine(t)
	for status, want := range map[model.MachineState]string{
		model.MachineStopped: "muster machine start",
		model.MachinePaused:  "muster machine resume",
		model.MachineRunning: `"state":"succeeded"`,
	} {
		g.reportState("vm", status)
		g.ask("ann", "GET", siteOutcome, "", 200, want)
		g.ask("ann", "GET", siteOutcome+"&only=applications", "", 200, `"state":"succeeded"`)
	}
}
