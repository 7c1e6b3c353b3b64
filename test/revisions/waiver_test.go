package revisions

import (
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func (s *shop) waiveEdit(content string) {
	s.tamper(s.p1, "web", content)
	s.do(action("name:p1", "waive", object{"resource": "applications/web/files/conf", "reason": "fix", "for": "1h"}))
}

func (s *shop) expectWaiver(want bool) {
	s.t.Helper()
	if got := state.Any[model.WaiverRow](s.db.Local(), model.ObjectsOf(s.p1.hostID)); got != want {
		s.t.Fatalf("p1 has a waiver: %v, want %v", got, want)
	}
}

func TestWaiverOutlastsAFailedChangeUntilItsRetry(t *testing.T) {
	s := newShop(t)
	s.waiveEdit("edited")
	s.failOnce(s.p1, apply(set(s.p1.path(), "v", "v2")))
	s.expectWaiver(true)
	if plan := s.expectRepairs(apply(), "p1 retry"); len(plan.Overwrites) != 1 || len(plan.LeftAlone) > 0 {
		t.Errorf("the plan overwrites %v, and leaves %v alone", plan.Overwrites, plan.LeftAlone)
	}

	s.do(apply())
	s.expectFile("web", "T1 v2 w1", s.p1)
	s.expectWaiver(false)
}

func TestCommittedFixDoesNotOverwriteItsWaivedEdit(t *testing.T) {
	s := newShop(t)
	s.waiveEdit("T1 v2 w1")
	for value, want := range map[string]int{"v2": 0, "v3": 1} {
		if plan := s.expectRepairs(apply(set(prod, "v", value))); len(plan.Overwrites) != want {
			t.Errorf("with %s, the plan overwrites %v, want %d", value, plan.Overwrites, want)
		}
	}
}
