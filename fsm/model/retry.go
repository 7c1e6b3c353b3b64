package model

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// MaxAutoRetries is how often in a row a change is retried automatically.
const MaxAutoRetries = 72

// ChangesToRetry is the range of all changes with a RetryAt. It begins like OpenChanges, which keeps it in memory.
const ChangesToRetry = "openretry"

// RetriedCommand returns the task for which a finished change is retried automatically, and the time to wait. It
// returns nil unless a command with retry has failed by itself on the machine, and retries are left. The tasks must be
// loaded.
func (c *Change) RetriedCommand() (*Task, time.Duration) {
	first := slices.IndexFunc(c.Tasks, func(t Task) bool { return t.Status == TaskError })
	if first < 0 || c.Canceled || c.Teardown || c.AutoRetry >= MaxAutoRetries {
		return nil, 0
	}

	// Only a person can decide about a command whose effect is unknown, or about a change that had to be undone.
	task := &c.Tasks[first]
	if !task.Attempted() || task.Interrupted || c.UndoneSummary() != "" {
		return nil, 0
	}

	interval := resourcetype.RetryInterval(task.Type, task.Want)
	if interval == 0 {
		return nil, 0
	}

	return task, interval
}
