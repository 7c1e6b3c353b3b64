package jobs_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/jobs"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestJobsFollowRenamedApplications(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	app := w.App(coretest.WebApp)
	w.Host("h1", "web")
	const host = "organizations/Demo/environments/Default/hosts/h1/applications/"
	w.Do(func(tx *state.Tx) error {
		for _, of := range []string{"web", "webby"} {
			doc := model.Job{Name: of, Action: string(model.JobRunHandler), Input: host + of + "/handlers/conf changed"}
			if _, err := jobs.Create(tx, w.Org, doc, model.Actor{}); err != nil {
				return err
			}
		}

		_, err := orchestrate.UpdateApplication(tx, w.Org, app, []byte(`{"name": "site"}`), delivery.Trigger{})
		return err
	})

	for job, of := range map[string]string{"web": "site", "webby": "webby"} {
		j, err := jobs.ByName(w.DB.Local(), w.Org, job)
		if want := host + of + "/handlers/conf changed"; err != nil || j.Document.Input != want {
			t.Errorf("the input of job %s is %q (%v), expected %q", job, j.Document.Input, err, want)
		}
	}
}

func TestJobRunsOnceWhenItIsDue(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	now := time.Now()
	w.DB.SetClock(func() time.Time { return now })
	w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	doc := model.Job{
		Name:   "rebuild",
		Action: string(model.JobRebuildHost),
		Input:  "organizations/Demo/environments/Default/hosts/h1",
		Date:   model.FormatTime(now.Add(time.Hour)),
	}

	w.Do(func(tx *state.Tx) error {
		_, err := jobs.Create(tx, w.Org, doc, model.Actor{Name: "ann"})
		return err
	})

	if due, next := jobs.Due(w.DB.Local(), now); len(due) != 0 || next.IsZero() {
		t.Errorf("due early: %v, next %s", due, next)
	}

	now = now.Add(61 * time.Minute)
	due, _ := jobs.Due(w.DB.Local(), now)
	if len(due) != 1 {
		t.Fatalf("due: %v", due)
	}

	for _, may := range []bool{false, true, true} { // refused, run, and not due any more
		var world jobs.World
		if may {
			world.Actions.Grants = coretest.Grants
		}

		err := w.Try(func(tx *state.Tx) error { return jobs.RunDue(tx, due[0], world) })
		if may != (err == nil) {
			t.Errorf("who asks may change the host: %v, but the job ends with %v", may, err)
		}
	}

	if n := len(w.Open(h)); n != 1 {
		t.Errorf("the host has %d changes, want 1", n)
	}
}

func TestJobWithADateThatHasPassedIsRefused(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	doc := model.Job{
		Name:   "late",
		Action: string(model.JobRebuildHost),
		Input:  "organizations/Demo/environments/Default/hosts/h1",
		Date:   "2001-01-01T00:00:00.000+0000",
	}

	w.Refused(model.Invalid, "is in the past", func(tx *state.Tx) error {
		_, err := jobs.Create(tx, w.Org, doc, model.Actor{})
		return err
	})
}
