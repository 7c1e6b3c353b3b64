package revisions

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// newStagedShop returns a shop in which Prod is promoted from Staging.
func newStagedShop(t *testing.T) *shop {
	t.Helper()
	s := newShop(t)
	s.do(promoteFrom(prod, "Staging"))
	return s
}

func (s *shop) prodHosts() []*machine { return []*machine{s.p1, s.p2, s.p3} }

// commit sends a request that must create a revision, lets the cluster settle, and returns the revision's number.
func (s *shop) commit(r request) int {
	s.t.Helper()
	got := s.try(r)
	number, _ := strconv.Atoi(got.header.Get(spec.HeaderRevision))
	if number == 0 {
		s.t.Fatalf("%s %s: got %d %.300s, want a revision", r.method, r.path, got.status, got.body)
	}

	s.settle()
	return number
}

func (s *shop) expectNothingToPromote() {
	s.t.Helper()
	if got := s.try(promote(prod)); !got.isSuccess() || got.header.Get(spec.HeaderRevision) != "" {
		s.t.Fatalf("got %d %.300s, want a success without a revision", got.status, got.body)
	}
}

func override(number int) string { return fmt.Sprint("override=", number) }

// track returns the document of an environment's track.
func (s *shop) track(env string) model.Track {
	s.t.Helper()
	tracks := list[model.Track](s.cluster, org+"/tracks/")
	return tracks[slices.IndexFunc(tracks, func(track model.Track) bool { return track.Environment == env })]
}

func (s *shop) expectWaiting(env string, want ...int) {
	s.t.Helper()
	var got []int
	for _, waiting := range s.track(env).Waiting {
		got = append(got, waiting.Number)
	}

	if !slices.Equal(got, want) {
		s.t.Fatalf("the revisions %v wait for %s, want %v", got, env, want)
	}
}

// Scenario 12.
func TestPromotionHotfixAndRevertOfOneFile(t *testing.T) {
	s := newStagedShop(t)
	feature := s.commit(site(setTemplate("web", "http2 ${v} ${w}")))
	s.expectFile("web", "http2 v1 w1", s.s1)
	s.expectUntouched(s.prodHosts()...)

	s.forget()
	fix := s.commit(hotfix("Prod", setTemplate("web", "T1 ${v} ${w} limit")))
	s.expectFile("web", "T1 v1 w1 limit", s.prodHosts()...)
	s.expectUntouched(s.s1)

	merge := s.commit(site(setTemplate("web", "http2 ${v} ${w} limit")))
	s.expectWaiting("Prod", feature, merge)
	tuesday := s.now()

	s.setOffline(s.p3, true)
	s.expectConflict(promote(prod).with("canary=p1"), fmt.Sprintf("would replace hotfix %d (files /etc/web of", fix))
	promotion := s.commit(promote(prod).with("canary=p1&" + override(fix)))
	s.expectFile("web", "http2 v1 w1 limit", s.p1, s.p2)
	s.expectWaiting("Prod")
	s.expectTitle(promotion, fmt.Sprintf("Promote %d and %d to Prod", feature, merge))

	s.forget()
	s.expectTitle(s.commit(revertTo(prod, tuesday)), fmt.Sprintf("Return Prod to revision %d", fix))
	s.reconnect(s.p3)
	s.expectFile("web", "T1 v1 w1 limit", s.prodHosts()...)
	s.expectUntouched(s.p3, s.s1)
	s.expectWaiting("Prod", feature, merge)

	// The hotfix is in effect again, and the reverted promotion does not come back by accident.
	s.expectConflict(promote(prod), fmt.Sprint("would replace hotfix ", fix))
	s.expectConflict(promote(prod).with(override(fix)), fmt.Sprintf("from revision %d, which was reverted", promotion))
	s.do(promote(prod).with(override(fix) + "&" + override(promotion)))
	s.expectFile("web", "http2 v1 w1 limit", s.machines...)
}

func (s *shop) expectTitle(number int, want string) {
	s.t.Helper()
	if got := get[model.Revision](s.cluster, fmt.Sprint(org, "/revisions/", number)).Title; got != want {
		s.t.Fatalf("the title of revision %d is %q, want %q", number, got, want)
	}
}

// Scenario 12, and invariant 7.
func TestPromotionOmitsARevisionThatHasStoppedInStaging(t *testing.T) {
	s := newStagedShop(t)
	s.do(setTemplate("motd", "M2"))
	stopped := s.commit(set(org, "v", bad).with("canary=s1"))
	s.expectConflict(promote(prod).with(fmt.Sprint("to=", stopped)), "has not released")

	s.do(promote(prod))
	s.expectFile("motd", "M2", s.machines...)
	s.expectNever(bad, s.prodHosts()...)
	s.expectWaiting("Prod", stopped)
	s.expectConflict(promote(prod), "nothing to promote")

	// The correction joins the rollout, so Staging has never released the bad value on its own.
	s.do(set(org, "v", "v2"))
	s.expectConflict(promote(prod).with(fmt.Sprint("to=", stopped)), "only together with")
	s.do(promote(prod))
	s.expectFile("web", "T1 v2 w1", s.machines...)
	s.expectNever(bad, s.prodHosts()...)
}

// Scenario 12. Without waves, a revision is released before any host has tried it.
func TestPromotionIsRefusedWhileAReleasedRevisionIsUnprovenInStaging(t *testing.T) {
	s := newStagedShop(t)
	s.start(set(org, "v", "v2"))
	s.expectConflict(promote(prod), "has not finished on Staging/s1")

	s.settle()
	failed := s.commit(set(org, "v", bad))
	s.expectConflict(promote(prod), fmt.Sprintf("revision %d has failed on Staging/s1", failed))

	s.do(set(org, "v", "v3"))
	s.expectConflict(promote(prod).with(fmt.Sprint("to=", failed)), "has failed on Staging/s1")
	s.do(promote(prod))
	s.expectEvents(s.p1, "write /etc/web T1 v3 w1", "run reload-web")
}

// Scenario 13.
func TestRenamedParameterWaitsTogetherWithTheSettingOfProd(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(prod, "v", "prod"))
	s.expectFile("web", "T1 prod w1", s.prodHosts()...)
	s.expectWaiting("Prod")

	s.forget()
	s.do(site(setTemplate("web", "T2 ${x} ${w}"), unset(prod, "v"), set(prod, "x", "prod")))
	s.do(set(prod, "x", "later"))
	s.expectUntouched(s.prodHosts()...)
	s.expectFile("web", "T1 prod w1", s.addHost("Prod", "p4", "web"))

	// Another setting of Prod goes there directly, and the promotion keeps it.
	s.do(set(prod, "w", "direct"))
	s.expectFile("web", "T1 prod direct", s.prodHosts()...)
	s.do(promote(prod))
	s.expectFile("web", "T2 later direct", s.prodHosts()...)
}

func TestPromotionUpToARevisionLeavesTheLaterOnesWaiting(t *testing.T) {
	s := newStagedShop(t)
	first := s.commit(set(org, "v", "v2"))
	second := s.commit(site(set(org, "v", "v3"), setTemplate("motd", "M2")))
	s.do(promote(prod).with(fmt.Sprint("to=", first)))
	s.expectEvents(s.p1, "write /etc/web T1 v2 w1", "run reload-web")
	s.expectWaiting("Prod", second)
	s.expectConflict(promote(prod).with(fmt.Sprint("to=", first)), "is not waiting")

	s.do(promote(prod))
	s.expectFile("web", "T1 v3 w1", s.machines...)
	s.expectFile("motd", "M2", s.machines...)
}

func TestPartialPromotionDoesNotLiftTheGuardOnOtherRevertedPromotions(t *testing.T) {
	s := newStagedShop(t)
	earlier := s.now()
	harmless := s.commit(set(org, "w", "w2"))
	first := s.commit(promote(prod))
	s.do(set(org, "v", "v2"))
	second := s.commit(promote(prod))
	s.do(revertTo(prod, earlier))

	s.do(promote(prod).with(fmt.Sprint("to=", harmless, "&", override(first))))
	s.expectFile("web", "T1 v1 w2", s.prodHosts()...)
	s.expectConflict(promote(prod), fmt.Sprintf("from revision %d, which was reverted", second))
	s.do(promote(prod).with(override(second)))

	// A complete promotion ends the guard.
	s.do(set(org, "v", "v3"))
	s.do(promote(prod))
	s.do(set(org, "v", "v2"))
	s.do(promote(prod))
	s.expectFile("web", "T1 v2 w2", s.prodHosts()...)
}

func TestPromotionUpToARevisionKeepsOnlyTheSettingsThatWereEditedDirectlySince(t *testing.T) {
	s := newStagedShop(t)
	first := s.commit(site(setTemplate("web", "T2 ${v} ${w}"), set(prod, "v", "v2"), set(prod, "w", "w2")))
	s.do(site(setTemplate("web", "T3"), unset(prod, "v"), unset(prod, "w")))
	s.do(set(prod, "w", "direct"))
	s.do(promote(prod).with(fmt.Sprint("to=", first)))
	s.expectFile("web", "T2 v2 direct", s.prodHosts()...)
}

func TestChangesPassThroughAChainOfEnvironments(t *testing.T) {
	s := newStagedShop(t)
	s.write("POST", org+"/environments/", object{"name": "Dev"})
	s.do(promoteFrom(staging, "Dev"))
	dev := s.addHost("Dev", "d1", "web")

	edit := s.commit(site(setTemplate("web", "T2 ${x}"), set(prod, "x", "prod"), set(prod, "w", "w2")))
	s.expectFile("web", "T2 x0", dev)
	s.expectWaiting("Staging", edit)
	s.expectNothingToPromote()
	s.expectUntouched(s.s1, s.p1)

	promotion := s.commit(promote(staging))
	s.expectWaiting("Prod", promotion)
	s.expectUntouched(s.p1)
	s.do(promote(prod))
	s.expectEvents(s.p1, "write /etc/web T2 prod", "run reload-web")
}

func TestFailedPromotionStopsAtItsCanaryAndIsCorrectedByASettingOfProd(t *testing.T) {
	s := newStagedShop(t)
	s.do(site(setTemplate("web", "T2 ${v}"), set(prod, "v", bad)))
	id := s.do(promote(prod).with("canary=p1"))
	s.expectState(id, model.RolloutStopped)

	s.do(set(prod, "v", "v2"))
	s.expectState(id, model.RolloutReplaced)
	s.expectFile("web", "T2 v2", s.prodHosts()...)
	s.expectEvents(s.p2, "write /etc/web T2 v2", "run reload-web")
	s.expectWaiting("Prod")
}

func TestCanceledPromotionWaitsAgainAndNeedsAnOverride(t *testing.T) {
	s := newStagedShop(t)
	edit := s.commit(setTemplate("web", "T2 ${v} ${w}"))
	id := s.pauseAfter(s.p1, promote(prod))
	s.do(control(id, "cancel"))
	s.expectWaiting("Prod", edit)

	s.do(set(prod, "w", "w2"))
	s.expectFile("web", "T2 v1 w2", s.p1)
	s.expectFile("web", "T1 v1 w2", s.p2, s.p3)
	s.expectConflict(promote(prod), "which was canceled")

	s.do(control(id, "revert"))
	s.expectFile("web", "T1 v1 w2", s.prodHosts()...)
	s.expectFile("web", "T2 v1 w1", s.s1)
}

func TestPromotionTakesACanceledPromotionOffItsCanary(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(org, "v", "v2"))
	s.do(control(s.pauseAfter(s.p1, promote(prod)), "cancel"))

	// Staging takes the change back, so the next promotion has no rows in common with the canceled one.
	s.do(set(org, "v", "v1"))
	s.expectFile("web", "T1 v2 w1", s.p1)
	s.forget()
	s.do(promote(prod))
	s.expectFile("web", "T1 v1 w1", s.machines...)
	s.expectUntouched(s.p2, s.p3)
}

func TestDirectRolloutContinuesWhenAWaitingRevisionEditsItsSetting(t *testing.T) {
	s := newStagedShop(t)
	id := s.pauseAfter(s.p1, set(prod, "v", "v2"))
	s.forget()
	s.do(site(set(prod, "v", "v3"), setTemplate("motd", "M2")))
	s.expectFile("motd", "M2", s.s1)
	s.expectUntouched(s.prodHosts()...)

	s.do(control(id, "resume"))
	s.expectFile("web", "T1 v2 w1", s.prodHosts()...)
	s.do(promote(prod))
	s.expectFile("web", "T1 v3 w1", s.prodHosts()...)
}

func TestCanceledSettingOfProdDoesNotReturnWithALaterCancel(t *testing.T) {
	for _, directFirst := range []bool{true, false} {
		t.Run(fmt.Sprint(directFirst), func(t *testing.T) {
			s := newStagedShop(t)
			s.do(set(prod, "v", "v2"))
			ids := []string{s.hold(set(prod, "v", "v3")), s.hold(site(set(prod, "v", "v4"), setTemplate("motd", "M2")))}
			if !directFirst {
				slices.Reverse(ids)
			}

			s.do(control(ids[0], "cancel"))
			s.do(control(ids[1], "cancel"))
			s.expectSetting(prod, "v", "v2")
			s.expectNothingToPromote()
		})
	}
}

func TestApplicationsAndRolesAreCreatedAndDeletedOnlyByPromotion(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(installation(s.p1, "web"), "v", "own"))
	s.forget()
	s.do(site(
		createApplication(application("lb")), setTemplate("lb", "L1"), createRole("lb", "*", "lb"),
		request{"DELETE", rolePath("web"), nil}, deleteApplication("web"),
	))
	s.expectFile("web", "", s.s1)
	s.expectUntouched(s.prodHosts()...)
	s.expectFile("web", "T1 v1 w1", s.addHost("Prod", "p4", "web"))

	id := s.do(promote(prod))
	s.expectFile("web", "", s.machines...)
	s.expectFile("lb", "L1", s.machines...)

	s.do(control(id, "revert"))
	s.expectFile("web", "T1 own w1", s.p1)
	s.expectFile("lb", "", s.prodHosts()...)
}

func TestInstallationOfAnUnpromotedApplicationWaits(t *testing.T) {
	s := newStagedShop(t)
	created := s.commit(site(createApplication(application("lb")), setTemplate("lb", "L1")))
	installed := s.commit(install(s.p1, "lb"))
	s.expectUntouched(s.p1)
	s.expectWaiting("Prod", created, installed)

	s.do(promote(prod))
	s.expectFile("lb", "L1", s.p1)
}

func TestMergedHotfixThatCreatesAnApplicationChangesNoHost(t *testing.T) {
	s := newStagedShop(t)
	writes := []request{createApplication(application("lb")), setTemplate("lb", "L1"), createRole("lb", "*", "lb")}
	s.do(hotfix("Prod", writes...))
	s.expectFile("lb", "L1", s.prodHosts()...)
	if got := s.send("GET", org+"/applications/lb", nil); got.status != http.StatusNotFound {
		t.Fatalf("the latest state has the application of the hotfix: %d %s", got.status, got.body)
	}

	if got := s.try(hotfix("Prod", setTemplate("lb", "L2")).with("dry_run=true")); !strings.Contains(got.body, `"L1"`) {
		t.Fatalf("Prod lacks the application of the hotfix: %d %s", got.status, got.body)
	}

	s.do(site(writes...))
	s.forget()
	s.do(promote(prod))
	s.expectUntouched(s.machines...)
	if hotfixes := s.track("Prod").Hotfixes; len(hotfixes) > 0 {
		t.Errorf("Prod still has the hotfixes %+v", hotfixes)
	}
}

func TestPromotionKeepsAMergedHotfixWithoutAnOverride(t *testing.T) {
	s := newStagedShop(t)
	fix := s.commit(hotfix("Prod", setTemplate("web", "fixed")))
	s.do(addFile("web", object{"name": "other", "path": "/etc/other", "content": "new"}))
	s.expectConflict(promote(prod), fmt.Sprint("would replace hotfix ", fix))

	s.do(setTemplate("web", "fixed"))
	s.do(promote(prod))
	s.expectFile("other", "new", s.machines...)
}

func TestGuardOfAHotfixNamesAllItsPartsAndAnOmittedMerge(t *testing.T) {
	s := newStagedShop(t)
	s.do(hotfix("Prod", setTemplate("web", "T1 ${v} fixed"), set(org, "v", "fixed")))
	feature := s.commit(setTemplate("web", "T2 ${v}"))
	merge := s.commit(setTemplate("web", "T2 ${v} fixed"))
	s.expectConflict(promote(prod), "files /etc/web of application web")
	s.expectConflict(promote(prod), "setting v")
	s.expectConflict(promote(prod).with(fmt.Sprint("to=", feature)), fmt.Sprint("omits revision ", merge))
}

func TestHotfixChangesNothingThatAllEnvironmentsShare(t *testing.T) {
	s := newStagedShop(t)
	for _, write := range []request{
		{"POST", org + "/environments/", object{"name": "Dev"}},
		{"PUT", s.p1.path(), object{"description": "changed"}},
		setWindows(nightWindow),
	} {
		got := s.try(hotfix("Prod", setTemplate("web", "fixed"), write))
		if got.status != http.StatusBadRequest || !strings.Contains(got.message(), "a hotfix cannot change") {
			t.Errorf("%s %s: got %d %s, want a refusal", write.method, write.path, got.status, got.body)
		}
	}

	got := s.try(hotfix("Prod", set(prod, "v", "fixed"), set(staging, "v", "fixed")))
	if warning := got.header.Get(spec.HeaderWarning); !strings.Contains(warning, "setting v of environment Staging") {
		t.Errorf("got %d with the warning %q, want one about the setting of Staging", got.status, warning)
	}

	s.settle()
	s.expectFile("web", "T1 fixed w1", s.prodHosts()...)
	s.expectUntouched(s.s1)
	s.expectConflict(hotfix("Staging", set(org, "v", "v2")), "has no promoteFrom")
}

func TestRevertToATimeKeepsNewHostsAndRotatedSecrets(t *testing.T) {
	for _, owner := range []string{prod, org} {
		t.Run(owner, func(t *testing.T) {
			s := newShop(t)
			if owner == prod {
				s.do(promoteFrom(prod, "Staging"))
			}

			s.do(setSecret(prod, "w", "old"))
			before := s.now()
			s.do(setSecret(prod, "w", "rotated"))
			s.do(set(prod, "v", "v2"))
			p4 := s.addHost("Prod", "p4", "spare")
			s.do(setTier(p4, "web"))
			s.do(setTier(s.p3, "spare"))
			s.do(set(s.p1.path(), "v", bad).with("canary=p1"))

			s.do(revertTo(owner, before))
			s.expectFile("web", "T1 v1 rotated", s.p1, s.p2, s.p3, p4)
			s.expectConflict(site(set(prod, "v", "v2")), "which was reverted")
			s.expectConflict(revertTo(owner, before), "nothing to revert")

			// The environment's own settings still go there directly.
			s.do(set(prod, "v", "v3"))
			s.expectFile("web", "T1 v3 rotated", s.p1, s.p2, s.p3, p4)
		})
	}
}

func TestRevertToATimeGoesByWhenARevisionWasReleased(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(org, "v", "v2"))
	id := s.hold(promote(prod))
	whilePaused := s.now()
	s.do(control(id, "resume"))

	s.do(revertTo(prod, whilePaused))
	s.expectFile("web", "T1 v1 w1", s.prodHosts()...)
	s.expectConflict(revertTo(prod, whilePaused.Add(-time.Hour)), "has had promoteFrom only since")
	s.expectConflict(revertTo(staging, whilePaused), "has no promoteFrom")
}

func TestWindowOfProdDelaysOnlyThePromotion(t *testing.T) {
	s := newStagedShop(t)
	s.closeWindow()
	if id := s.do(site(setTemplate("motd", "M2"), updateRole("web", "*", "web"))); !s.rollout(id).Released {
		t.Fatalf("the revision waits for the window of Prod: %+v", s.rollout(id))
	}

	s.do(promote(prod))
	s.expectUntouched(s.prodHosts()...)
	s.expectFile("motd", "M1", s.addHost("Prod", "p4", "web"))
	s.openWindow()
	s.expectFile("motd", "M2", s.machines...)
}

func TestApprovalsOfProdApplyToWhatReachesProd(t *testing.T) {
	s := newStagedShop(t)
	s.addBalancerByPromotion("role:web env:*")
	earlier := s.now()
	s.do(set(prod, "w", "w3"))
	s.do(setTier(s.s1, "spare"))
	s.forget()
	s.do(request{"PUT", prod, object{"gates": model.Gates{ApprovalAbove: new(0)}}})
	needsApproval := func(r request) bool {
		got := s.send(r.method, r.path, r.body, "Prefer", spec.PreferAsync)
		if !got.isSuccess() {
			t.Fatalf("%s %s: %d %s", r.method, r.path, got.status, got.body)
		}

		s.settle()
		return got.status == http.StatusAccepted
	}

	if needsApproval(site(setTemplate("web", "T2"), set(prod, "v", "v2"), setTier(s.p1, "spare"))) {
		t.Error("a revision that waits for promotion needs the approval of Prod")
	}

	for name, r := range map[string]request{
		"a promotion":                       promote(prod),
		"a hotfix":                          hotfix("Prod", setTemplate("motd", "M2")),
		"a setting of Prod":                 set(prod, "w", "w2"),
		"a label that changes Prod's list":  setTier(s.s1, "web"),
		"a return of Prod":                  revertTo(prod, earlier),
		"a return that changes Prod's list": revertTo(org, earlier),
		"a role that changes Prod's list":   updateRole("web", "env:Prod", "web"),
		"a host that moves into Prod":       moveHost(s.s1, "Prod"),
		"a host that moves out of its gate": moveHost(s.p2, "Staging"),
	} {
		if !needsApproval(r) {
			t.Errorf("%s needs no approval", name)
		}
	}

	s.expectUntouched(s.prodHosts()...)
}

// addBalancerByPromotion is like addBalancer, for a shop in which Prod is promoted from Staging.
func (s *shop) addBalancerByPromotion(selector string) *machine {
	s.t.Helper()
	lb := s.addBalancer(selector)
	s.do(promote(prod))
	s.forget()
	return lb
}

func TestHostListFollowsItsMembersWithTheSelectorOfTheTrack(t *testing.T) {
	s := newStagedShop(t)
	lb := s.addBalancerByPromotion("role:web env:Prod")
	s.do(site(listHosts("role:web env:*"), updateRole("web", "env:Staging", "web")))
	s.addHost("Prod", "p4", "web")
	s.expectFile("lb", "L1 p1 p2 p3 p4", lb)

	fix := s.commit(hotfix("Prod", listHosts("label.tier:web env:Prod")))
	s.addHost("Prod", "p5", "web")
	s.expectFile("lb", "L1 p1 p2 p3 p4 p5", lb)

	s.do(promote(prod).with(override(fix)))
	s.expectFile("lb", "L1 s1", lb)
}

func TestLinkIntoProdDoesNotReadAHeldSetting(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(prod, "x", "x1"))
	s.do(putSetting(staging, object{"key": "v", "link": "organizations/acme/environments/Prod/settings/x"}))
	s.do(set(prod, "w", "w2"))
	s.forget()

	id := s.hold(set(prod, "x", "x2"))
	s.do(setTemplate("web", "T2 ${v}"))
	s.expectFile("web", "T2 x1", s.s1)

	// A waiting edit of the same setting would take the rollout out of Staging's view.
	s.expectConflict(site(setTemplate("motd", "M2"), set(prod, "x", "x3")), "environments/Staging/settings/v")
	s.do(control(id, "resume"))
	s.expectFile("web", "T2 x2", s.s1)
}

func TestHostThatMovesToAnotherTrackTakesItsOwnRowsAlong(t *testing.T) {
	s := newStagedShop(t)
	s.do(site(setTemplate("web", "T2 ${v} ${w}"), updateRole("base", "env:Prod", "motd"), set(s.p2.path(), "v", "waits")))
	s.do(set(s.s1.path(), "v", "own"))
	s.forget()

	s.do(moveHost(s.s1, "Prod"))
	s.expectFile("web", "T1 own w1", s.s1)
	s.expectFile("motd", "M1", s.s1)
	s.do(moveHost(s.p1, "Staging"))
	s.expectFile("web", "T2 v1 w1", s.p1)
	s.expectFile("motd", "", s.p1)
	if s.s1.orders != 1 || s.p1.orders != 1 {
		t.Errorf("the hosts ran %d and %d changes, want one each", s.s1.orders, s.p1.orders)
	}

	s.expectUntouched(s.p2, s.p3)
	s.expectConflict(moveHost(s.p2, "Staging"), "promote to Prod first")
	s.do(promote(prod))
	s.expectFile("web", "T2 own w1", s.s1)
}

// Trap 6.
func TestOptionsOfARequestWaitForItsPromotion(t *testing.T) {
	s := newStagedShop(t)
	s.do(site(set(org, "x", "x1")))
	s.do(promote(prod))
	s.do(putSetting(org, object{"key": "v", "value": "v1"}, object{"key": "x", "value": "x2"}).with("force=true"))
	s.expectEvents(s.s1, "run reload-web")
	s.expectUntouched(s.p1)

	s.do(promote(prod))
	s.expectEvents(s.p1, "run reload-web")
}

// Trap 7.
func TestTriggerRunsOnceInEachTrackAfterItsSettingHasArrived(t *testing.T) {
	s := newStagedShop(t)
	s.write("POST", org+"/orchestrations/", object{
		"name":                   "announce",
		"query":                  "*",
		"applicationsOperations": []object{{"action": "command", "argv": []string{"true"}}},
	})

	s.write("POST", org+"/orchestrations/announce/handlers/", object{"name": "on-v", "triggers": []string{"v"}})

	s.do(set(org, "v", "v2"))
	s.do(set(org, "v", "v3"))
	s.expectUntouched(s.prodHosts()...)

	s.forget()
	s.do(promote(prod).with("batch=1"))
	s.expectEvents(s.p1, "write /etc/web T1 v3 w1", "run reload-web", "execute")
	s.expectUntouched(s.s1)

	s.forget()
	s.do(hotfix("Prod", set(org, "v", "v4")))
	s.expectEvents(s.p1, "write /etc/web T1 v4 w1", "run reload-web", "execute")
	s.expectUntouched(s.s1)
}

// Trap 7.
func TestCommandSelectsHostsByTheLabelsInTheirTrack(t *testing.T) {
	s := newStagedShop(t)
	s.do(site(setTier(s.p3, "spare"), setTier(s.s1, "spare")))
	s.forget()
	s.do(action("label.tier:spare", "command", object{"argv": []string{"true"}}))
	s.expectEvents(s.s1, "execute")
	s.expectUntouched(s.p3)
}

// Trap 8.
func TestNothingIsCopiedFromATrackThatHasAnotherVersionOfIt(t *testing.T) {
	s := newStagedShop(t)
	s.tamper(s.p1, "motd", "edited by hand")
	s.do(site(setTemplate("motd", "M2"), set(s.p2.path(), "v", "v2"), set(prod, "w", "w2")))
	copies := []request{
		{"PUT", s.p1.path() + "/drift/_adopt?dry_run=true", object{"resource": fileOf("motd")}},
		{"PUT", s.p2.path() + "/_clone", nil},
		{"PUT", prod + "/_clone?name=Copy", nil},
	}

	for _, r := range copies {
		s.expectConflict(r, "another version")
	}

	s.do(promote(prod))
	s.do(copies[1])
	s.do(copies[2])
}

// Traps 1 and 2.
func TestTrackSurvivesCollectionRotationAndRenames(t *testing.T) {
	s := newStagedShop(t)
	s.do(updateRole("web", "env:Prod", "web"))
	s.do(promote(prod))
	s.do(site(setTemplate("web", "T2"), updateRole("web", "env:Staging", "web")))
	s.collectGarbage()
	s.rotateKey()
	s.do(request{"PUT", prod, object{"name": "Live"}})
	s.do(request{"PUT", staging, object{"name": "Test"}})

	s.expectFile("web", "T1 v1 w1", s.p1, s.addHost("Live", "p4", "web"))
	if source := s.track("Live").PromoteFrom; source != "Test" {
		t.Errorf("Live is promoted from %q, want Test", source)
	}
}

func TestPromoteFromChangesOnlyIfNoViewMoves(t *testing.T) {
	s := newShop(t)
	if tracks := list[model.Track](s.cluster, org+"/tracks/"); len(tracks) > 0 {
		t.Errorf("an organization without promoteFrom has the tracks %+v", tracks)
	}

	id := s.hold(set(org, "v", "v2"))
	s.expectConflict(promoteFrom(prod, "Staging"), "is not released")
	s.do(control(id, "resume"))
	s.do(site(promoteFrom(prod, "Staging"), set(org, "v", "v3")))
	s.expectFile("web", "T1 v2 w1", s.prodHosts()...)

	for _, r := range []request{promoteFrom(staging, "Prod"), promoteFrom(staging, "Typo")} {
		if got := s.try(r); got.status != http.StatusBadRequest {
			t.Errorf("%v: got %d %s, want 400", r.body, got.status, got.body)
		}
	}

	s.expectConflict(promoteFrom(prod, ""), "muster promote Prod")
	s.do(promote(prod))
	s.do(promoteFrom(prod, ""))
	s.do(set(org, "v", "v4"))
	s.expectFile("web", "T1 v4 w1", s.machines...)
}

func TestNewEnvironmentStartsFromTheReleasedStateOfItsSource(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(org, "v", "v2"))
	s.write("POST", org+"/environments/", object{"name": "Archive", "promoteFrom": "Prod"})
	s.expectFile("web", "T1 v1 w1", s.addHost("Archive", "a1", "web"))
}

func TestPlanOfAPromotionCoversItsRevisions(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(org, "v", "v2"))
	var plan model.Plan
	s.must(json.Unmarshal([]byte(s.try(promote(prod).with("dry_run=true")).body), &plan))
	if plan.Count != 3 {
		t.Errorf("the plan has %d hosts, want the 3 of Prod", plan.Count)
	}

	s.do(set(org, "unused", "value"))
	s.expectConflict(promote(prod).with("plan="+url.QueryEscape(plan.ID)), "belongs to another request")
}

func TestPromotionShowsNoSecretToAReader(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(org, "v", "hunter2"))
	s.do(promote(prod))
	s.do(setSecret(org, "v", "hunter2"))
	s.do(setSecret(org, "w", "swordfish"))
	s.addUser("rita", "readonly")
	s.user = "rita"

	for _, path := range []string{prod + "/promotion/diff", s.p1.path() + "/applications/web/files/conf"} {
		got := s.send("GET", path, nil)
		if got.status == http.StatusNotFound || strings.Contains(got.body, "hunter2") ||
			strings.Contains(got.body, "swordfish") {
			t.Errorf("GET %s: %d %s", path, got.status, got.body)
		}
	}

	if got := s.send("POST", org+"/_compare", hotfix("Prod", set(org, "v", "guess")).body); got.status != http.StatusForbidden {
		t.Errorf("a reader reads the track of Prod: %d %s", got.status, got.body)
	}

	if got := s.try(promote(prod)); got.status != http.StatusForbidden {
		t.Errorf("a reader promotes: %d %s", got.status, got.body)
	}
}

func TestPartialPromotionKeepsTheSettingsThatAHostHasBroughtAlong(t *testing.T) {
	s := newShop(t)
	s.do(promoteFrom(prod, "Staging"))
	first := s.try(setTemplate("motd", "M2")).header.Get("X-Muster-Revision")
	s.settle()
	s.do(site(setTemplate("web", "T2 ${v} ${w}"), set(s.s1.path(), "v", "own")))
	s.do(moveHost(s.s1, "Prod"))
	s.do(promote(prod).with("to=" + first))
	s.expectFile("motd", "M2", s.s1)
	s.expectFile("web", "T1 own w1", s.s1)
}

func TestRolloutThatAReturnHasUndoneCannotBeReverted(t *testing.T) {
	s := newStagedShop(t)
	earlier := s.now()
	s.do(set(org, "v", "v2"))
	id := s.do(promote(prod))
	s.do(revertTo(prod, earlier))
	s.expectConflict(control(id, "revert"), "already reverted")
}

func TestActionThatOnlyWaitsForPromotionHasARollout(t *testing.T) {
	s := newStagedShop(t)
	s.hold(set(s.p1.path(), "v", "held"))
	s.do(updateRole("web", "env:Prod", "web"))
	id := s.do(action("label.tier:web", "set", object{"key": "v", "value": "all"}))
	s.expectState(id, model.RolloutSucceeded)
	s.expectNever("all", s.p1, s.p2, s.p3)
}

func TestPromotionRemovesARoleWhoseApplicationWasInstalledAndUninstalledMeanwhile(t *testing.T) {
	s := newStagedShop(t)
	s.do(site(setTier(s.p1, "none"), setTemplate("motd", "M2")))
	s.do(site(install(s.p1, "web"), setTemplate("motd", "M3")))
	s.do(site(uninstall(s.p1, "web"), setTemplate("motd", "M4")))
	s.expectFile("web", "T1 v1 w1", s.p1)

	s.do(promote(prod))
	s.expectFile("web", "", s.p1)
}

func TestHostThatMovedToProdDoesNotBlockTheCorrectionInStaging(t *testing.T) {
	s := newStagedShop(t)
	s2 := s.addHost("Staging", "s2", "web")
	s.do(setTemplate("motd", sick))
	s.do(promote(prod))
	s.do(setTemplate("web", "T2").with("canary=s2&check=true"))
	s.do(moveHost(s2, "Prod"))
	s2.env = "Prod"

	// The correction cannot reach s2 before it is promoted, so s2 would fail its check forever.
	id := s.do(site(setTemplate("web", "T3"), setTemplate("motd", "M2")))
	if s.rollout(id).State == model.RolloutPaused {
		s.do(control(id, "resume"))
	}

	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("web", "T3", s.s1)
}

func TestHostLosesACanceledRevisionOfStagingWhenItMovesToProd(t *testing.T) {
	s := newStagedShop(t)
	s.addHost("Staging", "s2", "web")
	s.do(control(s.pauseAfter(s.s1, setTemplate("web", "T2")), "cancel"))
	s.do(setTemplate("motd", "M2"))
	s.do(promote(prod))
	s.expectFile("web", "T2", s.s1)

	s.do(moveHost(s.s1, "Prod"))
	s.expectFile("web", "T1 v1 w1", s.s1)
}

func TestHostLeavesAListWhoseDeletionWaitsForPromotion(t *testing.T) {
	s := newStagedShop(t)
	s.addBalancerByPromotion(webSelector)
	s.do(site(setTemplate("lb", "L2"), unset(org, "peers")))
	s.forget()

	s.do(setTier(s.p1, "spare"))
	unlisted := slices.Index(s.timeline, "lb1: write /etc/lb L1 p2 p3")
	removed := slices.IndexFunc(s.timeline, func(event string) bool { return strings.HasPrefix(event, "p1:") })
	if unlisted < 0 || removed < unlisted {
		t.Fatalf("the hosts ran %q, want p1 to leave the list before it loses its role", s.timeline)
	}
}

func TestRepeatedReturnToABadStateStopsAtTheFailedHost(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(prod, "v", bad))
	broken := s.now()
	s.do(set(prod, "v", "v2"))
	s.forget()
	for range 2 {
		s.expectState(s.do(revertTo(prod, broken).with("batch=1")), model.RolloutStopped)
		s.expectUntouched(s.p2, s.p3)
	}
}

func TestReturnThatKeepsABadValueStopsAtTheFailedHost(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(prod, "v", bad))
	broken := s.now()
	s.do(hotfix("Prod", setTemplate("motd", "M2")))
	brokenWithM2 := s.now()
	s.do(set(prod, "v", "v2"))
	s.forget()
	for _, at := range []time.Time{brokenWithM2, broken} {
		s.expectState(s.do(revertTo(prod, at).with("batch=1")), model.RolloutStopped)
		s.expectUntouched(s.p2, s.p3)
	}
}
