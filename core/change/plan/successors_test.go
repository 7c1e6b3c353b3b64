package plan_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/state"
)

func TestReleaseComesLastOrNamesItsSuccessor(t *testing.T) {
	t.Parallel()
	list := func(entries ...string) string { return `"resources": [` + strings.Join(entries, ",") + `]` }
	cron := func(name string) string { return entry("cron", name, `"schedule": "@daily", "command": "true"`) }
	archive := func(dir string) string { return entry("archives", "a", `"path": "`+dir+`", "source": "/a.tar"`) }
	const web = `"services": [{"name": "web"}], `
	for _, c := range [][3]string{
		{list(cron("one")), list(cron("two")), "root#two -root#one"},
		{list(cron("one")), list(entry("cron", "one", `"user": "u", "schedule": "@daily", "command": "true"`)),
			"-root#one>cron/u#one u#one"},
		{web + list(archive("/1")), web + list(archive("/2")), "/2#a web -/1#a"},
		{`"services": [{"name": "a"}], "packages": [{"name": "a"}]`,
			`"services": [{"name": "b"}], "packages": [{"name": "b"}]`, "-a>services/b b b -a -a"},
		{web + list(entry("links", "l", `"path": "/1", "target": "x"`)),
			web + list(entry("links", "l", `"path": "/2", "target": "x"`)), "/2 -/1>services/web web"},
		{list(entry("links", "l", `"path": "/etc/cron.d/muster-one", "target": "x"`)), list(cron("one")),
			"-/etc/cron.d/muster-one>cron/root#one root#one"},
		{`"directories": [{"name": "d", "path": "/1/d"}]`,
			`"directories": [], ` + list(archive("/1")), "-/1/d>archives//1#a /1#a"},
	} {
		w := coretest.New(t)
		id := w.App(`{"name": "app", ` + c[0] + `}`)
		h := w.Host("h1", "app")
		w.Do(func(tx *state.Tx) error {
			return coretest.Err(orchestrate.UpdateApplication(tx, w.Org, id, []byte("{"+c[1]+"}"), delivery.Trigger{}))
		})
		var got []string
		for _, task := range w.Change(h).Tasks {
			if !*task.Monitor {
				task.Resource = strings.TrimSuffix("-"+task.Resource+">"+task.Successor, ">")
			}

			got = append(got, task.Resource)
		}

		if strings.Join(got, " ") != c[2] {
			t.Errorf("from %s to %s: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestSettingThatMendsAFailedEditCompletesIt(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Do(withEntries(w, entry("plugin.db", "old", "")))
	w.Finish(w.HostID)
	w.Do(withEntries(w, entry("plugin.db", "new", `"a": "${name!}"`), entry("plugin.db", "skipped", "")))
	w.Finish(w.HostID, 0, 1, 2)
	w.Set(w.At, coretest.PlainSetting("name", `"x"`))
	expectSteps(w, "apply files /etc/a, apply plugin.db new, apply plugin.db skipped, release plugin.db old")
	w.Expect(coretest.InSync)
}

func TestEditDoesNotSendWhatWasOnlySaved(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Save(w.At, coretest.PlainSetting("name", `"x"`))
	w.Do(withEntries(w, entry("plugin.db", "a", "")))
	expectSteps(w, "apply plugin.db a")
	w.Do(withEntries(w))
	expectSteps(w, "release plugin.db a")
}
