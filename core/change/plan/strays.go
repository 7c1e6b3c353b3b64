package plan

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// verbStray marks the record of a Stray among a host's applied tasks. No agent receives it.
const verbStray = "stray"

// Stray is a resource that an agent manages, but that a restored backup has no record of. Unlike with other leftovers,
// nobody has asked for its removal, and it may be a database that is in use.
type Stray struct {
	Type     string
	Resource string
	Origin   model.Origin
}

// StrayPolicy says what a plan does with the strays that no application declares.
type StrayPolicy int

// The values of StrayPolicy. ReleaseStrays is only for a person's explicit request.
const (
	KeepStrays StrayPolicy = iota
	ReleaseStrays
)

func isStray(t *model.Task) bool { return t != nil && t.Verb == verbStray }

// StrayTasks returns records for the candidates that applied lacks, grouped by application. It omits the resources of
// a change that the agent is running, because its result will say whether they have reached the machine.
func StrayTasks(r state.Reader, applied *model.AppliedRow, candidates []Stray) (tasks []model.Task) {
	known := lastTasks(r, applied)
	for _, change := range state.List[model.Change](r, model.OpenChangesOf(applied.HostID)) {
		if change.Order == "" || change.Observed {
			continue
		}

		for _, task := range lookup.WithTasks(r, change).Tasks {
			known[keyOfTask(&task)] = &task
		}
	}

	byApp := map[string][]Stray{}
	for _, c := range candidates {
		if known[resourceKey{c.Type, c.Resource}] == nil {
			byApp[c.Origin.Application] = append(byApp[c.Origin.Application], c)
		}
	}

	isWatched := true
	for _, name := range slices.Sorted(maps.Keys(byApp)) {
		appID := "" // the application may be newer than the backup too
		if app, err := lookup.ByName[model.ApplicationRow](r, applied.OrgID, name); err == nil {
			appID = app.ID
		}

		for _, stray := range byApp[name] {
			tasks = append(tasks, model.Task{
				Type:     stray.Type,
				Resource: stray.Resource,
				Verb:     verbStray,
				Monitor:  &isWatched,
				Origin:   stray.Origin,
				AppID:    appID,
				Fail:     "it is newer than the restored backup",
			})
		}
	}

	return tasks
}

// strayPolicyOf returns the policy with which an unsent change was planned.
func strayPolicyOf(r state.Reader, change *model.Change) StrayPolicy {
	applied := appliedTo(r, change.HostID)
	for i := range change.Tasks {
		if task := &change.Tasks[i]; task.Verb == VerbRelease && isStray(applied[keyOfTask(task)]) {
			return ReleaseStrays
		}
	}

	return KeepStrays
}
