package revisions

import (
	"fmt"
	"strings"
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
	s.failMigration()
	s.expectConflict(request{"DELETE", s.failedChange(a1), nil}, "can't be dismissed")

	s.do(set(a1.path(), "v", "v2"))
	s.expectMigrations("a1: migrate bad")
	s.expectNever("reload-app", a1)
}

// startOn starts an edit, and returns once a1 has the order for it. The agent has not begun yet.
func (s *shop) startOn(a1 *machine, edit request) {
	s.t.Helper()
	s.start(edit)
	for range 5 {
		s.lead()
		for _, m := range s.machines {
			if m != a1 {
				s.work(m)
			}
		}
	}

	s.dispatch(a1)
	if order, _ := s.openOrder(a1); order == "" {
		s.t.Fatal("a1 has no order")
	}
}

func TestEditThatIsQueuedBehindAFailingMigrationNeitherRepeatsNorPassesIt(t *testing.T) {
	s, a1, _, _ := newStack(t)
	s.startOn(a1, set(org, "x", bad))
	s.do(set(a1.path(), "v", "v2"))
	s.do(apply())
	s.expectMigrations("a1: migrate bad")
	s.expectNever("reload-app", a1)
	s.expectFile("app", "A1 v1 z1", a1)
	s.expectStatus(a1, model.SyncNotApplied)

	s.do(set(org, "x", "x2"))
	s.expectOrder("a1: migrate x2", "a1: run reload-app")
	s.expectFile("app", "A1 v2 z1", a1)
	s.expectStatus(a1, model.InSync)
}

func TestRetryOfAMigrationDeliversTheEditThatWasQueuedBehindIt(t *testing.T) {
	s, a1, _, _ := newStack(t)
	a1.interrupts = true
	s.startOn(a1, set(org, "x", "x2"))
	s.do(set(a1.path(), "v", "v2"))
	a1.interrupts = false
	s.expectNever("reload-app", a1)

	s.do(request{"PUT", s.failedChange(a1) + "/_retry?skip_interrupted=true", nil})
	s.expectMigrations("a1: migrate x2")
	s.expectFile("app", "A1 v2 z1", a1)
	s.expectStatus(a1, model.InSync)
}

func TestCorrectionThatIsQueuedBehindAFailingMigrationFinishesTheRelease(t *testing.T) {
	s, a1, _, _ := newStack(t)
	s.startOn(a1, site(set(org, "x", bad), setTemplate("app", "A2")))
	s.do(set(a1.path(), "x", "x2"))
	s.expectOrder("a1: migrate x2", "a1: run reload-app")
	s.expectStatus(a1, model.InSync)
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

func TestMigrationRunsWhenItsCanceledChangeIsMadeAgain(t *testing.T) {
	s, _, _, _ := newStack(t)
	s.do(control(s.failMigration(), "cancel"))
	s.do(set(org, "x", bad))
	s.expectMigrations("a1: migrate bad")
}

func TestHostWithACanceledRevisionRunsOtherMigrations(t *testing.T) {
	s, a1, _, _ := newStack(t)
	s.do(control(s.pauseAfter(a1, setTemplate("app", "A2")), "cancel"))
	s.expectState(s.do(set(org, "x", "x2")), model.RolloutSucceeded)
	s.expectMigrations("a1: migrate x2")
}

// newStagedStack is like newStack, but Prod is promoted from Staging, whose hosts have no migration.
func newStagedStack(t *testing.T) (s *shop, z1 *machine) {
	s, _, _, z1 = newStack(t)
	s.do(promoteFrom(prod, "Staging"))
	return s, z1
}

// revertLast reverts the newest revision that is neither a promotion nor a revert, and has not been reverted.
func (s *shop) revertLast() {
	s.t.Helper()
	last := 0
	for _, r := range list[model.Revision](s.cluster, org+"/revisions/") {
		if r.Kind == "" && r.Reverts+r.RevertedBy == 0 {
			last = max(last, r.Number)
		}
	}

	s.do(request{"POST", fmt.Sprint(org, "/revisions/", last, "/_revert"), nil})
}

func TestRevertRunsAMigrationOnlyIfNoNewerOneHasRun(t *testing.T) {
	// Each step is a promotion, a revert, or a value for x. Prod starts with x1.
	for steps, want := range map[string][]string{
		"x2 x3 promote revert promote":            {"a1: migrate x3"},
		"x2 x3 x4 promote revert revert promote":  {"a1: migrate x4"},
		"x2 x3 promote revert x4 promote":         {"a1: migrate x3", "a1: migrate x4"},
		"x2 x3 revert promote":                    {"a1: migrate x2"},
		"x2 x1 revert promote":                    {"a1: migrate x2"},
		"x3 x2 promote x3 promote revert promote": {"a1: migrate x2", "a1: migrate x3"},
	} {
		t.Run(steps, func(t *testing.T) {
			s, _ := newStagedStack(t)
			for step := range strings.FieldsSeq(steps) {
				switch step {
				case "promote":
					s.expectState(s.do(promote(prod)), model.RolloutSucceeded)
				case "revert":
					s.revertLast()
				default:
					s.do(set(org, "x", step))
				}
			}

			s.expectMigrations(want...)
		})
	}
}

func TestPromotionIsRefusedWhileAnEarlierRoleHasFailed(t *testing.T) {
	s, _ := newStagedStack(t)
	s.do(setTemplate("db", bad))
	s.do(promote(prod))

	// Hosts that don't come after the database are not held up.
	s.do(setTemplate("web", "T2"))
	s.expectState(s.do(promote(prod)), model.RolloutSucceeded)

	s.do(set(org, "x", "x2"))
	s.expectConflict(promote(prod), "has failed on Prod/z1")

	s.do(setTemplate("db", "D2"))
	s.expectState(s.do(promote(prod)), model.RolloutSucceeded)
	s.expectOrder("z1: write /etc/db D2", "a1: migrate x2")
}

func TestPromotionIsRefusedWhileAnEarlierRoleIsChanging(t *testing.T) {
	for _, overrides := range []bool{false, true} {
		t.Run(fmt.Sprint(overrides), func(t *testing.T) {
			s, z1 := newStagedStack(t)
			s.do(setTemplate("db", "D2"))
			first := s.start(promote(prod))
			s.dispatch(z1)
			s.start(set(org, "x", "x2"))
			s.expectConflict(promote(prod), "has not finished on Prod/z1")

			query := fmt.Sprint("override=", s.rollout(first).Revisions[0])
			if !overrides {
				s.settle()
				query = ""
			}

			s.do(promote(prod).with(query))
			s.expectMigrations("a1: migrate x2")
		})
	}
}

func TestRotatingASecretDoesNotRepeatAMigration(t *testing.T) {
	for name, c := range map[string]struct{ expression, want string }{
		"copied":            {`x + ":" + password`, "x2:the-second-long-password"},
		"transformed":       {`x + ":" + password?upper_case`, "x2:THE-SECOND-LONG-PASSWORD"},
		"tested":            {`x + password?contains("second")?string(":yes", ":no")`, "x2:yes"},
		"fails with a mask": {`x + ":" + password?split("-")[1]`, "x2:second"},
	} {
		t.Run(name, func(t *testing.T) {
			s, _, _, _ := newStack(t)
			s.do(setSecret(prod, "password", "the-first-long-password"))
			s.do(request{"PUT", org + "/applications/app", withMigration(application("app"), c.expression)})
			s.forget()

			s.expectState(s.do(setSecret(prod, "password", "the-second-long-password")), model.RolloutSucceeded)
			s.expectMigrations()

			s.do(set(org, "x", "x2"))
			s.expectMigrations("a1: migrate " + c.want)
		})
	}
}
