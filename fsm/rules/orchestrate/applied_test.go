package orchestrate_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// synced is a world with one host in sync, whose agent "a1" is connected. No handler writes the files of its application.
type synced struct {
	*world
	appID, h string
	at       model.Owner // the host
}

func newSynced(t *testing.T) *synced {
	t.Helper()
	w := &synced{world: newWorld(t)}
	w.appID = w.app(`{"name": "site", "services": [{"name": "httpd", "enabled": true}],
		"files": [{"name": "a", "path": "/etc/a"}, {"name": "b", "path": "/etc/b"}],
		"parameters": [{"name": "port", "key": "port", "value": 80}],
		"handlers": [{"on": ["port"], "do": [{"action": "restart", "resource": "service://httpd"}]}]}`)
	w.content(w.appID, "a", "port ${port}\nname ${name!}\n")
	w.content(w.appID, "b", "<#if port gt 1000>high</#if>\n")
	w.h = w.enrol("a1", "h1")
	w.at = w.owner(model.LevelHost, w.h)
	w.online(true)
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.org, w.h, model.ApplicationContext{Application: "site"})
		return err
	})
	w.expect("UPDATING PENDING")
	w.finish(w.h)
	w.expect(inSync)
	return w
}

const (
	inSync  = "READY IN_SYNC"
	aBehind = "READY NOT_APPLIED; /etc/a: not applied: content changed"
)

func (w *synced) online(up bool) {
	w.do(func(tx *state.Tx) error {
		return agents.RecordPresence(tx, []agents.Transition{{AgentID: "a1", Up: up}})
	})
}

// save writes a setting without handlers.
func (w *synced) save(o model.Owner, s model.Setting) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, o, []model.Setting{s}, true, orchestrate.Trigger{})
	})
}

func plainSetting(key, v string) model.Setting { return model.Setting{Key: key, Value: value(v)} }

func secretSetting(key, v string) model.Setting {
	return model.Setting{Key: key, Value: model.ToJSON(v), Schema: value(`{"secret": true}`)}
}

// status returns state, sync and the sentences of a host.
func (w *synced) status(host string, see plan.See) string {
	h, _ := state.Get[model.HostRow](w.db.Local(), host)
	doc := document.Sync(w.db.Local(), h, see)
	out := fmt.Sprint(document.HostState(w.db.Local(), host), " ", doc.Sync)
	for _, r := range doc.Resources {
		out += "; " + r.Message
	}
	return out
}

func (w *synced) expect(want string) {
	w.t.Helper()
	if got := w.status(w.h, plan.SeeAll); got != want {
		w.t.Fatalf("the host is %q, want %q", got, want)
	}
}

func (w *synced) rebuild() {
	w.t.Helper()
	w.do(func(tx *state.Tx) error { _, err := orchestrate.Rebuild(tx, w.org, w.h); return err })
}

// repair applies the whole description, which must bring the host in sync.
func (w *synced) repair() {
	w.t.Helper()
	w.rebuild()
	w.finish(w.h)
	w.expect(inSync)
}

func (w *synced) deleteChanges() {
	w.do(func(tx *state.Tx) error { return orchestrate.DeleteChanges(tx, w.org, w.h, false) })
}

func TestSettingWritesChangedFilesBeforeHandlers(t *testing.T) {
	w := newSynced(t)
	for _, c := range [][3]string{
		{"name", `"x"`, "apply files /etc/a"},
		{"name", `"x"`, ""},
		{"unused", "1", ""},
		{"port", "81", "apply files /etc/a, act services httpd restart"},
		{"port", "8080", "apply files /etc/a, apply files /etc/b, act services httpd restart"},
	} {
		w.set(w.owner(model.LevelEnvironment, w.env), plainSetting(c[0], c[1]))
		if got := w.steps(w.h); got != c[2] {
			t.Errorf("%s=%s queues %q, want %q", c[0], c[1], got, c[2])
		}
		w.finish(w.h)
		w.expect(inSync)
	}
}

func TestSavedSettingIsNotAppliedUntilItIsSentOrUndone(t *testing.T) {
	w := newSynced(t)
	org := w.owner(model.LevelOrganization, w.org)
	for _, o := range []model.Owner{org, w.owner(model.LevelEnvironment, w.env), w.at, w.context(w.h, "site")} {
		w.save(o, plainSetting("port", "81"))
		w.expect(aBehind)
		w.do(func(tx *state.Tx) error { return orchestrate.DeleteSetting(tx, o, "port", orchestrate.Trigger{}) })
		w.expect(inSync)
	}
	w.set(w.at, model.Setting{Key: "name", Link: "organizations/Demo/settings/target"})
	w.save(org, plainSetting("target", `"x"`))
	w.expect(aBehind)
	w.repair()
}

func TestChangeThatDoesNotArriveIsNotApplied(t *testing.T) {
	for name, c := range map[string]struct {
		write func(w *synced, tx *state.Tx) error
		want  string
	}{
		"template": {func(w *synced, tx *state.Tx) error {
			return orchestrate.PutFileContent(tx, w.org, w.appID, "a", []byte("new"))
		}, aBehind},
		"default": {func(w *synced, tx *state.Tx) error {
			_, err := orchestrate.UpdateParameter(tx, w.org, w.appID, "port", []byte(`{"value": 81}`))
			return err
		}, aBehind},
		"mode": {func(w *synced, tx *state.Tx) error {
			_, err := orchestrate.UpdateFile(tx, w.org, w.appID, "a", []byte(`{"mode": "600"}`))
			return err
		}, "/etc/a: not applied: mode changed"},
		"package": {func(w *synced, tx *state.Tx) error {
			_, err := orchestrate.UpdateApplication(tx, w.org, w.appID, []byte(`{"packages": [{"name": "vim"}]}`), orchestrate.Trigger{})
			return err
		}, "package vim: not applied: it is new"},
		"deleted file": {func(w *synced, tx *state.Tx) error { return orchestrate.DeleteFile(tx, w.org, w.appID, "b") },
			"/etc/b: not applied: it was removed from the description"},
		"uninstall": {func(w *synced, tx *state.Tx) error {
			return orchestrate.UninstallApplication(tx, w.org, w.h, "site", orchestrate.Trigger{})
		}, "service httpd: not applied: it was removed from the description"},
	} {
		for _, cancel := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " cancelled ", cancel), func(t *testing.T) {
				w := newSynced(t)
				w.do(func(tx *state.Tx) error { return c.write(w, tx) })
				if cancel {
					w.do(func(tx *state.Tx) error { _, err := orchestrate.CancelChange(tx, w.org, w.h, 1); return err })
				}
				w.do(func(tx *state.Tx) error { return orchestrate.DeleteChange(tx, w.org, w.h, 1) })
				if got := w.status(w.h, plan.SeeAll); !strings.HasPrefix(got, "READY NOT_APPLIED") || !strings.HasSuffix(got, c.want) {
					t.Errorf("the host is %q, want %q", got, c.want)
				}
				w.repair()
			})
		}
	}
}

func TestFailedRestartIsNotApplied(t *testing.T) {
	w := newSynced(t)
	w.set(w.at, plainSetting("port", "81"))
	w.finish(w.h, 1)
	w.expect("ERROR NOT_APPLIED; service httpd: not applied: its restart in change 1 did not succeed")
	w.do(func(tx *state.Tx) error { _, err := orchestrate.RetryChange(tx, w.org, w.h, 1, false); return err })
	w.finish(w.h)
	w.expect(inSync)
}

func TestHostIsNotInSyncAfterRestoreLostItsChange(t *testing.T) {
	w := newSynced(t)
	w.do(func(tx *state.Tx) error {
		return state.Put(tx, &model.AgentSync{AgentID: "a1", Epoch: tx.Epoch() + 1}) // of another epoch
	})
	lost := agents.HeldOrder{ID: "o", ChangeID: "c", ChangeNum: 1, Sequence: 1, Done: true, Total: 1, Steps: []agents.StepOutcome{{OK: true}}}
	for more := true; more; {
		w.do(func(tx *state.Tx) (err error) {
			more, err = agents.RecordSyncState(tx, "a1", agents.SyncState{Epoch: tx.Epoch(), Orders: []agents.HeldOrder{lost}})
			return err
		})
	}
	if got := w.status(w.h, plan.SeeAll); !strings.HasPrefix(got, "READY NOT_APPLIED; /etc/a: not applied: the machine got changes that") {
		t.Errorf("the host is %q", got)
	}
	w.repair()
}

func TestNewNamesInFilesAreNotApplied(t *testing.T) {
	w := newSynced(t)
	w.content(w.appID, "a", "${_host.organization} ${_host.environment} ${_host.name} ${.now?long}")
	w.finish(w.h)
	patch := []byte(`{"name": "other"}`)
	for _, rename := range []func(tx *state.Tx) error{
		func(tx *state.Tx) error { _, err := orchestrate.UpdateHost(tx, w.org, w.h, patch); return err },
		func(tx *state.Tx) error { _, err := orchestrate.UpdateEnvironment(tx, w.org, w.env, patch); return err },
		func(tx *state.Tx) error { _, err := orchestrate.UpdateOrganization(tx, w.org, patch); return err },
	} {
		w.do(rename)
		w.expect(aBehind)
		w.repair() // although the time in the file has passed
	}
}

func TestSettingOfManyHostsIsPendingUntilItIsPlanned(t *testing.T) {
	w := newSynced(t)
	for i := range 70 {
		w.host(fmt.Sprint("n", i), "site")
	}
	work := func() {
		for p := orchestrate.NewPlanner(w.db); orchestrate.HasDeferredPlans(w.db.Local()); {
			if _, _, err := p.Step(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	env := w.owner(model.LevelEnvironment, w.env)
	w.save(env, plainSetting("unused", "1"))
	w.expect(inSync)
	w.save(env, plainSetting("name", "1"))
	w.expect("READY PENDING")
	work()
	w.expect(aBehind)
	w.set(env, plainSetting("name", "2"))
	work()
	w.finish(w.h)
	w.expect(inSync)
}

func TestManySettingsOfManyHostsFitOneCommit(t *testing.T) {
	w := newSynced(t)
	for i := range 40 {
		w.host(fmt.Sprint("n", i), "site")
	}
	env, all := w.owner(model.LevelEnvironment, w.env), []model.Setting{plainSetting("name", "1")}
	for i := range 100 {
		all = append(all, plainSetting(fmt.Sprint("key", i), "1"))
	}
	w.do(func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, env, all, true, orchestrate.Trigger{Handlers: true})
	})
	for _, id := range state.Keys[model.HostRow](w.db.Local(), model.ObjectsOf(w.env)) {
		w.finish(id)
	}
	w.save(env, plainSetting("name", "2"))
	w.expect(aBehind)
}

func TestDriftOfflineAndUncheckedAreToldApart(t *testing.T) {
	w := newSynced(t)
	w.online(false)
	w.expect("READY UNKNOWN")
	w.online(true)
	alert := agents.Observation{Origin: model.Origin{Application: "site", Type: "files", Name: "a"}, Collection: "files", Resource: "/etc/a"}
	report := func(expected, observed string) {
		alert.Sequence++
		alert.Expected, alert.Observed, alert.Compliant = value(expected), value(observed), expected == ""
		w.do(func(tx *state.Tx) error {
			return agents.RecordAlert(tx, "a1", alert, agents.ComplianceLimits{Errors: 9, Bytes: 999})
		})
	}
	report(`{"error":""}`, `{"error":"I/O error"}`)
	w.expect("ERROR CANNOT_BE_CHECKED; /etc/a: cannot be checked: I/O error")
	for _, end := range []func(){w.repair, func() { report("", "") }} {
		report(`{"present":true}`, `{"present":false}`)
		w.expect("ERROR DRIFTED; /etc/a: missing")
		w.do(func(tx *state.Tx) error { return agents.DeleteComplianceErrors(tx, w.org, w.h) })
		w.expect("READY DRIFTED; compliance errors were deleted or too many to list, and their resources were not repaired")
		end()
		w.expect(inSync)
	}
}

// After random writes, of which some are not sent, fail or are deleted, a host is in sync exactly if a simulated machine has its files.
func TestHostIsInSyncOnlyIfItsMachineIs(t *testing.T) {
	w, rnd := newSynced(t), rand.New(rand.NewPCG(1, 2))
	described := func() map[string]string {
		return map[string]string{"/etc/a": state.Digest([]byte(w.rendered(w.h, "site", "a"))), "/etc/b": state.Digest([]byte(w.rendered(w.h, "site", "b")))}
	}
	machine, seen := described(), map[bool]int{}
	for round := range 300 {
		for range 1 + rnd.IntN(3) {
			s := plainSetting([]string{"port", "name"}[rnd.IntN(2)], fmt.Sprint(600*rnd.IntN(3)))
			[]func(){
				func() { w.set(w.at, s) }, func() { w.save(w.at, s) }, w.deleteChanges, w.rebuild,
				func() { w.content(w.appID, "b", fmt.Sprint("${name!}", rnd.IntN(2))) },
			}[rnd.IntN(5)]()
		}
		failing := [][]int{nil, nil, {0}}[rnd.IntN(3)]
		for _, c := range w.open(w.h) {
			for _, task := range c.Tasks[len(failing):] {
				if task.Collection == "files" {
					machine[task.Resource] = task.Content
				}
			}
		}
		w.finish(w.h, failing...)
		w.do(func(tx *state.Tx) error { return orchestrate.DeleteChanges(tx, w.org, w.h, true) })
		same := maps.Equal(machine, described())
		if got := w.status(w.h, plan.SeeAll); (got == inSync) != same {
			t.Fatalf("round %d: the host is %q; its machine has the described files: %v", round, got, same)
		}
		seen[same]++
	}
	if a, _ := state.Get[model.AppliedRow](w.db.Local(), w.h); len(a.Catalogs) > 10 || seen[true] < 30 || seen[false] < 30 {
		t.Errorf("%d catalogs are recorded; rounds in sync and not: %v", len(a.Catalogs), seen)
	}
}

func TestWhatIsNotAppliedRevealsNoSecret(t *testing.T) {
	w := newSynced(t)
	w.set(w.at, secretSetting("pw", "hunter1"))
	w.content(w.appID, "b", `<#if pw == guess!"">right</#if>`)
	w.finish(w.h)
	w.set(w.at, plainSetting("guess", `"wrong"`))
	if got := w.steps(w.h); got != "apply files /etc/b" {
		t.Errorf("a wrong guess queues %q, unlike a right one", got)
	}
	w.finish(w.h)
	w.save(w.at, secretSetting("pw", "wrong"))
	w.expect("READY NOT_APPLIED; /etc/b: not applied: content changed")
	if got := w.status(w.h, func(_ model.Owner, secret bool) bool { return !secret }); got != "READY NOT_APPLIED; "+plan.SecretsNotApplied {
		t.Errorf("a reader sees %q", got)
	}
}

func TestDiffMasksPresentAndFormerSecrets(t *testing.T) {
	for _, c := range []struct{ template, found, want string }{
		{"port 80\npw=${pw}\n", "port 81\npw=hunter2\n", "-port 80\n+port 81\n pw=********\n"},
		{"pw=${pw}\n", "pw=hunter2\n", "(as described)\n@@ -1 +1 @@\n-pw=********\n+pw=********\n"},
		{"pw=${pw}\n", "pw=hunter2\n# was hunter1 once\n", "+# was ******** once\n"},
		{"pw=${pw}\n", "# pw = 'hunter9'\n", "+# pw = '********\n"},
		{"key ${pw?upper_case}\n", "key HUNTER1\nmore\n", "+key ********\n+more\n"},
		{"top\n${pw?upper_case}\n", "top\nHUNTER1\n", " top\n-********\n+********\n"},
		{`<#if pw?length != 7><#stop "short"></#if>x ${pw?upper_case}`, "x HUNTER1\n", "+********\n"},
		{"public\n", "public\nhunter1\n", " public\n+********\n"},
	} {
		w := newSynced(t)
		w.set(w.at, secretSetting("pw", "hunter1"))
		w.content(w.appID, "a", c.template)
		w.content(w.appID, "b", "${pw}")
		w.set(w.at, secretSetting("pw", "hunter2"))
		w.finish(w.h)
		w.save(w.at, secretSetting("pw", "hunter3"))
		v, err := plan.VersionsOf(w.db.Local(), w.org, w.h, "site", "a", plan.SeeAll)
		if err != nil {
			t.Fatal(err)
		}
		if diff, _, _ := v.Diff([]byte(c.found), false, false); !strings.Contains(diff, c.want) || strings.Contains(strings.ToLower(diff), "hunter") {
			t.Errorf("template %q, found %q:\n%s", c.template, c.found, diff)
		}
		if diff, _, note := v.Diff([]byte{0}, false, false); diff != "" || note != "binary file" {
			t.Errorf("a binary file: %q, %q", diff, note)
		}
	}
}
