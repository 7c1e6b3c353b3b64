package plan_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const aBehind = "READY NOT_APPLIED; /etc/a: not applied: content changed"

func secretSetting(key, v string) model.Setting {
	return model.Setting{Key: key, Value: model.ToJSON(v), Schema: coretest.Value(`{"secret": true}`)}
}

func TestSettingWritesChangedFilesBeforeHandlers(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	for _, c := range [][3]string{
		{"name", `"x"`, "apply files /etc/a"},
		{"name", `"x"`, ""},
		{"unused", "1", ""},
		{"port", "81", "apply files /etc/a, act services httpd restart"},
		{"port", "8080", "apply files /etc/a, apply files /etc/b, act services httpd restart"},
	} {
		w.Set(w.Owner(model.LevelEnvironment, w.Env), coretest.PlainSetting(c[0], c[1]))
		if got := w.Steps(w.HostID); got != c[2] {
			t.Errorf("%s=%s queues %q, want %q", c[0], c[1], got, c[2])
		}

		w.Finish(w.HostID)
		w.Expect(coretest.InSync)
	}
}

func TestSavedSettingIsNotAppliedUntilItIsSentOrUndone(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	org := w.Owner(model.LevelOrganization, w.Org)
	for _, o := range []model.Owner{org, w.Owner(model.LevelEnvironment, w.Env), w.At, w.Context(w.HostID, "site")} {
		w.Save(o, coretest.PlainSetting("port", "81"))
		w.Expect(aBehind)
		w.Do(func(tx *state.Tx) error { return orchestrate.DeleteSetting(tx, o, "port", delivery.Trigger{}) })
		w.Expect(coretest.InSync)
	}

	w.Set(w.At, model.Setting{Key: "name", Link: "organizations/Demo/settings/target"})
	w.Save(org, coretest.PlainSetting("target", `"x"`))
	w.Expect(aBehind)
	w.Repair()
}

func TestChangeThatDoesNotArriveIsNotApplied(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		write func(w *coretest.Synced, tx *state.Tx) error
		want  string
	}{
		"template": {func(w *coretest.Synced, tx *state.Tx) error {
			return orchestrate.PutFileContent(tx, w.Org, w.AppID, "a", []byte("new"))
		}, aBehind},
		"default": {func(w *coretest.Synced, tx *state.Tx) error {
			_, err := orchestrate.UpdateParameter(tx, w.Org, w.AppID, "port", []byte(`{"value": 81}`))
			return err
		}, aBehind},
		"mode": {func(w *coretest.Synced, tx *state.Tx) error {
			_, err := orchestrate.UpdateFile(tx, w.Org, w.AppID, "a", []byte(`{"mode": "600"}`))
			return err
		}, "/etc/a: not applied: mode changed"},
		"package": {func(w *coretest.Synced, tx *state.Tx) error {
			_, err := orchestrate.UpdateApplication(tx, w.Org, w.AppID,
				[]byte(`{"packages": [{"name": "vim"}]}`), delivery.Trigger{})
			return err
		}, "package vim: not applied: it is new"},
		"deleted file": {func(w *coretest.Synced, tx *state.Tx) error {
			return orchestrate.DeleteFile(tx, w.Org, w.AppID, "b")
		},
			"/etc/b: not applied: it was removed from the desired state"},
		"uninstall": {func(w *coretest.Synced, tx *state.Tx) error {
			return orchestrate.UninstallApplication(tx, w.Org, w.HostID, "site", delivery.Trigger{})
		}, "service httpd: not applied: it was removed from the desired state"},
	} {
		for _, cancel := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " canceled ", cancel), func(t *testing.T) {
				w := coretest.NewSynced(t)
				w.Do(func(tx *state.Tx) error { return c.write(w, tx) })
				if cancel {
					w.Do(func(tx *state.Tx) error {
						_, err := delivery.CancelChange(tx, w.Org, w.HostID, 1)
						return err
					})
				}

				w.Do(func(tx *state.Tx) error { return delivery.DeleteChange(tx, w.Org, w.HostID, 1) })
				if got := w.Status(w.HostID, resolve.SeeAll); !strings.HasPrefix(got, "READY NOT_APPLIED") ||
					!strings.HasSuffix(got, c.want) {
					t.Errorf("the host is %q, want %q", got, c.want)
				}

				w.Repair()
			})
		}
	}
}

func TestFailedRestartIsNotApplied(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Set(w.At, coretest.PlainSetting("port", "81"))
	w.Finish(w.HostID, 1)
	w.Expect("ERROR NOT_APPLIED; application site: not applied: its handlers for port have not succeeded; " +
		"service httpd: not applied: its restart in change 1 did not succeed")
	w.Do(func(tx *state.Tx) error {
		_, err := delivery.RetryChange(tx, w.Org, w.HostID, 1, false)
		return err
	})

	w.Finish(w.HostID)
	w.Expect(coretest.InSync)
}

func TestHostIsNotInSyncAfterRestoreLostItsChange(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Do(func(tx *state.Tx) error {
		return state.Put(tx, &model.AgentSync{AgentID: "a1", Epoch: tx.Epoch() + 1}) // of another epoch
	})
	lost := agents.HeldOrder{
		ID:        "o",
		ChangeID:  "c",
		ChangeNum: 1,
		Sequence:  1,
		Done:      true,
		Total:     1,
		Steps:     []agents.StepOutcome{{OK: true}},
	}

	for more := true; more; {
		w.Do(func(tx *state.Tx) (err error) {
			more, err = agents.RecordSyncState(tx, "a1", agents.SyncState{Epoch: tx.Epoch(), Orders: []agents.HeldOrder{lost}})
			return err
		})
	}

	if got := w.Status(w.HostID, resolve.SeeAll); !strings.HasPrefix(got,
		"READY NOT_APPLIED; /etc/a: not applied: the machine got changes that") {
		t.Errorf("the host is %q", got)
	}

	w.Repair()
}

func TestNewNamesInFilesAreNotApplied(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Content(w.AppID, "a", "${_host.organization} ${_host.environment} ${_host.name} ${.now?long}")
	w.Finish(w.HostID)
	patch := []byte(`{"name": "other"}`)
	for _, rename := range []func(tx *state.Tx) error{
		func(tx *state.Tx) error {
			_, err := orchestrate.UpdateHost(tx, w.Org, w.HostID, patch)
			return err
		},
		func(tx *state.Tx) error {
			_, err := orchestrate.UpdateEnvironment(tx, w.Org, w.Env, patch)
			return err
		},
		func(tx *state.Tx) error {
			_, err := orchestrate.UpdateOrganization(tx, w.Org, patch)
			return err
		},
	} {
		w.Do(rename)
		w.Expect(aBehind)
		w.Repair() // although the time in the file has passed
	}
}

func TestSettingOfManyHostsIsPendingUntilItIsPlanned(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	for i := range 70 {
		w.Host(fmt.Sprint("n", i), "site")
	}

	work := func() {
		for p := delivery.NewPlanner(w.DB); delivery.HasDeferredPlans(w.DB.Local()); {
			if _, _, err := p.Step(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}

	env := w.Owner(model.LevelEnvironment, w.Env)
	w.Save(env, coretest.PlainSetting("unused", "1"))
	w.Expect(coretest.InSync)
	w.Save(env, coretest.PlainSetting("name", "1"))
	w.Expect("READY PENDING")
	work()
	w.Expect(aBehind)
	w.Set(env, coretest.PlainSetting("name", "2"))
	work()
	w.Finish(w.HostID)
	w.Expect(coretest.InSync)
}

func TestManySettingsOfManyHostsFitOneCommit(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	for i := range 40 {
		w.Host(fmt.Sprint("n", i), "site")
	}

	env := w.Owner(model.LevelEnvironment, w.Env)
	all := []model.Setting{coretest.PlainSetting("name", "1")}
	for i := range 100 {
		all = append(all, coretest.PlainSetting(fmt.Sprint("key", i), "1"))
	}

	w.Do(func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, env, all, true, delivery.Trigger{Handlers: true})
	})
	for _, id := range state.Keys[model.HostRow](w.DB.Local(), model.ObjectsOf(w.Env)) {
		w.Finish(id)
	}

	w.Save(env, coretest.PlainSetting("name", "2"))
	w.Expect(aBehind)
}

// After random writes, of which some are not sent, fail or are deleted, a host is in sync exactly if a simulated
// machine has its files.
func TestHostIsInSyncOnlyIfItsMachineIs(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	rnd := rand.New(rand.NewPCG(1, 2))
	described := func() map[string]string {
		return map[string]string{
			"/etc/a": state.Digest([]byte(w.Rendered(w.HostID, "site", "a"))),
			"/etc/b": state.Digest([]byte(w.Rendered(w.HostID, "site", "b"))),
		}
	}

	machine := described()
	seen := map[bool]int{}
	for round := range 300 {
		for range 1 + rnd.IntN(3) {
			s := coretest.PlainSetting([]string{"port", "name"}[rnd.IntN(2)], fmt.Sprint(600*rnd.IntN(3)))
			[]func(){
				func() { w.Set(w.At, s) }, func() { w.Save(w.At, s) }, w.DeleteChanges, w.Reapply,
				func() { w.Content(w.AppID, "b", fmt.Sprint("${name!}", rnd.IntN(2))) },
			}[rnd.IntN(5)]()
		}

		failing := [][]int{nil, nil, {0}}[rnd.IntN(3)]
		for _, c := range w.Open(w.HostID) {
			for _, task := range c.Tasks[len(failing):] {
				if task.Type == "files" {
					machine[task.Resource] = task.Content
				}
			}
		}

		w.Finish(w.HostID, failing...)
		w.Do(func(tx *state.Tx) error { return delivery.DeleteChanges(tx, w.Org, w.HostID, true) })
		same := maps.Equal(machine, described())
		if got := w.Status(w.HostID, resolve.SeeAll); (got == coretest.InSync) != same {
			t.Fatalf("round %d: the host is %q; its machine has the described files: %v", round, got, same)
		}

		seen[same]++
	}

	if a, _ := state.Get[model.AppliedRow](w.DB.Local(), w.HostID); len(a.Catalogs) > 10 ||
		seen[true] < 30 || seen[false] < 30 {
		t.Errorf("%d catalogs are recorded; rounds in sync and not: %v", len(a.Catalogs), seen)
	}
}

func TestWhatIsNotAppliedRevealsNoSecret(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Set(w.At, secretSetting("pw", "hunter1"))
	w.Content(w.AppID, "b", `<#if pw == guess!"">right</#if>`)
	w.Finish(w.HostID)
	w.Set(w.At, coretest.PlainSetting("guess", `"wrong"`))
	if got := w.Steps(w.HostID); got != "apply files /etc/b" {
		t.Errorf("a wrong guess queues %q, unlike a right one", got)
	}

	w.Finish(w.HostID)
	w.Save(w.At, secretSetting("pw", "wrong"))
	w.Expect("READY NOT_APPLIED; /etc/b: not applied: content changed")
	if got := w.Status(w.HostID, func(_ model.Owner, secret bool) bool { return !secret }); got != "READY NOT_APPLIED; "+
		plan.SecretsNotApplied {
		t.Errorf("a reader sees %q", got)
	}
}

func TestDiffMasksPresentAndFormerSecrets(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ template, found, want string }{
		{"port 80\npw=${pw}\n", "port 81\npw=hunter2\n", "-port 80\n+port 81\n pw=********\n"},
		{"pw=${pw}\n", "pw=hunter2\n", "(desired)\n@@ -1 +1 @@\n-pw=********\n+pw=********\n"},
		{"pw=${pw}\n", "pw=hunter2\n# was hunter1 once\n", "+# was ******** once\n"},
		{"pw=${pw}\n", "# pw = 'hunter9'\n", "+# pw = '********\n"},
		{"key ${pw?upper_case}\n", "key HUNTER1\nmore\n", "+key ********\n+more\n"},
		{"top\n${pw?upper_case}\n", "top\nHUNTER1\n", " top\n-********\n+********\n"},
		{`<#if pw?length != 7><#stop "short"></#if>x ${pw?upper_case}`, "x HUNTER1\n", "+********\n"},
		{`<#if pw == ""><#stop "no pw"></#if>listen 80`, "listen 81", "+listen 81\n"},
		{"public\n", "public\nhunter1\n", " public\n+********\n"},
	} {
		w := coretest.NewSynced(t)
		w.Set(w.At, secretSetting("pw", "hunter1"))
		w.Content(w.AppID, "a", c.template)
		w.Content(w.AppID, "b", "${pw}")
		w.Set(w.At, secretSetting("pw", "hunter2"))
		w.Finish(w.HostID)
		w.Save(w.At, secretSetting("pw", "hunter3"))
		v, err := plan.VersionsOf(w.DB.Local(), w.Org, w.HostID, "site", "a", resolve.SeeAll)
		if err != nil {
			t.Fatal(err)
		}

		if diff, _, _ := v.Diff([]byte(c.found), false, false); !strings.Contains(diff, c.want) ||
			strings.Contains(strings.ToLower(diff), "hunter") {
			t.Errorf("template %q, found %q:\n%s", c.template, c.found, diff)
		}

		if diff, _, note := v.Diff([]byte{0}, false, false); diff != "" || note != "binary file" {
			t.Errorf("a binary file: %q, %q", diff, note)
		}
	}
}
