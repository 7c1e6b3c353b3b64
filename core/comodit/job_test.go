package comodit_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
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
			doc := spec.Job{Name: of, Action: "RUN_HANDLER", Input: host + of + "/handlers/conf changed"}
			if _, err := comodit.PutJob(tx, workflow.New(w.Org, model.WithAction),
				doc, workflow.Caller{Actor: model.Actor{}}); err != nil {
				return err
			}
		}

		_, err := orchestrate.UpdateApplication(tx, w.Org, app, []byte(`{"name": "site"}`), delivery.Trigger{})
		return err
	})

	for job, of := range map[string]string{"web": "site", "webby": "webby"} {
		j, err := comodit.Jobs.Find(w.DB.Local(), w.Org, job)
		w.Must(err)
		input := comodit.Job(w.DB.Local(), j).Input
		if want := host + of + "/handlers/conf changed"; input != want {
			t.Errorf("the input of job %s is %q, expected %q", job, input, want)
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
	doc := spec.Job{
		Name:   "rebuild",
		Action: "REBUILD_HOST",
		Input:  "organizations/Demo/environments/Default/hosts/h1",
		Date:   model.FormatTime(now.Add(time.Hour)),
	}

	w.Do(func(tx *state.Tx) error {
		_, err := comodit.PutJob(tx, workflow.New(w.Org, model.WithAction),
			doc, workflow.Caller{Actor: model.Actor{Name: "ann"}})
		return err
	})

	if due, next := workflow.Due(w.DB.Local(), now); len(due) != 0 || next.IsZero() {
		t.Errorf("due early: %v, next %s", due, next)
	}

	now = now.Add(61 * time.Minute)
	due, _ := workflow.Due(w.DB.Local(), now)
	if len(due) != 1 {
		t.Fatalf("due: %v", due)
	}

	for _, may := range []bool{false, true, true} { // refused, run, and not due any more
		var world rollout.World
		if may {
			world.Grants = coretest.Grants
		}

		err := w.Try(func(tx *state.Tx) error { return workflow.RunDue(tx, due[0], world) })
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
	doc := spec.Job{
		Name:   "late",
		Action: "REBUILD_HOST",
		Input:  "organizations/Demo/environments/Default/hosts/h1",
		Date:   "2001-01-01T00:00:00.000+0000",
	}

	w.Refused(model.Invalid, "is in the past", func(tx *state.Tx) error {
		_, err := comodit.PutJob(tx, workflow.New(w.Org, model.WithAction),
			doc, workflow.Caller{Actor: model.Actor{}})
		return err
	})
}

func TestJobDocument(t *testing.T) {
	// As the published client's template has it.
	const given = `{"name":"name job","description":"d","enabled":"true","input":"organizations/Demo/environments/test/hosts/voila","action":"DELETE_HOST",
		"organization":"else","cron":"*  * * * *","date":"2018-04-04T15:37:30.612+0200","operation":{"desciption":"NONE","operation":"NONE"},"more":[1]}`
	j, err := model.Decode[spec.Job]([]byte(given))
	if err != nil {
		t.Fatal(err)
	}

	s := newSite(t, 0)
	j.Name = "j"
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(comodit.PutJob(tx, workflow.New(s.Org, model.WithAction),
			j, workflow.Caller{Actor: model.Actor{Name: "ann"}}))
	})
	b, err := json.Marshal(comodit.Job(s.DB.Local(), s.job()))
	if err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		`"enabled":"true"`,
		`"cron":"* * * * *"`,
		`"operation":{"desciption":"NONE","operation":"NONE"}`,
		`"more":[1]`,
	} {
		if !strings.Contains(string(b), want) {
			t.Errorf("%s lacks %s", b, want)
		}
	}

	if b, _ := json.Marshal(spec.Job{Name: "j"}); !strings.Contains(string(b),
		`"cron":"","date":"","description":"","input":""`) {
		t.Errorf("an empty one: %s", b)
	}

	for change, what := range map[string]string{
		`{"enabled":"perhaps"}`:               "enabled",
		`{"cron":"x"}`:                        "five",
		`{"date":"tomorrow"}`:                 "date",
		`{"operation":[]}`:                    "operation",
		`{"action":""}`:                       "action is missing",
		`{"input":"organizations/o/hosts/h"}`: "input",
		`{"input":"organizations/o/environments/e/hosts/h/applications/a"}`: "input",
		`{"name":"a/b"}`: "job",
	} {
		s.Refused(model.Invalid, what, s.update(change))
	}
}
