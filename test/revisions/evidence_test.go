package revisions

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// The tests in this file are about what the success of a host says about other hosts after a failure.

const untriedReason = "no host has passed this revision, because the hosts that failed it are gone or have other " +
	"values now: correct or revert it"

// successorOf returns the rollout that delivers the revisions of a rollout now.
func (s *shop) successorOf(id string) string {
	for s.rollout(id).ReplacedBy != "" {
		id = s.rollout(id).ReplacedBy
	}

	return id
}

func (s *shop) expectStopped(id, reason string) {
	s.t.Helper()
	if got := s.rollout(s.successorOf(id)); got.State != model.RolloutStopped || !strings.Contains(got.Reason, reason) {
		s.t.Fatalf("the rollout is %+v, want it stopped with the reason %q", got, reason)
	}
}

// expectLastWaves checks the hosts of a rollout's last waves, such as "p2" and "p3 s1".
func (s *shop) expectLastWaves(id string, want ...string) {
	s.t.Helper()
	waves := make([]string, 20)
	for _, host := range s.rolloutHosts(s.successorOf(id)) {
		waves[host.Wave] = strings.TrimSpace(waves[host.Wave] + " " + host.Host)
	}

	waves = slices.DeleteFunc(waves[1:], func(hosts string) bool { return hosts == "" })
	if !slices.Equal(waves[max(len(waves)-len(want), 0):], want) {
		s.t.Fatalf("the waves are %q, want them to end with %q", waves, want)
	}
}

// afterBadRelease runs a test after v=bad has failed on p1, in each kind of rollout in which p2 and p3 would go next,
// and together. The test's next commit must also have the edits in others.
func afterBadRelease(t *testing.T, test func(s *shop, id string, others ...request)) {
	t.Helper()
	release := apply(set(prod, "v", bad), set(prod, "w", "w2")).with("canary=p1&batch=9&max_failures=9")
	t.Run("unreleased", func(t *testing.T) {
		s := newShop(t)
		test(s, s.do(release))
	})
	t.Run("joined", func(t *testing.T) {
		s := newShop(t)
		test(s, s.do(release), set(prod, "w", "w3"))
	})
	t.Run("released", func(t *testing.T) {
		s := newShop(t)
		for _, m := range s.prodHosts() {
			s.setOffline(m, true)
		}

		id := s.do(apply(set(prod, "v", bad), set(staging, "v", "v2")).with("batch=9"))
		for _, m := range s.prodHosts() {
			s.reconnect(m)
		}

		test(s, id, set(prod, "w", "w3"))
	})
}

func TestSparedHostDoesNotVouchForTheValueThatFailed(t *testing.T) {
	// Each way acts by hand, or returns the edits of a commit.
	for name, spare := range map[string]func(*shop) []request{
		"host setting": func(s *shop) []request { return []request{set(s.p1.path(), "v", "v1")} },
		"lost role":    func(s *shop) []request { return []request{setTier(s.p1, "none")} },
		"host setting by hand": func(s *shop) []request {
			s.do(set(s.p1.path(), "v", "v1"))
			return nil
		},
		"installation setting": func(s *shop) []request {
			s.do(set(installation(s.p1, "web"), "v", "v1"))
			return nil
		},
		"role with a setting": func(*shop) []request {
			return []request{createRole("old", "name:p1", "web"), set(rolePath("old"), "v", "v1")}
		},
		"label": func(s *shop) []request {
			s.do(site(createRole("old", "label.tier:old", "web"), set(rolePath("old"), "v", "v1")))
			return []request{setTier(s.p1, "old")}
		},
		"moved": func(s *shop) []request {
			s.do(moveHost(s.p1, "Staging"))
			return nil
		},
		"deleted": func(s *shop) []request {
			s.decommission(s.p1)
			return nil
		},
		"retired": func(s *shop) []request {
			s.retireWithoutCleanup(s.p1)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			afterBadRelease(t, func(s *shop, id string, others ...request) {
				s.do(apply(append(spare(s), others...)...))
				s.do(apply())
				s.expectNever(bad, s.p2, s.p3)
				s.expectStopped(id, untriedReason)

				s.do(apply(set(prod, "v", "v3"), set(prod, "w", "w4")))
				s.expectFile("web", "T1 v3 w4", s.p2, s.p3)
			})
		})
	}
}

func TestOneHostGoesAloneIfTheFailedHostMayHaveBeenSpared(t *testing.T) {
	conditional := object{"when": "${_host.name != 'p1'}"}
	for name, edits := range map[string][]request{
		"template":          {setTemplate("web", "T2 <#if _host.name != 'p1'>${v}</#if>")},
		"when":              {{"PUT", org + "/applications/web/files/conf", conditional}},
		"another bad value": {set(prod+"/hosts/p1", "v", "v1"), set(prod, "v", bad+"2")},
	} {
		t.Run(name, func(t *testing.T) {
			afterBadRelease(t, func(s *shop, id string, others ...request) {
				s.do(apply(slices.Concat(edits, others)...))
				s.do(apply())
				s.expectStatus(s.p1, model.InSync)
				s.expectNever(bad, s.p3)
				s.expectStopped(id, "")
			})
		})
	}
}

func TestHostThatAConditionHasSparedDoesNotVouchForOthers(t *testing.T) {
	const condition = "_host.name != 'p1' && _host.name != 'p2'"
	for name, edit := range map[string]request{
		"template": setTemplate("web", "T1 <#if "+condition+">${v}<#else>v1</#if> ${w}"),
		"new file": setTemplate("web", "T3 <#if "+condition+">${v}</#if> ${_host.name}"),
		"when":     {"PUT", org + "/applications/web/files/conf", object{"when": "${" + condition + "}"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			id := s.do(apply(set(org, "v", bad), setTemplate("web", "T2 ${v}")).with("canary=p1"))
			s.do(apply(edit))
			s.expectLastWaves(id, "p1", "p2", "p3")
			s.expectUntouched(s.s1)
		})
	}
}

func TestHostThatHasNotReadAReferenceDoesNotVouchForItsValue(t *testing.T) {
	s := newShop(t)
	s.do(apply(set(org, "release", "v1"), setValue(org, "v", reference("release"))))
	id := s.do(apply(set(org, "release", bad), setTemplate("web", "T3 ${v}")).with("canary=p1"))
	s.do(apply(setTemplate("web", "T2 <#if _host.name != 'p1' && _host.name != 'p2'>${v}</#if>")))
	s.expectLastWaves(id, "p1", "p2", "p3")
}

// addCache adds an application that reads v, for the hosts of the tier cache, and moves machines to that tier.
func (s *shop) addCache(machines ...*machine) {
	s.do(site(createApplication(application("cache")), setTemplate("cache", "C1 ${v}"),
		createRole("cache", "label.tier:cache", "cache")))
	for _, m := range machines {
		s.do(site(setTier(m, "cache")))
	}

	s.forget()
}

func TestWhatTheFailedHostAlreadyHadDoesNotBarACorrection(t *testing.T) {
	for name, leave := range map[string]func(*shop) []request{
		"loses the application": func(s *shop) []request { return []request{setTier(s.p1, "none")} },
		"swaps applications":    func(s *shop) []request { return []request{setTier(s.p1, "cache")} },
		"is deleted": func(s *shop) []request {
			s.decommission(s.p1)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.addCache(s.p2, s.p3)
			s.do(apply(set(prod, "v", bad)).with("canary=p1"))
			id := s.do(apply(append(leave(s), set(prod, "v", "v2"), setTier(s.p3, "web"))...))
			s.expectState(id, model.RolloutSucceeded)
			s.expectFile("web", "T1 v2 w1", s.p3)
		})
	}
}

func TestApplicationThatACancelHasRestoredDoesNotBarACorrection(t *testing.T) {
	s := newShop(t)
	s.do(control(s.hold(setTemplate("web", "T2 ${v} ${w}")), "cancel"))
	id := s.do(apply(set(prod, "v", bad)).with("canary=p1"))
	s.do(apply(setTier(s.p1, "none")))

	s.do(apply(set(prod, "v", "v2")))
	s.expectState(s.successorOf(id), model.RolloutSucceeded)
	s.expectFile("web", "T1 v2 w1", s.p2, s.p3)
}

func TestFailedSettingReachesOnlyOneHostThroughAnotherApplication(t *testing.T) {
	s := newShop(t)
	s.addCache(s.p2, s.p3)
	id := s.do(apply(set(prod, "v", bad), set(prod, "w", "w2")).with("canary=p1"))
	s.do(apply(setTier(s.p1, "none"), set(prod, "w", "w3")))
	s.expectUntouched(s.p3)
	s.expectStopped(id, "the canary failed")
}

func TestApplyingTheOldValuesEndsAStoppedRollout(t *testing.T) {
	for name, spare := range map[string]func(*shop){
		"failing":      func(*shop) {},
		"host setting": func(s *shop) { s.do(apply(set(s.p1.path(), "v", "v1"))) },
		"lost role":    func(s *shop) { s.do(apply(setTier(s.p1, "none"))) },
		"moved":        func(s *shop) { s.do(moveHost(s.p1, "Staging")) },
		"deleted":      func(s *shop) { s.decommission(s.p1) },
	} {
		t.Run(name, func(t *testing.T) {
			afterBadRelease(t, func(s *shop, _ string, _ ...request) {
				spare(s)
				s.do(apply(set(prod, "v", "v1"), set(prod, "w", "w1")))
				s.expectNever(bad, s.p2, s.p3)
				if open := list[model.Rollout](s.cluster, org+"/rollouts/?state=open"); len(open) > 0 {
					s.t.Fatalf("these rollouts are still open: %+v", open)
				}
			})
		})
	}
}

func TestApplyingTheOldValuesReturnsAnApplicationThatFailedElsewhere(t *testing.T) {
	s := newShop(t)
	s.do(site(setTier(s.p1, "none")))
	s.p1.brokenCommand = "install-web"
	s.do(apply(setTier(s.s1, "none"), setTier(s.p1, "web")).with("canary=s1"))
	s.expectFile("web", "", s.s1)

	s.expectState(s.do(apply(setTier(s.s1, "web"), setTier(s.p1, "none"))), model.RolloutSucceeded)
	s.expectFile("web", "T1 v1 w1", s.s1)
}

func TestCorrectionThatTheFailedHostHasTriedContinuesInFullWaves(t *testing.T) {
	for name, edit := range map[string]request{
		"setting":  set(prod, "v", "v2"),
		"template": setTemplate("web", "T2 ${v?length} ${w}"),
	} {
		t.Run(name, func(t *testing.T) {
			afterBadRelease(t, func(s *shop, id string, others ...request) {
				s.do(apply(append(others, edit)...))
				s.expectState(s.successorOf(id), model.RolloutSucceeded)
				s.expectLastWaves(id, "p2 p3")
			})
		})
	}
}

func TestOnlyOneHostGoesAloneIfEveryHostHasItsOwnValues(t *testing.T) {
	s := newShop(t)
	s.do(setTemplate("web", "T1 ${v} ${w} ${_host.name}"))
	for _, m := range s.machines {
		s.do(set(m.path(), "w", m.name))
	}

	s.do(apply(set(org, "v", bad)).with("canary=p1"))
	id := s.do(apply(set(org, "v", "v2")))
	s.expectState(id, model.RolloutSucceeded)
	s.expectLastWaves(id, "p1", "p2", "p3 s1")
}

func TestHotfixForTheCanaryDoesNotContinueAPromotion(t *testing.T) {
	s := newStagedShop(t)
	s.do(site(set(org, "v", bad), set(staging, "v", "v2")))
	id := s.do(promote(prod).with("canary=p1"))
	s.do(hotfix("Prod", set(s.p1.path(), "v", "v1")))
	s.try(promote(prod))
	s.settle()
	s.expectNever(bad, s.p2, s.p3)
	s.expectStopped(id, untriedReason)
}

func TestSparedHostDoesNotVouchForAnAction(t *testing.T) {
	s := newShop(t)
	id := s.do(action("env:Prod", "set", object{"key": "v", "value": bad}).with("canary=p1"))
	s.do(site(set(s.p1.path(), "v", "v1")))
	s.do(control(id, "retry"))
	s.expectUntouched(s.p2, s.p3)
	s.expectStopped(id, untriedReason)
}

func TestHostThatKeepsAnApplicationDoesNotVouchForItsRemoval(t *testing.T) {
	s := newShop(t)
	s.p1.files["/var/health"] = sick
	id := s.do(apply(updateRole("web", "name:s1", "web")).with("canary=p1&check=true"))
	delete(s.p1.files, "/var/health")
	s.do(apply(updateRole("web", "name:*1", "web")))
	s.expectUntouched(s.p2, s.p3)
	s.expectStopped(id, untriedReason)
}

func TestValueThatNoHostHasPassedIsReleasedOnlyByAResume(t *testing.T) {
	s := newShop(t)
	id := s.do(apply(set(staging, "v", bad)).with("canary=s1"))
	s.do(apply(set(s.s1.path(), "v", "v1")))
	s.expectStopped(id, untriedReason)

	s.do(control(id, "resume"))
	s.expectState(id, model.RolloutSucceeded)
}

func TestHostVouchesOnceItPassesWithoutItsException(t *testing.T) {
	for value, want := range map[string]string{"v2": "T1 v2 w1", sick: "T1 v1 w1", bad: "T1 v1 w1"} {
		t.Run(value, func(t *testing.T) {
			s := newShop(t)
			id := s.failOnce(s.p1, apply(set(prod, "v", value)).with("canary=p1&check=true"))
			s.do(apply(set(s.p1.path(), "v", "v1")))
			s.expectStopped(id, untriedReason)

			s.do(apply(unset(s.p1.path(), "v")))
			s.expectFile("web", want, s.p2, s.p3)
		})
	}
}

// retireWithoutCleanup deletes a host as the leader deletes an ephemeral one. No agent works meanwhile.
func (s *shop) retireWithoutCleanup(m *machine) {
	s.machines = slices.DeleteFunc(s.machines, func(other *machine) bool { return other == m })
	s.start(action("name:"+m.name, "retire", object{"skipCleanup": true}))
	s.lead()
}

// lose lets the host whose turn is next go silent, and retires it.
func (s *shop) lose(m *machine) {
	s.lead()
	s.setOffline(m, true)
	s.settle()
	s.expectUntouched(s.machines...)
	s.retireWithoutCleanup(m)
}

func TestAnotherHostGoesAloneOnceASilentHostIsRetired(t *testing.T) {
	for value, want := range map[string]struct {
		state model.RolloutState
		waves []string
	}{
		"v2": {model.RolloutSucceeded, []string{"p1", "p2", "p3 s1"}},
		bad:  {model.RolloutStopped, []string{"p1", "p2"}},
	} {
		t.Run(value, func(t *testing.T) {
			s := newShop(t)
			id := s.start(apply(set(org, "v", value)).with("canary=p1&batch=9&max_failures=9"))
			s.lose(s.p1)
			s.settle()
			s.expectState(id, want.state)
			s.expectLastWaves(id, want.waves...)
		})
	}
}

func TestSecondSilentHostNeedsADecision(t *testing.T) {
	s := newShop(t)
	id := s.start(apply(set(org, "v", "v2")).with("batch=1&max_failures=9"))
	s.lose(s.p1)
	s.lose(s.p2)
	s.do(apply())
	s.expectUntouched(s.p3, s.s1)
	s.expectStopped(id, "more than one host went silent")
	if got := fmt.Sprint(get[model.Outcome](s.cluster, org+"/outcome?site=shop")); !strings.Contains(got, "went silent") {
		t.Errorf("the outcome is %s, want the reason for the stop", got)
	}

	s.do(control(id, "resume"))
	s.expectFile("web", "T1 v2 w1", s.p3, s.s1)
}

func TestStopNamesWhatNoHostHasPassed(t *testing.T) {
	for want, mistake := range map[string]request{
		"web: setting v, setting w": apply(set(prod, "v", bad), set(prod, "w", "w2")),
		"web: this version":         apply(setTemplate("web", bad)),
	} {
		t.Run(want, func(t *testing.T) {
			s := newShop(t)
			id := s.do(mistake.with("canary=p1"))
			s.do(apply(setTier(s.p1, "none")))
			s.expectStopped(id, untriedReason+" (application "+want+")")
		})
	}
}

func TestRoleSettingReleasesAFailedValueOnlyIfItCoversNewHosts(t *testing.T) {
	for selector, want := range map[string]model.RolloutState{
		"name:s1":       model.RolloutStopped,
		"label.pin:old": model.RolloutStopped,
		"env:Staging":   model.RolloutSucceeded,
		webSelector:     model.RolloutSucceeded,
	} {
		t.Run(selector, func(t *testing.T) {
			s := newShop(t)
			s.do(request{"PUT", s.s1.path(), object{"labels": model.Labels{"tier": "web", "pin": "old"}}})
			id := s.do(apply(set(staging, "v", bad)).with("canary=s1"))
			s.do(apply(createRole("old", selector), set(rolePath("old"), "v", "v1")))
			s.expectFile("web", "T1 v1 w1", s.s1, s.addHost("Staging", "s2", "web"))
			s.expectState(s.successorOf(id), want)
		})
	}
}
