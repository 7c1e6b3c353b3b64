package comodit_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	inHosts     = "organizations/Demo/environments/Default/hosts/"
	rebuildHost = `"action": "REBUILD_HOST", "input": "` + inHosts + `h00"`
)

// site runs the jobs of an actor with all rights. Its helpers act on the job j.
type site struct{ *coretest.Site }

func newSite(t *testing.T, hosts int) site { return site{coretest.NewSite(t, hosts)} }

func (s site) world() rollout.World { return rollout.World{Grants: coretest.Grants} }

// create returns the write of a new job, given by the fields of its JSON document.
func (s site) create(fields string) coretest.Write {
	return func(tx *state.Tx) error {
		doc, err := model.Decode[spec.Job]([]byte(`{"name": "j", ` + fields + `}`))
		if err != nil {
			return err
		}

		return coretest.Err(comodit.PutJob(tx, workflow.New(s.Org, model.WithAction),
			doc, workflow.Caller{Actor: model.Actor{Name: "ann"}}))
	}
}

func (s site) update(patch string) coretest.Write { return s.updateAs("ann", patch) }

func (s site) updateAs(actor, patch string) coretest.Write {
	return func(tx *state.Tx) error {
		doc, err := model.Merge(comodit.Job(tx, s.job()), []byte(patch))
		if err != nil {
			return err
		}

		by := workflow.Caller{Actor: model.Actor{Name: actor}, World: s.world()}
		return coretest.Err(comodit.PutJob(tx, s.job(), doc, by))
	}
}

func (s site) job() *model.WorkflowRow {
	s.T.Helper()
	j, err := comodit.Jobs.Find(s.DB.Local(), s.Org, "j")
	s.Must(err)
	return j
}

func (s site) run(tx *state.Tx) error {
	_, _, err := workflow.Run(tx, new(*s.job()), model.Actor{Name: "ann"}, model.Waves{}, s.world())
	return err
}

// runDue advances the clock by a minute, and runs the jobs as the leader would.
func (s site) runDue() {
	s.T.Helper()
	s.Advance(time.Minute)
	due, _ := workflow.Due(s.DB.Local(), s.DB.Now())
	for _, id := range due {
		if err := s.Try(func(tx *state.Tx) error { return workflow.RunDue(tx, id, s.world()) }); err != nil {
			s.Do(func(tx *state.Tx) error { return workflow.FailDue(tx, id, err) })
		}
	}
}

func (s site) expectJob(parts ...string) {
	s.T.Helper()
	s.ExpectJSON(comodit.Job(s.DB.Local(), s.job()), parts...)
}

func TestJobsRefuse(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	const dance = `"action": "DANCE", "cron": "* * * * *", "input": "` + inHosts + `h00"`
	s.Refused(model.Invalid, "action is missing", s.create(`"description": "d"`))
	s.Refused(model.Invalid, "within its own organization", s.create(strings.Replace(dance, "Demo", "other", 1)))
	s.Refused(model.Invalid, "minute", s.create(`"action": "X", "cron": "61 * * * *"`))
	s.Do(s.create(dance))
	s.expectJob(`"nextRun":"`)
	s.Refused(model.Conflict, `"j"`, s.create(dance))
	s.Refused(model.Conflict, "does not know the action", s.run)
	s.Do(s.update(`{"action": "RUN_HANDLER"}`))
	s.Refused(model.Conflict, "names no handler", s.run)
	s.Do(s.update(`{"input": "` + inHosts + `none"}`))
	s.Refused(model.Conflict, "there is no host Default/none", s.run)
}

func TestPastDateIsRefusedOnlyIfTheJobWouldRunAtOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	const late = `"action": "X", "date": "2018-04-04T15:37:30.612+0200"`
	s.Refused(model.Invalid, "2018-04-04T15:37:30.612+0200 is in the past", s.create(late))
	s.Do(s.create(`"enabled": false, ` + late))
	s.Do(s.update(`{"description": "d"}`))
	s.Refused(model.Invalid, "is in the past", s.update(`{"enabled": true}`))
	s.Do(s.update(`{"enabled": true, "cron": "* * * * *"}`))
	s.Refused(model.Invalid, "is in the past", s.update(`{"cron": ""}`))
}

func TestJobsFollowRenamedEnvironmentsAndOrganizations(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	s.Do(s.create(`"action": "STOP_HOST", "input": "` + inHosts + `h00"`))
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateEnvironment(tx, s.Org, s.Env, []byte(`{"name": "Test"}`)))
	})
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateOrganization(tx, s.Org, []byte(`{"name": "corp"}`)))
	})
	s.expectJob(`"input":"organizations/corp/environments/Test/hosts/h00"`)
	s.Refused(model.Conflict, "not made by a platform", s.run)
}

func TestComoditJobHasTheResultOfItsRollout(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	s.Failing = s.Names
	s.Do(s.create(`"action": "REBUILD_HOST", "input": "` + inHosts + `h00"`))
	s.Do(s.run)
	s.Expect(s.job().Schedule.Rollout, "failed", model.RolloutCounts{Failed: 1})
	s.expectJob(`"lastResult":"failed"`)
}

func TestScheduledJobFailsIfItsChangesExceedTheQuota(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	s.Do(func(tx *state.Tx) error { return orchestrate.SetQuota(tx, s.Org, []byte(`{"changesInFlight": 1}`)) })
	s.Do(s.PutSetting(s.Owner(model.LevelHost, s.IDs["h01"]), "port", `"81"`))
	s.Do(s.create(`"enabled": true, "cron": "* * * * *", "action": "REBUILD_HOST", "input": "` + inHosts + `h00"`))
	s.runDue()
	s.expectJob(`"lastResult":"failed"`, "quota for changesInFlight")
	s.Settle()
	s.ExpectFiles("h00")

	s.runDue()
	s.Settle()
	s.ExpectFiles("h00", "listen 80;")
}

func TestUpdateByAnotherActorDoesNotReachMoreHosts(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	s.Do(s.create(`"cron": "* * * * *", ` + rebuildHost))
	for _, patch := range []string{`{"description": "d"}`, `{"enabled": false}`, `{"enabled": true}`} {
		s.Do(s.updateAs("admin", patch))
		if s.job().Schedule.OwnedBy.Name != "ann" {
			t.Errorf("after %s the actor is %s", patch, s.job().Schedule.OwnedBy.Name)
		}
	}

	s.Do(s.updateAs("admin", `{"enabled": true, "input": "`+inHosts+`h01"}`))
	if got := s.job().Schedule.OwnedBy.Name; got != "admin" {
		t.Errorf("after a change of the input the actor is %s", got)
	}
}

func TestJobRunsOnceAfterASuspension(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	s.Do(s.create(rebuildHost + `, "cron": "0 0 * * *", "deadline": "1d"`))
	s.Do(coretest.Suspend(s.Org))
	s.Advance(3 * 366 * 24 * time.Hour)
	s.runDue()

	// The leader has found it due just before.
	s.Do(func(tx *state.Tx) error { return workflow.RunDue(tx, s.job().ID, s.world()) })
	if runs := s.job().Schedule.Runs; runs != 0 {
		t.Fatalf("%d runs during the suspension", runs)
	}

	s.Do(coretest.Resume(s.Org))
	s.runDue()
	s.Do(func(tx *state.Tx) error { return workflow.RunDue(tx, s.job().ID, s.world()) })
	if j := s.job().Schedule; j.Runs != 1 || j.Error != "" {
		t.Errorf("%d runs: %s", j.Runs, j.Error)
	}
}
