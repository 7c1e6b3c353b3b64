package revisions

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// withHandler adds a handler with one trigger to an application. Each command's text is its name, so it fails if the
// name is bad.
func withHandler(app object, trigger string, commands ...string) object {
	var actions []object
	for _, name := range commands {
		command := object{"collection": "commands", "name": name, "attributes": object{"run": name}}
		app["resources"] = append(app["resources"].([]object), command)
		actions = append(actions, object{"action": "execute", "resource": "resource://commands/" + name})
	}

	app["handlers"] = append(app["handlers"].([]object), object{"on": []string{trigger}, "do": actions})
	return app
}

func motdWith(trigger string, commands ...string) request {
	return replaceApplication(withHandler(application("motd"), trigger, commands...))
}

func deleteChanges(m *machine) request {
	return request{"DELETE", m.path() + "/changes/?processed_only=false", nil}
}

// commandsRun returns the commands that a machine has run, in order and separated by spaces.
func commandsRun(m *machine) string {
	runs := slices.DeleteFunc(slices.Clone(m.events), func(event string) bool { return !strings.HasPrefix(event, "run ") })
	return strings.ReplaceAll(strings.Join(runs, " "), "run ", "")
}

func (s *shop) expectCommands(m *machine, want string) {
	s.t.Helper()
	if got := commandsRun(m); got != want {
		s.t.Fatalf("%s ran %q, want %q", m.name, got, want)
	}
}

func TestFailedHandlerContinuesWithItsCorrectedActions(t *testing.T) {
	for trigger, cause := range map[string]request{"x": set(org, "x", "x1"), "file://conf": setTemplate("motd", "M2")} {
		t.Run(trigger, func(t *testing.T) {
			s := newShop(t)
			s.do(site(motdWith(trigger, "first", "bad-typo", "last"), cause).with("canary=p1"))
			s.forget()

			// The canary must try the next mistake too, although its trigger doesn't fire again.
			s.do(motdWith(trigger, "first", "bad-again", "last"))
			s.expectCommands(s.p1, "bad-again")
			s.expectUntouched(s.p2)
			s.forget()

			s.do(motdWith(trigger, "first", "added", "fixed", "last"))
			s.expectCommands(s.p1, "added fixed last")
			s.expectRuns(s.p2, "fixed", 1)
			s.expectStatus(s.p1, model.InSync)
		})
	}
}

func TestRemovedHandlerIsNoLongerDue(t *testing.T) {
	s := newShop(t)
	s.do(site(motdWith("x", bad), set(org, "x", "x1")))
	s.do(replaceApplication(application("motd")))
	s.expectStatus(s.p1, model.InSync)
	s.do(motdWith("x", "later"))
	s.expectRuns(s.p1, "later", 0)
}

func TestFailedCanaryCannotBeDismissed(t *testing.T) {
	for name, edit := range map[string]request{
		"handler":   motdWith("x", bad),
		"migration": replaceApplication(withMigration(application("motd"), "x")),
		"template":  setTemplate("motd", "<#if x != 'x0'>${missing}</#if>"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.do(edit)
			s.forget()
			s.do(site(set(org, "x", bad), set(org, "unread", "1")).with("canary=p1"))
			s.expectConflict(deleteChanges(s.p1), "can't be dismissed")
			s.expectConflict(request{"DELETE", s.failedChange(s.p1), nil}, "can't be dismissed")
			s.do(set(org, "unread", "2"))
			s.expectUntouched(s.p2, s.p3, s.s1)
		})
	}
}

// failedChange returns the path of a machine's first failed change.
func (s *shop) failedChange(m *machine) string {
	return fmt.Sprintf("%s/changes/%d", m.path(), get[model.Host](s.cluster, m.path()).Failed[0])
}

func TestActionsAfterAnInterruptedOneWaitForADecision(t *testing.T) {
	s := newShop(t)
	s.do(site(motdWith("x", "first", interrupted, "last"), set(org, "x", "x1")))
	s.do(setTemplate("motd", "M2"))
	s.expectRuns(s.p1, "last", 0)

	s.do(deleteChanges(s.p1))
	s.expectStatus(s.p1, model.SyncNotApplied)
	s.forget()
	s.do(action("name:p1", "reapply", nil))
	s.expectCommands(s.p1, "last")
	s.expectStatus(s.p1, model.InSync)
}

func TestInterruptedCanaryDoesNotPassWithoutADecision(t *testing.T) {
	s := newShop(t)
	s.do(site(motdWith("x", interrupted), set(org, "x", "x1")).with("canary=p1"))
	s.expectState(s.do(setTemplate("motd", "M2")), model.RolloutStopped)
	s.expectUntouched(s.p2)

	s.do(request{"PUT", s.failedChange(s.p1) + "/_retry?skip_interrupted=true", nil})
	s.expectRuns(s.p1, interrupted, 1)
	s.expectStatus(s.p1, model.InSync)
}

func TestRevertPassesAnInterruptedScriptOnlyIfItUndoesTheCause(t *testing.T) {
	s := newShop(t)
	s.do(site(motdWith("x", interrupted), set(org, "x", "x1")).with("batch=1"))
	revertCause := s.lastRevert()
	s.do(setTemplate("motd", "M2"))
	s.expectState(s.do(s.lastRevert()), model.RolloutStopped)
	s.expectUntouched(s.p2)

	s.expectState(s.do(revertCause), model.RolloutSucceeded)
	s.expectUntouched(s.p2)
}

func TestQueuedReapplyNotifiesARenamedHandler(t *testing.T) {
	s := newShop(t)
	s.do(motdWith("file://conf", "old"))
	s.setOffline(s.p1, true)
	s.do(setTemplate("motd", "M2"))
	s.do(action("name:p1", "reapply", nil))
	s.do(motdWith("file://conf", "renamed"))
	unsent := list[model.ChangeView](s.cluster, s.p1.path()+"/changes/")[0]
	s.do(request{"PUT", fmt.Sprintf("%s/changes/%d/_cancel", s.p1.path(), unsent.OrderNum), nil})
	s.reconnect(s.p1)
	s.do(action("name:p1", "reapply", nil))
	s.expectRuns(s.p1, "renamed", 1)
}

func TestHandlerOfADeletedChangeRunsOnceItsValueIsDelivered(t *testing.T) {
	for name, delivers := range map[string]request{
		"reapply": action("name:p1", "reapply", nil),
		"edit":    setTemplate("motd", "M2 ${x}"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.do(site(motdWith("x", "on-x"), setTemplate("motd", "M ${x}")))
			s.whileOffline(s.p1, set(org, "x", "x1"), deleteChanges(s.p1))
			s.do(replaceApplication(withHandler(withHandler(application("motd"), "x", "on-x"), "w", "on-w")))
			s.expectRuns(s.p1, "on-x", 0)
			s.expectStatus(s.p1, model.SyncNotApplied)

			s.do(delivers)
			s.expectRuns(s.p1, "on-x", 1)
			s.expectStatus(s.p1, model.InSync)
		})
	}
}

func TestInstallationFinishesBeforeOtherHandlersRun(t *testing.T) {
	db := func(last string) object {
		return withHandler(withHandler(application("db"), "x", "tune"), "_install", "init", last)
	}

	s := newShop(t)
	s.do(site(createApplication(db(bad)), setTemplate("db", "D1"), install(s.p1, "db")))
	s.do(deleteChanges(s.p1))
	s.forget()
	s.do(site(replaceApplication(db("fill")), set(org, "x", "x1")))
	s.expectCommands(s.p1, "fill reload-db tune")
	s.expectStatus(s.p1, model.InSync)
}

func TestRetryDoesNotRepeatAnInstallationThatHasFinished(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("db")), setTemplate("db", "D1")))
	s.do(site(install(s.p1, "db"), set(s.p1.path(), "v", bad)))
	failed := get[model.Host](s.cluster, s.p1.path()).Failed[0]
	s.do(set(s.p1.path(), "v", "v2"))
	s.do(request{"PUT", fmt.Sprintf("%s/changes/%d/_retry", s.p1.path(), failed), nil})
	s.expectRuns(s.p1, "install-db", 1)
}

func TestStoppedRolloutHidesNeitherFailuresNorDrift(t *testing.T) {
	s := newShop(t)
	s.do(set(org, "v", bad).with("canary=p1"))
	s.do(site(createApplication(application("db")), setTemplate("db", bad), install(s.p2, "db")))
	s.tamper(s.p3, "motd", "edited")
	got := map[string]string{}
	for _, host := range list[struct{ Name, Status string }](s.cluster, org+"/hosts/") {
		got[host.Name] = host.Status
	}

	if want := "map[p1:failed p2:failed p3:drifted s1:not-applied]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

// TestRandomFailuresLoseNoHandler checks that a host is in sync only after its handlers have succeeded with its current
// file, however they have failed and were edited in between.
func TestRandomFailuresLoseNoHandler(t *testing.T) {
	t.Parallel()
	server := newServer(t)
	forEachSeed(t, func(t *testing.T, seed uint64) {
		c := server.newCluster(t)
		g := &generator{Rand: rand.New(rand.NewPCG(seed, 2))}
		version := func(kinds ...string) object {
			app := withHandler(application("motd"), "x", g.token("key-"+pick(g, kinds...)))
			return withHandler(app, "file://conf", g.token("file-"+pick(g, kinds...)))
		}

		// If web fails, the tasks of motd are skipped.
		c.start(site(createApplication(version("good")), setTemplate("motd", "M ${x}"),
			createApplication(application("web")), setTemplate("web", "${v}"), createRole("base", "*", "web", "motd")))
		m := c.enroll("Prod", "p1", nil)
		c.settle()

		var log []string
		send := func(r request) {
			log = append(log, fmt.Sprintf("%s %s after %d events: %t", r.method, r.path, len(m.events), c.try(r).isSuccess()))
			c.lead()
			pick(g, c.settle, c.settle, func() { c.dispatch(m) }, func() {})()
			if missing := missingHandler(m); missing != "" && c.statusOf(m) == model.InSync {
				t.Fatalf("p1 is in sync without its %s handler: %q\n%s", missing, m.events, strings.Join(log, "\n"))
			}
		}

		reapply := action("*", "reapply", nil)
		for i := range 12 {
			change := fmt.Sprintf("%s/changes/%d/", m.path(), g.IntN(i+1))
			edit := replaceApplication(version("good", bad))
			values := site(set(org, "x", g.token("x")), set(org, "v", pick(g, "v0", "v0", bad)))
			send(pick(g, edit, edit, values, values, setTemplate("motd", g.token("M")+" ${x}"), deleteChanges(m),
				reapply, request{"PUT", change + pick(g, "_retry", "_cancel"), nil}))
		}

		for _, repair := range []request{site(replaceApplication(version("good")), set(org, "v", "v0")), reapply} {
			send(repair)
			c.settle()
		}

		if status := c.statusOf(m); status != model.InSync || missingHandler(m) != "" {
			t.Fatalf("p1 is %s after the repair (%s): %q\n%s", status, get[model.Host](c, m.path()).Reason,
				m.events, strings.Join(log, "\n"))
		}
	})
}

// missingHandler returns "key" or "file" if that handler has not succeeded since its trigger, or else "".
func missingHandler(m *machine) string {
	var key, file string
	value := "x0"
	for _, event := range m.events {
		switch words := strings.Fields(event); {
		case strings.HasPrefix(event, "write "+fileOf("motd")):
			file = "file"
			if words[3] != value {
				key = "key"
				value = words[3]
			}
		case strings.HasPrefix(event, "run key-good"):
			key = ""
		case strings.HasPrefix(event, "run file-good"):
			file = ""
		}
	}

	return cmp.Or(key, file)
}

func TestRunningTheInstallHandlerFinishesTheInstallation(t *testing.T) {
	s := newShop(t)
	db := application("db")
	db["handlers"].([]object)[0]["name"] = "setup"
	s.do(site(createApplication(db), setTemplate("db", "D1")))
	s.do(site(install(s.p1, "db"), set(s.p1.path(), "v", bad)))
	s.do(action("name:p1", "handler", object{"application": "db", "handler": "setup"}))
	s.do(set(s.p1.path(), "v", "v2"))
	s.expectRuns(s.p1, "install-db", 1)
	s.expectStatus(s.p1, model.InSync)
}
