package plan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// MergeTasks returns one list with the result of several lists of tasks for one application, the oldest first. A resource gets only its
// last state, and an action runs once, after the resources.
func MergeTasks(lists ...[]model.Task) []model.Task {
	var out []model.Task
	restarts := map[string][]resourceKey{} // the files for which a task restarts its service, by doneKey
	early := map[resourceKey]bool{}        // files that a repository needs
	var entries []resourceKey
	for _, list := range lists {
		entries = mergeEntryOrder(entries, list)
		repeated, verbs := map[string]bool{}, map[resourceKey]string{}
		repository := slices.IndexFunc(list, func(t model.Task) bool { return t.Collection == model.TypeRepositories && t.Verb == VerbApply })
		for i := range list {
			t := &list[i]
			repeated[doneKey(t)] = true
			if t.Verb != verbAct {
				verbs[keyOfTask(t)] = t.Verb
			}
			if t.Collection == model.TypeFiles && (i < repository || strings.HasPrefix(t.Resource, aptSettings)) {
				early[keyOfTask(t)] = true
			}
			for _, n := range t.Restart {
				restarts[doneKey(t)] = append(restarts[doneKey(t)], keyOfTask(&list[n]))
			}
		}
		out = append(slices.DeleteFunc(out, func(t model.Task) bool {
			verb := verbs[keyOfTask(&t)]
			return repeated[doneKey(&t)] || verb == VerbRelease || verb != "" && t.Verb != verbAct
		}), list...)
	}
	slices.SortStableFunc(out, func(a, b model.Task) int {
		order := cmp.Compare(phase(&a, early[keyOfTask(&a)]), phase(&b, early[keyOfTask(&b)]))
		if order == 0 && a.Verb == VerbApply && a.Collection == model.TypeDirectories {
			return cmp.Compare(a.Resource, b.Resource) // parents first
		}
		if order == 0 && a.Place != "" {
			return slices.Index(entries, keyOfTask(&a)) - slices.Index(entries, keyOfTask(&b))
		}
		return order
	})
	numbers := map[resourceKey]int{}
	for i := range out {
		t := resetTask(out[i], i)
		t.Restart = nil
		for _, file := range restarts[doneKey(&t)] {
			if n, ok := numbers[file]; ok {
				t.Restart = append(t.Restart, n)
			}
		}
		slices.Sort(t.Restart)
		t.Restart = slices.Compact(t.Restart)
		out[i], numbers[keyOfTask(&t)] = t, i
	}
	if slices.ContainsFunc(out, func(t model.Task) bool { return t.Dropped }) {
		out, _ = placeReleases(out, nil)
	}
	return out
}

// mergeEntryOrder adds the entries that a list applies to those of earlier lists. An entry keeps its position, unless the list has it
// before another one that it would then follow.
func mergeEntryOrder(order []resourceKey, list []model.Task) []resourceKey {
	next := len(order) // position of the entry that follows in the list
	for _, t := range slices.Backward(list) {
		if t.Place == "" {
			continue
		}
		key := keyOfTask(&t)
		if at := slices.Index(order[:next], key); at >= 0 {
			next = at
			continue
		}
		order = slices.DeleteFunc(order, func(k resourceKey) bool { return k == key })
		order = slices.Insert(order, next, key)
	}
	return order
}

// phase returns the position of a task's kind in a change.
func phase(t *model.Task, early bool) int {
	const first, beforeRepositories, last = "first", "before repositories", "last"
	kind := cmp.Or(string(t.Place), t.Collection)
	switch {
	case t.Verb == verbAct, t.Verb == VerbRelease && t.Action == "" && slices.Contains(releasedLast(), kind):
		kind = last
	case t.Verb != VerbApply:
		kind = first
	case early:
		kind = beforeRepositories
	}
	return slices.Index([]string{
		first, model.TypeGroups, model.TypeUsers, string(model.BeforePackages), beforeRepositories, model.TypeRepositories, model.TypePackages,
		string(model.BeforeFiles), model.TypeDirectories, model.TypeFiles, string(model.BeforeServices), model.TypeServices,
		string(model.AfterServices), last,
	}, kind)
}

// RunsPrograms reports whether one of the tasks executes a file.
func RunsPrograms(tasks []model.Task) bool {
	return slices.ContainsFunc(tasks, func(t model.Task) bool { return t.Collection == collectionExecutables })
}
