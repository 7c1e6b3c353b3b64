package revisions

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// observe puts a machine into observe mode.
func (s *shop) observe(m *machine) {
	s.t.Helper()
	s.expectState(s.do(action("name:"+m.name, "observe", nil)), model.RolloutSucceeded)
	s.expectObserved(m, true)
}

func (s *shop) expectObserved(m *machine, want bool) {
	s.t.Helper()
	if got := get[model.Host](s.cluster, m.path()).Observed; got != want {
		s.t.Fatalf("%s is observed: %t, want %t", m.name, got, want)
	}
}

// planText returns the dry run of a request as JSON.
func (s *shop) planText(r request) string {
	s.t.Helper()
	return s.try(r.with("dry_run=true")).body
}

func TestRolloutSaysThatItChangedNothingOnAnObservedHost(t *testing.T) {
	s := newShop(t)
	s.observe(s.p1)
	if text := s.planText(set(prod, "v", "v2")); !strings.Contains(text, `"observed":1`) || !strings.Contains(text, "not run") {
		t.Errorf("the plan is %s", text)
	}

	id := s.do(set(prod, "v", "v2"))
	s.expectFile("web", "T1 v2 w1", s.p2, s.p3)
	for _, h := range s.rolloutHosts(id) {
		isSkipped := h.State == model.RolloutSkipped && strings.Contains(h.Reason, "observed")
		if isSkipped != (h.Host == "p1") {
			t.Errorf("%s is %s: %s", h.Host, h.State, h.Reason)
		}
	}

	s.do(action("name:p1", "reapply", nil))
	s.do(setTier(s.p1, "none"))
	s.expectUntouched(s.p1)
}

func TestObservedHostDoesNotCountAsACanary(t *testing.T) {
	s := newShop(t)
	s.observe(s.p1)
	s.expectState(s.do(set(prod, "v", bad).with("canary=p1")), model.RolloutStopped)
	if s.p2.has(bad) == s.p3.has(bad) {
		t.Errorf("exactly one host should have tried the value: p2 has %v, and p3 has %v", s.p2.files, s.p3.files)
	}
}

func TestStartOfObserveModeRunsNoHealthCheck(t *testing.T) {
	s := newShop(t)
	s.expectState(s.do(action("name:p1", "observe", nil).with("check=true")), model.RolloutSucceeded)
	s.expectObserved(s.p1, true)
	s.expectUntouched(s.p1)
}

func TestManagingAHostAppliesWhatItOnlyObserved(t *testing.T) {
	s := newShop(t)
	s.observe(s.p1)
	s.do(set(prod, "v", "v2"))
	s.do(site(createApplication(application("db")), setTemplate("db", "D1"), install(s.p1, "db")))
	s.expectUntouched(s.p1)

	s.do(action("name:p1", "manage", nil))
	s.expectObserved(s.p1, false)
	s.expectFile("web", "T1 v2 w1", s.p1)
	s.expectFile("db", "D1", s.p1)
	s.expectRuns(s.p1, "install-db", 1)
	s.expectRuns(s.p1, "install-web", 0)
}

func TestRemovalWhileAHostIsObservedIsNotForgotten(t *testing.T) {
	s := newShop(t)
	s.observe(s.p1)
	s.do(setTier(s.p1, "none"))

	manage := action("name:p1", "manage", nil)
	if text := s.planText(manage); !strings.Contains(text, "stays on the machine until you run muster host reapply") {
		t.Errorf("the plan is %s", text)
	}

	s.do(manage)
	s.expectObserved(s.p1, false)
	if reason := get[model.Host](s.cluster, s.p1.path()).Reason; !strings.Contains(reason, "not applied") {
		t.Errorf("the host's reason is %q", reason)
	}

	s.do(action("name:p1", "reapply", nil))
	s.expectFile("web", "", s.p1)
	s.expectFile("motd", "M1", s.p1)
}

func TestNothingButTheActionEndsObserveMode(t *testing.T) {
	s := newShop(t)
	before := s.now()
	s.observe(s.p1)
	for _, r := range []request{
		{"PUT", s.p1.path(), object{"name": "p1", "observed": false}},
		site(request{"PUT", s.p1.path(), object{"name": "p1", "observed": false}}),
		setTier(s.p1, "other"),
		revertTo(prod, before),
		{"PUT", s.p2.path(), object{"name": "p2", "observed": true}},
	} {
		s.try(r)
		s.settle()
		s.expectObserved(s.p1, true)
		s.expectObserved(s.p2, false)
	}

	s.addUser("olga", "operators")
	restore := s.as("olga")
	s.try(request{"PUT", s.p1.path() + "/_manage", nil})
	s.try(action("name:p2", "observe", nil))
	restore()
	s.settle()
	s.expectObserved(s.p1, true)
	s.expectObserved(s.p2, false)

	s.closeWindow()
	s.do(action("name:p1", "manage", nil))
	s.expectObserved(s.p1, true)
	s.expectUntouched(s.p1)
	s.openWindow()
	s.settle()
	s.expectObserved(s.p1, false)
}

func TestOperationsOnAnObservedHostAreRefused(t *testing.T) {
	s := newShop(t)
	s.observe(s.p1)
	for path, body := range map[string]object{
		"/_run":    {"argv": []string{"true"}},
		"/_patch":  {},
		"/_reboot": {},
		"/applications/web/packages/web/_install": nil,
	} {
		s.expectConflict(request{"PUT", s.p1.path() + path, body}, "is observed")
	}

	s.expectUntouched(s.p1)
}

func TestOnlyThoseWhoMayReadFilesSeeAHandMadeOneInAPlan(t *testing.T) {
	s := newShop(t)
	const content = "listen 81\npassword = hunter2\n"
	s.p1.handMade = map[string]string{fileOf("db"): content}
	s.do(site(createApplication(application("db"))))
	planWith := func(template string) model.PlanTask {
		var p model.Plan
		s.must(json.Unmarshal([]byte(s.planText(site(setTemplate("db", template), install(s.p1, "db")))), &p))
		tasks := p.Hosts[0].Changes[0].Tasks
		return tasks[slices.IndexFunc(tasks, func(task model.PlanTask) bool { return task.Resource == fileOf("db") })]
	}

	got := planWith("listen 80\n")
	if got.Effect != model.EffectReplaced || !got.Foreign || !strings.Contains(got.Diff, "-listen 81\n-password = ********") {
		t.Errorf("an administrator sees %+v", got)
	}

	if got := planWith(content); got.Effect != model.EffectUnchanged || got.Foreign {
		t.Errorf("with the same content, an administrator sees %+v", got)
	}

	s.addUser("dana", "deployers")
	defer s.as("dana")()
	wrong := planWith("listen 80\n")
	if !wrong.Foreign || strings.Contains(wrong.Diff, "81") || strings.Contains(wrong.Diff, "/dev/null") {
		t.Errorf("a deployer sees %+v", wrong)
	}

	right := planWith(content)
	right.Diff = wrong.Diff
	if right != wrong {
		t.Errorf("a deployer can confirm a guess: %+v differs from %+v", right, wrong)
	}
}
