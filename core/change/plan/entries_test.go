package plan_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

func entry(resourceType, name, attributes string, more ...string) string {
	required := fmt.Sprintf(`"collection": %q, "name": %q, "attributes": {%s}`, resourceType, name, attributes)
	return "{" + strings.Join(append(more, required), ", ") + "}"
}

// withEntries returns the write that replaces the entries of the application.
func withEntries(w *coretest.Synced, entries ...string) func(*state.Tx) error {
	return func(tx *state.Tx) error {
		patch := `{"resources": [` + strings.Join(entries, ", ") + `]}`
		_, err := orchestrate.UpdateApplication(tx, w.Org, w.AppID, []byte(patch), delivery.Trigger{})
		return err
	}
}

// expectSteps checks the open changes of the host, and ends them.
func expectSteps(w *coretest.Synced, want string) {
	w.T.Helper()
	if got := w.Steps(w.HostID); got != want {
		w.T.Errorf("the steps are\n%s, want\n%s", got, want)
	}

	w.Finish(w.HostID)
}

func TestInvalidEntriesAreRefused(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	const link = `"path": "/l", "target": "x"`
	for want, entries := range map[string]string{
		`did you mean "links"?`:        entry("link", "l", link),
		`did you mean "target"?`:       entry("links", "l", `"path": "/l", "traget": "${x}"`),
		`a list of their own`:          entry("packages", "l", ""),
		`or plugin.NAME`:               entry("plugin.../x", "l", ""),
		`link "/l" is given twice`:     entry("links", "l", link) + "," + entry("links", "m", link),
		`"plugin.a/l" is given twice`:  entry("plugin.a", "l", "") + "," + entry("plugin.a", "l", ""),
		`path "/etc/a" is given twice`: entry("links", "l", `"path": "/etc/a", "target": "x"`),
		`also describes as a whole`:    entry("lines", "l", `"path": "/etc/a", "line": "x"`),
		`"path" is missing`:            entry("links", "l", `"target": "${x}"`),
		`must be an absolute path`:     entry("links", "l", `"path": "l", "target": "${x}"`),
		`cannot be a template`:         entry("links", "l", `"path": "/${x}", "target": "x"`),
		`add "verbatim": true`:         entry("links", "l", `"path": "/l", "target": "${X:-y}"`),
		`write it in quotes`:           entry("links", "l", `"path": "/l", "target": 1`),
		`move it into "attributes"`:    entry("links", "l", link, `"ensure": "absent"`),
		`restart has no effect`:        entry("links", "l", link, `"place": "after-services", "restart": true`),
		`place is "soon"`:              entry("links", "l", link, `"place": "soon"`),
		`put it into a secret setting`: entry("git", "l",
			`"path": "/l", "url": "https://a/b", "username": "u", "password": "p"`),
		`_secret is reserved`:          entry("plugin.a", "l", `"_secret": {}`),
		`the maximum is 65536`:         entry("plugin.a", "l", `"a": "`+strings.Repeat("x", model.MaxAttributeBytes)+`"`),
		`attributes must be an object`: `{"collection": "plugin.a", "name": "l", "attributes": []}`,
	} {
		w.Refused(model.Invalid, want, withEntries(w, entries))
	}

	w.Refused(model.TooLarge, "the maximum is 1000", withEntries(w, strings.Repeat("{},", model.MaxEntries)+"{}"))
}

func TestEntriesAreAppliedInOrderAndReleasedInReverse(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Do(withEntries(w,
		entry("plugin.db", "late", "", `"place": "after-services"`), entry("links", "l", `"path": "/l", "target": "x"`),
		entry("plugin.db", "plain", ""), entry("mounts", "m", `"path": "/m", "device": "tmpfs"`),
	))
	expectSteps(w,
		"apply mounts /m, apply links /l, apply plugin.db plain, apply services httpd restart[1], apply plugin.db late")
	w.Do(withEntries(w))
	expectSteps(w, "release links /l, apply services httpd restart[0], release plugin.db late, "+
		"release plugin.db plain, release mounts /m")
	w.Expect(coretest.InSync)
}

func TestSettingsRenderEntriesAgain(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Do(withEntries(w,
		entry("git", "g", `"path": "/g", "url": "/origin", "depth": "${depth!1}"`),
		entry("plugin.db", "same", `"text": "${depth???string('a', 'a')}"`),
		entry("plugin.db", "shell", `"text": "${depth}"`, `"verbatim": true`),
	))
	w.Finish(w.HostID)
	w.Set(w.At, coretest.PlainSetting("depth", "5"))
	if got := string(w.Change(w.HostID).Tasks[0].Want); !strings.Contains(got, `"depth":5`) {
		t.Errorf("the agent gets %s", got)
	}

	expectSteps(w, "apply git /g")
	w.Save(w.At, coretest.PlainSetting("depth", "6"))
	w.Expect("READY NOT_APPLIED; checkout /g: not applied: depth changed")
	w.Repair()
	w.Set(w.At, coretest.PlainSetting("depth", `"deep"`))
	expectSteps(w, "apply git /g FAIL")
}

func TestEntriesFollowTheFilesThatTheyAreMadeFrom(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Do(withEntries(w,
		entry("archives", "code", `"path": "/opt", "source": "/etc/${file!'b'}"`),
		entry("links", "l", `"path": "/l", "target": "/etc/a", "type": "hard", "force": true`),
	))
	w.Finish(w.HostID)
	w.Content(w.AppID, "b", "version 2")
	expectSteps(w, "apply files /etc/b, apply archives /opt#code, apply services httpd restart[0 1]")
	w.Set(w.At, coretest.PlainSetting("name", `"x"`))
	expectSteps(w, "apply files /etc/a, apply links /l")
}

func TestSecretsInEntriesAreNotShown(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Save(w.At, secretSetting("pw", "hunter2"))
	tx := state.DryRun(w.DB.Local(), "admin")
	if err := withEntries(w,
		entry("plugin.db", "user", `"password": "${pw?upper_case}", "port": "${port}"`),
		entry("links", "l", `"path": "/l", "target": "x", "type": "${pw}"`), entry("plugin.db", "shell", `"text": "${HOME}"`),
	)(tx); err != nil {
		t.Fatal(err)
	}

	p, err := orchestrate.DryRun(t.Context(), tx, func(*model.HostRow) bool { return true }, resolve.SeeAll)
	shown := strings.ToLower(string(model.ToJSON(p)))
	for _, want := range []string{`+password: ********\n+port: 80`, `type \"***\" is not known`, "verbatim"} {
		if err != nil || !strings.Contains(shown, want) || strings.Contains(shown, "hunter2") {
			t.Errorf("want %s and no secret in %s (error %v)", want, shown, err)
		}
	}

	if got := plan.MaskState(w.DB.Local(), w.HostID,
		coretest.Value(`{"line": "pw=hunter2", "path": "/a"}`)); string(got) != `{"line":"***","path":"/a"}` {
		t.Errorf("an observed state is shown as %s", got)
	}
}

func TestContradictingApplicationsGetAWarning(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{
		`"resources": [` + entry("plugin.db", "x", `"port": "80", "more": 1`) + `]`:   "",
		`"resources": [` + entry("plugin.db", "x", `"port": "81"`) + `]`:              "describe plugin.db x differently",
		`"resources": [` + entry("lines", "x", `"path": "/etc/a", "line": "x"`) + `]`: "describe /etc/a differently",
		`"files": [{"name": "a", "path": "/etc/a"}]`:                                  "describe /etc/a differently",
		`"services": [{"name": "httpd.service", "enabled": false}]`:                   "describe service httpd.service differently",
	} {
		w := coretest.NewSynced(t)
		w.Do(withEntries(w, entry("plugin.db", "x", `"port": "${port}"`)))
		w.Finish(w.HostID)
		w.App(`{"name": "other", ` + list + `}`)
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.InstallApplication(tx, w.Org, w.HostID, model.ApplicationContext{Application: "other"})
			return err
		})

		if got := strings.Join(w.Change(w.HostID).Warnings, "\n"); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("%s: the warning is %q, want %q", list, got, want)
		}
	}
}

func TestOnlyTheSecretsOfAnAttributeAreMasked(t *testing.T) {
	t.Parallel()
	const output = `status 2: server at "db.example.org", port 5432 failed for `
	for _, c := range []struct{ template, printed, want string }{
		{"${pw}", "sesame<street", "***"},
		{"postgres://shop:${pw}@${db}/shop", "postgres://shop:sesame<street@db.example.org", "postgres://shop:***@db.example.org"},
		{"${pw?upper_case}", "SESAME<STREET", "***"},
		{"${pw}-${pw?upper_case}", "SESAME<STREET", "***"},
		{"<#assign x = pw?upper_case>${x}", "SESAME<STREET", "***"},
		{"${loud}", "SESAME<STREET", "***"},
		{"pin ${pin}", "pin 7654310", "***"},
	} {
		w := newAdapting(t, `{"format": 2, "name": "shop",
			"parameters": [{"key": "pw", "value": "sesame<street", "schema": {"secret": true}},
				{"key": "pin", "value": 7654310, "schema": {"secret": true}},
				{"key": "db", "value": "db.example.org"}, {"key": "port", "value": 5432},
				{"key": "loud", "value": "${pw?upper_case}"}],
			"resources": [{"collection": "commands", "name": "migrate", "attributes": {"run": "migrate", "check": "false",
				"environment": {"V": "2", "HOST": "${db}", "PORT": "${port}", "SECRET": `+strconv.Quote(c.template)+`}}}]}`)

		tasks := w.Open(w.HostID)[0].Tasks
		i := slices.IndexFunc(tasks, func(task model.Task) bool { return task.Type == resourcetype.Commands })
		_, secrets := resourcetype.CutSecrets(tasks[i].Want)
		if got := secrets.MaskText(output + c.printed); got != output+c.want {
			t.Errorf("with %s, the agent reports %q (planning error %q)", c.template, got, tasks[i].Fail)
		}
	}
}
