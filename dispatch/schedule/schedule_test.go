package schedule_test

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/dispatch/schedule"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// fixture is an organization with jobs.
type fixture struct {
	t       *testing.T
	db      *statetest.DB
	org     string
	allowed bool

	mu    sync.Mutex
	asked []string // organizations whose jobs asked for their permissions, in order
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	w := &fixture{t: t, db: statetest.New(t, orchestrate.Tables()...), allowed: true}
	w.do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "O"}, "", true)
		w.org = o.ID
		return err
	})

	return w
}

func (w *fixture) do(fn func(tx *state.Tx) error) {
	w.t.Helper()
	if err := w.db.Update(context.Background(), fn); err != nil {
		w.t.Fatal(err)
	}
}

// host creates a DEFINED host in the first environment.
func (w *fixture) host(name string) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateHost(tx, w.org, lookup.All[model.EnvironmentRow](tx, w.org)[0].ID, model.Host{Name: name})
		return err
	})
}

func (w *fixture) job(doc spec.Job) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		_, err := comodit.PutJob(tx, workflow.New(w.org, model.WithAction),
			doc, workflow.Caller{Actor: model.Actor{Name: "ann"}})
		return err
	})
}

func (w *fixture) getJob(name string) spec.Job {
	w.t.Helper()
	j, err := comodit.Jobs.Find(w.db.Local(), w.org, name)
	if err != nil {
		w.t.Fatal(err)
	}

	return comodit.Job(w.db.Local(), j)
}

func (w *fixture) hosts() int {
	return len(state.Keys[model.HostRow](w.db.Local(), model.HostsOfOrganization(w.org)))
}

// startLeader runs the duty until stop is called.
func (w *fixture) startLeader() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() {
		done <- schedule.Run(ctx, schedule.Config{
			Store: w.db,
			Log:   slog.New(slog.DiscardHandler),
			World: rollout.World{Grants: func(_ state.Reader, _ model.Actor, orgID string) access.Grants {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.asked = append(w.asked, orgID)
				if !w.allowed {
					return access.Grants{}
				}

				return access.Uniform(model.AllPermissions)
			}},
		})
	}()

	return func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Errorf("the duty ended with %v", err)
		}
	}
}

func input(host string) string { return "organizations/O/environments/Default/hosts/" + host }

func TestJobsRunWhenDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.host("a")
		w.host("b")
		at := time.Now().Add(90 * time.Second)
		w.job(spec.Job{Name: "once", Action: "DELETE_HOST", Input: input("a"), Date: model.FormatTime(at)})
		w.job(spec.Job{Name: "off", Action: "DELETE_HOST", Input: input("b"), Cron: "* * * * *", Enabled: []byte("false")})
		w.job(spec.Job{Name: "often", Action: "REBUILD_HOST", Input: input("b"), Cron: "* * * * *"})

		// With two leaders, as while the old one has not noticed the new one, each run still happens once.
		first := w.startLeader()
		second := w.startLeader()
		synctest.Wait()
		if w.hosts() != 2 || w.getJob("once").Next != model.FormatTime(at) || w.getJob("off").Next != "" {
			t.Errorf("before anything is due: %d hosts, %+v", w.hosts(), w.getJob("once"))
		}

		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if j := w.getJob("once"); w.hosts() != 1 || j.Next != "" || j.LastError != "" || string(j.Enabled) != "false" {
			t.Errorf("after the date: %d hosts, %+v", w.hosts(), j)
		}

		// A failed job shows its error and runs again at the next time.
		if j := w.getJob("often"); !strings.Contains(j.LastError, "has no instance") || j.Next == "" {
			t.Errorf("a failed job: %+v", j)
		}

		first()
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		row, _ := comodit.Jobs.Find(w.db.Local(), w.org, "often")
		if row.Schedule.Runs < 11 || row.Schedule.Runs > 13 {
			t.Errorf("a job for every minute ran %d times in 12 minutes", row.Schedule.Runs)
		}

		second()
		before := row.Schedule.Runs
		time.Sleep(time.Hour) // without a leader
		third := w.startLeader()
		time.Sleep(time.Second)
		synctest.Wait()
		row, _ = comodit.Jobs.Find(w.db.Local(), w.org, "often")
		if row.Schedule.Runs != before+1 {
			t.Errorf("after an hour without a leader it ran %d times, want 1", row.Schedule.Runs-before)
		}

		third()
	})
}

func TestJobsRunWithRightsOfTheirAuthor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.allowed = false
		w.host("a")
		w.job(spec.Job{Name: "j", Action: "DELETE_HOST", Input: input("a"), Cron: "* * * * *"})
		w.job(spec.Job{Name: "none", Action: "DELETE_HOST", Input: input("zz"), Cron: "* * * * *"})
		w.job(spec.Job{Name: "odd", Action: "DANCE", Input: input("a"), Cron: "* * * * *"})
		stop := w.startLeader()
		time.Sleep(61 * time.Second)
		synctest.Wait()
		hidden := w.getJob("j").LastError
		none := w.getJob("none").LastError
		if w.hosts() != 1 || hidden == "" || strings.ReplaceAll(hidden, "/a ", "/zz ") != none {
			t.Errorf("a forbidden host: %q; a missing host: %q", hidden, none)
		}

		stop()
		w.allowed = true
		w.do(func(tx *state.Tx) error { return workflow.Delete(tx, w.org, w.getJob("j").UUID) })
		stop = w.startLeader()
		time.Sleep(61 * time.Second)
		synctest.Wait()
		if e := w.getJob("odd").LastError; !strings.Contains(e, "DELETE_HOST, DELETE_INSTANCE") {
			t.Errorf("an unknown action: %q", e)
		}

		stop()
	})
}

// TestJobsOfOrganizationsStartRoundRobin lets many jobs of an organization become due together with one of another.
func TestJobsOfOrganizationsStartRoundRobin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		at := model.FormatTime(time.Now().Add(time.Minute))
		for i := range 40 {
			name := "h" + strconv.Itoa(i)
			w.host(name)
			w.job(spec.Job{Name: name, Action: "DELETE_HOST", Input: input(name), Date: at})
		}

		busy := w.org
		w.do(func(tx *state.Tx) error {
			o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "quiet"}, "", true)
			w.org = o.ID
			return err
		})

		w.host("a")
		w.job(spec.Job{
			Name:   "a",
			Action: "DELETE_HOST",
			Input:  "organizations/quiet/environments/Default/hosts/a",
			Date:   at,
		})

		stop := w.startLeader()
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		stop()
		if first := slices.Index(w.asked, w.org); first < 0 || first > 4 ||
			len(w.asked) < 41 || w.asked[len(w.asked)-1] != busy {
			t.Errorf("the other organization's job was number %d of %d", first, len(w.asked))
		}
	})
}

func TestCronJobRunsOnTimeAfterTheClusterTimeWasSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.host("a")
		w.job(spec.Job{Name: "daily", Action: "DELETE_HOST", Input: input("a"), Cron: "0 3 * * *"})
		w.do(func(tx *state.Tx) error {
			j, _ := state.Edit[model.WorkflowRow](tx, state.Keys[model.WorkflowRow](tx, model.ScheduledWorkflows)[0])
			j.Schedule.Next = j.Schedule.NextRun(tx.Now().AddDate(0, 1, 0))
			return state.Put(tx, j)
		})
		defer w.startLeader()()

		<-time.After(25 * time.Hour)
		synctest.Wait()
		if w.hosts() != 0 {
			t.Error("the daily job did not run within a day")
		}
	})
}
