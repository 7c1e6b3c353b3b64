package api

import (
	"context"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/jobs"
	"github.com/muster-hq/muster/fsm/state"
)

// jobActor returns the caller as it is stored in a job.
func (c caller) jobActor() model.JobActor {
	m := model.JobActor{Name: c.name}
	switch {
	case c.user != nil:
		m.UserID = c.user.ID
	case c.key != nil:
		m.KeyID = c.key.ID
	}
	return m
}

// MayOperate reports whether the creator of a job may change a host now. A user that was deleted, or a key that has expired, may not.
func MayOperate(r state.Reader, m model.JobActor, h *model.HostRow) bool {
	var c caller
	if m.UserID != "" {
		c.user, _ = state.Get[model.UserRow](r, m.UserID)
	} else if k, ok := state.Get[model.ApplicationKeyRow](r, m.KeyID); ok && (k.Expires.IsZero() || r.Now().Before(k.Expires)) {
		c.key = k
	}
	if c.user == nil && c.key == nil {
		return false
	}
	return c.grantsOf(r, h.OrgID).role(h.EnvID(), h.ID).May(auth.Operate)
}

func jobEndpoints() map[string]endpoint {
	all := objects[model.JobRow, model.Job, *model.JobRow]{
		read: auth.Read, change: auth.Operate, secrets: noSecrets,
		doc: func(_ *call, r state.Reader, _ scope, row *model.JobRow) model.Job { return jobs.Doc(r, row) },
		create: func(c *call, tx *state.Tx, at scope, doc model.Job) (*model.JobRow, error) {
			return jobs.Create(tx, at.org.ID, doc, c.caller.jobActor())
		},
		update: func(c *call, tx *state.Tx, at scope, _ string) (*model.JobRow, error) {
			return jobs.Update(tx, at.org.ID, c.params["job"], c.body, c.caller.jobActor())
		},
		remove: jobs.Delete,
	}.endpoints()
	all["jobs.run"] = endpoint{need: auth.Operate, secrets: noSecrets, ownWait: true, write: runJob, after: awaitJob}
	all["schedule.show"] = endpoint{need: auth.Read, secrets: noSecrets, run: showSchedule}
	return all
}

// showSchedule returns the next runs of a job with the cron expression and the date of the query.
func showSchedule(c *call, v *state.View, _ scope) (any, error) {
	query := c.req.URL.Query()
	job := model.JobRow{Document: model.Job{Enabled: []byte("true"), Cron: query.Get("cron"), Date: query.Get("date")}}
	_, err := model.ParseTime("date", job.Document.Date)
	if err == nil && job.Document.Cron != "" {
		_, err = model.ParseCron(job.Document.Cron)
	}
	if err != nil {
		return nil, err
	}
	runs := []string{}
	for job.LastRun = v.Now(); len(runs) < 5; {
		if job.LastRun = job.NextRun(job.LastRun); job.LastRun.IsZero() {
			break
		}
		runs = append(runs, model.FormatTime(job.LastRun))
	}
	return spec.Schedule{Runs: runs}, nil
}

func runJob(c *call, tx *state.Tx, at scope) (any, error) {
	row, err := jobs.ByName(tx, at.org.ID, c.params["job"])
	if err != nil {
		return nil, err
	}
	c.waitFor = ""
	if h := jobs.Target(tx, row); h != nil {
		c.waitFor = h.ID
	}
	world := jobs.World{Driver: c.srv.cfg.Machines.Driver, May: MayOperate}
	return done{true}, jobs.Run(tx, at.org.ID, row.Name, c.caller.jobActor(), world)
}

// awaitJob waits until the job's changes are processed, if the caller asked for that (contract section 2.1, wait).
func awaitJob(c *call) (any, error) {
	if !c.flag("wait", false) || c.waitFor == "" {
		return done{true}, nil
	}
	ctx, cancel := context.WithCancel(c.req.Context())
	defer cancel()
	if c.srv.cfg.Stop != nil {
		defer context.AfterFunc(c.srv.cfg.Stop, cancel)()
	}
	if _, err := c.srv.cfg.Store.View(ctx); err != nil { // waits until this node has applied the write
		return nil, err
	}
	for {
		ws := state.NewWatchSet()
		if !jobs.Busy(c.srv.cfg.Store.Local().Watched(ws), c.waitFor) {
			return done{true}, nil
		}
		if err := ws.Wait(ctx); err != nil {
			return nil, model.Errorf(model.Unknown, "the job was run, but its changes are not finished yet: look at the host")
		}
	}
}
