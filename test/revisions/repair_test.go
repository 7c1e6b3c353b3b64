package revisions

import (
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// apply is like site, but also repairs the hosts.
func apply(requests ...request) request {
	r := site(requests...)
	r.path, _, _ = strings.Cut(r.path, "?")
	return r
}

// expectRepairs checks the repairs in the plan of a request, such as "p1 retry", and returns the plan.
func (s *shop) expectRepairs(r request, want ...string) (plan model.Plan) {
	s.t.Helper()
	result := s.try(r.with("dry_run=true"))
	s.must(json.Unmarshal([]byte(result.body), &plan))
	var got []string
	for _, repair := range plan.Repairs {
		got = append(got, path.Base(repair.Host)+" "+string(repair.Kind))
	}

	if !result.isSuccess() || !slices.Equal(got, want) {
		s.t.Fatalf("the plan repairs %q, want %q: %.1000s", got, want, result.body)
	}

	return plan
}

func (s *shop) expectLeftAlone(plan model.Plan, reason string) {
	s.t.Helper()
	if got := fmt.Sprint(plan.LeftAlone); !strings.Contains(got, reason) {
		s.t.Fatalf("the plan leaves %s alone, want %q", got, reason)
	}
}

// failOnce sends a request while a machine can't write the file of web, and returns its rollout.
func (s *shop) failOnce(m *machine, r request) string {
	m.unwritable = fileOf("web")
	id := s.do(r)
	m.unwritable = ""
	s.forget()
	return id
}

// rebuild replaces a machine by an empty one.
func (s *shop) rebuild(m *machine) {
	s.update(func(tx *state.Tx) error {
		host, _ := state.Get[model.HostRow](tx, m.hostID)
		if err := delivery.ResetPosition(tx, host); err != nil {
			return err
		}

		row, _ := state.Edit[model.MachineRow](tx, m.hostID)
		row.Created = tx.Now()
		if err := state.Put(tx, row); err != nil {
			return err
		}

		return delivery.InstallAll(tx, m.hostID)
	})

	clear(m.files)
	s.settle()
}

func TestStoppedRolloutContinuesOnceItsCanarySucceeds(t *testing.T) {
	for _, way := range []string{"apply", "retry", "apply with other edits"} {
		t.Run(way, func(t *testing.T) {
			s := newShop(t)
			id := s.failOnce(s.p1, apply(set(prod, "v", "v2")).with("canary=p1"))
			s.expectRepairs(apply(), "p1 retry", "p2 continue", "p3 continue")
			again := map[string]request{
				"apply":                  apply().with("canary=p1"),
				"retry":                  control(id, "retry"),
				"apply with other edits": apply(setTemplate("motd", "M2")),
			}[way]

			s.failOnce(s.p1, apply())
			s.expectState(id, model.RolloutStopped)
			s.expectFile("web", "T1 v1 w1", s.machines...)

			s.do(again)
			s.expectState(id, model.RolloutSucceeded)
			s.expectFile("web", "T1 v2 w1", s.prodHosts()...)
			s.expectRepairs(apply())
		})
	}
}

func TestOnlyARequestContinuesARollout(t *testing.T) {
	s := newShop(t)
	id := s.failOnce(s.p1, apply(set(prod, "v", "v2")).with("canary=p1"))
	s.failOnce(s.p1, apply())
	s.do(action("name:p1", "reapply", nil))
	s.do(site())
	s.do(apply().with("emergency=now"))
	s.expectState(id, model.RolloutStopped)

	s.do(apply())
	s.expectState(id, model.RolloutSucceeded)
}

func TestApplyDoesNotSpreadAValueThatNoHostHasPassed(t *testing.T) {
	for name, hide := range map[string]func(*shop){
		"the canary still fails":    func(*shop) {},
		"it has its own setting":    func(s *shop) { s.do(set(s.p1.path(), "v", "v1")) },
		"it was rebuilt":            func(s *shop) { s.rebuild(s.p1) },
		"it is offline":             func(s *shop) { s.setOffline(s.p1, true) },
		"its machine was forgotten": func(s *shop) { s.do(action("name:p1", "forget", nil)) },
	} {
		for _, value := range []string{bad, sick} {
			t.Run(name+"/"+value, func(t *testing.T) {
				s := newShop(t)
				s.do(apply(set(prod, "v", value), set(prod, "w", "w2")).with("canary=p1&check=true"))
				hide(s)
				s.tamper(s.p2, "web", "edited")
				s.do(apply())
				s.do(apply())
				s.do(apply(set(prod, "w", "w3")))
				s.expectNever(value, s.p2, s.p3)
				s.expectFile("web", "T1 v1 w1", s.p2)
			})
		}
	}
}

func TestRebuiltCanaryTriesTheCorrection(t *testing.T) {
	s := newShop(t)
	s.do(apply(set(prod, "v", bad), set(prod, "w", "w2")).with("canary=p1"))
	s.rebuild(s.p1)
	s.do(apply(set(prod, "v", "v2")))
	s.expectFile("web", "T1 v2 w2", s.prodHosts()...)
}

func TestOneApplyContinuesARolloutWhoseWitnessNeedsAnotherRetry(t *testing.T) {
	s := newShop(t)
	s.do(apply(setTier(s.p1, "none")))

	// p1 has web only through the first rollout, and loses both rollouts when it is rebuilt.
	s.p1.brokenCommand = "install-web"
	s.do(apply(setTier(s.p1, "web"), setTier(s.p3, "none")).with("canary=p1"))
	s.do(apply(setTemplate("web", "T2")).with("canary=p1"))
	s.p1.brokenCommand = ""
	s.rebuild(s.p1)
	s.do(apply())
	s.expectFile("web", "T2", s.p1, s.p2)
	s.expectRepairs(apply())
}

func TestApplyRepeatsTheCheckOfARolloutThatHasEnded(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p1, true)
	id := s.do(apply(set(prod, "v", "v2")).with("check=true"))
	s.p1.files["/var/health"] = sick
	s.reconnect(s.p1)
	s.do(apply())
	s.expectState(id, model.RolloutFailed)

	delete(s.p1.files, "/var/health")
	s.forget()
	s.do(apply())
	s.expectEvents(s.p1, "execute")
	s.expectRepairs(apply())
}

func TestConflictIsRefusedInThePlanAndFailsARequestThatIgnoresIt(t *testing.T) {
	s := newShop(t)
	conflict := apply(request{"PUT", org + "/applications/motd/files/conf", object{"path": fileOf("web")}})
	if got := fmt.Sprint(s.expectRepairs(conflict).Refused); !strings.Contains(got, "each undoes the other") {
		t.Errorf("the plan refuses %s, want the conflict", got)
	}

	if got := get[model.Outcome](s.cluster, org+"/outcome?rollout="+s.do(conflict)); got.State != model.OutcomeFailed {
		t.Errorf("the outcome is %+v, want a failure", got)
	}
}

func TestApplyDoesNotEndAPause(t *testing.T) {
	s := newShop(t)
	id := s.hold(apply(set(prod, "v", "v2")))
	s.do(apply())
	s.expectState(id, model.RolloutPaused)
}

func TestRepairKeepsTheRecordOfAFailure(t *testing.T) {
	s := newShop(t)
	id := s.failOnce(s.p1, apply(set(prod, "v", "v2")))
	s.failOnce(s.p1, apply())
	s.do(apply())
	s.expectEvents(s.p1, "write /etc/web T1 v2 w1", "run reload-web")
	s.expectUntouched(s.p2)
	s.expectConflict(control(id, "retry"), "nothing to retry")
	s.expectState(id, model.RolloutFailed)

	changes := list[model.ChangeView](s.cluster, s.p1.path()+"/changes/?show_processed=true")
	const want = "Apply site shop (attempt 3)"
	if got := changes[len(changes)-1].Description; got != want {
		t.Errorf("the last change is %q, want %q", got, want)
	}
}

func TestBrokenHostHoldsBackNeitherEditsNorOtherRepairs(t *testing.T) {
	s := newShop(t)
	s.do(apply(set(s.p1.path(), "v", bad)))
	s.tamper(s.p2, "web", "edited")
	s.expectState(s.do(apply(setTemplate("motd", "M2")).with("batch=1")), model.RolloutSucceeded)
	s.expectFile("web", "T1 v1 w1", s.p2)
}

func TestApplyWithdrawsACanceledRevision(t *testing.T) {
	s := newShop(t)
	s.do(control(s.do(apply(set(prod, "v", bad), updateRole("base", "*")).with("canary=p1")), "cancel"))
	s.expectRepairs(apply(), "p1 retry", "p1 withdraw")
	s.do(apply())
	s.expectFile("web", "T1 v1 w1", s.machines...)
	s.expectFile("motd", "M1", s.machines...)
	s.expectStatus(s.p1, model.InSync)
	s.expectRepairs(apply())
}

func TestRetryRestoresTheDriftThatHasFailedACanary(t *testing.T) {
	s := newShop(t)
	id := s.start(apply(set(prod, "v", "v2")).with("canary=p1"))
	s.lead()
	s.work(s.p1)
	s.tamper(s.p1, "web", "edited")
	s.settle()
	s.expectState(id, model.RolloutStopped)

	s.do(control(id, "retry"))
	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("web", "T1 v2 w1", s.p1, s.p2, s.p3)
	s.expectStatus(s.p1, model.InSync)
}

func TestApplyLeavesDeliberateDriftAlone(t *testing.T) {
	const p1 = prod + "/hosts/p1"
	for reason, exception := range map[string]request{
		"waived": action("name:p1", "waive",
			object{"resource": "applications/web/files/conf", "reason": "test", "for": "1h"}),
		"report-only":    {"PUT", p1, object{"drift": "report-only"}},
		"lacks a change": withoutHandlers(set(p1, "v", "unsent")),
	} {
		t.Run(reason, func(t *testing.T) {
			s := newShop(t)
			s.tamper(s.p1, "web", "edited")
			s.tamper(s.p2, "web", "edited")
			s.do(exception)
			s.expectLeftAlone(s.expectRepairs(apply(), "p2 restore"), reason)
			s.do(apply())
			s.expectUntouched(s.p1)
			s.expectEvents(s.p2, "write /etc/web T1 v1 w1", "run reload-web")
		})
	}
}

func TestApplyIgnoresApplicationsThatWereInstalledByHand(t *testing.T) {
	s := newShop(t)
	s.do(apply(createApplication(application("db")), setTemplate("db", bad)))
	s.do(install(s.p1, "db"))
	s.tamper(s.p1, "db", "edited")
	s.expectRepairs(apply())
}

func TestPlanLeavesLaterDriftAlone(t *testing.T) {
	s := newShop(t)
	clean := s.expectRepairs(apply())
	s.tamper(s.p1, "web", "edited")
	s.expectRepairs(apply().with("plan=" + clean.ID))

	reviewed := apply().with("plan=" + s.expectRepairs(apply(), "p1 restore").ID)
	s.tamper(s.p2, "web", "edited")
	s.expectLeftAlone(s.expectRepairs(reviewed, "p1 restore"), "newer than the plan")
	s.expectConflict(apply().with("plan="+clean.ID+model.PlanTimeSuffix(s.now())), "the plan has changed")
	s.do(reviewed)
	s.expectFile("web", "T1 v1 w1", s.p1)
	s.expectUntouched(s.p2)
}

func TestRepairWaitsForTheWindowOnlyOnce(t *testing.T) {
	s := newShop(t)
	s.closeWindow()
	s.tamper(s.p1, "web", "edited")
	s.do(apply())
	s.do(apply())
	s.expectUntouched(s.p1)
	if open := list[model.Rollout](s.cluster, org+"/rollouts/?state=open"); len(open) != 1 {
		t.Errorf("%d rollouts are open, want 1", len(open))
	}

	s.openWindow()
	s.expectFile("web", "T1 v1 w1", s.p1)
}

func TestRepairsNeedPermissionAndApproval(t *testing.T) {
	s := newShop(t)
	s.failOnce(s.s1, apply(set(org, "v", "v2")).with("canary=s1"))
	s.tamper(s.p1, "motd", "edited")
	s.tamper(s.s1, "motd", "edited")
	s.join("dana", model.GroupAuthors, org)
	s.join("dana", model.GroupDeployers, staging)
	s.join("pat", model.GroupDeployers, org)
	restore := s.as("dana")
	s.do(apply())
	restore()
	s.expectFile("motd", "M1", s.s1)
	s.expectUntouched(s.prodHosts()...)

	s.do(request{"PUT", prod, object{"gates": object{"approvalAbove": 0}}})
	stored := s.propose("pat", apply())
	s.expectUntouched(s.prodHosts()...)
	s.tamper(s.p2, "motd", "edited")
	s.approve("admin", stored)
	s.expectFile("web", "T1 v2 w1", s.machines...)
	s.expectFile("motd", "M1", s.p1)
	s.expectFile("motd", "edited", s.p2)
}

func TestOnlyAPromotionRepairsItsEnvironment(t *testing.T) {
	s := newStagedShop(t)
	s.failOnce(s.s1, apply(set(org, "v", "v2")))
	s.expectConflict(promote(prod), "has failed on")
	s.do(apply())
	s.failOnce(s.p1, promote(prod).with("canary=p1"))
	s.tamper(s.p2, "motd", "edited")
	s.expectLeftAlone(s.expectRepairs(apply()), "muster promote")

	s.do(promote(prod))
	s.expectFile("web", "T1 v2 w1", s.machines...)
	s.expectFile("motd", "M1", s.p2)
}

func TestPromotionFollowsASiteThatCorrectsAValueOfStaging(t *testing.T) {
	s := newStagedShop(t)
	s.do(site(set(staging, "v", bad)))
	s.do(site(set(org, "w", "w2")))
	s.expectConflict(promote(prod), "has failed on")
	s.do(apply(unset(staging, "v")))
	s.do(promote(prod))
	s.expectFile("web", "T1 v1 w2", s.machines...)
}

func TestFixNeedNotChangeTheCanary(t *testing.T) {
	s := newShop(t)
	s.failOnce(s.p2, apply(set(prod, "v", "v2")).with("canary=p1&batch=1"))
	s.do(apply(set(s.p2.path(), "w", "w2")).with("canary=p1&batch=1"))
	s.expectFile("web", "T1 v2 w2", s.p2)
	s.expectFile("web", "T1 v2 w1", s.p1, s.p3)
}

func TestCanceledRevisionMayHideAnEditFromTheCanary(t *testing.T) {
	s := newShop(t)
	s.do(control(s.do(site(set(prod, "v", bad)).with("canary=p1")), "cancel"))
	s.do(apply(set(org, "v", "v2")).with("canary=p1"))
	s.expectFile("web", "T1 v2 w1", s.machines...)
}

func TestAnotherHostGoesAloneIfAnEditDoesNotChangeTheCanary(t *testing.T) {
	s := newShop(t)
	s.do(control(s.do(site(set(prod, "v", bad)).with("canary=p1")), "cancel"))
	s.forget()
	id := s.do(site(set(org, "v", bad)).with("canary=p1&max_failures=5"))
	s.expectState(id, model.RolloutStopped)
	if counts := s.rollout(id).Counts; counts.Failed != 1 {
		t.Errorf("the rollout has %+v, want one failed host", counts)
	}

	s.expectUntouched(s.p1, s.p3)
}

// inBothOrders runs a test with web as the application that fails, and again with motd, so that one runs first.
func inBothOrders(t *testing.T, test func(s *shop, failing, other string)) {
	t.Helper()
	for failing, other := range map[string]string{"web": "motd", "motd": "web"} {
		t.Run(failing, func(t *testing.T) { test(newShop(t), failing, other) })
	}
}

func TestHandlerFollowsItsFileInTheRetryOfTwoChanges(t *testing.T) {
	inBothOrders(t, func(s *shop, failing, other string) {
		s.p1.unwritable = fileOf(failing)
		s.do(apply(setTemplate(failing, "F2"), setTemplate(other, "O2")))
		s.tamper(s.p1, failing, "edited")
		s.do(request{"PUT", s.p1.path() + "/drift/_reapply", nil})
		s.p1.unwritable = ""
		s.do(apply())
		s.expectFile(other, "O2", s.p1)
		s.expectRuns(s.p1, "reload-"+other, 1)
	})
}

func TestRetryStillRemovesAFileAfterAnotherApplicationWasCorrected(t *testing.T) {
	inBothOrders(t, func(s *shop, failing, other string) {
		moveFile := func(app, path string) request {
			return request{"PUT", org + "/applications/" + app + "/files/conf", object{"path": path}}
		}

		s.p1.unwritable = "/blocked"
		s.do(apply(moveFile(failing, "/blocked"), moveFile(other, "/moved")))
		s.do(apply(moveFile(failing, "/free")))
		if _, stays := s.p1.files[fileOf(other)]; stays || len(s.p1.files) != 2 {
			s.t.Errorf("p1 has the files %v, want /free and /moved", s.p1.files)
		}
	})
}

func TestRetryWritesNoOldContentOfARenamedOrReplacedApplication(t *testing.T) {
	for _, isReplaced := range []bool{false, true} {
		t.Run(fmt.Sprint(isReplaced), func(t *testing.T) {
			s := newShop(t)
			s.p1.unwritable = fileOf("motd")
			s.do(apply(setTemplate("motd", "M2"), setTemplate("web", "skipped")))
			if isReplaced {
				successor := application("web")
				successor["name"] = "www"
				s.do(site(createApplication(successor), updateRole("web", webSelector, "www")))
			} else {
				s.do(request{"PUT", org + "/applications/web", object{"name": "www"}})
			}

			s.do(setTemplate("www", "T3"))
			s.p1.unwritable = ""
			s.do(apply())
			s.expectFile("motd", "M2", s.p1)
			s.expectFile("web", "T3", s.p1)
		})
	}
}

func TestFailedHandlerWaitsForTheFilesOfTheApplicationThatReplacesItsOwn(t *testing.T) {
	s := newShop(t)
	s.do(site(setTemplate("web", bad)))
	successor := application("web")
	successor["name"] = "www"
	id := s.do(site(createApplication(successor), setTemplate("www", "T3"), updateRole("web", webSelector, "www")))
	s.expectState(id, model.RolloutSucceeded)
	s.expectStatus(s.p1, model.InSync)
}

func TestRetryOfAnOlderChangeHandlesTheTriggersOfANewerOne(t *testing.T) {
	s := newShop(t)
	web := withHandler(application("web"), "x", "script")
	web["handlers"].([]object)[3]["on"] = []string{"x", "file://conf"}
	s.do(site(replaceApplication(web)))

	s.p1.files["script"] = bad
	s.p1.unwritable = fileOf("motd")
	s.do(site(setTemplate("motd", "M2"), set(org, "x", "x1")))
	older := s.failedChange(s.p1)
	s.do(site(setTemplate("web", "T2")))
	s.do(request{"PUT", older + "/_retry", nil})

	s.p1.unwritable = ""
	delete(s.p1.files, "script")
	s.do(apply())
	s.expectStatus(s.p1, model.InSync)
}

func TestCanceledValueIsWithdrawnBeforeAnotherRolloutIsRetried(t *testing.T) {
	s := newShop(t)
	canceled := s.do(site(set(prod, "v", bad)).with("canary=p1"))
	stopped := s.do(site(setTemplate("web", "T2 ${v}")).with("canary=p1"))
	s.do(control(canceled, "cancel"))
	s.expectState(stopped, model.RolloutStopped)

	s.do(apply())
	s.expectFile("web", "T2 v1", s.machines...)
}

func TestManualWorkaroundInStagingProvesNothing(t *testing.T) {
	s := newStagedShop(t)
	s.do(site(set(org, "v", bad)))
	s.do(set(staging, "v", "v2"))
	s.expectConflict(promote(prod), "has failed on")
}

func TestApplyLeavesAFailureToThePromotionThatMayCorrectIt(t *testing.T) {
	for _, waves := range []string{"batch=all", "batch=1"} {
		t.Run(waves, func(t *testing.T) {
			s := newStagedShop(t)
			expectOutcome := func(want string) {
				t.Helper()
				if got := s.try(request{"GET", org + "/outcome?site=shop", nil}).body; !strings.HasPrefix(got, want) {
					t.Fatalf("the outcome is %s, want %s", got, want)
				}
			}

			s.do(apply(set(prod, "v", bad)).with(waves))
			s.do(apply())
			expectOutcome(`{"state":"failed"`)

			correction := apply(set(prod, "v", "v2"), setTemplate("motd", "M2"))
			s.expectRepairs(correction)
			s.do(correction)
			s.expectRepairs(apply())
			expectOutcome(`{"state":"succeeded"`)

			s.do(promote(prod))
			s.expectFile("web", "T1 v2 w1", s.prodHosts()...)
		})
	}
}

func TestPromotionAnswersForTheFailureThatAnApplyHasLeftToIt(t *testing.T) {
	for _, waves := range []string{"batch=all", "batch=1"} {
		t.Run(waves, func(t *testing.T) {
			s := newStagedShop(t)
			s.do(apply(set(prod, "v", bad)).with(waves))
			s.do(apply(set(prod, "v", bad), setTemplate("motd", "M2")))
			notes := get[model.Outcome](s.cluster, org+"/outcome?site=shop").Notes
			if !strings.Contains(fmt.Sprint(notes), "failed (see muster promote Prod)") {
				t.Errorf("the apply has the notes %q, want the failure in Prod", notes)
			}

			s.do(promote(prod))
			if got := get[model.Outcome](s.cluster, org+"/outcome?environment=Prod"); got.State != model.OutcomeFailed {
				t.Errorf("the outcome of the promotion is %+v, want a failure", got)
			}
		})
	}
}

func TestApplyRepeatsNeitherAnInterruptedScriptNorAMigration(t *testing.T) {
	for reason, edit := range map[string]request{
		"--skip-interrupted": motdWith("x", interrupted),
		"command with once":  replaceApplication(withMigration(application("motd"), "x")),
	} {
		t.Run(reason, func(t *testing.T) {
			s := newShop(t)
			s.do(apply(edit, set(org, "x", bad), set(org, "unread", "1")).with("canary=p1"))
			s.forget()
			s.expectLeftAlone(s.expectRepairs(apply()), reason)
			s.do(apply())
			s.do(apply(set(org, "unread", "2")))
			s.expectUntouched(s.machines...)
		})
	}
}

func TestNewVersionOfAnInterruptedScriptDoesNotHideItsFailure(t *testing.T) {
	s := newShop(t)
	s.do(apply(motdWith("x", interrupted), set(org, "x", "x1")).with("canary=p1"))
	s.expectState(s.do(apply(motdWith("x", "faster"))), model.RolloutStopped)
	s.expectUntouched(s.p2)
}

func TestSomeEditsOfARevertedPromotionReturnAfterAReview(t *testing.T) {
	s := newStagedShop(t)
	s.do(apply(set(org, "w", "good")))
	s.do(apply(set(org, "v", "slow")))
	s.do(control(s.do(promote(prod)), "revert"))
	s.expectConflict(promote(prod).with("dry_run=true"), "--override")

	s.do(apply(set(org, "v", "v1")))
	s.expectConflict(promote(prod), "--plan")
	plan := s.expectRepairs(promote(prod))
	if got := fmt.Sprint(plan.Returning); !strings.Contains(got, "restore setting w") {
		t.Errorf("the plan warns of %s, want the setting w", got)
	}

	s.do(promote(prod).with("plan=" + plan.ID))
	s.expectFile("web", "T1 v1 good", s.machines...)
}
