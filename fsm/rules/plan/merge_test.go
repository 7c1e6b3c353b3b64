package plan

import (
	"fmt"
	"slices"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestMergeTasksKeepsTheLastStateInOrder(t *testing.T) {
	t.Parallel()
	task := func(verb, collection, resource, description string, restart ...int) model.Task {
		return model.Task{Verb: verb, Collection: collection, Resource: resource, Description: description, Restart: restart}
	}
	merged := MergeTasks([]model.Task{
		task(VerbApply, model.TypePackages, "ngnix", "misspelled package"),
		task(VerbApply, model.TypeFiles, "/a", "old a"),
		task(VerbApply, model.TypeFiles, "/b", "b"),
		task(VerbApply, model.TypeServices, "nginx", "old service", 1, 2),
		task(verbAct, collectionExecutables, "/b", "run b"),
	}, []model.Task{
		task(VerbRelease, model.TypePackages, "ngnix", "release"),
		task(VerbApply, model.TypePackages, "nginx", "package"),
		task(VerbApply, model.TypeFiles, "/a", "a"),
		task(VerbApply, model.TypeServices, "nginx", "service", 2),
	})

	var got []string
	for _, m := range merged {
		got = append(got, fmt.Sprint(m.OrderNum, " ", m.Description, m.Restart))
	}

	if want := []string{
		"0 release[]", "1 package[]", "2 b[]", "3 a[]", "4 service[2 3]", "5 run b[]",
	}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestMergeTasksKeepsTheOrderOfEntries(t *testing.T) {
	t.Parallel()
	entries := func(place model.Place, names ...string) (tasks []model.Task) {
		for _, name := range names {
			tasks = append(tasks, model.Task{Verb: VerbApply, Collection: "plugin.db", Resource: name, Place: place})
		}

		return tasks
	}

	got := ""
	for _, m := range MergeTasks(entries(model.BeforeServices, "b", "d", "e"),
		entries(model.BeforeServices, "b", "c", "d"), entries(model.BeforePackages, "a")) {
		got += m.Resource
	}

	if got != "abcde" {
		t.Errorf("the order is %s", got)
	}
}

func TestJoinTasksKeepsHandOversWithTheirRemoval(t *testing.T) {
	t.Parallel()
	task := func(app, verb, collection, resource string, restart ...int) model.Task {
		out := model.Task{Verb: verb, Collection: collection, Resource: resource, Restart: restart}
		out.Origin.Application = app
		return out
	}

	stop := task("a", VerbRelease, model.TypeServices, "own")
	stop.Action = actionStop
	file := task("a", VerbRelease, model.TypeFiles, "/a")
	shared := task("b", VerbApply, model.TypeFiles, "/shared")
	web := func(restart ...int) model.Task { return task("b", VerbApply, model.TypeServices, "web", restart...) }
	other := []model.Task{task("c", VerbApply, model.TypeFiles, "/c")}
	next := []model.Task{
		task("b", VerbRelease, model.TypeFiles, "/b"),
		task("b", VerbRelease, model.TypeServices, "web", 0),
	}

	line := func(lists ...[]model.Task) (out []string) {
		for _, list := range lists {
			for _, t := range list {
				text := t.Verb + " " + t.Action + " " + t.Resource
				for _, n := range t.Restart {
					text += " for " + list[n].Resource
				}

				out = append(out, text)
			}
		}

		return out
	}

	for name, removal := range map[string][]model.Task{
		"service at the end": {file, web(0)},
		"between releases":   {stop, shared, file, web(1, 2), task("a", VerbRelease, model.TypeServices, "own", 1, 2)},
		"file at the start":  {shared, file, web(0, 1)},
	} {
		want := line(other, removal, next)
		if got := line(JoinTasks(JoinTasks(other, removal), next)); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
