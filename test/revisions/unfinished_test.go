package revisions

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// outcomeAfter sends a request of the site, and returns what the command line would report.
func (s *shop) outcomeAfter(r request) model.Outcome {
	s.t.Helper()
	result := s.try(r)
	if !result.isSuccess() {
		s.t.Fatalf("the request is refused: %s", result.body)
	}

	s.settle()
	query := []string{"site=shop"}
	for id := range strings.FieldsSeq(strings.ReplaceAll(result.header.Get(spec.HeaderRollout), ",", " ")) {
		query = append(query, "rollout="+id)
	}

	return get[model.Outcome](s.cluster, org+"/outcome?"+strings.Join(query, "&"))
}

// expectFinishedBy checks that one request succeeds, and leaves p1 in sync.
func (s *shop) expectFinishedBy(r request) {
	s.t.Helper()
	if got := s.outcomeAfter(r); got.State != model.OutcomeSucceeded {
		s.t.Fatalf("the outcome is %s: %v; p1 ran %q", got.State, got.Reasons, s.p1.events)
	}

	s.expectStatus(s.p1, model.InSync)
}

// failCommandOnce makes a command fail on p1 during a request, and returns the request's rollout.
func (s *shop) failCommandOnce(name string, r request) string {
	s.t.Helper()
	s.p1.brokenCommand = name
	id := s.do(r)
	s.expectRuns(s.p1, name, 1)
	s.p1.brokenCommand = ""
	s.forget()
	return id
}

// retryFailure returns the request that retries the first failed change of p1.
func (s *shop) retryFailure() request { return request{"PUT", s.failedChange(s.p1) + "/_retry", nil} }

func TestApplyFinishesTheFailedRemovalThatMakesAHealthCheckFail(t *testing.T) {
	s := newShop(t)
	s.do(site(set(prod, "v", sick)))
	s.failCommandOnce("uninstall-web", site(assignToWeb(), setTemplate("motd", "M2")))

	id := s.do(site(setTemplate("motd", "M3")).with("check=true&canary=p1"))
	s.expectState(id, model.RolloutStopped)
	s.expectFinishedBy(apply())
	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("web", "", s.p1)
}

func TestStatusSuggestsFinishingAFailedRemoval(t *testing.T) {
	s := newShop(t)
	s.failCommandOnce("uninstall-web", apply(setTier(s.p1, "none")))
	got := get[model.Outcome](s.cluster, org+"/outcome?q=name:p1").Reasons
	if len(got) != 1 || got[0].Next != "muster apply" || !strings.Contains(got[0].Message, "runs _install") {
		t.Fatalf("the reasons are %v, want one that suggests muster apply and warns of _install", got)
	}
}

// webWithScript returns the application web with another script for one of its commands.
func webWithScript(command, script string) object {
	app := application("web")
	for _, res := range app["resources"].([]object) {
		if res["name"] == command {
			res["attributes"] = object{"run": script}
		}
	}

	return app
}

// webWithService gives web the service webd, and the file unit, which restarts it.
func webWithService(isEnabled bool) request {
	app := application("web")
	app["services"] = []object{{"name": "webd", "enabled": isEnabled}}
	app["files"] = append([]object{{"name": "unit", "path": "/unit/web"}}, app["files"].([]object)...)
	return replaceApplication(app).with("parts=true")
}

func setWebUnit(text string) request {
	return request{"POST", org + "/applications/web/files/unit/content", upload(text)}
}

func assignToWeb(apps ...string) request { return updateRole("web", webSelector, apps...) }

// recreateWeb is the apply after a git revert of the commit that deleted the application web.
func recreateWeb() request {
	return apply(createApplication(application("web")), setTemplate("web", "T1 ${v} ${w}"), assignToWeb("web"))
}

func TestApplicationThatReturnsIsNotUninstalled(t *testing.T) {
	for name, restore := range map[string]func(*shop){
		"apply":  func(s *shop) { s.do(apply(assignToWeb("web"))) },
		"revert": func(s *shop) { s.do(s.lastRevert()) },
		"behind a queued retry": func(s *shop) {
			s.whileOffline(s.p1, s.retryFailure(), apply(assignToWeb("web")))
		},
		"before a retry": func(s *shop) {
			s.whileOffline(s.p1, apply(assignToWeb("web")), s.retryFailure())
		},
		"deleted and created again": func(s *shop) {
			s.do(deleteApplication("web"))
			s.do(recreateWeb())
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.failCommandOnce("uninstall-web", apply(assignToWeb()))
			restore(s)
			s.expectStatus(s.p1, model.InSync)
			s.expectFinishedBy(apply())
			s.expectNever("uninstall-web", s.p1)
			s.expectFile("web", "T1 v1 w1", s.p1)
		})
	}
}

func TestApplicationThatNeverLeftIsNotInstalledAgain(t *testing.T) {
	for _, isInFlight := range []bool{false, true} {
		t.Run(fmt.Sprint("in flight: ", isInFlight), func(t *testing.T) {
			s := newShop(t)
			s.p1.brokenCommand = "uninstall-web"
			s.start(apply(assignToWeb(), updateRole("base", "*")))
			s.lead()
			if isInFlight {
				s.dispatch(s.p1)
			} else {
				s.settle()
			}

			s.do(apply(updateRole("base", "*", "motd")))
			s.p1.brokenCommand = ""
			s.expectFinishedBy(apply())
			s.expectNever("motd", s.p1)
			s.expectFile("web", "", s.p1)
		})
	}
}

func TestHostThatMissedTheDeletionOfAnApplicationKeepsIt(t *testing.T) {
	deletion := apply(assignToWeb(), deleteApplication("web"))
	for name, miss := range map[string]func(*shop){
		"behind a failed canary": func(s *shop) {
			s.failCommandOnce("uninstall-web", deletion.with("canary=p1"))
			s.do(recreateWeb())
		},
		"offline": func(s *shop) { s.whileOffline(s.p2, deletion, recreateWeb()) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			miss(s)
			s.expectFinishedBy(apply())
			s.expectUntouched(s.p2)
			s.expectStatus(s.p2, model.InSync)

			s.expectFinishedBy(apply(assignToWeb()))
			s.expectRuns(s.p2, "uninstall-web", 1)
			s.expectFile("web", "", s.p2)
		})
	}
}

func TestApplicationThatIsCreatedAgainKeepsItsGeneratedSecret(t *testing.T) {
	s := newShop(t)
	app := application("web")
	app["parameters"] = append(app["parameters"].([]object), object{"key": "pw", "generate": 16})
	s.do(apply(replaceApplication(app).with("parts=true"), setTemplate("web", "T2 ${pw}")))
	before := s.p1.files[fileOf("web")]

	s.failCommandOnce("uninstall-web", apply(assignToWeb(), deleteApplication("web")).with("canary=p1"))
	s.expectFinishedBy(apply(createApplication(app), setTemplate("web", "T2 ${pw}"), assignToWeb("web")))
	s.expectFile("web", before, s.p1)
	s.expectUntouched(s.p2)
}

func TestApplicationThatIsCreatedAgainStillOwesItsHandler(t *testing.T) {
	s := newShop(t)
	s.failCommandOnce("reload-web", apply(set(org, "v", "v2")))
	s.whileOffline(s.p1, apply(assignToWeb(), deleteApplication("web")), recreateWeb())
	s.expectFinishedBy(apply())
	s.expectCommands(s.p1, "reload-web")
}

func TestApplicationThatIsCreatedAgainDuringASkippedRemovalIsNotInstalledAgain(t *testing.T) {
	s := newShop(t)
	s.p1.brokenCommand = "uninstall-web"
	s.start(apply(assignToWeb(), updateRole("base", "*"), deleteApplication("motd")))
	s.lead()
	s.dispatch(s.p1)

	s.do(apply(createApplication(application("motd")), setTemplate("motd", "M1"), updateRole("base", "*", "motd")))
	s.p1.brokenCommand = ""
	s.expectFinishedBy(apply())
	s.expectNever("motd", s.p1)
}

func TestApplicationIsInstalledAgainIfARestoreHasLostItsRemoval(t *testing.T) {
	s := newShop(t)
	s.failCommandOnce("uninstall-web", apply(assignToWeb(), updateRole("base", "*")))
	backup := s.db.Save(t)
	s.expectFinishedBy(apply())
	s.expectRuns(s.p1, "uninstall-motd", 1)

	s.db.Restore(t, backup)
	s.changeLeader()
	lost := agents.HeldOrder{
		ID: "lost", ChangeID: "lost", Sequence: 99, Done: true, Total: 1, Steps: []agents.StepOutcome{{OK: true}},
	}
	report := agents.SyncState{Epoch: s.db.Local().Epoch(), Highest: lost.Sequence, Orders: []agents.HeldOrder{lost}}
	for more := true; more; {
		s.update(func(tx *state.Tx) (err error) {
			more, err = agents.RecordSyncState(tx, s.p1.name, report)
			return err
		})
	}

	s.do(apply(updateRole("base", "name:p1", "motd")))
	s.expectRuns(s.p1, "install-motd", 1)
}

func TestRemovalThatFailedHalfwayContinuesOrIsInstalledAgain(t *testing.T) {
	for file, next := range map[string]request{"": apply(), "T1 v1 w1": apply(assignToWeb("web"))} {
		t.Run(file, func(t *testing.T) {
			s := newShop(t)
			s.p1.undeletable = fileOf("web")
			s.do(apply(assignToWeb()))
			s.p1.undeletable = ""
			s.expectFinishedBy(next)
			s.expectRuns(s.p1, "uninstall-web", 1)
			s.expectFile("web", file, s.p1)
			if file != "" {
				s.expectRuns(s.p1, "install-web", 1)
			}
		})
	}
}

func TestDismissedRemovalOfADeletedApplicationContinuesWhereItFailed(t *testing.T) {
	s := newShop(t)
	s.do(apply(replaceApplication(withHandler(application("web"), "_uninstall", "second", "third"))))
	s.failCommandOnce("second", apply(assignToWeb(), deleteApplication("web")))
	for _, m := range s.machines {
		s.do(deleteChanges(m))
	}

	s.collectGarbage()
	s.expectFinishedBy(apply())
	s.expectCommands(s.p1, "second third reload-web")
	s.expectFile("web", "", s.p1)
}

func TestFailedUninstallHandlerIsNotLost(t *testing.T) {
	for name, finish := range map[string]func(s *shop, id string){
		"retirement": func(s *shop, _ string) { s.do(retire(s.p1, object{})) },
		"removal after a failed return": func(s *shop, _ string) {
			s.failOnce(s.p1, apply(assignToWeb("web")))
			s.do(apply(assignToWeb()))
		},
		"retry after a dismissal": func(s *shop, id string) {
			s.do(deleteChanges(s.p1))
			s.do(control(id, "retry"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			finish(s, s.failCommandOnce("uninstall-web", apply(assignToWeb())))
			s.expectRuns(s.p1, "uninstall-web", 1)
			s.expectFile("web", "", s.p1)
		})
	}
}

func TestRemovalAfterARollbackRunsItsHandler(t *testing.T) {
	s := newShop(t)
	s.do(apply(replaceApplication(webWithScript("uninstall-web", "new")), setTemplate("web", crash)))
	s.expectFinishedBy(apply(assignToWeb()))
	s.expectFile("web", "", s.machines...)
	s.expectRuns(s.p1, "uninstall-web", 1)
}

func TestUninstallHandlerThatRanBeforeARollbackIsNotRepeated(t *testing.T) {
	s := newShop(t)
	s.do(apply(assignToWeb(), setTemplate("motd", crash)))
	s.do(apply())
	s.expectFinishedBy(apply(setTemplate("motd", "M2")))
	s.expectFile("web", "", s.machines...)
	s.expectRuns(s.p1, "uninstall-web", 1)
}

func TestApplicationThatReturnsAfterARollbackIsInstalledAndRemovedAgain(t *testing.T) {
	s := newShop(t)
	s.do(apply(assignToWeb(), setTemplate("motd", crash)))
	s.expectFinishedBy(apply(assignToWeb("web"), setTemplate("motd", "M2")))
	s.expectRuns(s.p1, "install-web", 1)
	s.expectFinishedBy(apply(assignToWeb()))
	s.expectRuns(s.p1, "uninstall-web", 2)
}

func TestBrokenUninstallHandlerNamesTheWaysOut(t *testing.T) {
	for wantRuns, wayOut := range [][]request{
		{action("*", "reapply", nil)},
		{apply(assignToWeb("web")), apply(assignToWeb())},
	} {
		t.Run(fmt.Sprint(wantRuns), func(t *testing.T) {
			s := newShop(t)
			s.do(apply(replaceApplication(webWithScript("uninstall-web", bad))))
			s.do(apply(assignToWeb()))
			got := fmt.Sprint(s.outcomeAfter(apply(replaceApplication(application("web")))).Reasons)
			if !strings.Contains(got, "last sent") || !strings.Contains(got, "muster host reapply") {
				t.Errorf("the reasons are %s", got)
			}

			s.forget()
			for _, r := range wayOut {
				s.do(r)
			}

			s.expectFinishedBy(apply())
			s.expectRuns(s.p1, "uninstall-web", wantRuns)
			s.expectFile("web", "", s.p1)
		})
	}
}

func TestFailedRemovalGoesBeforeTheInstallationOfItsSuccessor(t *testing.T) {
	s := newShop(t)
	s.failCommandOnce("uninstall-web", apply(assignToWeb()))
	successor := application("web")
	successor["name"] = "www"
	s.expectFinishedBy(apply(createApplication(successor), setTemplate("www", "T3"), assignToWeb("www")))
	s.expectCommands(s.p1, "uninstall-web install-web reload-web")
}

func TestApplicationThatLeavesOwesNoEarlierNotification(t *testing.T) {
	s := newShop(t)
	s.do(apply(setTemplate("web", bad)))
	successor := webWithScript("reload-web", "new")
	successor["name"] = "www"
	s.expectFinishedBy(apply(createApplication(successor), setTemplate("www", "T3"), assignToWeb("www")))
}

func TestFailingHandlerOfAReplacedApplicationWaitsForTheSuccessor(t *testing.T) {
	s := newShop(t)
	app := application("web")
	app["files"] = append(app["files"].([]object), object{"name": "extra", "path": "/etc/extra", "content": "E1"})
	app["handlers"] = append(app["handlers"].([]object), object{
		"on": []string{"file://extra"},
		"do": []object{{"action": "execute", "resource": "resource://commands/reload-web"}},
	})
	s.do(apply(replaceApplication(app).with("parts=true"), setTemplate("web", bad)))

	successor := application("web")
	successor["name"] = "www"
	s.expectFinishedBy(apply(createApplication(successor), setTemplate("www", "T3"), assignToWeb("www")))
}

func TestFailedWorkDoesNotStartADisabledService(t *testing.T) {
	for name, retry := range map[string]func(s *shop, id string) request{
		"apply":   func(*shop, string) request { return apply() },
		"rollout": func(_ *shop, id string) request { return control(id, "retry") },
		"change":  func(s *shop, _ string) request { return s.retryFailure() },
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.do(apply(webWithService(true), setWebUnit("U1")))
			s.forget()
			id := s.failCommandOnce("reload-motd", apply(setTemplate("motd", "M2"), setWebUnit("U2")))
			s.do(webWithService(false))
			s.do(retry(s, id))
			s.expectNever("start webd", s.p1)
			s.expectStatus(s.p1, model.InSync)
		})
	}
}

func TestSkippedServiceRestartsOnceForAFileThatWasWritten(t *testing.T) {
	s := newShop(t)
	s.do(apply(webWithService(true), setWebUnit("U1")))
	s.failOnce(s.p1, apply(setWebUnit("U2"), setTemplate("web", "T2")))
	s.forget()
	s.expectFinishedBy(apply())
	s.expectEvents(s.p1, "write /etc/web T2", "restart webd", "run reload-web")
}

func TestApplyRepairsADismissedFailure(t *testing.T) {
	s := newShop(t)
	s.failOnce(s.p1, apply(set(org, "v", "v2")))
	s.do(deleteChanges(s.p1))
	s.forget()
	s.expectFinishedBy(apply())
	s.expectEvents(s.p1, "write /etc/web T1 v2 w1", "run reload-web")
}

func TestMovedFileNotifiesACommandOnlyAfterTheHostHasIt(t *testing.T) {
	s := newShop(t)
	web := application("web")
	web["resources"].([]object)[2]["name"] = "refresh"
	web["handlers"].([]object)[2]["do"] = []object{{"action": "execute", "resource": "resource://commands/refresh"}}
	s.do(apply(
		request{"PUT", org + "/applications/motd/files/conf", object{"path": "/etc/issue"}},
		replaceApplication(web),
		request{"PUT", org + "/applications/web/files/conf", object{"path": fileOf("motd")}},
	))
	s.expectRuns(s.p1, "refresh", 1)
	s.expectStatus(s.p1, model.InSync)
}

// crashesWithoutMatchingMotd is a machine.crashed for which each version of web needs its version of motd.
func crashesWithoutMatchingMotd(m *machine) string {
	if m.files[fileOf("web")][1] != m.files[fileOf("motd")][1] {
		return "web"
	}

	return ""
}

func TestFixAfterARollbackDeliversTheWholeRelease(t *testing.T) {
	s := newShop(t)
	s.p1.crashed = crashesWithoutMatchingMotd
	s.do(apply(setTemplate("web", "T2"), setTemplate("motd", "M9")))
	s.forget()
	s.expectFinishedBy(apply(setTemplate("motd", "M2")))
	s.expectNever("roll back", s.p1)
}

func TestFixThatIsQueuedBeforeARollbackDeliversTheWholeRelease(t *testing.T) {
	s := newShop(t)
	s.p1.crashed = crashesWithoutMatchingMotd
	s.start(site(setTemplate("web", "T2"), setTemplate("motd", "M9")))
	s.lead()
	s.dispatch(s.p1)
	s.do(setTemplate("motd", "M2"))
	s.expectFile("web", "T2", s.p1)
	s.expectFile("motd", "M2", s.p1)
	s.expectStatus(s.p1, model.InSync)
}

func TestInstallHandlerIsNotRepeatedForALaterFailure(t *testing.T) {
	s := newShop(t)
	s.failCommandOnce("reload-db",
		apply(createApplication(application("db")), setTemplate("db", "D1"), assignToWeb("web", "db")))
	s.expectFinishedBy(apply(setTemplate("db", "D2")))
	s.expectCommands(s.p1, "reload-db")
}

func TestDecisionRepeatsOnlyTheInterruptedAction(t *testing.T) {
	for trigger, causes := range map[string][]request{
		"x":          {set(org, "x", "x1")},
		"_uninstall": {updateRole("base", "*")},
		"_install":   {updateRole("base", "*"), updateRole("base", "*", "motd")},
	} {
		t.Run(trigger, func(t *testing.T) {
			s := newShop(t)
			s.do(motdWith(trigger, "first", interrupted))
			for _, cause := range causes {
				s.do(apply(cause))
			}

			s.do(apply())
			s.expectRuns(s.p1, interrupted, 1)
			s.do(s.retryFailure())
			s.expectRuns(s.p1, interrupted, 2)
			s.do(s.retryFailure().with("skip_interrupted=true"))
			s.expectRuns(s.p1, interrupted, 2)
			s.expectRuns(s.p1, "first", 1)
			s.expectStatus(s.p1, model.InSync)
		})
	}
}

func TestFixAfterASecondRollbackDeliversTheWholeRelease(t *testing.T) {
	for name, second := range map[string]request{
		"an edit":             setTemplate("motd", crash+"2"),
		"a restored resource": action("name:p1", "reapply", object{"resource": "applications/motd/files/conf"}),
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.start(site(setTemplate("web", "T2"), setTemplate("motd", crash)))
			s.lead()
			s.dispatch(s.p1)
			s.do(second)
			s.do(setTemplate("motd", "M2"))
			s.expectFile("web", "T2", s.p1)
			s.expectStatus(s.p1, model.InSync)
		})
	}
}

func TestFailedRemovalWaitsWhileItsApplicationIsOnItsWayBack(t *testing.T) {
	for name, finish := range map[string]func(s *shop, rollout, change request){
		"apply":   func(s *shop, _, _ request) { s.do(apply()) },
		"rollout": func(s *shop, rollout, _ request) { s.do(rollout) },
		"change":  func(s *shop, _, change request) { s.expectConflict(change, "is assigned again") },
		"dismissed": func(s *shop, rollout, _ request) {
			s.do(deleteChanges(s.p1))
			s.do(apply())
			s.do(rollout)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			removal := s.failCommandOnce("uninstall-web", apply(assignToWeb()))
			retryChange := s.retryFailure()
			back := s.hold(site(assignToWeb("web")))
			finish(s, control(removal, "retry"), retryChange)
			s.expectUntouched(s.p1)
			s.do(control(back, "resume"))
			s.expectFinishedBy(apply())
			s.expectNever("uninstall-web", s.p1)
		})
	}
}

func TestQueuedRetryOfARemovalIsDroppedOnceItsApplicationIsOnItsWayBack(t *testing.T) {
	for motd, edits := range map[string][]request{"M1": nil, "M2": {setTemplate("motd", "M2")}} {
		t.Run(motd, func(t *testing.T) {
			s := newShop(t)
			s.failCommandOnce("uninstall-web", apply(assignToWeb()))
			s.setOffline(s.p1, true)
			s.do(s.retryFailure())
			for _, edit := range edits {
				s.do(edit)
			}

			back := s.hold(site(assignToWeb("web")))
			s.reconnect(s.p1)
			s.expectFile("motd", motd, s.p1)
			s.do(control(back, "resume"))
			s.expectFinishedBy(apply())
			s.expectNever("uninstall-web", s.p1)
		})
	}
}

func TestCanceledRemovalIsNotFinished(t *testing.T) {
	s := newShop(t)
	removal := s.failCommandOnce("uninstall-web", apply(assignToWeb()).with("canary=p1"))
	retryChange := s.retryFailure()
	s.do(control(removal, "cancel"))
	s.expectConflict(retryChange, "is assigned again")
	s.expectFinishedBy(apply())
	s.expectNever("uninstall-web", s.p1)
}

func TestPromotionDecidesAboutAFailedRemoval(t *testing.T) {
	for wantRuns, apps := range [][]string{{"web"}, nil} {
		t.Run(fmt.Sprint(apps), func(t *testing.T) {
			s := newStagedShop(t)
			s.do(apply(assignToWeb()))
			s.failCommandOnce("uninstall-web", promote(prod))
			s.do(apply(assignToWeb(apps...)))
			s.expectUntouched(s.p1)
			s.do(promote(prod).with("batch=1"))
			s.expectRuns(s.p1, "uninstall-web", wantRuns)
			s.expectStatus(s.p1, model.InSync)
		})
	}
}

func TestSuccessorThatWasQueuedBehindAFailingRemovalStillFollowsIt(t *testing.T) {
	s := newShop(t)
	s.p1.brokenCommand = "uninstall-web"
	s.start(apply(assignToWeb()))
	s.lead()
	s.dispatch(s.p1)

	successor := application("web")
	successor["name"] = "www"
	s.start(apply(createApplication(successor), setTemplate("www", "T3"), assignToWeb("www")))
	s.lead()
	s.work(s.p1)
	s.p1.brokenCommand = ""
	s.forget()
	s.settle()
	s.expectFinishedBy(apply())
	s.expectCommands(s.p1, "uninstall-web install-web reload-web")
}

func TestRetryOfARestoredFileOmitsAHandlerThatIsGone(t *testing.T) {
	s := newShop(t)
	app := withHandler(application("motd"), "file://conf", "flush")
	s.do(apply(replaceApplication(app)))
	s.tamper(s.p1, "motd", "edited")
	s.forget()
	s.failCommandOnce("flush", apply())
	s.expectFinishedBy(apply(motdWith("_uninstall", "flush")))
	s.expectNever("flush", s.p1)
}

func TestRetryKeepsTheStateOfAServiceOnlyIfAPersonChoseIt(t *testing.T) {
	for verb, isEnabledLater := range map[string]bool{"update": false, "stop": true} {
		t.Run(verb, func(t *testing.T) {
			s := newShop(t)
			s.do(apply(webWithService(true), setWebUnit("U1")))
			s.p1.unwritable = "webd"
			orgID := s.orgID()
			s.update(func(tx *state.Tx) error {
				_, err := orchestrate.RunServiceAction(tx, orgID, s.p1.hostID, "web", "webd", verb)
				return err
			})
			s.settle()
			s.p1.unwritable = ""
			retry := s.retryFailure()

			// The change of the edit never runs, so it does not resolve the failure.
			if !isEnabledLater {
				s.start(webWithService(false))
				s.lead()
				s.do(request{"DELETE", fmt.Sprint(s.p1.path(), "/changes/", s.pendingChanges(s.p1)[0].OrderNum), nil})
			}

			s.forget()
			s.do(retry)
			s.expectEvents(s.p1, "stop webd")
		})
	}
}
