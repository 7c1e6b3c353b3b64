package lookup

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// WithTasks returns a copy of a change with Tasks filled in. A stored change has only the digests of its catalogs,
// which list the planned tasks, and the results. WithTasks joins the catalogs and applies the results.
func WithTasks(r state.Reader, c *model.Change) *model.Change {
	out := *c
	total := 0
	for _, catalog := range c.Catalogs {
		total += catalog.Tasks
	}

	out.Tasks = make([]model.Task, 0, total)
	for _, catalog := range c.Catalogs {
		first := len(out.Tasks)
		for i, t := range catalogTasks(r, c.OrgID, catalog) {
			t.OrderNum = first + i
			t.Outcome = model.OutcomePending

			// Restart holds task numbers relative to the catalog. The catalog is shared, so shift a copy.
			if len(t.Restart) > 0 {
				t.Restart = slices.Clone(t.Restart)
				for j := range t.Restart {
					t.Restart[j] += first
				}
			}

			out.Tasks = append(out.Tasks, t)
		}
	}

	out.ApplyResults()
	return &out
}

// catalogTasks returns the tasks of a catalog as they were planned. The result is shared.
func catalogTasks(r state.Reader, orgID string, catalog model.Catalog) []model.Task {
	tasks, err := state.CachedContent[[]model.Task](r, orgID, catalog.Digest)
	if err != nil {
		state.Content(r, orgID, catalog.Digest) // fails the reader if the catalog exists but cannot be decrypted
	}

	if err != nil || len(*tasks) != catalog.Tasks {
		return make([]model.Task, catalog.Tasks) // its organization is being deleted
	}

	return *tasks
}

// RebootTimeout returns the time within which a machine must be back from the reboot in a change, or 0 if there
// is none.
func RebootTimeout(r state.Reader, c *model.Change) time.Duration {
	const maxTasks = 4 // of a change that patches; larger catalogs need not be read
	if len(c.Catalogs) != 1 || c.Catalogs[0].Tasks > maxTasks {
		return 0
	}

	for _, t := range catalogTasks(r, c.OrgID, c.Catalogs[0]) {
		if t.Verb == patch.VerbReboot {
			reboot, _ := patch.ParseReboot(t.Args) // the server has written them
			return reboot.Timeout()
		}
	}

	return 0
}

// RiskyTimeout returns the longest timeout of a change's risky tasks in seconds, or 0 if it has none.
func RiskyTimeout(r state.Reader, c *model.Change) (longest int) {
	for _, catalog := range c.Catalogs {
		tasks := catalogTasks(r, c.OrgID, catalog)
		for i := range tasks {
			if mark := tasks[i].Risky; mark != nil {
				longest = max(longest, mark.Timeout)
			}
		}
	}

	return longest
}
