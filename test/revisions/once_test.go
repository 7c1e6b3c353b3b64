package revisions

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// failMigration sets x to bad, and returns the rollout, which has stopped at the migration on a1.
func (s *shop) failMigration() string {
	s.t.Helper()
	id := s.do(set(org, "x", bad))
	s.expectState(id, model.RolloutStopped)
	s.expectMigrations("a1: migrate bad")
	s.forget()
	return id
}

func TestDeletingAFailedChangeDoesNotSkipItsMigration(t *testing.T) {
	s, a1, _, _ := newStack(t)
	number := s.rolloutHosts(s.failMigration())[0].Changes[0]
	s.do(request{"DELETE", fmt.Sprint(a1.path(), "/changes/", number), nil})

	s.do(set(a1.path(), "v", "v2"))
	s.expectMigrations("a1: migrate bad")
	s.expectNever("reload-app", a1)
}

func TestMigrationOfACanceledRevisionDoesNotRun(t *testing.T) {
	s, a1, a2, _ := newStack(t)
	canceled := s.failMigration()
	s.do(control(canceled, "cancel"))

	unrelated := s.do(set(prod, "v", "v2"))
	s.expectNever("reload-app", a1)
	s.expectFile("app", "A1 v2 z1", a2)
	s.do(control(unrelated, "retry"))
	s.expectMigrations()

	s.do(control(canceled, "revert"))
	s.expectOrder("a1: run reload-app")
	s.expectMigrations()
}

func TestHostWithACanceledRevisionRunsOtherMigrations(t *testing.T) {
	s, a1, _, _ := newStack(t)
	s.do(control(s.pauseAfter(a1, setTemplate("app", "A2")), "cancel"))
	s.expectState(s.do(set(org, "x", "x2")), model.RolloutSucceeded)
	s.expectMigrations("a1: migrate x2")
}
