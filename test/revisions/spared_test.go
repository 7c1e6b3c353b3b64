package revisions

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// The tests in this file are about what follows once a failed host was spared: its return, and a promotion.

func TestHostThatReturnsToItsRoleTriesTheCorrection(t *testing.T) {
	for name, way := range map[string]func(*shop) (leave, back request){
		"label by hand": func(s *shop) (leave, back request) { return setTier(s.p2, "none"), setTier(s.p2, "web") },
		"selector": func(*shop) (leave, back request) {
			return apply(updateRole("web", webSelector+" !name:p2", "web")), apply(updateRole("web", webSelector, "web"))
		},
	} {
		for _, isOffline := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, offline %t", name, isOffline), func(t *testing.T) {
				s := newShop(t)
				leave, back := way(s)
				id := s.do(apply(set(prod, "v", bad), set(prod, "w", "w2")).with("canary=p2&batch=1"))
				s.do(leave)
				s.setOffline(s.p2, isOffline)
				s.do(apply(set(prod, "v", "v2")))
				s.do(apply(set(prod, "v", "v3")))
				s.expectStopped(id, untriedReason)

				s.reconnect(s.p2)
				s.forget()
				s.do(back)
				s.do(apply())
				s.expectFile("web", "T1 v3 w2", s.prodHosts()...)
				s.expectState(s.successorOf(id), model.RolloutSucceeded)
				s.expectStatus(s.p2, model.InSync)
				if !isOffline {
					s.expectNever(bad, s.p2)
				}
			})
		}
	}
}

func TestSparedHostDoesNotVouchForAPromotion(t *testing.T) {
	for name, spare := range map[string]func(*shop){
		"host setting":        func(s *shop) { s.do(apply(set(s.s1.path(), "v", "v1"))) },
		"environment setting": func(s *shop) { s.do(apply(set(staging, "v", "v1"))) },
		"with another edit":   func(s *shop) { s.do(apply(set(s.s1.path(), "v", "v1"), set(org, "w", "w2"))) },
		"lost role":           func(s *shop) { s.do(apply(setTier(s.s1, "none"))) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newStagedShop(t)
			failed := s.commit(apply(set(org, "v", bad)))
			spare(s)
			s.expectConflict(promote(prod), fmt.Sprintf("revision %d has failed on Staging/s1", failed))
			s.expectConflict(promote(prod).with("batch=1"), fmt.Sprint("--override ", failed))

			s.do(apply(set(org, "v", "v2"), set(org, "w", "w3")))
			s.do(promote(prod))
			s.expectFile("web", "T1 v2 w3", s.prodHosts()...)
		})
	}
}

func TestHostWithAnotherValueDoesNotVouchForAPromotion(t *testing.T) {
	for name, exception := range map[string]request{
		"host setting": apply(set(staging+"/hosts/s2", "v", "own")),
		"role setting": apply(createRole("old", "name:s2", "web"), set(rolePath("old"), "v", "own")),
	} {
		t.Run(name, func(t *testing.T) {
			s := newStagedShop(t)
			s.addHost("Staging", "s2", "web")
			s.do(exception)
			s.do(apply(set(org, "v", bad), set(org, "w", "w2")))
			s.do(apply(set(s.s1.path(), "v", "v1")))
			s.expectConflict(promote(prod), "has failed on Staging/s1")
		})
	}
}

func TestLargePromotionIsRefusedAlthoughMostHostsHaveTheirOwnValue(t *testing.T) {
	s := newStagedShop(t)
	hosts := s.prodHosts()
	for i := range 9 {
		hosts = append(hosts, s.enroll("Prod", fmt.Sprint("q", i), model.Labels{"tier": "web"}))
	}

	// Only the last of more hosts than a sample has would receive the value.
	slices.SortFunc(hosts, func(a, b *machine) int { return strings.Compare(a.hostID, b.hostID) })
	for _, m := range hosts[:len(hosts)-1] {
		s.start(set(m.path(), "v", "v1"))
	}

	s.do(apply(set(org, "v", bad)))
	s.do(apply(set(s.s1.path(), "v", "v1")))
	s.deferPlans = true
	s.expectConflict(promote(prod), "has failed on Staging/s1")
}

func TestValueThatFailedInStagingIsPromotedOncePassedOrOverridden(t *testing.T) {
	for _, way := range []string{"same host", "other host", "override"} {
		t.Run(way, func(t *testing.T) {
			s := newStagedShop(t)
			s.failOnce(s.s1, apply(set(org, "v", "v2")))
			failed := s.newestRevision()
			s.do(apply(set(s.s1.path(), "v", "v1")))
			promotion := promote(prod)
			s.expectConflict(promotion, "has failed on Staging/s1")

			switch way {
			case "same host":
				s.do(apply(unset(s.s1.path(), "v")))
			case "other host":
				s.addHost("Staging", "s2", "web")
				s.settle()
			default:
				promotion = promotion.with(override(failed))
			}

			s.do(promotion)
			s.expectFile("web", "T1 v2 w1", s.prodHosts()...)
		})
	}
}

func TestCorrectionThatStagingHasTriedIsPromoted(t *testing.T) {
	for want, correction := range map[string]request{
		"T2 w2":    setTemplate("web", "T2 ${w}"),
		"T1 v1 w2": set(org, "v", "v1"),
		"T1 v2 w2": set(rolePath("web"), "v", "v2"),
	} {
		t.Run(want, func(t *testing.T) {
			s := newStagedShop(t)
			s.do(apply(set(org, "v", bad), set(org, "w", "w2")))
			corrected := s.commit(apply(correction))
			s.do(apply(set(org, "w", "w3")))
			s.do(promote(prod).with(fmt.Sprint("to=", corrected)))
			s.expectFile("web", want, s.prodHosts()...)
		})
	}
}

func TestPromotionDoesNotBlameAValueThatStagingHasPassedAndLost(t *testing.T) {
	for name, history := range map[string]func(*shop){
		"before the failure": func(s *shop) {
			s.do(apply(set(org, "w", "w2")))
			s.failOnce(s.s1, apply(set(org, "v", "v2")))
		},
		"on another host": func(s *shop) {
			s.addHost("Staging", "s2", "web")
			s.failOnce(s.s1, apply(set(org, "v", "v2"), set(org, "w", "w2")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStagedShop(t)
			history(s)
			s.do(apply(set(staging, "w", "w3")))
			s.do(promote(prod))
			s.expectFile("web", "T1 v2 w2", s.prodHosts()...)
		})
	}
}

func TestFailedHostTriesAgainOnceItHasANewMachine(t *testing.T) {
	s := newShop(t)
	id := s.failOnce(s.p2, apply(set(prod, "v", "v2")).with("canary=p2"))
	s.do(action("name:p2", "forget", nil))
	s.do(apply())
	s.expectStopped(id, untriedReason)

	s.machines = slices.DeleteFunc(s.machines, func(m *machine) bool { return m == s.p2 })
	s.p2 = s.addHost("Prod", "p2", "web")
	s.expectFinishedBy(apply())
	s.expectFile("web", "T1 v2 w1", s.prodHosts()...)
}

func TestUnrelatedSettingOfTheFailedHostDoesNotBarACorrection(t *testing.T) {
	s := newShop(t)
	s.do(apply(setTemplate("web", "T1 ${v} ${x}")))
	s.do(apply(set(prod, "v", "v2"), setTemplate("motd", bad)).with("canary=p1"))
	s.expectFinishedBy(apply(set(s.p1.path(), "x", "x1"), setTemplate("motd", "M2")))
	s.expectFile("web", "T1 v2 x0", s.p2, s.p3)
}

func TestHostThatFailsTheSettingInAnotherApplicationDoesNotPassItsRetry(t *testing.T) {
	s := newShop(t)
	lb := s.addBalancer("label.tier:none")
	s.do(setTemplate("lb", "L1 ${v}"))
	id := s.do(apply(set(prod, "v", bad)).with("canary=p1"))
	s.do(install(s.p1, "lb"))
	s.do(site(setTier(s.p1, "none"), set(rolePath("web"), "v", "v1")))
	s.forget()

	s.do(apply())
	s.expectState(id, model.RolloutStopped)
	s.expectUntouched(lb)
}

func TestFailedSettingIsBarredForAnApplicationThatFailsItInAnotherRollout(t *testing.T) {
	s := newShop(t)
	s.addCache(s.p3)
	id := s.do(apply(set(prod, "v", bad)).with("canary=p1"))
	s.do(apply(setTier(s.p1, "none")))
	s.do(apply(setTier(s.p1, "cache")))

	// After this edit, only the hosts of cache would receive the value.
	s.do(apply(set(rolePath("web"), "v", "v1")))
	s.do(apply())
	s.expectNever(bad, s.p3)
	s.expectStopped(id, untriedReason+" (application cache: setting v)")

	s.do(apply(set(prod, "v", "v2")))
	s.expectFile("cache", "C1 v2", s.p1, s.p3)
	s.expectState(s.successorOf(id), model.RolloutSucceeded)
}

func TestOneHostGoesAloneIfStagingMayOnlyHaveAvoidedAFailure(t *testing.T) {
	onlyIf := func(condition, text string) request {
		return setTemplate("web", "T2 <#if "+condition+">"+text+"</#if>")
	}

	badSetting := set(org, "v", bad)
	leave := request{"PUT", staging + "/hosts/s1", object{"labels": model.Labels{"tier": "none"}}}
	for name, test := range map[string]struct{ mistake, evasion request }{
		"environment":     {badSetting, apply(onlyIf("_host.environment == 'Prod'", "${v}"))},
		"name":            {setTemplate("web", bad), apply(onlyIf("_host.name != 's1'", bad))},
		"first host too":  {badSetting, apply(onlyIf("_host.name != 's1' && _host.name != 'p1'", "${v}"))},
		"another version": {setTemplate("web", bad), apply(leave, setTemplate("web", bad+" ${w}"))},
		"replacement": {
			badSetting,
			apply(leave, createApplication(application("www")), setTemplate("www", "W1 ${v}"), assignToWeb("www")),
		},
	} {
		for _, waves := range []string{"", "batch=9&max_failures=9"} {
			t.Run(name+", "+waves, func(t *testing.T) {
				s := newStagedShop(t)
				s.do(apply(test.mistake))
				s.do(test.evasion.with("force=true"))
				id := s.do(promote(prod).with(waves))
				s.do(promote(prod))
				s.expectNever(bad, s.p3)
				s.expectStopped(id, "the canary failed")
			})
		}
	}
}

func TestPromotedCorrectionNeedsACanaryOnlyIfStagingHasOtherValues(t *testing.T) {
	for template, want := range map[string][]string{
		"T2 ${v}":               {"p1 p2 p3"},
		"T2 ${v} ${_host.name}": {"p1", "p2 p3"},
	} {
		t.Run(template, func(t *testing.T) {
			s := newStagedShop(t)
			s.do(apply(setTemplate("web", bad)))
			s.do(apply(setTemplate("web", template)))
			id := s.do(promote(prod).with("batch=9"))
			s.expectState(id, model.RolloutSucceeded)
			s.expectLastWaves(id, want...)
		})
	}
}
