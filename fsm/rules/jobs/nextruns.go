package jobs

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// NextRuns previews a schedule: it returns up to limit times after now at which a job with this cron expression and
// date would run. Either may be empty. It returns an error if one of them cannot be parsed.
func NextRuns(cron, date string, now time.Time, limit int) ([]time.Time, error) {
	if _, err := model.ParseTime("date", date); err != nil {
		return nil, err
	}

	if cron != "" {
		if _, err := model.ParseCron(cron); err != nil {
			return nil, err
		}
	}

	// Step a throwaway job through its runs, so that the preview uses the scheduler's own logic.
	job := model.JobRow{Document: model.Job{Enabled: []byte("true"), Cron: cron, Date: date}}
	job.LastRun = now

	var runs []time.Time
	for len(runs) < limit {
		job.LastRun = job.NextRun(job.LastRun)
		if job.LastRun.IsZero() {
			break
		}

		runs = append(runs, job.LastRun)
	}

	return runs, nil
}
