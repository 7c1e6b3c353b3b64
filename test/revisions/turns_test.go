package revisions

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// The tests in this file check when a host has its turn, and what it runs then.

func (s *shop) pendingChanges(m *machine) []model.ChangeView {
	s.t.Helper()
	return list[model.ChangeView](s.cluster, m.path()+"/changes/")
}

func TestPlainEditHasItsTasksImmediately(t *testing.T) {
	s := newShop(t)
	id := s.start(set(prod, "v", "v2"))
	changes := s.pendingChanges(s.p1)
	if !s.rollout(id).Released || len(changes) != 1 || len(changes[0].Tasks) != 2 {
		t.Errorf("the rollout is %+v with the changes %+v, want it released with a file and a handler",
			s.rollout(id), changes)
	}
}

// ComodIT's client reports success as soon as a host has no pending task.
func TestHostThatAwaitsItsTurnHasAPendingPlaceholder(t *testing.T) {
	for _, verb := range []string{"resume", "cancel"} {
		t.Run(verb, func(t *testing.T) {
			s := newShop(t)
			id := s.pauseAfter(s.p1, set(prod, "v", "v2"))
			changes := s.pendingChanges(s.p2)
			if len(changes) != 1 || len(changes[0].Tasks) != 1 || changes[0].Tasks[0].Status != model.TaskPending {
				t.Fatalf("p2 has the changes %+v, want one with a pending task", changes)
			}

			if changes := slices.Concat(s.pendingChanges(s.p1), s.pendingChanges(s.s1)); len(changes) > 0 {
				t.Errorf("hosts that await no turn have the changes %+v", changes)
			}

			s.do(control(id, verb))
			if changes := s.pendingChanges(s.p2); len(changes) > 0 {
				t.Errorf("p2 still has the changes %+v", changes)
			}
		})
	}
}

func TestUnsentChangeKeepsItsNumber(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p1, true)
	s.do(set(prod, "v", "v2"))
	first := s.pendingChanges(s.p1)[0]
	s.do(setTemplate("motd", "M2"))
	if changes := s.pendingChanges(s.p1); len(changes) != 1 || changes[0].OrderNum != first.OrderNum {
		t.Errorf("p1 has the changes %+v, want only number %d", changes, first.OrderNum)
	}
}

func TestQueuedActionDoesNotRestoreAnEarlierValue(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p1, true)
	s.do(set(prod, "v", "v2"))
	s.do(request{"PUT", installation(s.p1, "web") + "/files/conf/_update", nil})
	s.do(set(prod, "v", "v3"))
	s.reconnect(s.p1)
	s.expectEvents(s.p1, "write /etc/web T1 v3 w1", "run reload-web")
	if s.p1.orders != 2 {
		t.Errorf("p1 received %d changes, want the configuration and the action", s.p1.orders)
	}
}

func TestRevisionIsNotReleasedBeforeAHostHasSucceeded(t *testing.T) {
	s := newShop(t)
	for _, m := range []*machine{s.p1, s.p2, s.p3} {
		s.setOffline(m, true)
	}

	id := s.do(set(prod, "v", "v2").with("batch=1"))
	if got := s.rollout(id); got.Released {
		t.Fatalf("the rollout is %+v, want it unreleased", got)
	}

	s.reconnect(s.p2)
	if got := s.rollout(id); !got.Released {
		t.Errorf("the rollout is %+v, want it released", got)
	}
}

func TestOfflineHostsCatchUpWithinTheWindowAndTheBatch(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p2, true)
	s.setOffline(s.p3, true)
	id := s.do(set(prod, "v", "v2").with("batch=1"))
	s.closeWindow()
	s.reconnect(s.p2)
	s.reconnect(s.p3)
	s.expectUntouched(s.p2, s.p3)

	s.advance(12 * time.Hour)
	s.lead()
	s.workAll()
	if got := s.p2.orders + s.p3.orders; got != 1 {
		t.Errorf("%d hosts have caught up in the first wave, want 1", got)
	}

	s.settle()
	s.expectFile("web", "T1 v2 w1", s.p2, s.p3)
	s.expectState(id, model.RolloutSucceeded)
}

func TestJoinedRolloutKeepsTheCanaryAndTheCheck(t *testing.T) {
	s := newShop(t)
	s.hold(set(prod, "v", "v2").with("canary=p3&check=true"))
	id := s.do(set(prod, "v", sick))
	s.do(control(id, "resume"))
	s.expectState(id, model.RolloutStopped)
	s.expectFile("web", "T1 sick w1", s.p3)
	s.expectUntouched(s.p1, s.p2)
}

func TestReleasedRevisionIsNotUndoneByACancel(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p3, true)
	s.try(control(s.do(set(prod, "v", "v2").with("batch=1")), "cancel"))
	s.settle()
	s.expectSetting(prod, "v", "v2")
	s.expectFile("web", "T1 v2 w1", s.addHost("Prod", "p4", "web"))
}

func TestTemplateThatNeedsAHeldSettingIsKnownToFail(t *testing.T) {
	s := newShop(t)
	id := s.hold(site(set(org, "fresh", "f1"), setTemplate("motd", "M2")))
	edit := site(setTemplate("web", "T2 ${fresh}"))
	if plan := s.try(edit.with("dry_run=true")).body; !strings.Contains(plan, `"error":`) {
		t.Fatalf("the plan has no failure: %s", plan)
	}

	s.do(control(id, "resume"))
	s.do(edit)
	s.expectFile("web", "T2 f1", s.machines...)
}

func TestActionOnASelectionIsOneRevisionThatIsWrittenInTurns(t *testing.T) {
	s := newShop(t)
	before := len(s.keptRevisions())
	id := s.pauseAfter(s.p1, action("env:Prod", "set", object{"key": "v", "value": "v2"}))
	s.expectSetting(s.p1.path(), "v", "v2")
	if got := s.send("GET", s.p3.path()+"/settings/v", nil); got.isSuccess() {
		t.Errorf("p3 has the setting before its turn: %s", got.body)
	}

	s.do(control(id, "resume"))
	s.expectFile("web", "T1 v2 w1", s.p1, s.p2, s.p3)
	if got := len(s.keptRevisions()) - before; got != 1 {
		t.Errorf("the action has made %d revisions, want 1", got)
	}
}

func TestUninstallHandlerRunsOnlyIfTheInstallationHadSucceeded(t *testing.T) {
	for name, test := range map[string]struct {
		templates []string
		want      bool
	}{
		"succeeded": {[]string{"good"}, true},
		"failed":    {[]string{bad}, false},
		"corrected": {[]string{bad, "good"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			app := application("cache")
			app["handlers"] = append(app["handlers"].([]object),
				object{"on": []string{"_install"}, "do": []object{{"action": "execute", "resource": "file://conf"}}})
			s.do(site(createApplication(app), setTemplate("cache", test.templates[0])))
			s.do(install(s.p1, "cache"))
			for _, template := range test.templates[1:] {
				s.do(setTemplate("cache", template))
			}

			s.do(uninstall(s.p1, "cache"))
			s.expectFile("cache", "", s.p1)
			if slices.Contains(s.p1.events, "run uninstall-cache") != test.want {
				t.Errorf("p1 ran %q, want the handler: %t", s.p1.events, test.want)
			}
		})
	}
}
