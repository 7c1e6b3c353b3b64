package revisions

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	revisionrules "github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The tests in this file combine unreleased, canceled and reverted revisions with things that are not versioned.

// addExtra returns a commit that adds the application extra to the role web.
func addExtra(template string) request {
	return site(createApplication(application("extra")), setTemplate("extra", template),
		updateRole("web", webSelector, "web", "extra"))
}

// decommission forgets a machine and deletes its host.
func (s *shop) decommission(m *machine) {
	s.do(request{"PUT", m.path() + "/instance/_forget", nil})
	s.machines = slices.DeleteFunc(s.machines, func(other *machine) bool { return other == m })
	s.do(request{"DELETE", m.path(), nil})
}

func groupOf(machines ...*machine) object {
	hosts := []object{}
	for _, m := range machines {
		hosts = append(hosts, object{"environment": m.env, "host": m.name})
	}

	return object{"name": "group", "hosts": hosts}
}

func TestCloneCannotCopyAnUnreleasedSetting(t *testing.T) {
	s := newShop(t)
	s.pauseAfter(s.s1, set(installation(s.s1, "web"), "w", "w2"))
	s.expectConflict(request{"PUT", s.s1.path() + "/_clone", nil}, "not released")

	s.failCanary()
	s.expectConflict(request{"PUT", prod + "/_clone?name=Copy", object{"name": "Copy"}}, "not released")
}

func TestCancelRestoresTheRowsOfAHostWithoutAMachine(t *testing.T) {
	s := newShop(t)
	p4 := prod + "/hosts/p4"
	s.write("POST", prod+"/hosts/", object{"name": "p4", "labels": object{"tier": "web"}})
	id := s.do(site(set(s.p1.path(), "v", bad), set(p4, "v", bad)).with("canary=p1"))
	s.do(control(id, "cancel"))
	s.expectFile("web", "T1 v1 w1", s.addHost("Prod", "p4", "web"))
}

func TestNewMachineGetsAHeldApplicationInItsTurn(t *testing.T) {
	s := newShop(t)
	s.write("POST", prod+"/hosts/", object{"name": "p4"})
	id := s.hold(site(createApplication(application("extra")), setTemplate("extra", "E1"), setTemplate("motd", "M2"),
		request{"POST", prod + "/hosts/p4/applications/", object{"application": "extra"}}))
	p4 := s.addHost("Prod", "p4", "web")
	s.expectFile("extra", "", p4)

	// A cancel would leave such an installation behind, without its application.
	view := revisionrules.ViewOf(s.db.Local(), p4.hostID)
	for _, installed := range state.List[model.InstallationRow](view, model.InstallationsOf(p4.hostID)) {
		if _, ok := state.Get[model.ApplicationRow](view, installed.AppID); !ok {
			t.Error("the view of p4 has an installation before it has the application")
		}
	}

	s.do(control(id, "resume"))
	s.expectFile("extra", "E1", p4)
	if !p4.packages["extra"] || !slices.Contains(p4.events, "run install-extra") {
		t.Errorf("p4 ran %q, want a complete installation", p4.events)
	}
}

func TestLargeSiteCanBeCanceledAndReverted(t *testing.T) {
	s := newShop(t)
	large := func(letter string) request {
		requests := []request{set(prod, "v", letter)}
		for i := range 8 {
			requests = append(requests, set(prod, fmt.Sprint("large", i), strings.Repeat(letter, 50_000)))
		}

		return site(requests...)
	}

	s.do(large("a"))
	s.do(control(s.hold(large("b")), "cancel"))
	s.do(control(s.do(large("c")), "revert"))
	s.expectFile("web", "T1 a w1", s.p1, s.p2, s.p3)
}

func TestRevertIsNotRefusedAtTheLimitOfUnreleasedRollouts(t *testing.T) {
	s := newShop(t)
	id := s.failCanary()
	s.do(control(id, "cancel"))
	s.closeWindow()
	for i := range 199 {
		s.start(set(prod, fmt.Sprint("key", i), "value"))
	}

	s.expectConflict(set(prod, "another", "value"), "maximum")
	s.start(control(id, "revert"))
}

func TestSiteCreatesARevertedApplicationAgainOnlyWithAnOverride(t *testing.T) {
	s := newShop(t)
	s.do(control(s.do(addExtra(bad).with("canary=p1")), "revert"))
	s.expectConflict(addExtra(bad), "of application extra from revision 2")
}

func TestFleetNamesACanceledApplicationThatAHostStillHas(t *testing.T) {
	s := newShop(t)
	s.do(control(s.pauseAfter(s.p1, addExtra("E1")), "cancel"))
	got := list[model.HostSummary](s.cluster, org+"/hosts?q=name:p1")[0].Applications
	if want := []string{"extra", "motd", "web"}; !slices.Equal(got, want) {
		t.Errorf("p1 has the applications %q, want %q", got, want)
	}
}

func TestOlderHostListFollowsARename(t *testing.T) {
	rename := request{"PUT", prod, object{"name": "Live"}}
	for name, change := range map[string]func(*shop){
		"later": func(s *shop) {
			s.hold(listHosts("env:Staging"))
			s.do(rename)
		},
		"in the same commit": func(s *shop) { s.hold(site(listHosts("env:Staging"), rename)) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			balancer := s.addBalancer("label.tier:web env:Prod")
			change(s)
			s.addHost("Live", "p4", "web")
			s.expectFile("lb", "L1 p1 p2 p3 p4", balancer)
		})
	}
}

func TestRevertedHostListHasTheCurrentMembers(t *testing.T) {
	s := newShop(t)
	balancer := s.addBalancer("label.tier:web env:Prod")
	id := s.do(listHosts("env:Staging"))
	s.do(setTier(s.p1, "spare"))
	s.forget()

	s.do(control(id, "revert"))
	s.expectEvents(balancer, "write /etc/lb L1 p2 p3", "run reload-lb")
}

func TestRevertedLinkFollowsTheRenameOfAnApplication(t *testing.T) {
	s := newShop(t)
	s.do(set(installation(s.s1, "motd"), "x", "linked"))
	s.do(putSetting(prod, object{"key": "v", "link": installation(s.s1, "motd")[1:] + "/settings/x"}))
	id := s.do(unset(prod, "v"))
	s.do(request{"PUT", org + "/applications/motd", object{"name": "banner"}})
	s.do(control(id, "revert"))
	s.expectFile("web", "T1 linked w1", s.p1)
}

func TestLinkInAnOlderViewFollowsTheRenameOfADistribution(t *testing.T) {
	s := newShop(t)
	s.write("POST", org+"/distributions/", object{"name": "old", "settings": []object{{"key": "x", "value": "linked"}}})
	s.do(putSetting(prod, object{"key": "v", "link": "organizations/acme/distributions/old/settings/x"}))
	s.hold(unset(prod, "v"))
	s.do(request{"PUT", org + "/distributions/old", object{"name": "new"}})
	s.expectFile("web", "T1 linked w1", s.addHost("Prod", "p4", "web"))
}

func TestOlderSelectorSurvivesTheDeletionOfAnEnvironment(t *testing.T) {
	s := newShop(t)
	s.write("POST", org+"/environments/", object{"name": "Lab"})
	s.do(updateRole("web", "env:Prod,Staging,Lab", "web"))
	id := s.do(site(updateRole("web", "env:Prod,Staging", "web"), set(prod, "v", bad),
		request{"DELETE", org + "/environments/Lab", nil}).with("canary=p1"))
	s.expectFile("web", "T1 v1 w1", s.addHost("Prod", "p4", "web"))

	s.do(control(id, "revert"))
	s.expectFile("web", "T1 v1 w1", s.machines...)
}

func TestCanaryLosesAnUnreleasedSettingWhenItLeavesTheOwner(t *testing.T) {
	s := newShop(t)
	group := org + "/hostgroups/group"
	s.write("POST", org+"/hostgroups/", groupOf(s.p2, s.p3))
	s.failCanary()
	s.do(request{"PUT", s.p1.path(), object{"environment": "Staging"}})
	s.expectFile("web", "T1 v1 w1", s.p1)

	s.pauseAfter(s.p2, set(group, "w", "w2"))
	s.do(request{"PUT", group, groupOf(s.p3)})
	s.expectFile("web", "T1 v1 w1", s.p2, s.p3)
}

func TestCanaryFollowsAnUnreleasedLinkToARenamedTarget(t *testing.T) {
	s := newShop(t)
	s.do(set(staging, "source", "linked"))
	s.pauseAfter(s.p1, putSetting(prod, object{
		"key":   "v",
		"link":  "organizations/acme/environments/Test/settings/source",
		"value": "fallback",
	}))

	s.do(request{"PUT", staging, object{"name": "Test"}})
	s.expectFile("web", "T1 linked w1", s.p1)
	s.expectFile("web", "T1 v1 w1", s.p2, s.p3)
}

func TestJoinStaysStoppedIfTheFailedHostIsGone(t *testing.T) {
	s := newShop(t)
	s.do(site(set(prod, "v", bad), setTemplate("motd", "M2")).with("canary=p1"))
	s.decommission(s.p1)
	s.expectState(s.do(setTemplate("motd", "M3")), model.RolloutStopped)

	s.do(set(prod, "v", "v2"))
	s.expectNever(bad, s.machines...)
	s.expectFile("web", "T1 v2 w1", s.p2, s.p3)
}

func TestCompleteCorrectionProceedsIfTheFailedHostIsGone(t *testing.T) {
	s := newShop(t)
	s.failCanary()
	s.decommission(s.p1)
	s.expectState(s.do(set(prod, "v", "v2")), model.RolloutSucceeded)
}

func TestRevisionIsNotReleasedIfItsOnlyChangeWasCanceled(t *testing.T) {
	s := newShop(t)
	id := s.start(set(staging, "v", "v2").with("canary=s1"))
	s.lead()
	order, steps := s.openOrder(s.s1)
	s.start(request{"PUT", fmt.Sprintf("%s/changes/%d/_cancel", s.s1.path(), s.rolloutHosts(id)[0].Changes[0]), nil})
	var outcomes []agents.StepOutcome
	for i := range steps {
		outcomes = append(outcomes, agents.StepOutcome{Step: i, Skipped: true})
	}

	s.update(func(tx *state.Tx) error { return agents.RecordResult(tx, "s1", order, outcomes) })
	s.settle()
	s.expectState(id, model.RolloutStopped)
}

// setReloadCommand returns the request that replaces the command with which the application web reloads.
func setReloadCommand(command string) request {
	resources, _ := application("web")["resources"].([]object)
	resources[len(resources)-1]["attributes"] = object{"run": command}
	return request{"PUT", org + "/applications/web", object{"resources": resources}}
}

func TestFailedHandlerRunsAgainWithTheCorrectedCommand(t *testing.T) {
	s := newShop(t)
	s.expectState(s.do(site(setReloadCommand(bad), set(prod, "v", "v2")).with("canary=p1")), model.RolloutStopped)
	s.forget()

	s.expectState(s.do(setReloadCommand("corrected")), model.RolloutSucceeded)
	s.expectEvents(s.p1, "run reload-web")
	if sync := get[struct{ Sync string }](s.cluster, s.p1.path()).Sync; sync != "IN_SYNC" {
		t.Errorf("p1 is %s, want IN_SYNC", sync)
	}
}

func TestRetryOfAChangeDoesNotBringBackARevertedPackageVersion(t *testing.T) {
	s := newShop(t)
	id := s.start(request{"PUT", org + "/applications/web?canary=p1",
		object{"packages": []object{{"name": "web", "version": "9.9"}}}})
	s.lead()
	order, _ := s.openOrder(s.p1)
	failure := []agents.StepOutcome{{Step: 0, Error: "no such version"}}
	s.update(func(tx *state.Tx) error { return agents.RecordResult(tx, "p1", order, failure) })
	s.settle()
	s.do(control(id, "revert"))

	s.start(request{"PUT", fmt.Sprintf("%s/changes/%d/_retry", s.p1.path(), s.rolloutHosts(id)[0].Changes[0]), nil})
	s.dispatch(s.p1)
	if _, steps := s.openOrder(s.p1); len(steps) == 0 || strings.Contains(string(steps[0].Want), "9.9") {
		t.Errorf("the retry has the tasks %s, want the package without a version", model.ToJSON(steps))
	}
}

func TestOrchestrationRunsOnTheMembersOfAGroupInTheirOwnViews(t *testing.T) {
	s := newShop(t)
	s.write("POST", org+"/hostgroups/", groupOf(s.p1))
	s.do(set(org+"/hostgroups/group", "v", "v2"))
	s.write("POST", org+"/orchestrations/", object{
		"name":                   "announce",
		"orderedHostGroup":       []object{{"hostGroup": object{"name": "group"}}},
		"applicationsOperations": []object{{"action": "command", "argv": []string{"true"}}},
	})

	s.hold(request{"PUT", org + "/hostgroups/group", groupOf(s.p2)})
	s.forget()
	s.do(request{"PUT", org + "/orchestrations/announce/_run", nil})
	s.expectEvents(s.p1, "execute")
	s.expectUntouched(s.p2)
}

func TestCanaryKeepsTheSecretThatACanceledRevisionHasRotated(t *testing.T) {
	s := newShop(t)
	s.do(site(request{"POST", org + "/applications/web/parameters/", object{"key": "pw", "generate": 16}},
		setTemplate("web", "${pw} ${w}")))
	original := s.p1.files[fileOf("web")][:16]
	id := s.pauseAfter(s.p1, site(unset(s.p1.path(), "web:pw"), setTemplate("motd", "M2")))
	rotated := s.p1.files[fileOf("web")][:16]
	s.do(control(id, "cancel"))
	s.do(set(org, "w", "w2"))
	s.expectFile("web", rotated+" w2", s.p1)

	s.do(control(id, "revert"))
	s.expectFile("web", original+" w2", s.p1)
}

func TestRepeatingAHeldSettingWaitsForItsRollout(t *testing.T) {
	s := newShop(t)
	s.closeWindow()
	id := s.do(set(prod, "v", "v2"))
	if repeated := s.do(set(prod, "v", "v2")); repeated != id {
		t.Errorf("the repeated request has the rollout %q, want %q", repeated, id)
	}

	s.expectConflict(set(prod, "v", "v2").with("emergency=outage"), "not released yet")
}

func TestCorrectionFinishesAnInstallationThatTwoFailedChangesHaveSkipped(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("lb")), setTemplate("lb", "L1"), setTemplate("motd", "M1 ${w}")))
	s.do(site(setTemplate("lb", bad), setTemplate("motd", bad+" ${w}"), set(org, "w", "w2")).with("canary=p1"))
	s.do(updateRole("web", "label.tier:none", "web"))
	s.do(updateRole("web", webSelector, "lb", "web"))
	s.forget()

	s.do(site(setTemplate("lb", "L2"), setTemplate("motd", "M2 ${w}")))
	s.expectFile("web", "T1 v1 w2", s.p1)
	installed := slices.Index(s.p1.events, "install web")
	if installed < 0 || installed > slices.Index(s.p1.events, "run reload-web") {
		t.Errorf("p1 ran %q, want the package of web before its handlers", s.p1.events)
	}
}

func TestEditsOfAnOrchestrationsHostGroupNeedApproval(t *testing.T) {
	s := newTeam(t)
	s.write("POST", org+"/hostgroups/", groupOf(s.p1, s.p2))
	s.write("POST", org+"/orchestrations/", object{
		"name":                   "announce",
		"orderedHostGroup":       []object{{"hostGroup": object{"name": "group"}}},
		"applicationsOperations": []object{{"action": "command", "argv": []string{"true"}}},
	})

	regroup := func(machines ...*machine) request {
		return request{"PUT", org + "/hostgroups/group", groupOf(machines...)}
	}
	s.doAs("dana", regroup(s.p1, s.p2, s.s1))

	s.propose("dana", regroup(s.p1, s.p2, s.p3, s.s1))
	s.propose("dana", regroup(s.p1, s.s1))
	s.propose("dana", regroup(s.p2, s.p1, s.s1))
}
