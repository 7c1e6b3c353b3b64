package revisions

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The tests in this file are about removals that are outdated before a machine has run them.

// expectKept checks that one more apply finishes everything, and that some machines have run neither _install nor
// _uninstall.
func (s *shop) expectKept(machines ...*machine) {
	s.t.Helper()
	s.expectFinishedBy(apply())
	s.expectNever("install-", machines...)
	for _, m := range s.machines {
		s.expectStatus(m, model.InSync)
	}

	if open := list[model.Rollout](s.cluster, org+"/rollouts/?state=open"); len(open) > 0 {
		s.t.Fatalf("these rollouts are still open: %+v", open)
	}
}

// afterMissedRemoval runs a test after web was removed, with and without waves, while p2 and p3 were offline.
func afterMissedRemoval(t *testing.T, test func(*shop)) {
	t.Helper()
	for _, waves := range []string{"", "batch=1"} {
		t.Run(waves, func(t *testing.T) {
			s := newShop(t)
			s.setOffline(s.p2, true)
			s.setOffline(s.p3, true)
			s.do(apply(assignToWeb()).with(waves))
			test(s)
		})
	}
}

func (s *shop) reconnectAll() {
	for _, m := range s.machines {
		s.setOffline(m, false)
	}

	s.settle()
}

func TestHostThatReturnsDuringARevertSkipsTheRemoval(t *testing.T) {
	for name, edits := range map[string][]request{
		"unassigned": {apply(assignToWeb()), apply(assignToWeb("web"))},
		"in waves":   {apply(assignToWeb()).with("batch=1"), apply(assignToWeb("web"))},
		"deleted":    {apply(assignToWeb(), deleteApplication("web")), recreateWeb()},
		"replaced": {
			apply(createApplication(application("www")), setTemplate("www", "W1"), assignToWeb("www")),
			apply(assignToWeb("web"), deleteApplication("www")),
		},
	} {
		for _, way := range []string{"git", "git, deferred", "muster"} {
			t.Run(name+", "+way, func(t *testing.T) {
				s := newShop(t)
				s.deferPlans = way == "git, deferred"
				s.setOffline(s.p2, true)
				s.do(edits[0])
				revert := edits[1]
				if way == "muster" {
					revert = s.lastRevert()
				}

				id := s.failCommandOnce("install-web", revert.with("canary=p1"))
				s.reconnect(s.p2)
				s.do(control(id, "retry"))
				s.expectKept(s.p2)
				s.expectUntouched(s.p2)
			})
		}
	}
}

func TestHostThatReturnsDuringAPromotedRevertSkipsTheRemoval(t *testing.T) {
	s := newStagedShop(t)
	s.setOffline(s.p2, true)
	s.do(apply(assignToWeb()))
	s.do(promote(prod))
	s.do(apply(assignToWeb("web")))
	s.failCommandOnce("install-web", promote(prod).with("canary=p1"))
	s.reconnect(s.p2)
	s.do(promote(prod))
	s.expectKept(s.p2)
}

func TestMissedRemovalRunsOnceItsRevertIsCanceled(t *testing.T) {
	afterMissedRemoval(t, func(s *shop) {
		back := s.hold(apply(assignToWeb("web")))
		s.reconnectAll()
		s.expectUntouched(s.p2, s.p3)
		if got := s.send("GET", org+"/outcome?site=shop", nil).body; !strings.Contains(got, "waits for rollout "+back) {
			s.t.Errorf("the outcome doesn't say what the hosts wait for: %s", got)
		}

		s.do(control(back, "cancel"))
		s.expectRuns(s.p2, "uninstall-web", 1)
		s.expectFile("web", "", s.machines...)
	})
}

// expectHaltedBy checks that the status of some hosts says that they need a person to continue a rollout.
func (s *shop) expectHaltedBy(rollout string, machines ...*machine) {
	s.t.Helper()
	for _, m := range machines {
		host := list[model.HostSummary](s.cluster, org+"/hosts?q=name:"+m.name)[0]
		if host.Status != model.StatusNotApplied || !strings.Contains(host.Reason, rollout) {
			s.t.Errorf("%s is %s (%s), but waits for the paused rollout %s", m.name, host.Status, host.Reason, rollout)
		}
	}
}

func TestHostThatWaitsForAPausedRevertIsNotUpdating(t *testing.T) {
	afterMissedRemoval(t, func(s *shop) {
		back := s.hold(apply(assignToWeb("web")))
		s.reconnectAll()
		s.expectHaltedBy(back, s.p2, s.p3)

		// The other hosts now wait for a canary that waits for the revert.
		s.do(apply(setTemplate("motd", "M2")).with("canary=p2"))
		s.expectHaltedBy(back, s.machines...)

		s.do(control(back, "resume"))
		s.expectKept(s.p2, s.p3)
	})
}

func TestApplyFinishesAMissedRemovalAfterMusterRevertIsCanceled(t *testing.T) {
	afterMissedRemoval(t, func(s *shop) {
		back := s.hold(s.lastRevert())
		s.reconnectAll()
		s.do(control(back, "cancel"))
		s.expectUntouched(s.p2, s.p3)
		s.expectFinishedBy(apply())
		s.expectRuns(s.p2, "uninstall-web", 1)
		s.expectFile("web", "", s.machines...)
	})
}

func TestHostThatMissedARemovalCanBeTheCanaryOfItsRevert(t *testing.T) {
	afterMissedRemoval(t, func(s *shop) {
		s.do(apply(assignToWeb("web"), set(org, "v", "v2")).with("canary=p3"))
		s.reconnect(s.p2)
		s.reconnect(s.p3)
		s.expectFile("web", "T1 v2 w1", s.machines...)
		s.expectKept(s.p2, s.p3)
	})
}

func TestOtherWorkDoesNotSendARemovalThatIsBeingReverted(t *testing.T) {
	for name, other := range map[string]request{
		"edit":          apply(setTemplate("motd", "M2")),
		"edit in waves": apply(setTemplate("motd", "M2")).with("batch=1"),
		"reapply":       action("name:p2", "reapply", nil),
	} {
		t.Run(name, func(t *testing.T) {
			afterMissedRemoval(t, func(s *shop) {
				back := s.hold(apply(assignToWeb("web")))
				s.start(other)
				s.reconnectAll()
				s.expectFile("motd", s.p1.files[fileOf("motd")], s.s1)
				s.do(control(back, "resume"))
				s.expectKept(s.p2, s.p3)
				s.expectFile("web", "T1 v1 w1", s.machines...)
			})
		})
	}
}

func TestWorkThatIsQueuedAheadOfARevertedRemovalDoesNotWaitForTheRevert(t *testing.T) {
	s := newShop(t)

	// With a window, even an action on one host waits for its wave.
	s.closeWindow()
	s.openWindow()
	s.tamper(s.p2, "motd", "edited")
	s.do(request{"PUT", s.p2.path() + "/_pause", object{"for": "720h"}})
	s.do(request{"PUT", s.p2.path() + "/drift/_reapply", nil})

	s.do(site(assignToWeb(), setTemplate("motd", "M2")))
	back := s.start(site(assignToWeb("web")))
	s.do(request{"PUT", s.p2.path() + "/_resume", nil})
	s.expectState(back, model.RolloutSucceeded)
	s.expectKept(s.p2)
	s.expectFile("motd", s.p1.files[fileOf("motd")], s.p2)
}

func TestApplyWithAnotherEditContinuesTheRevertThatAHostWaitsFor(t *testing.T) {
	afterMissedRemoval(t, func(s *shop) {
		s.failCommandOnce("install-web", apply(assignToWeb("web")).with("canary=p1"))
		s.reconnectAll()
		s.expectFinishedBy(apply(setTemplate("motd", "M2")).with("batch=1"))
		s.expectKept(s.p2, s.p3)
	})
}

func TestFailedHostStandsInForACanaryThatWaitsForARevert(t *testing.T) {
	afterMissedRemoval(t, func(s *shop) {
		s.do(apply(set(org, "v", bad)))
		s.do(apply(assignToWeb("web")).with("canary=p1"))
		s.reconnectAll()
		s.do(apply(set(org, "v", "v2"), setTemplate("motd", "M2")).with("canary=p2"))
		s.expectFile("web", "T1 v2 w1", s.p1)
		s.expectKept(s.p2, s.p3)
	})
}

func TestHostKeepsTwoApplicationsThatReturnInSeparateRollouts(t *testing.T) {
	afterMissedRemoval(t, func(s *shop) {
		s.do(apply(updateRole("base", "*")))
		s.do(apply(assignToWeb("web")).with("canary=p2"))
		s.do(apply(updateRole("base", "*", "motd")).with("canary=p2"))
		s.reconnectAll()
		s.expectKept(s.p2, s.p3)
	})
}

func TestEditOnTopOfACanceledRevisionKeepsAnAssignedApplication(t *testing.T) {
	for _, way := range []string{"at once", "in waves", "deferred", "without a site", "offline"} {
		t.Run(way, func(t *testing.T) {
			s := newShop(t)
			moved := apply(updateRole("base", "*"), assignToWeb("web", "motd"), set(org, "w", "w2"))
			s.do(control(s.pauseAfter(s.p1, moved), "cancel"))
			s.forget()

			s.deferPlans = way == "deferred"
			s.setOffline(s.p1, way == "offline")
			switch leave := setTier(s.p1, "none"); way {
			case "in waves":
				s.do(apply(leave).with("batch=1"))
			case "without a site":
				s.do(leave)
			default:
				s.do(apply(leave))
			}

			s.reconnectAll()
			s.expectKept()
			s.expectNever("install-motd", s.p1)
			s.expectRuns(s.p1, "uninstall-web", 1)
			s.expectFile("motd", s.p2.files[fileOf("motd")], s.p1)
		})
	}
}

func TestApplicationThatMovesToAnotherRoleInTwoRolloutsIsKept(t *testing.T) {
	for _, waves := range []string{"", "batch=1"} {
		for verb, uninstalls := range map[string]int{"resume": 0, "cancel": 1} {
			t.Run(waves+", "+verb, func(t *testing.T) {
				s := newShop(t)
				s.do(action("name:p3", "label", object{"labels": object{"tier": "none"}}))
				addition := s.hold(apply(updateRole("base", "*", "motd", "web")))
				s.do(apply(assignToWeb()).with(waves))
				s.expectNever("uninstall-web", s.p1, s.p2, s.s1)
				s.expectHaltedBy(addition, s.p1, s.p2, s.s1)

				s.do(control(addition, verb))
				s.expectKept()
				for _, m := range []*machine{s.p1, s.p2, s.s1} {
					s.expectRuns(m, "uninstall-web", uninstalls)
				}
			})
		}
	}
}

func TestRevertedRemovalThatWasWaitingForAnotherRolloutNeverRuns(t *testing.T) {
	s := newShop(t)
	s.do(action("name:p3", "label", object{"labels": object{"tier": "none"}}))
	addition := s.hold(apply(updateRole("base", "*", "motd", "web")))
	s.do(apply(assignToWeb()).with("batch=1"))
	s.do(apply(assignToWeb("web")))
	s.do(control(addition, "cancel"))
	s.expectKept(s.p1, s.p2, s.s1)
}

func TestCanceledRemovalThatWasWaitingForAnotherRolloutNeverRuns(t *testing.T) {
	s := newShop(t)
	s.do(action("name:p3", "label", object{"labels": object{"tier": "none"}}))
	addition := s.hold(apply(updateRole("base", "*", "motd", "web")))
	removal := s.do(apply(assignToWeb()).with("batch=1"))
	s.do(control(removal, "cancel"))
	s.do(control(addition, "cancel"))
	s.expectKept(s.p1, s.p2, s.s1)
}

func TestSiteOwnsItsOnlyApplicationAfterCreatingItAgain(t *testing.T) {
	c := newServer(t).newCluster(t)
	create := site(createApplication(application("web")), setTemplate("web", "T1"))
	c.do(create)
	c.do(createRole("web", "label.tier:a", "web"))
	m := c.enroll("Prod", "p1", model.Labels{"tier": "a"})
	c.settle()

	// The application returns with its former ID, because the offline host still has it.
	c.setOffline(m, true)
	c.do(assignToWeb())
	c.do(deleteApplication("web"))
	c.do(create)

	// A site is refused if it changes an application that it doesn't own.
	c.do(site(setTemplate("web", "T2")))
}

func TestFailedPurgeEndsWhenTheApplicationIsAssignedAgain(t *testing.T) {
	for _, isInFlight := range []bool{false, true} {
		t.Run(fmt.Sprint("in flight: ", isInFlight), func(t *testing.T) {
			s := newShop(t)
			s.do(apply(createApplication(application("db")), setTemplate("db", "D1")))
			s.do(install(s.p1, "db"))
			s.p1.brokenCommand = "uninstall-db"
			s.start(uninstall(s.p1, "db").with("purge=true"))
			s.lead()
			s.dispatch(s.p1)
			if !isInFlight {
				s.settle()
			}

			s.whileOffline(s.p1, apply(assignToWeb("web", "db")), apply(assignToWeb("web")))
			s.p1.brokenCommand = ""
			s.expectFinishedBy(apply())
			s.expectFile("db", "", s.p1)
			s.expectNever("purge", s.p1)
		})
	}
}

func TestApplicationThatReturnsAfterItsRevisionHasExpiredIsNotUninstalled(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p2, true)
	s.failCommandOnce("uninstall-web", apply(assignToWeb(), deleteApplication("web")))
	s.advance(91 * 24 * time.Hour)
	s.do(set(org, "x", "x1"))
	s.cleanAndExpect(&rollout.Cleaner{}, 1)

	s.do(recreateWeb())
	s.reconnect(s.p2)
	s.expectNever("uninstall-web", s.p1)
	s.expectKept(s.p2)
}

func TestRestoreDoesNotSendTheRetryOfARemoval(t *testing.T) {
	s := newShop(t)
	s.failCommandOnce("uninstall-web", apply(assignToWeb()))
	s.setOffline(s.p1, true)
	retry := s.do(s.retryFailure())

	s.db.Restore(t, s.db.Save(t))
	s.changeLeader()
	report := agents.SyncState{Epoch: s.db.Local().Epoch(), Highest: 99, Complete: true, Journal: "J"}
	for more := true; more; {
		s.update(func(tx *state.Tx) (err error) {
			more, err = agents.RecordSyncState(tx, s.p1.name, report)
			return err
		})
	}

	s.reconnect(s.p1)
	s.expectUntouched(s.p1)
	s.do(control(retry, "resume"))
	s.expectRuns(s.p1, "uninstall-web", 1)
}

func TestHostThatMissedARemovalWaitsForTheActionThatUndoesIt(t *testing.T) {
	label := func(tier string) request { return action("env:Prod", "label", object{"labels": object{"tier": tier}}) }
	for name, undo := range map[string]request{
		"install": action("env:Prod", "install", object{"application": "web"}),
		"label":   label("web"),
	} {
		for verb, uninstalls := range map[string]int{"resume": 0, "cancel": 1} {
			t.Run(name+", "+verb, func(t *testing.T) {
				s := newShop(t)
				s.setOffline(s.p2, true)
				s.do(label("none"))
				back := s.hold(undo)
				s.reconnect(s.p2)
				s.expectUntouched(s.p2)

				s.do(control(back, verb))
				s.expectFinishedBy(apply())
				s.expectRuns(s.p2, "uninstall-web", uninstalls)
				s.expectFile("web", s.p1.files[fileOf("web")], s.p2)
			})
		}
	}
}

func TestHostThatAnActionOmitsDoesNotWaitForIt(t *testing.T) {
	afterMissedRemoval(t, func(s *shop) {
		back := s.hold(action("env:Prod !name:p3", "install", object{"application": "web"}))
		s.reconnectAll()
		s.expectRuns(s.p3, "uninstall-web", 1)
		s.do(control(back, "resume"))
		s.expectKept(s.p2)
	})
}

func TestHostKeepsAnApplicationThatOnlyTwoRolloutsTogetherRestore(t *testing.T) {
	for name, label := range map[string]func(*shop) request{
		"edit":   func(s *shop) request { return apply(setTier(s.p2, "new"), setTemplate("motd", "M2")) },
		"action": func(*shop) request { return action("name:p2", "label", object{"labels": object{"tier": "new"}}) },
	} {
		for first := range 2 {
			t.Run(fmt.Sprint(name, first), func(t *testing.T) {
				afterMissedRemoval(t, func(s *shop) {
					s.do(setTier(s.p1, "new"))
					ids := []string{s.hold(apply(createRole("new", "label.tier:new", "web"))), s.hold(label(s))}
					s.reconnectAll()
					s.expectUntouched(s.p2)
					s.do(control(ids[first], "resume"))
					s.do(control(ids[1-first], "resume"))
					s.expectKept(s.p2)
				})
			})
		}
	}
}

func TestHostThatMissedARemovalWaitsForItsMoveBack(t *testing.T) {
	move := func(env string) request { return action("name:p2", "move", object{"environment": env}) }
	for verb, uninstalls := range map[string]int{"resume": 0, "cancel": 1} {
		t.Run(verb, func(t *testing.T) {
			s := newShop(t)
			s.do(apply(updateRole("web", "env:Prod", "web")))
			s.setOffline(s.p2, true)
			s.do(move("Staging"))
			back := s.hold(move("Prod"))
			s.reconnect(s.p2)
			s.expectNever("uninstall-web", s.p2)

			s.do(control(back, verb))
			s.expectRuns(s.p2, "uninstall-web", uninstalls)
		})
	}
}
