package plan

import (
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of WrittenDiffs.
const (
	maxWrittenFiles  = 64
	maxWrittenBytes  = 1 << 20 // limits both the size of one file and the total size of the diffs
	maxEarlierChange = 50      // how many changes back to look for a file's earlier content
)

// WrittenDiffs returns a unified diff for each file that a change writes, by task number. Each file is compared with
// the version from the most recent earlier change that wrote it. Files that read secrets, are too large, or have no
// version in the recent changes are omitted.
func WrittenDiffs(r state.Reader, change *model.Change) map[int]string {
	files := filesToDiff(r, change)
	diffs := map[int]string{}
	differ := HostPlan{Budget: new(maxWrittenBytes)}
	for num := change.OrderNum - 1; num >= max(change.OrderNum-maxEarlierChange, 0) && len(files) > 0; num-- {
		earlier, ok := state.Find[model.Change](r, model.ChangeNumbered(change.HostID, num))
		if !ok {
			continue
		}

		for _, old := range lookup.WithTasks(r, earlier).Tasks {
			task, wanted := files[old.Resource]
			if !wanted || !writesFile(&old) || old.Status() == model.TaskError {
				continue
			}

			// Changes are visited from the newest, so this is the version that the change replaces.
			delete(files, old.Resource)
			previous, _ := state.Content(r, change.OrgID, old.Content)
			current, _ := state.Content(r, change.OrgID, task.Content)

			// unifiedDiff returns an empty diff for a binary or oversized file. Its explanation is not needed here.
			if !old.Secret && len(previous)+len(current) <= maxWrittenBytes {
				diffs[task.OrderNum], _ = differ.unifiedDiff(task.Resource, previous, current, true, true)
			}
		}
	}

	return diffs
}

// filesToDiff returns, by path, up to maxWrittenFiles tasks of a change that write a file without secrets. It skips
// files that the agent found to be correct already.
func filesToDiff(r state.Reader, c *model.Change) map[string]model.Task {
	files := map[string]model.Task{}
	for _, t := range lookup.WithTasks(r, c).Tasks {
		mayDiffer := t.Changed || t.Status() != model.TaskOK
		if writesFile(&t) && !t.Secret && mayDiffer && len(files) < maxWrittenFiles {
			files[t.Resource] = t
		}
	}

	return files
}

func writesFile(t *model.Task) bool {
	return t.Type == model.TypeFiles && t.Verb == VerbApply && t.Fail == ""
}
