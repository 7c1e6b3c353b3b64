package plan

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of WrittenDiffs.
const (
	maxWrittenFiles  = 64
	maxWrittenBytes  = 1 << 20 // of one file, and of all diffs
	maxEarlierChange = 50      // changes in which earlier contents are looked for
)

// WrittenDiffs returns, by task, how the files of a change differ from those that earlier changes wrote. It leaves out
// files that read secrets, and those whose earlier content is unknown.
func WrittenDiffs(r state.Reader, c *model.Change) map[int]string {
	writes := func(t model.Task) bool { return t.Collection == model.TypeFiles && t.Verb == VerbApply && t.Fail == "" }
	files := map[string]model.Task{} // by path
	for _, t := range lookup.WithTasks(r, c).Tasks {
		if writes(t) && !t.Secret && (t.Changed || t.Status != model.TaskOK) && len(files) < maxWrittenFiles {
			files[t.Resource] = t
		}
	}

	diffs := map[int]string{}
	budget := maxWrittenBytes
	o := HostPlan{Budget: &budget}
	for num := c.OrderNum - 1; num >= max(c.OrderNum-maxEarlierChange, 0) && len(files) > 0; num-- {
		earlier, ok := state.Find[model.Change](r, model.ChangeNumbered(c.HostID, num))
		if !ok {
			continue
		}

		for _, old := range lookup.WithTasks(r, earlier).Tasks {
			t, wanted := files[old.Resource]
			if !wanted || !writes(old) || old.Status == model.TaskError {
				continue
			}

			delete(files, old.Resource)
			previous, _ := state.Content(r, c.OrgID, old.Content)
			is, _ := state.Content(r, c.OrgID, t.Content)
			if !old.Secret && len(previous)+len(is) <= maxWrittenBytes {
				diffs[t.OrderNum], _ = o.differ(t.Resource, previous, is, true, true)
			}
		}
	}

	return diffs
}
