package jobs

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// NextRuns previews a schedule: it returns up to limit times after now at which a job with this cron expression and
// date would run. Either may be empty. It returns an Invalid error if one of them cannot be parsed.
func NextRuns(cron, date string, now time.Time, limit int) ([]time.Time, error) {
	if err := model.ValidateSchedule(cron, "at", date, ""); err != nil {
		return nil, err
	}

	job := model.JobRow{Document: model.Job{Enabled: []byte("true"), Cron: cron, Date: date}, LastRun: now}
	job.Next = job.NextRun(now)
	return Upcoming(&job, limit), nil
}

// Upcoming returns the next times at which a job runs, up to limit.
func Upcoming(j *model.JobRow, limit int) (runs []time.Time) {
	// Step a copy of the job through its runs, so that the result follows the scheduler's own logic.
	job := *j
	for next := j.Next; !next.IsZero() && len(runs) < limit; next = job.NextRun(next) {
		runs = append(runs, next)
		job.LastRun = next
	}

	return runs
}
