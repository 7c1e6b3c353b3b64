package model

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// How often in a row a change is retried automatically.
const (
	MaxAutoRetries     = 72     // for a command with retry
	maxDownloadRetries = 3 + 24 // three times soon, and then hourly for a day
)

// ChangesToRetry is the range of all changes with a RetryAt. It begins like OpenChanges, which keeps it in memory.
const ChangesToRetry = "openretry"

// Retry describes the automatic retry of a change. The zero value means that there is none.
type Retry struct {
	Task  *Task         // the task that has failed
	Delay time.Duration // from the end of the change
	Limit int           // how many retries in a row this kind of failure gets
}

// NextRetry returns the automatic retry of a finished change. There is one if a download or a command with retry has
// failed by itself on the machine, and retries are left. The tasks must be loaded.
func (c *Change) NextRetry() Retry {
	retry := c.commandRetry()

	// A download says nothing about whether the change is safe, so it is retried even if the change was undone.
	if c.FailedDownload != nil && *c.FailedDownload < len(c.Tasks) {
		delays := []time.Duration{time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour}
		retry = Retry{&c.Tasks[*c.FailedDownload], delays[min(c.AutoRetry, len(delays)-1)], maxDownloadRetries}
	}

	if retry.Delay == 0 || c.Canceled || c.Teardown || c.AutoRetry >= retry.Limit {
		return Retry{}
	}

	return retry
}

// commandRetry returns the retry that the first failed task declares. Its delay is 0 if there is none.
func (c *Change) commandRetry() Retry {
	first := slices.IndexFunc(c.Tasks, func(t Task) bool { return t.Status() == TaskError })
	if first < 0 {
		return Retry{}
	}

	// Only a person can decide about a command whose effect is unknown, or about a change that had to be undone.
	task := &c.Tasks[first]
	if !task.Attempted() || task.IsInterrupted() || c.UndoneSummary() != "" {
		return Retry{}
	}

	return Retry{task, resourcetype.RetryInterval(task.Type, task.Want), MaxAutoRetries}
}
