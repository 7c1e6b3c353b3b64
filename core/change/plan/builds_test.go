package plan_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
)

// builtShop has a checkout and a command. Its placeholders are for more of the command, and for the handlers.
const builtShop = `{"format": 2, "name": "shop",
	"parameters": [{"key": "version", "value": "v1"}, {"key": "on", "value": true}, {"key": "ensure", "value": "present"}],
	"resources": [
		{"collection": "git", "name": "code", "when": "${on}",
			"attributes": {"path": "/code", "url": "/origin", "revision": "${version}", "ensure": "${ensure}"}},
		{"collection": "commands", "name": "build", %s}],
	"services": [{"name": "s", "enabled": true}], "handlers": [%s]}`

const (
	plainBuild = `"attributes": {"run": "make"}`
	runBuild   = `{"action": "execute", "resource": "resource://commands/build"}`
)

func onCheckout(actions string) string {
	return `{"on": ["resource://git/code"], "do": [` + actions + `]}`
}

// briefSteps returns the host's open change without the verbs, conditions and digests that all tasks have.
func (w adapting) briefSteps() string {
	return regexp.MustCompile(`apply |act | if notified|#\w+`).ReplaceAllString(w.Steps(w.HostID), "")
}

// expectBrief is like expectAfter, for briefSteps.
func (w adapting) expectBrief(key, value, want string) {
	w.T.Helper()
	w.Finish(w.HostID)
	w.Set(w.At, coretest.PlainSetting(key, value))
	if got := w.briefSteps(); got != want {
		w.T.Errorf("%s = %s:\n got %s\nwant %s", key, value, got, want)
	}
}

func TestNewCodeIsBuiltAndThenRestarted(t *testing.T) {
	t.Parallel()
	const reload = `{"action": "reload", "resource": "service://s"}`
	for name, c := range map[string]struct{ command, handlers, want string }{
		"notified":    {plainBuild, onCheckout(runBuild), "commands build run, services s restart[0]"},
		"reloaded":    {plainBuild, onCheckout(reload + "," + runBuild), "commands build run, services s reload"},
		"late":        {plainBuild + `, "place": "after-services"`, onCheckout(runBuild), "services s restart[0], commands build run"},
		"excluded":    {plainBuild + `, "when": false`, onCheckout(runBuild), "services s restart[0]"},
		"check":       {`"attributes": {"run": "make", "check": "make -q"}`, "", "commands build, services s restart[0]"},
		"no actions":  {`"attributes": {"run": "make", "check": "make -q"}`, onCheckout(""), "commands build"},
		"early check": {`"attributes": {"run": "a", "check": "b"}, "place": "before-files"`, "", "services s restart[0]"},
	} {
		t.Run(name, func(t *testing.T) {
			newAdapting(t, fmt.Sprintf(builtShop, c.command, c.handlers)).expectBrief("version", `"v2"`, "git /code, "+c.want)
		})
	}
}

func TestCodeIsBuiltWhenItArrivesButNotWhenItLeaves(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, fmt.Sprintf(builtShop, plainBuild, onCheckout(runBuild)))
	const installation = "git /code, commands build, commands build run, services s restart[0]"
	if got := w.briefSteps(); got != installation {
		t.Errorf("installation: %s", got)
	}

	w.Finish(w.HostID)
	w.Reapply()
	if got := w.briefSteps(); got != installation {
		t.Errorf("reapply: %s", got)
	}

	w.expectBrief("ensure", `"absent"`, "git /code, services s restart[0]")
	w.expectBrief("ensure", `"present"`, "git /code, commands build run, services s restart[0]")
	w.expectBrief("on", "false", "release git /code, services s restart[0]")
	w.expectBrief("on", "true", "git /code, commands build run, services s restart[0]")
	w.Finish(w.HostID)
	w.uninstall("shop")
	if got := w.briefSteps(); strings.Contains(got, "build run") {
		t.Errorf("uninstallation: %s", got)
	}
}

func TestTreeIsBuiltAfterItLosesAFile(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "shop", "trees": [{"name": "t", "path": "/t"}],
		"resources": [{"collection": "commands", "name": "build", `+plainBuild+`},
			{"collection": "commands", "name": "index", "attributes": {"run": "a", "check": "b"}}],
		"services": [{"name": "s", "enabled": true}], "handlers": [{"on": ["tree://t"], "do": [`+runBuild+`]}]}`)
	for _, files := range [][]string{{"a", "1", "b", "2"}, {"a", "1"}} {
		w.Finish(w.HostID)
		w.Do(w.PutTree(w.AppID, files...))
	}

	if got := w.briefSteps(); got != "release files /t/b, commands index, commands build run, services s restart[0]" {
		t.Error(got)
	}
}

func TestActionsRunOnlyForTheItemThatChanged(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "w",
		"parameters": [{"key": "workers", "value": {"a": 1, "b": 1, "c": 1}}, {"key": "shared", "value": 1}],
		"files": [{"name": "own", "each": "${workers}", "when": "${item.value != 0}", "path": "/${item.key}", "content": "${item.value}"},
			{"name": "shared", "path": "/shared", "content": "${shared}"}],
		"resources": [{"collection": "commands", "name": "build", "each": "${workers}", `+plainBuild+`}],
		"services": [{"name": "w@${item.key}", "each": "${workers}", "enabled": true}, {"name": "proxy"}],
		"handlers": [{"on": ["file://own", "file://shared"], "do": [`+runBuild+`,
			{"action": "restart", "resource": "service://w@${item.key}"}, {"action": "reload", "resource": "service://proxy"}]}]}`)

	// The other workers are only started if they are down, as after any command.
	const forB = "commands build-b run, services w@b restart, services proxy try-reload"
	w.expectBrief("workers", `{"a": 1, "b": 2, "c": 1}`, "files /b, services w@a, services w@c, "+forB)
	w.expectBrief("workers", `{"a": 1, "b": 0, "c": 1}`, "services w@a, services w@c, release files /b, "+forB)
	w.expectBrief("workers", `{"a": 1, "b": 0}`,
		"release services w@c stop, release commands build-c, release files /c, release services w@c, services proxy try-reload")
	w.expectBrief("shared", "2", "files /shared, commands build-b run, commands build-a run, "+
		"services w@b restart, services w@a restart, services proxy try-reload")
}
