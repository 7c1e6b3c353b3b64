package revisions

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The tests in this file check features that would go wrong if they read the latest state instead of a host's view.

func TestTemplateOfAnOlderViewSurvivesGarbageCollection(t *testing.T) {
	s := newShop(t)
	s.hold(setTemplate("web", "T2 ${v} ${w}"))
	s.collectGarbage()
	s.do(set(org, "w", "w2"))
	s.expectFile("web", "T1 v1 w2", s.machines...)
}

func TestTemplateOfAnOlderRevisionSurvivesGarbageCollection(t *testing.T) {
	s := newShop(t)
	id := s.do(site(setTemplate("web", "T2 ${v} ${w}"), set(org, "w", "w2")))
	s.collectGarbage()
	s.do(control(id, "revert"))
	s.expectFile("web", "T1 v1 w1", s.machines...)
}

// rotateKey encrypts the organization's rows with a new key, and deletes the old key.
func (s *shop) rotateKey() {
	orgID := s.orgID()
	s.update(func(tx *state.Tx) error { return state.RotateDataKey(tx, orgID) })
	s.must(state.FindRowsToReseal(s.t.Context(), s.db.Local(), func(rows []state.RowName) error {
		for len(rows) > 0 {
			var done int
			s.update(func(tx *state.Tx) (err error) {
				done, err = state.Reseal(tx, rows)
				return err
			})

			rows = rows[done:]
		}

		return nil
	}))

	s.update(func(tx *state.Tx) error { return state.DeleteOldDataKeys(tx, s.db.Local(), orgID) })
}

func TestOlderRevisionSurvivesKeyRotation(t *testing.T) {
	s := newShop(t)
	id := s.do(site(setTemplate("web", "T2 ${v} ${w}"), setSecret(org, "w", "s3cret")))
	s.hold(setTemplate("motd", "M2"))
	s.rotateKey()
	s.do(control(id, "revert"))
	s.expectFile("web", "T1 v1 w1", s.machines...)
	s.expectFile("motd", "M1", s.addHost("Prod", "p4", "web"))
}

// linkToStaging links the setting v of Prod to a setting of Staging, whose value is "linked".
func (s *shop) linkToStaging() {
	s.do(set(staging, "source", "linked"))
	s.do(putSetting(prod, object{"key": "v", "link": "organizations/acme/environments/Staging/settings/source"}))
	s.expectFile("web", "T1 linked w1", s.p1)
}

func TestLinkInAnOlderViewFollowsARename(t *testing.T) {
	s := newShop(t)
	s.linkToStaging()
	s.hold(unset(prod, "v"))
	s.do(request{"PUT", staging, object{"name": "Test"}})
	s.expectFile("web", "T1 linked w1", s.addHost("Prod", "p4", "web"))
}

func TestRevertedLinkFollowsARename(t *testing.T) {
	s := newShop(t)
	s.linkToStaging()
	id := s.do(unset(prod, "v"))
	s.do(request{"PUT", staging, object{"name": "Test"}})
	s.do(control(id, "revert"))
	s.expectFile("web", "T1 linked w1", s.p1, s.p2, s.p3)
}

func TestSelectorInAnOlderViewFollowsARename(t *testing.T) {
	s := newShop(t)
	s.do(updateRole("web", "env:Prod", "web"))
	id := s.hold(updateRole("web", "name:p1", "web"))
	s.forget()
	s.do(request{"PUT", prod, object{"name": "Live"}})
	s.expectFile("web", "T1 v1 w1", s.addHost("Live", "p4", "web"))

	s.do(control(id, "cancel"))
	s.expectUntouched(s.p1, s.p2, s.p3)
	if role := get[model.Role](s.cluster, rolePath("web")); role.Selector != "env:Live" {
		t.Errorf("the selector is %q, want env:Live", role.Selector)
	}
}

func TestRevertedSelectorsFollowARename(t *testing.T) {
	s := newShop(t)
	balancer := s.addBalancer("label.tier:web env:Prod")
	s.do(updateRole("web", webSelector+" env:Prod", "web"))
	id := s.do(site(updateRole("web", "name:p1", "web"), listHosts("env:Staging")))
	s.do(request{"PUT", prod, object{"name": "Live"}})
	s.do(control(id, "revert"))
	s.expectFile("web", "T1 v1 w1", s.p1, s.p2, s.p3)
	s.expectFile("lb", "L1 p1 p2 p3", balancer)
}

func TestRevertSkipsTheRowsOfADeletedEnvironment(t *testing.T) {
	s := newShop(t)
	lab := org + "/environments/Lab"
	s.write("POST", org+"/environments/", object{"name": "Lab", "settings": []object{{"key": "v", "value": "old"}}})
	id := s.do(site(set(lab, "v", "new"), set(prod, "v", "v2")))
	s.do(request{"DELETE", lab, nil})
	s.do(control(id, "revert"))
	s.expectFile("web", "T1 v1 w1", s.machines...)
	if got := s.send("GET", lab, nil); got.status != http.StatusNotFound {
		t.Errorf("the deleted environment is back: %d %s", got.status, got.body)
	}
}

func TestCanaryThatLosesAnApplicationKeepsItsSettings(t *testing.T) {
	s := newShop(t)
	s.do(setSecret(installation(s.p1, "web"), "w", "s3cret"))
	id := s.pauseAfter(s.p1, updateRole("web", "label.tier:wbe", "web"))
	s.expectFile("web", "", s.p1)

	s.do(control(id, "cancel"))
	s.do(control(id, "revert"))
	s.expectFile("web", "T1 v1 s3cret", s.p1)
}

func TestRevertOfAnUninstallationRestoresItsSettings(t *testing.T) {
	s := newShop(t)
	p4 := s.addHost("Prod", "p4", "spare")
	s.do(install(p4, "web"))
	s.do(setSecret(installation(p4, "web"), "w", "s3cret"))
	id := s.do(uninstall(p4, "web"))
	s.expectFile("web", "", p4)

	s.do(control(id, "revert"))
	s.expectFile("web", "T1 v1 s3cret", p4)
}

func TestSettingsOfAnInstallationCanBeWrittenBeforeItsTurn(t *testing.T) {
	s := newShop(t)
	p4 := s.addHost("Prod", "p4", "spare")
	id := s.hold(updateRole("web", "*", "web"))
	s.do(set(installation(p4, "web"), "w", "own"))
	s.expectFile("web", "", p4)

	s.do(control(id, "resume"))
	s.expectFile("web", "T1 v1 own", p4)
	s.expectNever("T1 v1 w1", p4)
}

func TestHostListMatchesEachHostInItsOwnView(t *testing.T) {
	for name, held := range map[string]request{
		"label":         {"PUT", staging + "/hosts/s1", object{"labels": object{"tier": "spare"}}},
		"role selector": updateRole("web", webSelector+" env:Prod", "web"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			balancer := s.addBalancer("role:web env:*")
			id := s.hold(held)
			s.expectFile("lb", "L1 p1 p2 p3 s1", balancer)

			s.do(control(id, "resume"))
			s.expectFile("lb", "L1 p1 p2 p3", balancer)
		})
	}
}

func TestReaderWithTheOlderSelectorKeepsItsHostList(t *testing.T) {
	s := newShop(t)
	balancer := s.addBalancer("label.tier:web env:Prod")
	id := s.hold(listHosts("env:Staging"))
	s.addHost("Prod", "p4", "web")
	s.expectFile("lb", "L1 p1 p2 p3 p4", balancer)

	s.do(control(id, "resume"))
	s.expectFile("lb", "L1 s1", balancer)
}

func TestHostWithoutAMachineGetsItsOwnRowsImmediately(t *testing.T) {
	s := newShop(t)
	s.closeWindow()
	s.write("POST", prod+"/hosts/", object{"name": "p4"})
	s.do(site(set(prod, "w", "waiting"), set(prod+"/hosts/p4", "v", "own")))
	s.expectFile("web", "T1 own w1", s.addHost("Prod", "p4", "web"))
}

func TestRevisionThatAffectsNoMachineIsReleasedWithoutATurn(t *testing.T) {
	s := newShop(t)
	s.failCanary()
	s.start(createRole("future", "label.tier:future", "web").with("batch=1"))

	// The leader takes no step, so the revision must have been released in its own commit.
	p4 := s.enroll("Prod", "p4", model.Labels{"tier": "future"})
	s.work(p4)
	s.work(p4)
	s.expectFile("web", "T1 v1 w1", p4)
}

func TestPurgeIsKeptWhenAChangeIsPlannedAgain(t *testing.T) {
	s := newShop(t)
	p4 := s.addHost("Prod", "p4", "spare")
	s.do(install(p4, "web"))
	s.setOffline(p4, true)
	s.do(uninstall(p4, "web").with("purge=true"))
	s.do(setTemplate("motd", "M2"))
	s.forget()

	s.reconnect(p4)
	if !slices.Contains(p4.events, "purge web") || p4.orders != 1 {
		t.Errorf("p4 ran %q in %d changes, want the purge in a single change", p4.events, p4.orders)
	}
}

func TestForceIsKeptWhenAChangeIsPlannedAgain(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p1, true)
	s.do(set(org, "v", "v1").with("force=true"))
	s.do(setTemplate("motd", "M2"))
	s.reconnect(s.p1)
	if !slices.Contains(s.p1.events, "run reload-web") || s.p1.orders != 1 {
		t.Errorf("p1 ran %q in %d changes, want the forced handler in a single change", s.p1.events, s.p1.orders)
	}
}

func TestKeyThatWasWrittenWithoutHandlersCountsAsSent(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p1, true)
	s.do(setTemplate("motd", "M2"))
	s.do(set(org, "v", "v2").with("trigger_application_handler=false"))
	s.do(setTemplate("motd", "M3"))
	s.reconnect(s.p1)
	s.expectEvents(s.p1, "write /etc/motd M3", "run reload-motd")
	s.expectNever("reload-web", s.machines...)
}

func TestSettingWithoutHandlersStillWaitsForTheWindow(t *testing.T) {
	s := newShop(t)
	s.closeWindow()
	s.do(set(prod, "v", "v2").with("trigger_application_handler=false"))
	s.expectFile("web", "T1 v1 w1", s.addHost("Prod", "p4", "web"))

	s.openWindow()
	s.expectUntouched(s.p1, s.p2, s.p3)
	s.expectFile("web", "T1 v2 w1", s.addHost("Prod", "p5", "web"))
}

// addTrigger adds an orchestration that runs a command in Prod when v changes.
func (s *shop) addTrigger() {
	s.write("POST", org+"/orchestrations/", object{
		"name":                   "announce",
		"query":                  "env:Prod",
		"applicationsOperations": []object{{"action": "command", "argv": []string{"true"}}},
	})

	s.write("POST", org+"/orchestrations/announce/handlers/", object{"name": "on-v", "triggers": []string{"v"}})
}

func TestTriggerDoesNotRunForACanceledSetting(t *testing.T) {
	s := newShop(t)
	s.addTrigger()
	s.do(control(s.failCanary(), "cancel"))
	s.expectUntouched(s.machines...)
}

func TestTriggerRunsOnceAfterTheRolloutThatDeliversItsSetting(t *testing.T) {
	s := newShop(t)
	s.addTrigger()
	s.do(set(prod, "v", bad).with("canary=p1"))
	s.expectNever("execute", s.machines...)

	s.do(set(prod, "v", "v2"))
	s.expectEvents(s.p2, "write /etc/web T1 v2 w1", "run reload-web", "execute")
}

func TestCommandSelectsHostsByTheLabelsInTheirViews(t *testing.T) {
	s := newShop(t)
	s.hold(setTier(s.p3, "spare"))
	command := object{"argv": []string{"true"}}
	s.try(action("label.tier:spare", "command", command)) // An empty selection may be refused.
	s.settle()
	s.expectUntouched(s.p3)

	s.do(action(webSelector, "command", command))
	s.expectEvents(s.p3, "execute")
}

func TestPatchSelectsHostsByTheLabelsAndRolesInTheirViews(t *testing.T) {
	for name, test := range map[string]struct {
		held     request
		selector string
	}{
		"own label": {request{"PUT", prod + "/hosts/p3", object{"labels": object{"tier": "spare"}}}, webSelector},
		"role":      {updateRole("web", "name:p1", "web"), "role:web"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.hold(test.held)

			var plan model.Plan
			got := s.try(action(test.selector, "patch", nil).with("dry_run=true"))
			if err := json.Unmarshal([]byte(got.body), &plan); err != nil || len(plan.Selected) != len(s.machines) {
				t.Errorf("the plan is %s, want all hosts", got.body)
			}
		})
	}
}

func TestDriftIsNotAdoptedWhileTheHostLacksAnEditOfTheApplication(t *testing.T) {
	s := newShop(t)
	s.tamper(s.p1, "motd", "edited by hand")
	adopt := request{"PUT", s.p1.path() + "/drift/_adopt?dry_run=true", object{"resource": fileOf("motd")}}
	s.start(adopt)

	s.hold(setTemplate("motd", "M2"))
	s.expectConflict(adopt, "another version")
}

func TestHostIsNotClonedWhileItLacksAnEditOfItsOwnSettings(t *testing.T) {
	s := newShop(t)
	id := s.hold(set(s.p1.path(), "v", "v2"))
	clone := request{"PUT", s.p1.path() + "/_clone", nil}
	s.expectConflict(clone, "another version")

	s.do(control(id, "resume"))
	s.do(clone)
}

func TestObjectIsNotClonedWhileAnOpenRolloutChangesIt(t *testing.T) {
	for path, held := range map[string]request{
		prod:                      set(prod, "v", "v2"),
		org + "/applications/web": setTemplate("web", "T2"),
	} {
		t.Run(path, func(t *testing.T) {
			s := newShop(t)
			id := s.hold(held)
			clone := request{"PUT", path + "/_clone?name=copy", nil}
			s.expectConflict(clone, "not released yet")

			s.do(control(id, "resume"))
			s.do(clone)
		})
	}
}

func TestFullQuotaRefusesNoDeletionCancelOrRevert(t *testing.T) {
	s := newShop(t)
	s.do(set(org, "unused", "value"))
	released := s.do(setTemplate("motd", "M2"))
	open := s.hold(set(prod, "v", "v2"))
	s.write("PUT", "/quotas/acme", object{"bytes": 1})
	if got := s.try(set(org, "large", strings.Repeat("x", 10_000))); got.isSuccess() {
		t.Fatal("the quota does not refuse a new setting")
	}

	s.do(unset(org, "unused"))
	s.do(control(open, "cancel"))
	s.do(control(released, "revert"))
	s.expectFile("motd", "M1", s.machines...)
}
