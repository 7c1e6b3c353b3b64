package plan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// MergeTasks returns one list with the result of several lists of tasks for one application, the oldest first. A
// resource gets only its last state, and an action runs once, after the resources.
//
//nolint:gocognit // The steps share their bookkeeping of restarts and entry order.
func MergeTasks(lists ...[]model.Task) []model.Task {
	var out []model.Task
	restarts := map[string][]resourceKey{} // the files for which a task restarts its service, by doneKey
	early := map[resourceKey]bool{}        // files that a repository needs
	always := map[string]bool{}            // actions that need no notification, by doneKey
	var entries []resourceKey
	for _, list := range lists {
		entries = mergeEntryOrder(entries, list)
		repeated := map[string]bool{}
		verbs := map[resourceKey]string{}
		repository := slices.IndexFunc(list, func(t model.Task) bool {
			return t.Collection == model.TypeRepositories && t.Verb == VerbApply
		})
		for i := range list {
			t := &list[i]
			repeated[doneKey(t)] = true
			if t.Verb == verbAct && !t.IfNotified {
				always[doneKey(t)] = true
			}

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
			return repeated[doneKey(&t)] || verb == VerbRelease || (verb != "" && t.Verb != verbAct)
		}), list...)
	}

	slices.SortStableFunc(out, func(a, b model.Task) int {
		order := cmp.Compare(phase(&a, early[keyOfTask(&a)]), phase(&b, early[keyOfTask(&b)]))
		if order == 0 && a.Verb == VerbApply && a.Collection == model.TypeDirectories {
			if isRemoval(&a) {
				a, b = b, a
			}

			return cmp.Compare(a.Resource, b.Resource) // parents are made first, and removed last
		}

		if order == 0 && a.Place != "" {
			return slices.Index(entries, keyOfTask(&a)) - slices.Index(entries, keyOfTask(&b))
		}

		return order
	})

	numbers := map[resourceKey]int{}
	for i := range out {
		t := resetTask(out[i], i)
		t.IfNotified = t.IfNotified && !always[doneKey(&t)]
		t.Restart = nil
		for _, file := range restarts[doneKey(&t)] {
			if n, ok := numbers[file]; ok {
				t.Restart = append(t.Restart, n)
			}
		}

		slices.Sort(t.Restart)
		t.Restart = slices.Compact(t.Restart)
		out[i] = t
		numbers[keyOfTask(&t)] = i
	}

	if slices.ContainsFunc(out, func(t model.Task) bool { return t.Dropped }) {
		out, _ = placeReleases(out, nil)
	}

	return out
}

// mergeEntryOrder adds the entries that a list applies to the order from earlier lists. An entry keeps its position,
// unless that contradicts the order in the new list.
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

// isRemoval reports whether a task applies an absent file, directory or account.
func isRemoval(t *model.Task) bool { return string(t.Want) == `{"ensure":"absent"}` }

// phase returns the position of a task's kind in a change.
func phase(t *model.Task, early bool) int {
	const first, beforeRepositories, last = "first", "before repositories", "last"
	const directories, files, removed, entries, parts = 0, 1, 2, 3, 4 // of one place
	kind := cmp.Or(string(t.Place), t.Collection)
	part := entries
	switch {
	case t.Verb == verbAct, t.Verb == VerbRelease && t.Action == "" && slices.Contains(releasedLast(), kind):
		kind = last
	case t.Verb != VerbApply:
		kind = first
	case early && t.Placed == "":
		kind = beforeRepositories
	case kind == model.TypeFiles:
		kind = string(cmp.Or(t.Placed, model.BeforeServices))
		part = files
	case kind == model.TypeDirectories:
		kind = string(cmp.Or(t.Placed, model.BeforeServices))
		part = directories
		if isRemoval(t) {
			part = removed
		}
	case kind == model.TypeGroups && isRemoval(t):
		kind = "absent groups"
	}

	return part + parts*slices.Index([]string{
		first, model.TypeGroups, model.TypeUsers, "absent groups", string(model.BeforePackages),
		beforeRepositories, model.TypeRepositories,
		model.TypePackages, string(model.BeforeFiles), string(model.BeforeServices),
		model.TypeServices, string(model.AfterServices), last,
	}, kind)
}

// RunsPrograms reports whether one of the tasks executes a file.
func RunsPrograms(tasks []model.Task) bool {
	return slices.ContainsFunc(tasks, func(t model.Task) bool { return t.Collection == collectionExecutables })
}

// JoinTasks is MergeTasks for lists that may have tasks of several applications. The applications keep the order in
// which they first appear. A failed expansion is dropped if a later list has tasks of its application.
func JoinTasks(lists ...[]model.Task) (out []model.Task) {
	var names []string
	byApp := map[string][][]model.Task{}
	for _, list := range lists {
		for from := 0; from < len(list); {
			name, to := partAt(list, from)
			if byApp[name] == nil {
				names = append(names, name)
			}

			earlier := slices.DeleteFunc(byApp[name], func(l []model.Task) bool {
				return len(l) == 1 && l[0].Collection == collectionApplications
			})
			byApp[name] = append(earlier, movedTasks(list[from:to], 0, -from))
			from = to
		}
	}

	for _, name := range names {
		tasks := byApp[name][0]
		if len(byApp[name]) > 1 {
			tasks = MergeTasks(byApp[name]...)
		}

		out = append(out, movedTasks(tasks, len(out), len(out))...)
	}

	return out
}

// partAt returns the application whose tasks begin at a position of a list, and where they end. They include the tasks
// that hand its resources over to other applications: these come between its releases, or restart services for them.
func partAt(list []model.Task, from int) (name string, to int) {
	name = list[from].Origin.Application
	to = from + 1
	for i := to; i < len(list); i++ {
		t := &list[i]
		own := t.Origin.Application == name && (i == to || t.Verb == VerbRelease)
		if !own && !slices.ContainsFunc(t.Restart, func(n int) bool { return from <= n && n < to }) {
			continue
		}

		if at := slices.IndexFunc(list[to:i+1], func(t model.Task) bool { return t.Verb == VerbRelease }); at >= 0 {
			name = list[to+at].Origin.Application // the part may have begun with a file that is handed over
		}

		to = i + 1
	}

	return name, to
}

// movedTasks returns pending copies of tasks that are numbered from first. Their references to other tasks move by an
// offset.
func movedTasks(tasks []model.Task, first, offset int) []model.Task {
	out := make([]model.Task, len(tasks))
	for i, t := range tasks {
		out[i] = resetTask(t, first+i)
		out[i].Restart = slices.Clone(t.Restart)
		for j := range t.Restart {
			out[i].Restart[j] += offset
		}
	}

	return out
}
