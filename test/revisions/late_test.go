package revisions

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
)

// The tests in this file are about hosts that miss a release, enroll during a rollout, or recover from a failure.

// stopAfterRelease releases a value that fails in Prod while Prod is offline. It returns the rollout, which has stopped
// at p1 and holds back p2 and p3. The same revision also makes the other edits.
func (s *shop) stopAfterRelease(others ...request) string {
	s.t.Helper()
	return s.stopAfterReleaseOf(bad, "batch=1", others...)
}

// stopAfterReleaseOf is like stopAfterRelease, for any value and waves.
func (s *shop) stopAfterReleaseOf(value, query string, others ...request) string {
	s.t.Helper()
	late := []*machine{s.p1, s.p2, s.p3}
	s.do(set(staging, "v", "s1"))
	for _, m := range late {
		s.setOffline(m, true)
	}

	id := s.do(site(append(others, set(prod, "v", value), set(staging, "v", "s2"))...).with(query))
	for _, m := range late {
		s.setOffline(m, false)
	}

	s.settle()
	s.expectState(id, model.RolloutStopped)
	s.expectFile("web", "T1 "+value+" w1", s.p1)
	s.forget()
	return id
}

func TestStoppedRolloutHoldsItsLateHostsAgainstOtherChanges(t *testing.T) {
	for name, other := range map[string]request{
		"waves":     setTemplate("motd", "M2").with("batch=1&max_failures=9"),
		"immediate": setTemplate("motd", "M2"),
		"selection": action("env:Prod", "set", object{"key": "w", "value": "w2"}),
		"label":     action("env:Prod", "label", object{"labels": model.Labels{"tier": "lb"}}),
		"reapply":   action("env:Prod", "reapply", nil),
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.do(createRole("both", "label.tier:lb", "web"))
			s.do(set(rolePath("both"), "w", "w3"))
			s.stopAfterRelease()
			s.do(other)
			s.expectUntouched(s.p2, s.p3)
		})
	}
}

func TestHostBehindAPausedRolloutDoesNotDelayAnotherRelease(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p3, true)
	holder := s.do(set(prod, "v", "v2").with("batch=1"))
	s.do(control(holder, "pause"))
	s.reconnect(s.p3)
	other := s.do(setTemplate("motd", "M2").with("batch=1"))
	s.expectUntouched(s.p3)
	if reason := s.rolloutHosts(other)[2].Reason; !s.rollout(other).Released || !strings.Contains(reason, holder) {
		t.Fatalf("the rollout is %+v and p3 waits with %q, want a release and the paused rollout", s.rollout(other), reason)
	}

	s.do(control(holder, "resume"))
	s.expectFile("web", "T1 v2 w1", s.p3)
	s.expectFile("motd", "M2", s.p3)
	s.expectState(holder, model.RolloutSucceeded)
	s.expectState(other, model.RolloutSucceeded)
}

func TestEachRolloutOfASharedChangeCanPauseIt(t *testing.T) {
	for _, query := range []string{"", "batch=1"} {
		for paused, name := range []string{"first", "second"} {
			t.Run(name+" "+query, func(t *testing.T) {
				s := newShop(t)
				s.setOffline(s.p3, true)
				ids := []string{s.do(set(prod, "v", "v2").with(query)), s.do(setTemplate("motd", "M2").with(query))}
				s.do(control(ids[paused], "pause"))
				s.reconnect(s.p3)
				s.expectUntouched(s.p3)

				s.do(control(ids[paused], "resume"))
				s.expectFile("web", "T1 v2 w1", s.p3)
				s.expectFile("motd", "M2", s.p3)
			})
		}
	}
}

func TestEditOfAnotherPartOfAStoppedReleaseDoesNotPassIt(t *testing.T) {
	for _, query := range []string{"", "batch=1"} {
		t.Run(query, func(t *testing.T) {
			s := newShop(t)
			id := s.stopAfterRelease(setTemplate("motd", "M2"))
			s.do(setTemplate("motd", "M3").with(query))
			s.expectUntouched(s.p2, s.p3)
			s.expectState(id, model.RolloutStopped)
		})
	}
}

func TestEmergencyNamesTheHostsThatAStoppedRolloutHolds(t *testing.T) {
	s := newShop(t)
	holder := s.stopAfterRelease()
	s.closeWindow() // without a gate, a request is not an emergency
	id := s.do(setTemplate("motd", "M2").with("emergency=outage"))
	s.expectFile("motd", "M2", s.p1, s.s1)
	s.expectUntouched(s.p2, s.p3)

	progress := get[model.RolloutProgress](s.cluster, rolloutPath(id))
	var held []string
	for _, host := range progress.Waiting {
		if strings.Contains(host.Waiting, "rollout "+holder+" is stopped") {
			held = append(held, host.Host)
		}
	}

	if !progress.Blocked || !slices.Equal(held, []string{"p2", "p3"}) {
		t.Errorf("the rollout is %+v, want it blocked by p2 and p3, which wait for rollout %s", progress, holder)
	}
}

func TestStoppedReleaseContinuesInItsOwnWavesAfterACorrection(t *testing.T) {
	for value, waves := range map[string]string{bad: "batch=1", sick: "batch=1&check=true"} {
		for _, query := range []string{"", "batch=2", "emergency=outage"} {
			t.Run(value+" "+query, func(t *testing.T) {
				s := newShop(t)
				id := s.stopAfterReleaseOf(value, waves)
				s.write("PUT", prod, object{"gates": object{"approvalAbove": 100}}) // an emergency needs a gate to pass
				correction := s.start(set(prod, "v", "v3").with(query))

				// p2 never finishes, so p3 must not start.
				for range 8 {
					s.lead()
					s.work(s.p1)
					s.work(s.p3)
				}

				s.expectFile("web", "T1 v3 w1", s.p1)
				s.expectUntouched(s.p3)

				s.settle()
				s.expectFile("web", "T1 v3 w1", s.p2, s.p3)
				s.expectNever(value, s.p2, s.p3)
				s.expectState(id, model.RolloutSucceeded)
				s.expectState(correction, model.RolloutSucceeded)
			})
		}
	}
}

func TestStoppedReleaseStaysStoppedUnlessItIsCorrectedForAllHosts(t *testing.T) {
	for name, attempt := range map[string]func(*shop){
		"fails again":          func(s *shop) { s.do(set(prod, "v", bad+"2")) },
		"fails the check":      func(s *shop) { s.do(set(prod, "v", sick)) },
		"only the failed host": func(s *shop) { s.do(set(s.p1.path(), "v", "v3")) },
		"not released":         func(s *shop) { s.pauseAfter(s.p1, set(prod, "v", "v3")) },
		"an edit after an override": func(s *shop) {
			s.start(set(s.p1.path(), "v", "v3"))
			s.work(s.p1)
			s.start(set(prod, "w", "w2"))
			s.work(s.p1)
			s.settle()
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			id := s.stopAfterReleaseOf(bad, "batch=1&check=true")
			attempt(s)
			s.expectUntouched(s.p2, s.p3)
			s.expectState(id, model.RolloutStopped)
		})
	}
}

func TestCorrectionThatTheSparedHostCannotTryGoesToOneHeldHost(t *testing.T) {
	s := newShop(t)
	for _, m := range []*machine{s.p1, s.p2, s.p3} {
		s.setOffline(m, true)
	}

	id := s.do(site(set(prod, "v", bad), set(staging, "v", "s2")).with("batch=2"))
	for _, m := range []*machine{s.p1, s.p2, s.p3} { // p1 stops the rollout before the others return
		s.reconnect(m)
	}

	s.do(set(s.p1.path(), "v", "v1"))
	s.expectState(id, model.RolloutStopped)

	s.do(site(createApplication(application("extra")), setTemplate("extra", "E1")))
	unrelated := s.do(install(s.p2, "extra").with("batch=1"))
	if s.rollout(unrelated).Released {
		t.Error("an edit that no host has tried is released, although it corrects nothing")
	}

	s.do(control(unrelated, "cancel"))
	correction := s.start(apply(set(prod, "v", "v2")).with("batch=2"))

	// Both held hosts would fit into one wave. Neither finishes its order here.
	for range 8 {
		s.lead()
		s.work(s.p1)
		s.work(s.s1)
		s.dispatch(s.p2)
		s.dispatch(s.p3)
	}

	second, _ := s.openOrder(s.p2)
	third, _ := s.openOrder(s.p3)
	if (second == "") == (third == "") {
		t.Errorf("p2 and p3 have the orders %q and %q, want exactly one: %+v", second, third, s.rollout(id))
	}

	s.settle()
	s.expectState(correction, model.RolloutSucceeded)
	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("web", "T1 v2 w1", s.p2, s.p3)
	s.expectNever(bad, s.p2, s.p3)
}

func TestCorrectionForAnyHeldHostIsReleasedUntried(t *testing.T) {
	for _, name := range []string{"p2", "p3"} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.stopAfterRelease()
			s.do(set(s.p1.path(), "v", "v1"))

			correction := s.do(set(prod+"/hosts/"+name, "v", "v2").with("batch=1"))
			if !s.rollout(correction).Released {
				t.Error("the correction and the stopped rollout wait for each other")
			}

			s.expectNever(bad, s.p2, s.p3)
		})
	}
}

func TestHostGetsTheReleasedStateAfter400Days(t *testing.T) {
	const day = 24 * time.Hour

	s := newShop(t)
	s.setOffline(s.p3, true)
	wait200Days := func() {
		s.advance(200 * day)
		_, err := delivery.NewChangeCleaner(s.db, delivery.ChangeRetention{Expiry: 7 * day}, nil).Expire(t.Context())
		s.must(err)
		_, _, err = new(rollout.Cleaner).DeleteOld(t.Context(), s.db)
		s.must(err)
		s.collectGarbage()
	}

	s.do(set(prod, "v", "v2"))
	wait200Days()
	s.do(setTemplate("web", "T2 ${v} ${w}"))
	wait200Days()

	s.expectUntouched(s.p3)
	s.reconnect(s.p3)
	s.expectFile("web", "T2 v2 w1", s.p3)
}

func TestHostCatchesUpInItsWindowAfterAnyAbsence(t *testing.T) {
	const week = 7 * 24 * time.Hour

	s := newShop(t)
	s.closeWindow()
	s.openWindow()
	s.setOffline(s.p3, true)
	id := s.do(set(prod, "v", "v2"))
	s.advance(2*week + 12*time.Hour)
	_, err := delivery.NewChangeCleaner(s.db, delivery.ChangeRetention{Expiry: week}, nil).Expire(t.Context())
	s.must(err)

	s.reconnect(s.p3)
	s.expectUntouched(s.p3)
	s.openWindow()
	s.expectFile("web", "T1 v2 w1", s.p3)
	s.expectState(id, model.RolloutSucceeded)
}

func TestRevertOfAReleasedRolloutSendsItsLateHostsNothing(t *testing.T) {
	s := newShop(t)
	revert := s.do(control(s.stopAfterRelease(), "revert"))
	s.expectState(revert, model.RolloutSucceeded)
	s.expectFile("web", "T1 v1 w1", s.p1)
	s.expectUntouched(s.p2, s.p3)
}

func TestHostThatMissedTwoRevertedRolloutsGetsNeither(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p3, true)
	first := s.do(set(prod, "v", "v2").with("batch=1"))
	second := s.do(setTemplate("motd", "M2").with("batch=1"))

	// p1 holds up the first revert, so that it is still open when p3 has its turn in the second.
	s.start(control(first, "revert"))
	s.lead()
	s.start(control(second, "revert"))
	s.setOffline(s.p3, false)
	for range 4 {
		s.lead()
		for _, m := range []*machine{s.p2, s.p3, s.s1} {
			s.work(m)
		}
	}

	s.settle()
	s.expectUntouched(s.p3)
	s.expectFile("web", "T1 v1 w1", s.machines...)
	s.expectFile("motd", "M1", s.machines...)
}

func TestCanceledRevertSendsTheRevertedValueToNoLateHost(t *testing.T) {
	s := newShop(t)
	revert := s.hold(control(s.stopAfterRelease(), "revert"))
	s.do(control(revert, "cancel"))
	s.expectUntouched(s.machines...)

	s.do(setTemplate("motd", "M2"))
	s.expectFile("motd", "M2", s.p2, s.p3)
	s.expectNever(bad, s.p2, s.p3)
}

func TestCanceledRevertLeavesItsUnsentChangesInAPausedRollout(t *testing.T) {
	for _, next := range []string{"resume", "correct"} {
		t.Run(next, func(t *testing.T) {
			s := newShop(t)

			// The cancel comes before the leader has given any host its turn in the revert.
			s.do(control(s.start(control(s.stopAfterRelease(), "revert")), "cancel"))
			s.expectUntouched(s.machines...)
			open := list[model.Rollout](s.cluster, org+"/rollouts/?state=open")
			if len(open) != 1 || open[0].State != model.RolloutPaused {
				t.Fatalf("the open rollouts are %+v, want one that is paused", open)
			}

			if next == "resume" {
				s.do(control(open[0].ID, "resume"))
				s.expectFile("web", "T1 bad w1", s.p2)
				s.expectUntouched(s.p3)
				return
			}

			s.do(set(prod, "v", "v3"))
			s.expectUntouched(s.p2, s.p3)
			s.do(control(open[0].ID, "resume"))
			s.expectFile("web", "T1 v3 w1", s.p1, s.p2, s.p3)
			s.expectNever(bad, s.p2, s.p3)
			s.expectState(open[0].ID, model.RolloutSucceeded)
		})
	}
}

func TestHaltedRolloutListsTheHostsThatEnrollOrMove(t *testing.T) {
	for name, halt := range map[string]func(s *shop) string{
		"paused":  func(s *shop) string { return s.pauseAfter(s.p1, set(prod, "v", "v2")) },
		"stopped": (*shop).failCanary,
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			id := halt(s)
			p4 := s.addHost("Prod", "p4", "web")
			s.addHost("Prod", "p5", "spare")
			s.do(moveHost(s.s1, "Prod"))
			s.expectFile("web", "T1 v1 w1", p4, s.s1)
			if got := s.rollout(id); got.Counts.Pending != 4 {
				t.Errorf("the rollout has the hosts %+v, want p2, p3, p4 and s1 pending", s.rolloutHosts(id))
			}

			if host := get[model.Host](s.cluster, p4.path()); host.Sync == model.InSync {
				t.Errorf("p4 is %s, although it is waiting for its turn", host.Sync)
			}
		})
	}
}

func TestPlanOfAResumeCoversAHostThatHasJustEnrolled(t *testing.T) {
	s := newShop(t)
	resume := control(s.pauseAfter(s.p1, set(prod, "v", "v2")), "resume")
	dryRun := func() (plan model.Plan) {
		s.must(json.Unmarshal([]byte(s.try(resume.with("dry_run=true")).body), &plan))
		return plan
	}

	reviewed := dryRun()
	p4 := s.enroll("Prod", "p4", model.Labels{"tier": "web"})
	s.expectConflict(resume.with("plan="+reviewed.ID), "plan")

	current := dryRun()
	if !slices.Contains(current.Selected, "Prod/p4") {
		t.Fatalf("the plan has the hosts %v, want p4 among them", current.Selected)
	}

	s.do(resume.with("plan=" + current.ID))
	s.expectFile("web", "T1 v2 w1", p4)
}

func TestStoppedRolloutNoticesThatAnotherRevisionHasRepairedItsCanary(t *testing.T) {
	for name, test := range map[string]struct {
		value      string
		wantReason string
	}{
		"only in Prod":  {"v2", untriedReason + " (application web: setting v)"},
		"still failing": {bad + "2", "the canary failed"},
		"fails check":   {sick, "the canary failed"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			id := s.do(set(org, "v", bad).with("canary=p1&check=true"))
			s.do(set(prod, "v", test.value))
			if got := s.rollout(id); got.State != model.RolloutStopped || got.Reason != test.wantReason {
				t.Fatalf("the rollout is %+v, want it stopped with the reason %q", got, test.wantReason)
			}

			s.expectUntouched(s.s1)
		})
	}
}

func TestRolloutWithARepairedCanarySucceedsAfterAResume(t *testing.T) {
	s := newShop(t)
	s.do(set(org, "x", bad))
	id := s.do(setTemplate("web", "T2 ${x}").with("canary=p1"))
	s.do(set(org, "x", "x1"))
	s.expectStopped(id, "its failed hosts are repaired: resume it")
	s.do(control(id, "resume"))
	s.expectFile("web", "T2 x1", s.machines...)
	s.expectState(id, model.RolloutSucceeded)
}

func TestOfflineHostThatRegainsARoleGetsWhatChangedInBetween(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p3, true)
	s.do(setTier(s.p3, "none"))
	s.do(set(org, "v", "v2"))
	s.do(setTier(s.p3, "web"))
	s.reconnect(s.p3)
	s.expectFile("web", "T1 v2 w1", s.p3)
	s.expectNever("uninstall", s.p3)
}

func TestCanceledActionNeverReachesAnOfflineHost(t *testing.T) {
	for name, arguments := range map[string]object{
		"set":     {"key": "v", "value": bad},
		"install": {"application": "db"},
	} {
		for _, verb := range []string{"cancel", "revert"} {
			t.Run(name+" and "+verb, func(t *testing.T) {
				s := newShop(t)
				s.do(site(createApplication(application("db")), setTemplate("db", bad)))
				s.setOffline(s.p3, true)
				id := s.do(action("name:p3", name, arguments))
				s.do(set(org, "w", "w2"))
				s.do(control(id, verb))

				s.reconnect(s.p3)
				s.expectFile("web", "T1 v1 w2", s.p3)
				s.expectNever(bad, s.p3)
			})
		}
	}
}

func TestRolloutCanBeRevertedAgainAfterItsRevertWasCanceled(t *testing.T) {
	for want, start := range map[model.RolloutState]func(*shop) string{
		model.RolloutSucceeded: func(s *shop) string { return s.do(set(prod, "v", "v2")) },
		model.RolloutCanceled:  func(s *shop) string { return s.pauseAfter(s.p1, set(prod, "v", "v2")) },
	} {
		t.Run(string(want), func(t *testing.T) {
			s := newShop(t)
			id := start(s)
			s.do(control(s.hold(control(id, "revert")), "cancel"))
			s.expectFile("web", "T1 v2 w1", s.p1)
			s.expectState(id, want)

			s.do(control(id, "revert"))
			s.expectFile("web", "T1 v1 w1", s.machines...)
			s.expectState(id, model.RolloutReverted)
		})
	}
}

func TestHostFailsIfItsCanceledActionCannotBeUndone(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p3, true)
	id := s.do(action("name:p3", "label", object{"labels": object{"tier": "none"}}))

	// The undo would have to edit the host's labels, of which a paused rollout holds another version.
	relabel := request{"PUT", s.p3.path(), object{"labels": object{"tier": "none", "zone": "a"}}}
	s.hold(site(relabel, set(org, "w", "w2")))
	s.do(control(id, "cancel"))

	hosts := s.rolloutHosts(id)
	if hosts[0].State != model.RolloutFailed || !strings.Contains(hosts[0].Error, "muster revert "+id) {
		t.Fatalf("the host is %+v, want a failure that says how to undo the edit", hosts[0])
	}
}

func TestFailedHostStandsInForACanaryThatItsRolloutHoldsBack(t *testing.T) {
	s := newShop(t)
	stopped := s.stopAfterRelease()
	s.do(setTemplate("motd", "M2").with("canary=p2")) // it corrects nothing
	s.expectUntouched(s.machines...)

	s.do(site(set(prod, "v", bad+"2"), set(staging, "v", "s3")).with("canary=p2&max_failures=9"))
	s.expectFile("web", "T1 bad2 w1", s.p1)
	s.expectUntouched(s.p2, s.p3, s.s1)

	correction := s.do(site(set(prod, "v", "v2")).with("canary=p2"))
	s.expectFile("web", "T1 v2 w1", s.prodHosts()...)
	s.expectNever(bad, s.p2, s.p3)
	s.expectState(stopped, model.RolloutSucceeded)
	s.expectState(correction, model.RolloutSucceeded)
}

func TestAnotherHostStandsInForAHeldCanaryIfTheFailedHostWasSpared(t *testing.T) {
	s := newShop(t)
	s.do(setTier(s.p3, "none"))
	s.setOffline(s.p1, true)
	s.setOffline(s.p2, true)
	id := s.do(site(setTemplate("web", "T2 ${v}"), set(prod, "v", bad)).with("batch=1"))
	s.reconnect(s.p1)
	s.reconnect(s.p2)
	s.do(setTier(s.p1, "none"))
	s.expectStopped(id, untriedReason)

	unrelated := s.do(setTemplate("motd", "M2").with("canary=p2"))
	s.expectFile("motd", "M1", s.machines...)
	s.do(control(unrelated, "cancel"))

	// p1 is first by name, but only s1 can try the new version of web.
	edits := apply(set(prod, "v", "v2"), setTemplate("web", "T3 ${v}"), setTemplate("motd", "M3"))
	correction := s.do(edits.with("canary=p2"))
	s.expectLastWaves(correction, "s1", "p1 p2 p3")
	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("web", "T3 v2", s.p2)
	s.expectNever(bad, s.p2)
}

func TestHostThatIsStillFailingStandsInRatherThanOneThatHasRecovered(t *testing.T) {
	s := newShop(t)
	for _, m := range s.prodHosts() {
		s.setOffline(m, true)
	}

	id := s.do(site(set(prod, "v", bad), set(staging, "v", "s2")).with("batch=1"))
	s.reconnect(s.p1)
	s.do(set(s.p1.path(), "v", "v1"))
	s.do(control(id, "resume"))
	s.reconnect(s.p2)
	s.reconnect(s.p3)

	correction := s.do(site(set(prod, "v", "v2"), set(prod, "w", "w2")).with("canary=p3"))
	s.expectLastWaves(correction, "p2", "p1 p3")
}

func TestLateHostsKeepTheBatchOfAReleaseThatFoundThemPaused(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p2, true)
	s.setOffline(s.p3, true)
	paused := s.do(set(prod, "w", "w2"))
	s.do(control(paused, "pause"))
	s.do(site(set(prod, "v", bad), set(s.p1.path(), "v", "v2")).with("batch=1"))
	s.reconnect(s.p2)
	s.reconnect(s.p3)

	s.do(control(paused, "resume"))
	s.expectNever(bad, s.p3)
}
