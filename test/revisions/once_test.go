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
