package revisions

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// The tests in this file check that a host goes straight from what it has to what it should have.

func TestSelectorTypoThatIsCorrectedBeforeTheWindowChangesNothing(t *testing.T) {
	s := newShop(t)
	s.do(setSecret(installation(s.p1, "web"), "w", "s3cret"))
	s.closeWindow()
	s.forget()

	s.do(site(updateRole("web", "label.tier:wbe or env:Staging", "web")))
	id := s.do(site(updateRole("web", webSelector, "web")))
	s.openWindow()
	s.expectUntouched(s.machines...)
	s.expectState(id, model.RolloutSucceeded)
	s.expectSetting(installation(s.p1, "web"), "w", "s3cret")
}

func TestWaitingEditsOfTwoApplicationsArriveInOneChange(t *testing.T) {
	s := newShop(t)
	s.closeWindow()
	s.do(site(setTemplate("web", "T2 ${v} ${w}"), setTemplate("motd", "M2")))
	s.do(site(setTemplate("motd", "M3")))
	s.expectUntouched(s.p1, s.p2, s.p3)

	s.openWindow()
	s.expectFile("web", "T2 v1 w1", s.machines...)
	s.expectFile("motd", "M3", s.machines...)
	s.expectNever("M2", s.p1, s.p2, s.p3)
	if s.p1.orders != 1 {
		t.Errorf("p1 received %d changes, want 1", s.p1.orders)
	}
}

// addScript gives web a handler that runs the script /etc/hook when v changes.
func (s *shop) addScript() {
	app := application("web")
	app["handlers"] = append(app["handlers"].([]object),
		object{"on": []string{"v"}, "do": []object{{"action": "execute", "resource": "file://hook"}}})
	s.start(addFile("web", object{"name": "hook", "path": "/etc/hook"}))
	s.start(request{"POST", org + "/applications/web/files/hook/content", upload("#!/bin/sh")})
	s.do(request{"PUT", org + "/applications/web", app})
	s.forget()
}

func TestOfflineHostRunsTheHandlerOnlyForTheLastValue(t *testing.T) {
	for _, query := range []string{"", "batch=1"} {
		t.Run(query, func(t *testing.T) {
			s := newShop(t)
			s.addScript()
			s.setOffline(s.p3, true)
			for _, value := range []string{"v2", bad, "v3"} {
				s.do(set(prod, "v", value).with(query))
			}

			s.reconnect(s.p3)
			s.expectEvents(s.p3, "write /etc/web T1 v3 w1", "run reload-web", "run /etc/hook")
		})
	}
}

func TestPausedRolloutOfALinkDeliversOnlyTheCorrectedTarget(t *testing.T) {
	s := newShop(t)
	s.addScript()
	s.do(set(s.s1.path(), "v", "v1"))
	s.do(putSetting(prod, object{"key": "v", "link": "organizations/acme/environments/Staging/hosts/s1/settings/v"}))
	id := s.pauseAfter(s.p1, set(s.s1.path(), "v", "wrong"))
	s.forget()

	s.do(action("name:s1", "set", object{"key": "v", "value": "right"}).with("batch=1"))
	for s.rollout(id).ReplacedBy != "" {
		id = s.rollout(id).ReplacedBy
	}

	s.try(control(id, "resume")) // The correction may already have ended the rollout.
	s.settle()
	s.expectNever("wrong", s.machines...)
	s.expectFile("web", "T1 right w1", s.machines...)
}

func TestCanceledActionOnTheTargetOfALinkReachesNoLinkingHost(t *testing.T) {
	s := newShop(t)
	s.do(set(s.s1.path(), "v", "v1"))
	s.do(putSetting(prod, object{"key": "v", "link": "organizations/acme/environments/Staging/hosts/s1/settings/v"}))
	s.forget()

	id := s.do(action("name:s1", "set", object{"key": "v", "value": bad}).with("canary=Staging/s1"))
	s.expectState(id, model.RolloutStopped)
	s.do(setTemplate("motd", "M2").with("batch=1"))
	s.expectFile("motd", "M2", s.p1, s.p2, s.p3)

	s.do(control(id, "cancel"))
	s.do(set(org, "w", "w2"))
	s.expectFile("web", "T1 v1 w2", s.p1, s.p2, s.p3)
	s.expectNever(bad, s.p1, s.p2, s.p3)
}

func TestPreviousCommitRemovesAnApplicationThatFailedToInstall(t *testing.T) {
	s := newShop(t)
	run := []object{{"action": "execute", "resource": "file://conf"}}
	app := object{
		"name":     "cache",
		"packages": []object{{"name": "cache"}},
		"files":    []object{{"name": "conf", "path": fileOf("cache")}},
		"handlers": []object{{"on": []string{"_install"}, "do": run}, {"on": []string{"_uninstall"}, "do": run}},
	}

	install := site(createApplication(app), setTemplate("cache", bad), updateRole("web", webSelector, "web", "cache"))
	s.expectState(s.do(install.with("canary=p1")), model.RolloutStopped)
	s.forget()

	id := s.do(site(updateRole("web", webSelector, "web"), deleteApplication("cache")))
	s.expectState(id, model.RolloutSucceeded)
	s.expectEvents(s.p1, "delete /etc/cache", "remove cache")
	s.expectUntouched(s.p2, s.p3, s.s1)
	if host := get[model.Host](s.cluster, s.p1.path()); host.Sync != model.InSync {
		t.Errorf("p1 is %s (%s), want it in sync", host.Sync, host.Reason)
	}
}

func TestRevertRestoresEverythingThatASiteChanged(t *testing.T) {
	s := newShop(t)
	id := s.do(site(
		setTemplate("web", "T2 ${v} ${w}"), setTemplate("motd", "M2"),
		updateRole("web", "env:Prod", "web"), set(org, "v", "v2"),
	))
	s.expectFile("web", "T2 v2 w1", s.p1, s.p2, s.p3)
	s.expectFile("web", "", s.s1)

	s.do(control(id, "revert"))
	s.expectFile("web", "T1 v1 w1", s.machines...)
	s.expectFile("motd", "M1", s.machines...)
	s.expectSetting(org, "v", "v1")
	if role := get[model.Role](s.cluster, rolePath("web")); role.Selector != webSelector {
		t.Errorf("the selector is %q, want %q", role.Selector, webSelector)
	}
}

func TestRevertOfACanceledRolloutRestoresTheHostsThatAreAhead(t *testing.T) {
	s := newShop(t)
	id := s.failCanary()
	s.do(control(id, "cancel"))
	s.do(control(id, "revert"))
	s.expectEvents(s.p1, "write /etc/web T1 v1 w1", "run reload-web")
	s.expectUntouched(s.p2, s.p3, s.s1)
}

func TestTidyingRunsNoHandlerAndLosesNoSetting(t *testing.T) {
	for name, tidy := range map[string]request{
		"move to another role": site(updateRole("web", webSelector), createRole("zall", webSelector, "web")),
		"replace the role":     site(request{"DELETE", rolePath("web"), nil}, createRole("zall", webSelector, "web")),
		"rename the role":      {"PUT", rolePath("web"), object{"name": "frontend"}},
		"rename Prod":          {"PUT", prod, object{"name": "Live"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.do(updateRole("web", "env:Prod,Staging", "web"))
			s.do(set(prod, "v", "v2"))
			s.do(setSecret(installation(s.p1, "web"), "w", "s3cret"))
			s.forget()

			s.do(tidy)
			s.expectUntouched(s.machines...)

			// The next edit shows that the hosts still have the application and its settings.
			s.do(setTemplate("web", "T2 ${v} ${w}"))
			s.expectFile("web", "T2 v2 s3cret", s.p1)
			s.expectFile("web", "T2 v2 w1", s.p2, s.p3)
		})
	}
}

func TestReplacingAnApplicationKeepsTheResourcesThatBothDeclare(t *testing.T) {
	s := newShop(t)
	successor := application("web")
	successor["name"] = "web2"
	s.do(site(
		createApplication(successor), setTemplate("web2", "T1 ${v} ${w}"),
		updateRole("web", webSelector, "web2"), deleteApplication("web"),
	))
	for _, word := range []string{"remove web", "install web", "delete /etc/web", "write /etc/web"} {
		s.expectNever(word, s.machines...)
	}

	s.do(updateRole("web", webSelector))
	s.expectFile("web", "", s.machines...)
	if s.p1.packages["web"] {
		t.Errorf("p1 still has the package after it ran %q", s.p1.events)
	}
}

func TestRenamingAnApplicationRunsNoHandler(t *testing.T) {
	s := newShop(t)
	s.do(request{"PUT", org + "/applications/web", object{"name": "frontend"}})
	s.expectUntouched(s.machines...)
	s.do(set(org, "v", "v2"))
	s.expectFile("web", "T1 v2 w1", s.machines...)
}

func TestRevisionsShowNoSecretToAReader(t *testing.T) {
	s := newShop(t)
	s.do(setSecret(prod, "v", "s3cret-first"))
	s.do(setSecret(prod, "v", "s3cret-second"))
	s.do(unset(prod, "v"))
	s.do(set(prod, "w", "s3cret-later"))
	s.do(setSecret(prod, "w", "s3cret-later"))
	id := s.hold(setSecret(prod, "v", "s3cret-held"))
	revisions := s.rollout(id).Revisions
	if len(revisions) != 1 {
		t.Fatalf("the rollout has the revisions %v, want one", revisions)
	}

	paths := []string{org + "/revisions/", s.p1.path() + "/changes/?show_processed=true", rolloutPath(id)}
	for number := 1; number <= revisions[0]; number++ {
		paths = append(paths, fmt.Sprint(org, "/revisions/", number), fmt.Sprint(org, "/revisions/", number, "/diff"))
	}

	s.addUser("rita", "readonly")
	s.user = "rita"
	for _, path := range paths {
		if got := s.send("GET", path, nil); got.status != http.StatusOK || strings.Contains(got.body, "s3cret") {
			t.Errorf("GET %s: %d %s", path, got.status, got.body)
		}
	}
}

func TestReaderSeesNoSecretThatOnlyAViewOrOnlyTheLatestStateHas(t *testing.T) {
	for name, test := range map[string]struct{ released, held request }{
		"secret in the view":         {setSecret(prod, "v", "s3cret"), unset(prod, "v")},
		"secret in the latest state": {set(prod, "v", "s3cret"), site(setSecret(prod, "v", "s3cret"), set(prod, "x", "x1"))},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.do(setTemplate("web", "T1 ${v} ${w} ${x}"))
			s.do(test.released)
			s.hold(test.held)
			s.do(set(prod, "w", "w2"))
			s.expectFile("web", "T1 s3cret w2 x0", s.p2)

			s.addUser("rita", "readonly")
			s.user = "rita"
			changes := list[model.ChangeView](s.cluster, s.p2.path()+"/changes/?show_processed=true")
			last := fmt.Sprint(s.p2.path(), "/changes/", changes[len(changes)-2].OrderNum) // before the placeholder
			for _, path := range []string{
				s.p2.path(), s.p2.path() + "/changes/?show_processed=true", last, last + "?diff=true",
				installation(s.p2, "web") + "/origin-settings/v", installation(s.p2, "web") + "/files/conf",
			} {
				got := s.send("GET", path, nil)
				if got.status == http.StatusNotFound || strings.Contains(got.body, "s3cret") {
					t.Errorf("GET %s: %d %s", path, got.status, got.body)
				}
			}
		})
	}
}

func TestDeletedApplicationComesBackWithItsModulesAndRepositories(t *testing.T) {
	deletion := site(updateRole("web", webSelector), deleteApplication("web"))
	for name, deleteAndUndo := range map[string]func(s *shop){
		"cancel": func(s *shop) { s.do(control(s.hold(deletion), "cancel")) },
		"revert": func(s *shop) { s.do(control(s.do(deletion), "revert")) },
		"cancel after a join": func(s *shop) {
			s.hold(setTemplate("web", "T2"))
			s.do(control(s.do(deletion), "cancel"))
		},
		"revert to a time": func(s *shop) {
			before := s.now()
			s.do(deletion)
			s.do(revertTo(org, before))
		},
	} {
		t.Run(name, func(t *testing.T) {
			const app = org + "/applications/web"
			s := newShop(t)
			s.write("POST", app+"/rpmmodules/", object{"name": "nodejs", "stream": "20"})
			s.write("POST", app+"/gits/", object{"name": "code", "endpoint": "https://example.org/git", "token": "s3cret"})

			deleteAndUndo(s)
			if module := get[model.RpmModule](s.cluster, app+"/rpmmodules/nodejs"); module.Stream != "20" {
				t.Errorf("the module is %+v, want stream 20", module)
			}

			if git := get[model.Git](s.cluster, app+"/gits/code"); git.Token != "s3cret" {
				t.Errorf("the repository is %+v, want it with its token", git)
			}

			for number := 1; number <= len(s.keptRevisions()); number++ {
				got := s.send("GET", fmt.Sprint(org, "/revisions/", number, "/diff"), nil)
				if strings.Contains(got.body, "s3cret") {
					t.Errorf("revision %d shows the token: %s", number, got.body)
				}
			}
		})
	}
}

func TestOfflineHostNeverGetsAValueThatWasCorrectedWithoutHandlers(t *testing.T) {
	for name, test := range map[string]struct {
		correction request
		want       []string
	}{
		"new value":     {set(prod, "v", "v3"), []string{"write /etc/web T1 v3 w1", "run reload-web"}},
		"in waves":      {set(prod, "v", "v3").with("batch=1"), []string{"write /etc/web T1 v3 w1", "run reload-web"}},
		"earlier value": {set(prod, "v", "v1"), nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.setOffline(s.p3, true)
			s.do(set(prod, "v", bad))
			s.forget()

			s.do(test.correction.with("trigger_application_handler=false"))
			s.reconnect(s.p3)
			s.expectEvents(s.p3, test.want...)
			s.expectUntouched(s.p1, s.p2)
		})
	}
}

func TestKeyWrittenWithoutHandlersRunsNoneInAnUnsentChange(t *testing.T) {
	s := newShop(t)
	s.addScript()
	s.setOffline(s.p3, true)
	s.do(set(prod, "w", "w2"))
	s.do(set(prod, "v", "v2").with("trigger_application_handler=false"))
	s.reconnect(s.p3)
	s.expectEvents(s.p3, "write /etc/web T1 v2 w2", "run reload-web")
}

func TestPlanOfARevertShowsNoDiffForAFileThatWasNeverWritten(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("api")), setTemplate("api", "A1")))
	s.do(updateRole("web", webSelector, "web", "api"))
	id := s.do(site(set(prod, "v", bad), setTemplate("api", "A2")).with("canary=p1"))
	s.expectFile("api", "A1", s.p1)
	s.do(control(id, "cancel"))

	plan := s.try(control(id, "revert").with("dry_run=true")).body
	if !strings.Contains(plan, "-T1 bad w1") || strings.Contains(plan, "-A2") {
		t.Errorf("the plan must have a diff for web, and none for api: %s", plan)
	}
}
