package agent

import (
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// installTemplate installs an application of format 2 with the given fields.
func (r *editRig) installTemplate(fields string) {
	r.w.App(`{"format": 2, "name": "two", ` + fields + `}`)
	r.w.Do(r.w.Install(r.w.HostID, "two"))
	r.work()
}

func (r *editRig) uninstallTemplate(purge bool) {
	r.w.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, r.w.Org, r.w.HostID, "two",
			delivery.Trigger{Handlers: true, Purge: purge})
	})

	r.work()
}

func (r *editRig) set(key, value string) {
	r.w.Set(r.w.At, coretest.PlainSetting(key, value))
	r.work()
}

// expectFacts checks facts of the machine. It must lack those that begin with "!".
func (r *editRig) expectFacts(want ...string) {
	r.w.T.Helper()
	facts := r.facts()
	for _, fact := range want {
		if name, lacks := strings.CutPrefix(fact, "!"); facts[name] == lacks {
			r.w.T.Fatalf("want %s after\n%s", fact, &r.log)
		}
	}
}

func TestAbsentFilesAndDirectoriesGoAndComeBack(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.w.Must(os.MkdirAll(r.root+"/old/in", 0o750))
		r.w.Must(os.WriteFile(r.root+"/old/in/f", []byte("mine\n"), 0o600))
		before := r.facts()
		r.installTemplate(`"parameters": [{"key": "dirs", "value": ["/old", "/old/in"]}],
			"files": [{"name": "f", "path": "/old/in/f", "ensure": "absent"}, {"name": "never", "path": "/no/such", "ensure": "absent"}],
			"directories": [{"name": "d", "each": "${dirs}", "path": "${item}", "ensure": "absent"}]`)
		r.expectFacts("!/old/", "!/no/")
		r.set("dirs", `["/old", "/old/in", "/var"]`)
		r.expectFacts("/var/x")
		if !strings.Contains(r.log.String(), "it is not empty") {
			t.Errorf("a directory with content is not refused:\n%s", &r.log)
		}

		r.uninstallTemplate(false)
		for _, name := range []string{"/old", "/old/in"} {
			if info, err := os.Stat(r.root + name); err != nil || info.Mode().Perm() != 0o750 || !maps.Equal(before, r.facts()) {
				t.Errorf("%s is not as before: %v, %v\n%s", name, info, err, &r.log)
			}
		}
	})
}

func TestOriginalFileSurvivesTheReplacementOfAnApplication(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.w.Must(os.WriteFile(r.root+"/conf", []byte("mine"), 0o600))
		before := r.facts()
		const fields = `"files": [{"name": "f", "path": "/conf", "content": "managed"}]`
		r.w.App(`{"format": 2, "name": "one", ` + fields + `}`)
		r.w.App(`{"format": 2, "name": "two", ` + fields + `}`)
		r.w.Do(r.w.Install(r.w.HostID, "one"))
		r.work()
		installed := r.facts()

		r.w.Do(func(tx *state.Tx) error {
			if err := r.w.Install(r.w.HostID, "two")(tx); err != nil {
				return err
			}

			return orchestrate.UninstallApplication(tx, r.w.Org, r.w.HostID, "one", delivery.Trigger{Handlers: true})
		})

		r.work()
		if !maps.Equal(installed, r.facts()) {
			t.Errorf("the machine has %v, want %v\n%s", r.facts(), installed, &r.log)
		}

		r.uninstallTemplate(false)
		if !maps.Equal(before, r.facts()) {
			t.Errorf("the machine has %v, want %v\n%s", r.facts(), before, &r.log)
		}
	})
}

func TestKeptContentIsWrittenOnlyIfMissingAndSurvivesUninstall(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.installTemplate(`"files": [{"name": "f", "each": ["found.conf", "used", "unused"], "path": "/etc/${item}", "mode": "600",
			"keepContent": true, "content": "first"}]`)
		r.expectFacts("/etc/found.conf: old", "/etc/used: first")
		r.w.Must(os.WriteFile(r.root+"/etc/found.conf", []byte("data"), 0))
		r.w.Must(os.WriteFile(r.root+"/etc/used", []byte("data"), 0))
		r.w.Reapply()
		r.work()
		r.uninstallTemplate(false)
		r.expectFacts("/etc/found.conf: data", "/etc/used: data", "!/etc/unused")
		if info, err := os.Stat(r.root + "/etc/found.conf"); err != nil || info.Mode().Perm() != 0o644 {
			t.Errorf("the mode is not restored: %v, %v", info, err)
		}
	})
}

func TestLosingKeepContentOverwritesOnlyAnUnchangedFile(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.installTemplate(`"parameters": [{"key": "keep", "value": true}],
			"files": [{"name": "f", "path": "/db", "keepContent": "${keep}", "content": "${keep?c}"}]`)
		r.set("keep", "false")
		r.expectFacts("/db: false")

		r.set("keep", "true")
		r.w.Must(os.WriteFile(r.root+"/db", []byte("data"), 0))
		r.set("keep", "false")
		r.w.Reapply()
		r.work()
		r.expectFacts("/db: data")
		if !strings.Contains(r.log.String(), "restore keepContent") {
			t.Errorf("the change is not refused:\n%s", &r.log)
		}

		r.set("keep", "true")
		r.w.Expect("READY IN_SYNC")

		r.w.Must(os.Remove(r.root + "/db"))
		r.set("keep", "false")
		r.expectFacts("/db: false")
	})
}

func TestRefusedContentKeepsOldFileAndHandlerRunsAfterTheRepair(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.installTemplate(`"parameters": [{"key": "conf", "value": {"site": "a", "workers": 1}}],
			"files": [{"name": "site", "path": "/site", "content": "${conf.site}"},
				{"name": "main", "path": "/main", "content": "${conf.workers}", "validate": ["grep", "-qx", "[0-9]*", "%s"]}],
			"resources": [{"collection": "commands", "name": "load", "attributes": {"run": "echo \"=$(cat site || true)\" >>loaded"}}],
			"handlers": [{"on": ["file://site"], "do": [{"action": "execute", "resource": "resource://commands/load"}]}]`)
		r.w.Reapply()
		r.work()
		r.expectFacts("/loaded: =a", "!/loaded: =a (again)")
		r.set("conf", `{"site": "b", "workers": "many"}`)
		r.expectFacts("/main: 1", "/site: b", "!/loaded: =b", "!/.muster-check-main")
		r.set("conf", `{"site": "b", "workers": 2}`)
		r.expectFacts("/main: 2", "/loaded: =b", "!/loaded: =b (again)")
		r.w.Expect("READY IN_SYNC")
		r.uninstallTemplate(false)
		r.expectFacts("/loaded: =")
	})
}

const databases = `"parameters": [{"key": "databases", "value": ["a;touch x", "$(touch x)"]}],
	"resources": [{"collection": "commands", "name": "database", "each": "${databases}", "attributes": {"environment": {"DB": "${item}"},
		"check": "touch checked; test -e \"${DB}\"", "run": "echo made >>\"${DB}\"", "undo": "rm \"${DB}\""}}]`

func TestValuesRunNoCodeAndOnlyPurgeRunsUndo(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.installTemplate(databases)
		r.expectFacts("/a;touch x: made", "/$(touch x): made", "!/x")
		r.uninstallTemplate(false)
		r.w.Do(r.w.Install(r.w.HostID, "two"))
		r.work()
		r.expectFacts("/a;touch x: made", "!/a;touch x: made (again)")
		r.uninstallTemplate(true)
		r.expectFacts("!/a;touch x", "!/x")
	})
}

func TestDryRunRunsOnlyChecksThatTheMachineHas(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.installTemplate(databases)
		r.w.Must(os.Remove(r.root + "/checked"))
		x := r.agent.store.all()[0]
		predict := func(old, new string) wire.Prediction {
			want := strings.Replace(string(x.Want), old, new, 1)
			out, err := r.agent.predict(r.w.T.Context(), []wire.Step{{
				Type:     x.Type,
				Resource: x.Resource,
				Verb:     wire.VerbApply,
				Want:     []byte(want),
			}})

			r.w.Must(err)
			return out[0]
		}

		for old, new := range map[string]string{"test -e": "test -f", `"DB"`: `"ENV"`} {
			if p := predict(old, new); !strings.HasPrefix(p.Detail, "not checked") {
				t.Errorf("with %s: %s", new, model.ToJSON(p))
			}
		}

		r.expectFacts("!/checked")
		if p := predict("", ""); p.Effect != "unchanged" {
			t.Errorf("got %s", model.ToJSON(p))
		}
	})
}

func TestHandlersFollowTreesAndEntriesOnlyWhenTheyChange(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		const log = `{"collection": "commands", "name": "%s", "attributes": {"run": "echo $(cat %[1]s.log 2>/dev/null)x >%[1]s.log"}}`
		id := r.w.App(`{"format": 2, "name": "two", "parameters": [{"key": "keys", "value": {"k": 0}}], "trees": [{"name": "t", "path": "/site"}],
			"resources": [` + fmt.Sprintf(log, "tree") + `, ` + fmt.Sprintf(log, "ini") + `,
				{"collection": "ini", "name": "key", "each": "${keys}", "attributes": {"path": "/etc/found.ini", "section": "s", "key": "${item.key}", "value": "${item.value}"}}],
			"handlers": [{"on": ["tree://t"], "do": [{"action": "execute", "resource": "resource://commands/tree"}]},
				{"on": ["resource://ini/key"], "do": [{"action": "execute", "resource": "resource://commands/ini"}]}]}`)
		upload := func(pairs ...string) {
			r.w.Do(r.w.PutTree(id, pairs...))
			r.work()
		}

		upload("a", "1", "in/b", "1")
		r.w.Do(r.w.Install(r.w.HostID, "two"))
		r.work()
		r.expectFacts("/tree.log: x", "!/ini.log") // the machine had the key
		r.set("keys", `{"k": 1, "l": 1}`)
		r.expectFacts("/tree.log: x", "/ini.log: x")
		r.set("keys", `{"k": 1}`)
		upload("a", "2", "in/b", "2")
		upload("a", "2")
		r.w.Reapply()
		r.work()
		r.expectFacts("/tree.log: xxx", "/ini.log: xx")
	})
}

func TestUninstallHandlerRunsWhileExpansionFails(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.installTemplate(`"parameters": [{"key": "sites", "value": ["a"]}],
			"files": [{"name": "site", "each": "${sites}", "path": "/${item}", "content": "x"}],
			"resources": [{"collection": "commands", "name": "leave", "each": "${sites}", "attributes": {"environment": {"S": "${item}"}, "run": "cp $S left"}}],
			"handlers": [{"on": ["_uninstall"], "do": [{"action": "update", "resource": "file://site"}, {"action": "execute", "resource": "resource://commands/leave"}]}]`)
		r.set("sites", "5")
		r.expectFacts("/a: x")
		r.uninstallTemplate(false)
		r.expectFacts("!/a", "/left: x")
		r.w.Expect(coretest.InSync)
	})
}
