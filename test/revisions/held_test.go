package revisions

import (
	"net/http"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// The tests in this file check that a change which is held back or canceled reaches no host by another way.

func TestUnrelatedEditsPassAFailedCanary(t *testing.T) {
	s := newShop(t)
	id := s.failCanary()
	s.do(set(staging, "w", "w2"))
	s.do(setTemplate("motd", "M2"))
	s.expectFile("motd", "M2", s.p2, s.p3, s.s1)
	s.expectFile("web", "T1 v1 w2", s.s1)
	s.expectNever(bad, s.p2, s.p3, s.s1)
	s.expectState(id, model.RolloutStopped)
}

func TestUnrelatedEditsOfASitePassItsFailedCanary(t *testing.T) {
	s := newShop(t)
	id := s.do(site(set(prod, "v", bad)).with("canary=p1"))
	s.do(site(set(staging, "w", "w2")))
	s.do(site(setTemplate("motd", "M2")))
	s.expectNever(bad, s.p2, s.p3, s.s1)
	s.expectFile("motd", "M2", s.p2, s.p3, s.s1)
	s.expectFile("web", "T1 v1 w2", s.s1)
	s.expectState(id, model.RolloutStopped)
}

func TestEditThatJoinsAStoppedRolloutRetriesTheFailedHostFirst(t *testing.T) {
	s := newShop(t)
	first := s.do(site(set(prod, "v", bad), setTemplate("motd", "M2")).with("canary=p1"))
	s.expectState(first, model.RolloutStopped)
	s.forget()

	second := s.do(setTemplate("motd", "M3"))
	s.expectUntouched(s.p2, s.p3, s.s1)
	s.expectState(first, model.RolloutReplaced)
	s.expectState(second, model.RolloutStopped)
	if !strings.Contains(strings.Join(s.p1.events, "\n"), "run reload-web") {
		t.Errorf("p1 ran %q, want the failed handler again", s.p1.events)
	}
}

func TestHostThatIsStillWorkingWaitsForTheFailedHostOfAJoinedRollout(t *testing.T) {
	s := newShop(t)
	s.expectState(s.do(set(prod, "v", bad).with("batch=1&canary=p2")), model.RolloutStopped)
	s.start(setTemplate("motd", "M2").with("batch=1&canary=p1"))
	s.lead()
	s.expectState(s.do(site(setTemplate("motd", "M3"), set(prod, "v", bad+"2"))), model.RolloutStopped)
	s.expectNever(bad, s.p1, s.p3)
}

func TestFailedHostGoesFirstAlthoughAJoinHasCanceledItsRetry(t *testing.T) {
	s := newShop(t)
	s.do(apply(set(prod, "v", bad)).with("canary=p1"))
	s.do(set(s.p1.path(), "v", "v1"))
	id := s.do(apply(set(staging, "v", bad)).with("canary=s1"))
	s.start(control(id, "retry"))
	s.lead()

	correction := s.do(site(set(prod, "v", "v2"), set(staging, "v", "v2")))
	s.expectLastWaves(correction, "s1", "p1", "p2 p3")
}

func TestFailedHostGoesFirstAlthoughItsRetryWasSkipped(t *testing.T) {
	s := newShop(t)
	id := s.do(site(setTemplate("web", "T2"), setTemplate("motd", crash)).with("canary=s1"))
	removal := s.do(setTier(s.s1, "none").with("batch=1"))
	s.start(control(id, "retry"))
	s.lead()

	// These reverts leave nothing of the change that was queued for the retry.
	revert := s.start(control(removal, "revert"))
	s.do(control(revert, "revert"))
	if got := s.rollout(id).Counts; got.Skipped != 1 {
		t.Fatalf("the counts are %+v, want s1 to be skipped", got)
	}

	s.do(setTemplate("motd", "M2").with("canary=p1"))
	s.expectFile("motd", "M2", s.s1)
}

func TestJoinedRolloutKeepsTheBatchForHostsThatItFindsLater(t *testing.T) {
	s := newShop(t)
	s.do(control(s.start(set(staging, "v", "v2").with("batch=2")), "pause"))
	id := s.do(set(staging, "v", "v3"))
	if got := s.rollout(id).Waves.Batch; got != "2" {
		t.Errorf("the batch is %q, want 2", got)
	}
}

func TestHostThatEnrollsAfterAFailedCanaryGetsTheReleasedValue(t *testing.T) {
	s := newShop(t)
	s.failCanary()
	p4 := s.addHost("Prod", "p4", "web")
	s.expectFile("web", "T1 v1 w1", p4)

	id := s.do(set(prod, "v", "v2"))
	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("web", "T1 v2 w1", s.p1, s.p2, s.p3, p4)
	s.expectNever(bad, s.p2, s.p3, p4)
}

func TestHostThatEnrollsDuringARolloutGetsATurn(t *testing.T) {
	s := newShop(t)
	id := s.pauseAfter(s.p1, set(prod, "v", "v2"))
	p4 := s.addHost("Prod", "p4", "web")
	s.expectFile("web", "T1 v1 w1", p4)

	s.do(control(id, "resume"))
	s.expectFile("web", "T1 v2 w1", s.p1, s.p2, s.p3, p4)
	if got := s.rollout(id); got.Counts.Succeeded != 4 {
		t.Errorf("the rollout is %+v, want 4 hosts that succeeded", got)
	}
}

func TestCanceledValueIsNotDeliveredByALaterEdit(t *testing.T) {
	s := newShop(t)
	s.do(control(s.failCanary(), "cancel"))
	s.expectUntouched(s.machines...)

	s.do(set(prod, "w", "w2"))
	s.expectFile("web", "T1 v1 w2", s.p2, s.p3)
	s.expectFile("web", "T1 bad w2", s.p1)
	s.expectNever(bad, s.p2, s.p3)
}

func TestCanceledValueIsNotDeliveredByALaterInstallation(t *testing.T) {
	s := newShop(t)
	p4 := s.addHost("Prod", "p4", "spare")
	p5 := s.addHost("Prod", "p5", "spare")
	s.do(control(s.failCanary(), "cancel"))
	s.do(action("label.tier:spare", "install", object{"application": "web"}).with("batch=1"))
	s.expectFile("web", "T1 v1 w1", p4, p5)
}

func TestLaterWavesOfAnInstallationDeliverNoHeldOrCanceledValue(t *testing.T) {
	s := newShop(t)
	p4 := s.addHost("Prod", "p4", "spare")
	p5 := s.addHost("Prod", "p5", "spare")
	p6 := s.addHost("Prod", "p6", "spare")
	failed := s.failCanary()
	installing := s.pauseAfter(p4, action("label.tier:spare", "install", object{"application": "web"}))
	s.expectFile("web", "T1 v1 w1", p4)
	s.expectUntouched(p5, p6)

	s.do(control(failed, "cancel"))
	s.do(control(installing, "resume"))
	s.expectFile("web", "T1 v1 w1", p4, p5, p6)
}

func TestHostThatMovesToAnEnvironmentGetsItsReleasedValue(t *testing.T) {
	s := newShop(t)
	s.do(set(staging, "v", "v2"))
	s.failCanary()
	s.do(request{"PUT", s.s1.path(), object{"environment": "Prod"}})
	s.expectEvents(s.s1, "write /etc/web T1 v1 w1", "run reload-web")
}

func TestSiteRestoresACanceledValueOnlyWithAnOverride(t *testing.T) {
	s := newShop(t)
	apply := site(set(prod, "v", bad))
	id := s.do(apply.with("canary=p1"))
	canceled := s.rollout(id).Revisions
	s.do(control(id, "cancel"))
	s.forget()
	s.expectConflict(apply, "override")

	apply.body.(object)["override"] = canceled
	s.expectState(s.do(apply), model.RolloutStopped)
	s.expectEvents(s.p1, "run reload-web")
	s.expectUntouched(s.p2, s.p3, s.s1)
}

func TestSettingPassesAPausedTemplate(t *testing.T) {
	s := newShop(t)
	id := s.pauseAfter(s.s1, site(setTemplate("web", "T2 ${v} ${w}")))
	s.expectFile("web", "T2 v1 w1", s.s1)

	hotfix := site(set(prod, "w", "hotfix"))
	plan := s.try(hotfix.with("dry_run=true")).body
	if !strings.Contains(plan, "-T1 v1 w1") || !strings.Contains(plan, "+T1 v1 hotfix") || strings.Contains(plan, "T2 ") {
		t.Errorf("the plan does not lead from T1 to T1 with the hotfix: %s", plan)
	}

	s.do(hotfix)
	s.expectFile("web", "T1 v1 hotfix", s.p1, s.p2, s.p3)

	s.do(control(id, "resume"))
	s.expectFile("web", "T2 v1 hotfix", s.p1, s.p2, s.p3)
}

func TestHostListIsRenderedWithTheReleasedTemplate(t *testing.T) {
	s := newShop(t)
	balancer := s.addBalancer("role:web env:Prod")
	s.closeWindow()
	s.do(setTemplate("lb", balancerTemplate("L2")))
	s.addHost("Prod", "p4", "web")
	s.expectFile("lb", "L1 p1 p2 p3 p4", balancer)

	s.openWindow()
	s.expectFile("lb", "L2 p1 p2 p3 p4", balancer)
}

func TestDriftIsRepairedWithTheHostsOwnView(t *testing.T) {
	s := newShop(t)
	s.failCanary()
	s.tamper(s.p2, "web", "edited by hand")
	s.do(request{"PUT", s.p2.path() + "/drift/_reapply", nil})
	s.expectFile("web", "T1 v1 w1", s.p2)
}

// addDormantFile returns the request that adds a file which exists only while the host list has members.
func addDormantFile() request {
	return addFile("motd", object{"name": "extra", "path": "/etc/extra", "when": "${peers?size > 0}"})
}

func TestApprovalCoversWhatARevisionCanChangeLater(t *testing.T) {
	for name, test := range map[string]struct{ before, gated request }{
		"dormant condition": {
			gated: addDormantFile(),
		},
		"role for future hosts": {
			gated: createRole("future", "label.tier:future", "web"),
		},
		"label that changes a host list": {
			before: addDormantFile(),
			gated:  request{"PUT", staging + "/hosts/s1", object{"labels": object{"tier": "web", "go": "yes"}}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.do(listHosts("label.go:yes env:*"))
			if test.before.method != "" {
				s.do(test.before)
			}

			s.addUser("ann", "users")
			s.write("PUT", prod, object{"gates": object{"approvalAbove": 0}})
			s.user = "ann"
			s.expectConflict(test.gated, "must approve")

			s.do(set(staging, "w", "w2"))
			s.expectFile("web", "T1 v1 w2", s.s1)
		})
	}
}

func TestLabelInAnotherEnvironmentBringsNoFileOutsideTheWindow(t *testing.T) {
	s := newShop(t)
	s.do(listHosts("label.go:yes env:*"))
	s.closeWindow()
	s.do(addDormantFile())
	s.do(request{"POST", org + "/applications/motd/files/extra/content", upload("extra")})
	s.do(request{"PUT", s.s1.path(), object{"labels": object{"tier": "web", "go": "yes"}}})
	s.expectUntouched(s.p1, s.p2, s.p3)

	s.openWindow()
	s.expectFile("extra", "extra", s.machines...)
}

func TestRoleForFutureHostsWaitsForTheWindow(t *testing.T) {
	s := newShop(t)
	s.closeWindow()
	s.do(createRole("future", "label.tier:future", "web"))
	p4 := s.addHost("Prod", "p4", "future")
	s.expectFile("web", "", p4)

	s.openWindow()
	s.expectFile("web", "T1 v1 w1", p4)
}

func TestHeldHostSettingDoesNotKeepASecretFromBeingGenerated(t *testing.T) {
	for _, verb := range []string{"resume", "cancel", "promote"} {
		t.Run(verb, func(t *testing.T) {
			s := newShop(t)
			app := application("db")
			app["parameters"] = append(app["parameters"].([]object), object{"key": "password", "generate": 20})
			s.do(site(createApplication(app), setTemplate("db", "${password}")))
			held := site(setSecret(s.p1.path(), "password", "chosen"), setTemplate("motd", "M2"))
			next := promote(prod)
			if verb == "promote" {
				s.do(promoteFrom(prod, "Staging"))
				s.do(held)
			} else {
				next = control(s.hold(held), verb)
			}

			s.do(install(s.p1, "db"))
			want := s.p1.files[fileOf("db")]
			if len(want) != 20 {
				t.Fatalf("the file of db is %q, want a generated secret; p1 ran %q", want, s.p1.events)
			}

			s.do(next)
			if verb != "cancel" {
				want = "chosen"
			}

			s.expectFile("db", want, s.p1)
			s.do(request{"PUT", installation(s.p1, "db") + "/files/conf/_update", nil})
			s.expectFile("db", want, s.p1)
		})
	}
}

func TestDeployerOfAHostCannotReachSecretsThroughAnOlderSelector(t *testing.T) {
	s := newShop(t)
	s.do(site(createRole("vault", "label.tier:vault"), setSecret(rolePath("vault"), "w", "hunter2")))
	s.addHost("Prod", "vault1", "vault")
	s.do(install(s.machine("vault1"), "web"))
	s.hold(updateRole("vault", "label.tier:safe"))

	s.join("dev", model.GroupUsers, s.p1.path())
	s.join("dev", model.GroupUsers, s.p2.path())
	s.user = "dev"
	s.start(setTier(s.p2, "other"))
	s.start(setTier(s.p1, "vault"))
	s.expectRefusal("dev", install(s.p1, "web"), http.StatusForbidden, "new secret")
}

func TestCanaryCoversHostsThatADeferredPlanIsAboutToGiveTheApplication(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("db")), setTemplate("db", "D1")))
	s.deferPlans = true
	s.start(createRole("db", "env:Prod", "db"))
	s.deferPlans = false

	s.expectState(s.do(setTemplate("db", "D2 "+bad).with("canary=p1")), model.RolloutStopped)
	s.expectFile("db", "D1", s.p2, s.p3)
}
