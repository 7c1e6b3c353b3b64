package api_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// answerDriver records the same result for all open work on machines.
func (s *site) answerDriver(result machines.DriverResult) {
	s.t.Helper()
	for _, w := range state.List[model.MachineWork](s.db.Local(), model.OpenMachineWork) {
		s.update(func(tx *state.Tx) error { return machines.RecordDriverResult(tx, w.MachineID, w.Mark, result) })
	}
}

// confirmMachines gives each new machine a handle and puts it in service, as its driver and agent would.
func (s *site) confirmMachines() {
	s.t.Helper()
	for _, w := range state.List[model.MachineWork](s.db.Local(), model.OpenMachineWork) {
		s.update(func(tx *state.Tx) error {
			machine, _ := state.Edit[model.MachineRow](tx, w.HostID)
			machine.Handle = "handle"
			machine.Provisioning = false
			machine.State = model.MachineRunning
			state.Delete[model.MachineWork](tx, machine.ID)
			return state.Put(tx, machine)
		})
	}
}

const (
	siteApply = inAcme + "/_apply"
	siteVM    = waveEnv + "/hosts/vm"

	createVM    = `{"method": "POST", "path": "` + waveEnv + `/hosts/", "body": {"name": "vm", "platform": "vms"}}`
	provisionVM = `{"method": "POST", "path": "` + siteVM + `/instance/"}`
	destroyVM   = `{"method": "DELETE", "path": "` + siteVM + `/instance/"}`
	deleteVM    = `{"method": "DELETE", "path": "` + siteVM + `"}`
)

func siteWrites(writes ...string) string {
	return `{"site": "s", "writes": [` + strings.Join(writes, ", ") + `]}`
}

// newMachineSite returns a site with the platform vms and no machine on it.
func newMachineSite(t *testing.T, hosts int, gates string) gatedSite {
	g := newGatedSite(t, hosts, gates, withMachines)
	g.ask("admin", "POST", inAcme+"/platforms/", `{"name": "vms", "driver": {"className": "sim"}}`, 201, "")
	return g
}

func TestMachinesOfASiteNeedPermissionAndApproval(t *testing.T) {
	g := newMachineSite(t, 1, `{}`)
	g.ask("ann", "POST", siteApply, siteWrites(createVM), 200, "")
	g.write("PUT", waveEnv, `{"gates": {"approvalAbove": 0}}`)
	g.user("eve", model.GroupAuthors, "acme")

	for _, writes := range []string{siteWrites(provisionVM), siteWrites(destroyVM, deleteVM)} {
		g.ask("eve", "POST", siteApply, writes, 403, "machine Dev/vm")
		request := g.store("ann", "POST", siteApply, writes, "must approve")
		if state.Any[model.MachineWork](g.db.Local(), model.OpenMachineWork) {
			t.Fatal("a driver has work before the approval")
		}

		g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
		if writes == siteWrites(provisionVM) {
			g.confirmMachines()
		}
	}

	g.ask("ann", "GET", siteVM+"/instance/", "", 200, `"step":"destroy"`)
	g.answerDriver(machines.DriverResult{})
	g.ask("ann", "GET", siteVM, "", 404, "")
}

func TestSiteDestroysOnlyThePlannedMachineThatItOwns(t *testing.T) {
	g := newMachineSite(t, 1, `{}`)
	g.ask("ann", "POST", siteApply, siteWrites(createVM, provisionVM), 200, "")
	g.confirmMachines()
	plan := g.plan("POST", siteApply+"?", siteWrites(destroyVM))
	if got := fmt.Sprint(plan.Machines); !strings.Contains(got, "Dev/vm destroy destroy its machine and disks") {
		t.Errorf("the plan has the machines %s", got)
	}

	g.ask("ann", "PUT", siteVM+"/instance/_forget", "", 202, "")
	g.ask("ann", "POST", siteVM+"/instance/", "{}", 201, "")
	g.confirmMachines()
	expectSpared := func() {
		t.Helper()
		g.ask("ann", "POST", siteApply+"?dry_run=true", siteWrites(destroyVM), 200, "nothing is destroyed")
		g.ask("ann", "POST", siteApply, siteWrites(destroyVM), 200, "")
		if state.Any[model.MachineWork](g.db.Local(), model.OpenMachineWork) {
			t.Fatal("the site destroys a machine that it does not own")
		}
	}

	expectSpared()
	claim := siteWrites(provisionVM)
	g.user("eve", model.GroupAuthors, "acme")
	g.ask("eve", "POST", siteApply, claim, 200, "")
	expectSpared()

	g.ask("ann", "POST", siteApply, claim, 200, "")
	g.ask("ann", "POST", siteApply+"?plan="+plan.ID, siteWrites(destroyVM), 409, "the plan has changed")
	g.ask("ann", "POST", siteApply, siteWrites(destroyVM), 200, "")
}

func TestNewMachineOfASiteWaitsForItsWaves(t *testing.T) {
	g := newMachineSite(t, 3, `{}`)
	setPort := `{"method": "PUT", "path": "` + portOf + `", "body": ` + port("81") + `}`
	id := g.write("POST", siteApply+"?batch=1", siteWrites(setPort, createVM, provisionVM))
	g.Lead()
	g.ask("ann", "GET", id, "", 200, `"pending":2`)

	work, _ := state.Find[model.MachineWork](g.db.Local(), model.OpenMachineWork)
	if !machines.AwaitsRelease(g.db.Local(), work) {
		t.Error("the machine would be created without the site's settings")
	}

	poll.Until(t, "the release", func() bool {
		g.Work()
		g.Lead()
		return !machines.AwaitsRelease(g.db.Local(), work)
	})
}

func TestRolloutOfASiteSkipsTheHostThatItDeletes(t *testing.T) {
	g := newMachineSite(t, 1, `{}`)
	install := `{"method": "POST", "path": "` + siteVM + `/applications/", "body": {"application": "web"}}`
	g.ask("ann", "POST", siteApply, siteWrites(createVM, install, provisionVM), 200, "")
	g.confirmMachines()

	setPort := `{"method": "PUT", "path": "` + portOf + `", "body": ` + port("81") + `}`
	id := g.write("POST", siteApply, siteWrites(setPort, destroyVM, deleteVM))
	g.answerDriver(machines.DriverResult{})
	g.Work()
	g.expect(id, "succeeded", model.RolloutCounts{Succeeded: 1, Skipped: 1})
}

func TestComodITsClientLearnsWhetherTheMachineWasDestroyed(t *testing.T) {
	g := newMachineSite(t, 1, `{}`)
	g.ask("ann", "POST", siteApply, siteWrites(createVM, provisionVM), 200, "")
	g.confirmMachines()
	for _, c := range []struct {
		result          machines.DriverResult
		status, machine int
	}{{machines.DriverResult{Error: "it is protected", Final: true}, 409, 200}, {machines.DriverResult{}, 204, 404}} {
		response := make(chan answer)
		go func() { response <- g.raw("DELETE", siteVM+"/instance/", "") }()
		poll.Until(t, "the work", func() bool { return state.Any[model.MachineWork](g.db.Local(), model.OpenMachineWork) })
		g.answerDriver(c.result)
		if a := <-response; a.status != c.status || !strings.Contains(a.body, c.result.Error) {
			t.Errorf("got %d %s, want status %d", a.status, a.body, c.status)
		}

		g.ask("ann", "GET", siteVM+"/instance/", "", c.machine, "")
	}
}

// newSiteWithMachine returns a site in which the host vm has a running machine, and the ID of that machine.
func newSiteWithMachine(t *testing.T) (g gatedSite, machineID string) {
	g = newMachineSite(t, 1, `{}`)
	g.ask("ann", "POST", siteApply, siteWrites(createVM, provisionVM), 200, "")
	work, _ := state.Find[model.MachineWork](g.db.Local(), model.OpenMachineWork)
	g.confirmMachines()
	return g, work.MachineID
}

func TestRolloutDoesNotTakeAForgottenMachineForDestroyed(t *testing.T) {
	for name, action := range map[string]string{
		"destroy": `"destroy"`,
		"retire":  `"retire", "destroy": true, "skipCleanup": true`,
	} {
		t.Run(name, func(t *testing.T) {
			g, machineID := newSiteWithMachine(t)
			id := g.write("POST", runOnHosts, `{"q": "name:vm", "action": `+action+`}`)
			g.Lead()
			g.ask("ann", "PUT", siteVM+"/instance/_forget", "", 409, "muster machine forget --operation "+machineID)

			// This is the way out if the platform no longer exists. The leader sees only the result of both requests.
			g.ask("ann", "DELETE", inAcme+"/machines/"+machineID, "", 204, "")
			g.ask("ann", "PUT", siteVM+"/instance/_forget", "", 202, "")
			g.Lead()
			g.ask("ann", "GET", id+"/hosts/", "", 200, "it may still exist")

			g.ask("ann", "PUT", id+"/_retry", "", 200, "")
			g.Lead()
			g.expect(id, "failed", model.RolloutCounts{Failed: 1})
		})
	}
}

func TestComodITsClientLearnsThatTheDestructionWasCalledOff(t *testing.T) {
	g, machineID := newSiteWithMachine(t)
	response := make(chan answer)
	go func() { response <- g.raw("DELETE", siteVM+"/instance/", "") }()
	poll.Until(t, "the work", func() bool { return state.Any[model.MachineWork](g.db.Local(), model.OpenMachineWork) })
	g.ask("ann", "DELETE", inAcme+"/machines/"+machineID, "", 204, "")
	if a := <-response; a.status != 409 || !strings.Contains(a.body, "may still exist") {
		t.Errorf("got %d %s", a.status, a.body)
	}
}

func TestRolloutSaysWhatAPlatformHasNotDone(t *testing.T) {
	g, _ := newSiteWithMachine(t)
	id := g.write("POST", runOnHosts, `{"q": "name:vm", "action": "power", "verb": "reboot"}`)
	runner := g.Runner()
	runner.World.Driver = fakeMachines{}.Driver
	poll.Until(t, "the work", func() bool {
		_, err := runner.Step(t.Context(), state.NewWatchSet())
		g.Must(err)
		return state.Any[model.MachineWork](g.db.Local(), model.OpenMachineWork)
	})

	g.answerDriver(machines.DriverResult{MachineStatus: machines.MachineStatus{State: model.MachineRunning}})
	g.Lead()
	g.ask("ann", "GET", id+"/hosts/", "", 200, "its services were not checked")

	id = g.write("POST", runOnHosts, `{"q": "name:h00", "action": "destroy"}`)
	g.Lead()
	g.ask("ann", "GET", id+"/hosts/", "", 200, "its machine was only forgotten")
}

func TestSiteOverItsQuotaCreatesNoMachine(t *testing.T) {
	g := newMachineSite(t, 1, `{}`)
	hosts := len(state.Keys[model.HostRow](g.db.Local(), model.HostsOfOrganization(g.orgID("acme"))))
	g.quota(fmt.Sprintf(`{"hosts": %d}`, hosts))
	g.ask("ann", "POST", siteApply, siteWrites(createVM, provisionVM), 403, "quota for hosts")
	if state.Any[model.MachineWork](g.db.Local(), model.OpenMachineWork) {
		t.Error("a driver has work")
	}

	g.quota(fmt.Sprintf(`{"hosts": %d}`, hosts+1))
	g.ask("ann", "POST", siteApply, siteWrites(createVM, provisionVM), 200, "")
}

func TestPlanSaysThatAServerWillBeReset(t *testing.T) {
	g := newGatedSite(t, 1, `{}`, withMachines)
	g.ask("admin", "POST", inAcme+"/platforms/", `{"name": "rack", "driver": {"className": "metal"}}`, 201, "")
	g.ask("admin", "POST", waveEnv+"/hosts/",
		`{"name": "vm", "platform": "rack", "settings": [{"key": "power.address", "value": "bmc1"}]}`, 201, "")
	expect := func(method, path, body, want string) {
		t.Helper()
		if got := fmt.Sprint(g.plan(method, path+"?", body).Machines); !strings.Contains(got, want) {
			t.Errorf("%s %s plans %s, want %q", method, path, got, want)
		}
	}

	const reset, off = "this server is on and will be reset", "this server is on and will be turned off"
	expect("POST", siteVM+"/instance/", "{}", reset)
	expect("POST", inAcme+"/rollouts/_start", `{"q": "name:vm", "action": "provision"}`, reset)
	expect("POST", siteApply, erasing("vm", provisionVM), reset)

	g.ask("admin", "POST", siteVM+"/instance/", "{}", 201, "")
	g.confirmMachines()
	expect("DELETE", siteVM+"/instance/", "", off)
	expect("POST", inAcme+"/rollouts/_start", `{"q": "name:vm", "action": "retire", "destroy": true, "skipCleanup": true}`, off)
	expect("PUT", siteVM+"/instance/_off", "", "cut the power")
}

func TestProvisioningTimeoutIsAKnownSetting(t *testing.T) {
	g := newMachineSite(t, 1, `{}`)
	g.ask("admin", "POST", waveEnv+"/settings/", `{"key": "provision.timeout", "value": 5}`, 201, "")
	g.ask("admin", "POST", waveEnv+"/settings/", `{"key": "provision.timeot", "value": 5}`, 201, "")
	g.ask("admin", "GET", waveEnv+"/settings/provision.timeot/explain?check_use=true", "", 200, `"unused":true`)
	a := g.ask("admin", "GET", waveEnv+"/settings/provision.timeout/explain?check_use=true", "", 200, "")
	if strings.Contains(a.body, `"unused":true`) {
		t.Errorf("the setting is reported as unused: %s", a.body)
	}
}
