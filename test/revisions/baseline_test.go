package revisions

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// The tests in this file check that what a host ends up with doesn't depend on the edits that it has missed.

func replaceApplication(doc object) request {
	return request{"PUT", org + "/applications/" + doc["name"].(string), doc}
}

// withKeyHandler adds the command on-KEY-APP to an application. Its only trigger is the setting with that key.
func withKeyHandler(app object, key string) object {
	name := "on-" + key + "-" + app["name"].(string)
	command := object{"collection": "commands", "name": name, "attributes": object{"run": "true"}}
	handler := object{"on": []string{key}, "do": []object{{"action": "execute", "resource": "resource://commands/" + name}}}
	app["resources"] = append(app["resources"].([]object), command)
	app["handlers"] = append(app["handlers"].([]object), handler)
	return app
}

func withoutHandlers(r request) request { return r.with("trigger_application_handler=false") }

// whileOffline sends requests one after another while a machine is offline, and then lets it catch up.
func (s *shop) whileOffline(m *machine, requests ...request) {
	s.t.Helper()
	s.forget()
	s.setOffline(m, true)
	for _, r := range requests {
		s.do(r)
	}

	s.reconnect(m)
}

// statusOf returns the status of a host, such as IN_SYNC.
func (c *cluster) statusOf(m *machine) model.Sync {
	c.t.Helper()
	return get[struct{ Sync model.Sync }](c, m.path()).Sync
}

func (s *shop) expectStatus(m *machine, want model.Sync) {
	s.t.Helper()
	if got := s.statusOf(m); got != want {
		s.t.Fatalf("%s is %s, want %s; it ran %q", m.name, got, want, m.events)
	}
}

func TestOfflineHostUninstallsADeletedApplication(t *testing.T) {
	s := newShop(t)
	s.whileOffline(s.p3, request{"DELETE", rolePath("web"), nil}, deleteApplication("web"), setTemplate("motd", "M2"))
	s.expectEvents(s.p3, s.p1.events...)
	s.expectFile("web", "", s.p3)
	s.expectRuns(s.p3, "uninstall-web", 1)
	s.expectStatus(s.p3, model.InSync)
}

func TestOfflineHostGetsTheValueOfItsNewEnvironment(t *testing.T) {
	s := newShop(t)
	s.do(site(set(staging, "v", "old"), set(prod, "v", "new")))
	s.whileOffline(s.s1, moveHost(s.s1, "Prod"), set(staging, "v", "new"), setTemplate("motd", "M2"))
	s.expectFile("web", "T1 new w1", s.s1)
}

func TestOfflineHostRunsTheHandlerOfAKeyThatChangedOutsideItsRole(t *testing.T) {
	s := newShop(t)
	s.do(replaceApplication(withKeyHandler(application("web"), "v")))
	s.whileOffline(s.p3, setTier(s.p3, "none"), set(org, "v", "v2"), setTier(s.p3, "web"))
	s.expectFile("web", "T1 v2 w1", s.p3)
	s.expectRuns(s.p3, "on-v-web", 1)
	s.expectRuns(s.p3, "install-web", 0)
}

func TestOfflineHostLosesAPackageThatWasReplacedOutsideItsRole(t *testing.T) {
	s := newShop(t)
	edited := application("web")
	edited["packages"] = []object{{"name": "web2"}}
	s.whileOffline(s.p3, setTier(s.p3, "none"), replaceApplication(edited), setTier(s.p3, "web"))
	s.expectEvents(s.p3, "install web2", "remove web")
}

func TestOfflineHostGetsAValueThatChangedWhileNothingReadIt(t *testing.T) {
	s := newShop(t)
	s.do(setTemplate("motd", "M ${x}"))
	s.whileOffline(s.p3, setTemplate("motd", "M"), set(org, "x", "x1"), setTemplate("motd", "M ${x}"))
	s.expectFile("motd", "M x1", s.machines...)
}

func TestNewHandlerRunsOnlyForALaterValue(t *testing.T) {
	s := newShop(t)
	s.do(set(org, "x", "x1"))
	edit := replaceApplication(withKeyHandler(withKeyHandler(application("motd"), "w"), "x"))
	s.whileOffline(s.p3, edit, set(org, "x", "x2"), setTemplate("web", "T2"))
	for _, m := range []*machine{s.p1, s.p3} {
		s.expectRuns(m, "on-x-motd", 1)
		s.expectRuns(m, "on-w-motd", 0)
	}
}

func TestInstallHandlerStaysDueUntilItHasRun(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("db")), setTemplate("db", "D1")))
	s.do(site(install(s.p1, "db"), set(s.p1.path(), "v", bad)))
	s.do(action("name:p1", "reapply", nil))
	s.do(set(s.p1.path(), "v", "v2"))
	s.expectRuns(s.p1, "install-db", 1)
	s.expectStatus(s.p1, model.InSync)
}

func TestValueSavedWithoutHandlersStaysUnsent(t *testing.T) {
	save := withoutHandlers(set(org, "v", "v2"))
	for name, requests := range map[string][]request{
		"before an edit":    {save, setTemplate("motd", "M2")},
		"between two edits": {setTemplate("motd", "M3"), save, setTemplate("motd", "M2")},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.whileOffline(s.p3, requests...)
			s.expectFile("motd", "M2", s.machines...)
			s.expectNever("web", s.machines...)
			s.expectStatus(s.p1, model.SyncNotApplied)
			s.expectStatus(s.p3, model.SyncNotApplied)
		})
	}
}

func TestPlanShowsWhatAnOfflineHostHasWithoutItsSecrets(t *testing.T) {
	s := newShop(t)
	s.do(setSecret(org, "w", "hunter2"))
	s.setOffline(s.p3, true)
	s.do(site(unset(org, "w"), set(org, "v", "v2")))
	got := s.try(set(s.p3.path(), "v", "v3").with("dry_run=true")).body
	if !strings.Contains(got, "-T1 v1 "+model.MaskText) || !strings.Contains(got, "+T1 v3 w0") {
		t.Errorf("got %s, want the difference from v1 and a mask", got)
	}
}

func TestEqualHostsShareNoSecretThatReachesOnlyOne(t *testing.T) {
	s := newShop(t)
	s.do(setSecret(org, "x", "hunter2"))
	s.addDana()
	s.expectIsolated(staging, true)
	s.do(setTemplate("motd", "M ${x}"))
	late := s.addHost("Prod", "p4", "web")
	isolated := s.addHost("Staging", "s2", "web")
	s.expectFile("motd", "M hunter2", s.p1, late)
	s.expectNever("hunter2", s.s1, isolated)
}

func TestDeletedInstallationIsNeitherInSyncNorUninstalledWithHandlers(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("db")), setTemplate("db", "D1")))
	for _, m := range []*machine{s.p1, s.p2} {
		s.whileOffline(m, install(m, "db"), request{"DELETE", m.path() + "/changes/?processed_only=false", nil})
		s.expectStatus(m, model.SyncNotApplied)
	}

	s.do(uninstall(s.p1, "db"))
	s.do(setTemplate("db", "D2"))
	s.expectUntouched(s.p1)
	s.expectRuns(s.p2, "install-db", 1)
	s.expectStatus(s.p2, model.InSync)
}

func TestReapplyDoesNotHideAHandlerThatNeverRan(t *testing.T) {
	s := newShop(t)
	s.do(site(replaceApplication(withKeyHandler(application("motd"), "x")), setTemplate("motd", "M ${w}")))
	s.do(replaceApplication(withKeyHandler(application("web"), "x")))
	s.forget()

	// The reload of web fails, so its handler for x is skipped.
	s.do(site(set(s.p1.path(), "v", bad), set(s.p1.path(), "x", "x1")))
	s.do(action("name:p1", "reapply", nil))
	s.do(set(s.p1.path(), "v", "v2"))
	s.expectRuns(s.p1, "on-x-web", 1)
	s.expectRuns(s.p1, "on-x-motd", 1)
	s.expectStatus(s.p1, model.InSync)
}

func TestWithheldSecretDoesNotBlockAnUninstallation(t *testing.T) {
	s := newShop(t)
	motd := application("motd")
	update := object{"on": []string{"_uninstall"}, "do": []object{{"action": "update", "resource": "file://conf"}}}
	motd["handlers"] = append(motd["handlers"].([]object), update)
	s.do(site(replaceApplication(motd), setSecret(org, "x", "hunter2"), setTemplate("motd", "M ${x}")))
	s.addDana()
	s.expectIsolated(staging, true)
	s.do(updateRole("base", "*"))
	s.expectFile("motd", "", s.s1)
	s.expectStatus(s.s1, model.InSync)
}
