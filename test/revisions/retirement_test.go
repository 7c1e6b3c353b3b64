package revisions

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func retire(m *machine, options object) request {
	return request{"PUT", m.path() + "/_retire", options}
}

// expectRetired checks whether a host and its agent are gone.
func (s *shop) expectRetired(m *machine, want bool) {
	s.t.Helper()
	status := s.send("GET", m.path(), nil).status
	_, hasAgent := state.Get[model.Agent](s.db.Local(), m.name)
	if (status == http.StatusNotFound) != want || hasAgent == want {
		s.t.Fatalf("reading %s returns %d, and it has an agent: %t; want retired: %t", m.name, status, hasAgent, want)
	}
}

// expectClean checks that a machine has no files and packages left.
func (s *shop) expectClean(m *machine) {
	s.t.Helper()
	if len(m.files) > 0 || m.packages["web"] || m.packages["motd"] {
		s.t.Fatalf("%s still has %v and %v; it ran %q", m.name, m.files, m.packages, m.events)
	}
}

// breakUninstall makes the _uninstall handler of an application fail on a machine, or repairs it.
func breakUninstall(m *machine, app string, isBroken bool) {
	for name := range m.commands {
		if strings.HasPrefix(name, "uninstall-"+app) {
			m.commands[name] = map[bool]string{true: bad}[isBroken]
		}
	}
}

func (s *shop) expectRuns(m *machine, command string, want int) {
	s.t.Helper()
	if got := strings.Count(strings.Join(m.events, "\n")+"\n", "run "+command+"\n"); got != want {
		s.t.Fatalf("%s ran %s %d times, want %d: %q", m.name, command, got, want, m.events)
	}
}

func TestRetiredHostLeavesItsListsBeforeItIsCleanedUpAndDeleted(t *testing.T) {
	s := newShop(t)
	lb := s.addBalancer("role:web")
	s.expectConflict(request{"DELETE", s.p1.path(), nil}, "muster host retire Prod/p1")
	s.expectConflict(retire(s.p1, object{"destroy": true}), "can't destroy it")

	plan := s.try(retire(s.p1, object{}).with("dry_run=true"))
	if !strings.Contains(plan.body, fileOf("motd")) || !strings.Contains(plan.body, "keep its machine") {
		t.Errorf("the plan is %s", plan.body)
	}

	s.expectState(s.do(retire(s.p1, object{})), model.RolloutSucceeded)
	s.expectRetired(s.p1, true)
	s.expectClean(s.p1)
	s.expectRuns(s.p1, "uninstall-web", 1)
	s.expectFile("lb", "L1 p2 p3", lb)
	s.expectUntouched(s.p2, s.p3, s.s1)

	onHost := slices.IndexFunc(s.timeline, func(event string) bool { return strings.HasPrefix(event, "p1: ") })
	if !slices.Contains(s.timeline[:onHost], "lb1: write /etc/lb L1 p2 p3") {
		t.Errorf("the cleanup started before the balancer was updated: %q", s.timeline)
	}

	if history := s.send("GET", s.p1.path()+"/timeline", nil); !strings.Contains(history.body, "Uninstall all") {
		t.Errorf("the timeline is %d %s", history.status, history.body)
	}
}

func TestRetirementAfterARollbackDoesNotRepeatItsCleanup(t *testing.T) {
	s := newShop(t)
	s.p1.crashed = func(m *machine) string {
		if m.files[fileOf("web")] == "" {
			return "web"
		}

		return ""
	}
	s.do(retire(s.p1, object{}))
	s.expectRetired(s.p1, false)

	s.p1.crashed = nil
	s.do(retire(s.p1, object{}))
	s.expectRetired(s.p1, true)
	s.expectClean(s.p1)
	s.expectRuns(s.p1, "uninstall-web", 1)
}

func TestPeersThatReadEachOtherRetireTogether(t *testing.T) {
	s := newShop(t)
	s.do(site(listHosts("role:web"), setTemplate("web", balancerTemplate("T2"))))
	s.expectState(s.do(action("name:p1,p2", "retire", nil)), model.RolloutSucceeded)
	for _, m := range []*machine{s.p1, s.p2} {
		s.expectRetired(m, true)
		s.expectClean(m)
	}

	s.expectFile("web", "T2 p3", s.p3)
}

func TestOfflineHostRetiresOnlyWithoutCleanup(t *testing.T) {
	s := newShop(t)
	lb := s.addBalancer("role:web")
	s.setOffline(s.p1, true)
	s.expectConflict(retire(s.p1, object{}), "--skip-cleanup")
	s.expectState(s.do(action("name:p1", "retire", nil)), model.RolloutFailed)
	s.expectRetired(s.p1, false)

	id := s.do(retire(s.p1, object{"skipCleanup": true}))
	s.expectState(id, model.RolloutSucceeded)
	s.expectRetired(s.p1, true)
	s.expectFile("lb", "L1 p2 p3", lb)
	if reason := s.rolloutHosts(id)[0].Reason; !strings.Contains(reason, "without cleanup") {
		t.Errorf("the result is %q", reason)
	}
}

func TestFailedRetirementKeepsTheHostAndContinuesLater(t *testing.T) {
	s := newShop(t)
	lb := s.addBalancer("role:web")

	// The role base sorts first, so motd is uninstalled last.
	breakUninstall(s.p1, "motd", true)
	id := s.do(retire(s.p1, object{}))
	s.expectState(id, model.RolloutFailed)
	s.expectRetired(s.p1, false)
	s.expectFile("web", "", s.p1)
	s.expectFile("lb", "L1 p2 p3", lb)

	breakUninstall(s.p1, "motd", false)
	s.do(control(id, "retry"))
	s.expectState(id, model.RolloutSucceeded)
	s.expectRetired(s.p1, true)
	s.expectClean(s.p1)
	s.expectRuns(s.p1, "uninstall-web", 1)
}

func TestReapplyPutsAHalfRetiredHostBackInService(t *testing.T) {
	s := newShop(t)
	lb := s.addBalancer("env:Prod label.tier:web")
	breakUninstall(s.p1, "motd", true)
	s.expectState(s.do(retire(s.p1, object{})), model.RolloutFailed)
	s.expectFile("lb", "L1 p2 p3", lb)

	s.do(action("name:p1", "reapply", nil))
	s.expectFile("web", "T1 v1 w1", s.p1)
	s.expectFile("lb", "L1 p1 p2 p3", lb)
}

func TestRepeatedRetirementTakesOver(t *testing.T) {
	s := newShop(t)
	first := s.start(retire(s.p1, object{}))
	s.lead()
	s.changeLeader()
	s.expectState(s.do(retire(s.p1, object{})), model.RolloutSucceeded)
	s.expectState(first, model.RolloutCanceled)
	s.expectRetired(s.p1, true)
	s.expectRuns(s.p1, "uninstall-web", 1)
}

func TestRetirementRemovesWhatALaterChangePutsBack(t *testing.T) {
	s := newShop(t)
	id := s.start(retire(s.p1, object{}))
	s.lead()
	s.work(s.p1)
	s.start(set(org, "v", "v2"))
	s.workAll()
	s.expectFile("web", "T1 v2 w1", s.p1)

	s.settle()
	s.expectState(id, model.RolloutSucceeded)
	s.expectClean(s.p1)
}

func TestRetirementWaitsForTheWindowAndCanBeCanceled(t *testing.T) {
	s := newShop(t)
	lb := s.addBalancer("role:web")
	s.closeWindow()
	waiting := s.do(retire(s.p1, object{}))
	s.expectUntouched(s.p1, lb)
	s.openWindow()
	s.expectState(waiting, model.RolloutSucceeded)

	canceled := s.start(retire(s.p2, object{}))
	s.lead()
	s.do(control(canceled, "cancel"))
	s.expectState(canceled, model.RolloutCanceled)
	s.expectUntouched(s.p2)
	s.expectFile("lb", "L1 p2 p3", lb)
}

func TestRetirementFailsIfABalancerStillUsesTheHost(t *testing.T) {
	s := newShop(t)
	s.addBalancer("role:web")
	s.do(setTemplate("lb", "<#if peers?size == 2>"+bad+"</#if>"))
	s.forget()
	s.expectState(s.do(retire(s.p1, object{})), model.RolloutFailed)
	s.expectUntouched(s.p1)
}

func TestRetirementIsNotASuccessIfTheMachineIsForgotten(t *testing.T) {
	s := newShop(t)
	s.addBalancer("role:web")
	id := s.start(retire(s.p1, object{}))
	s.lead()
	s.do(request{"PUT", s.p1.path() + "/instance/_forget", nil})
	s.expectState(id, model.RolloutFailed)
}

func TestRetirementDestroysAMachineOnlyOnRequest(t *testing.T) {
	s := newShop(t)
	s.write("POST", org+"/platforms/", object{"name": "cloud", "driver": object{"className": "example.Cloud"}})
	platformID := get[struct{ UUID string }](s.cluster, org+"/platforms/cloud").UUID
	machineIDs := map[*machine]string{}
	for _, m := range []*machine{s.p1, s.p2} {
		s.update(func(tx *state.Tx) error {
			instance, _ := state.Edit[model.MachineRow](tx, m.hostID)
			instance.PlatformID = platformID
			machineIDs[m] = instance.ID
			return state.Put(tx, instance)
		})
	}

	s.expectState(s.do(retire(s.p1, object{})), model.RolloutSucceeded)
	id := s.do(retire(s.p2, object{"destroy": true}))
	s.expectClean(s.p2)
	for m, machineID := range machineIDs {
		work, ok := state.Get[model.MachineWork](s.db.Local(), machineID)
		if isDestroyed := ok && work.Do == model.ActionDestroy; isDestroyed != (m == s.p2) {
			t.Errorf("the driver's work for %s is %+v", m.name, work)
		}
	}

	// The rollout waits until the driver has finished.
	s.expectState(id, model.RolloutRunning)
	s.update(func(tx *state.Tx) error {
		work, _ := state.Get[model.MachineWork](tx, machineIDs[s.p2])
		return machines.RecordDriverResult(tx, work.MachineID, work.Mark, machines.DriverResult{})
	})

	s.settle()
	s.expectState(id, model.RolloutSucceeded)
}

// Removing one application's package can take along a program that the next application's cleanup needs.
func TestPackagesStayUntilAllApplicationsHaveCleanedUp(t *testing.T) {
	for name, removeBoth := range map[string]func(*shop) request{
		"retirement": func(s *shop) request { return retire(s.p1, object{}) },
		"one commit": func(*shop) request {
			return site(request{"DELETE", org + "/roles/web", nil}, request{"DELETE", org + "/roles/base", nil})
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.expectState(s.do(removeBoth(s)), model.RolloutSucceeded)
			s.expectClean(s.p1)

			events := s.p1.events
			firstPackage := min(slices.Index(events, "remove web"), slices.Index(events, "remove motd"))
			for _, cleanup := range []string{"run uninstall-web", "run uninstall-motd"} {
				if !slices.Contains(events[:firstPackage], cleanup) {
					t.Errorf("%q doesn't precede the removal of the packages: %q", cleanup, events)
				}
			}
		})
	}
}
