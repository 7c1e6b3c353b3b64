package plan_test

import (
	"strings"
	"testing"
)

// expectSteps compares the host's open change with want, in which tasks lack the verb "apply".
func (w adapting) expectSteps(want string) {
	w.T.Helper()
	if got := strings.ReplaceAll(w.Steps(w.HostID), "apply ", ""); got != want {
		w.T.Errorf("\n got %s\nwant %s", got, want)
	}
}

func TestHandlersRunBeforeResourcesAfterTheServices(t *testing.T) {
	t.Parallel()
	const restart = "act services s restart"
	w := newAdapting(t, `{"format": 2, "name": "a",
		"parameters": [{"key": "port", "value": 1}, {"key": "both", "value": 1}, {"key": "mode", "value": 1}],
		"files": [{"name": "conf", "path": "/conf", "content": "${port} ${both}"},
			{"name": "client", "path": "/client", "content": "${port} ${mode}", "place": "after-services"},
			{"name": "late", "path": "/late", "content": "${both}", "place": "after-services"},
			{"name": "seed", "path": "/seed", "content": "x"}],
		"services": [{"name": "s", "enabled": true}],
		"handlers": [{"on": ["file://conf", "file://late", "mode"], "do": [{"action": "restart", "resource": "service://s"}]},
			{"on": ["_install"], "do": [{"action": "execute", "resource": "file://seed"}]}]}`)
	w.expectSteps("files /conf, files /seed, services s restart[1], " + restart + " if notified, files /client, files /late, " +
		"act executables /seed run, " + restart + " if notified")
	w.expectAfter("port", "2", "apply files /conf, "+restart+" if notified, apply files /client")
	w.expectAfter("mode", "2", restart+", apply files /client")
	w.expectAfter("both", "2", "apply files /conf, "+restart+" if notified, apply files /late, "+restart+" if notified")
}

func TestAccountsWaitForPackagesOnlyIfTheyMayNeedThem(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "a", "packages": [{"name": "memcached"}],
		"groups": [{"name": "web", "members": ["memcache"]}, {"name": "own"}],
		"users": [{"name": "deploy", "groups": ["memcache"]}, {"name": "ops", "groups": ["own", "sudo"]},
			{"name": "early", "groups": ["docker"]}],
		"directories": [{"name": "d", "path": "/d", "owner": "early", "place": "before-packages"}]}`)
	w.expectSteps("groups own, users ops, users early, directories /d, packages memcached, users deploy, groups web")
}

func TestEmptyListOfGroupsIsManagedOnlyInFormat2(t *testing.T) {
	t.Parallel()
	for format, want := range map[string]string{
		"1": `{"ensure":"present","groups":null}`,
		"2": `{"ensure":"present","groups":[]}`,
	} {
		w := newAdapting(t, `{"format": `+format+`, "name": "a", "users": [{"name": "u", "groups": []}]}`)
		if got := string(w.Open(w.HostID)[0].Tasks[0].Want); got != want {
			t.Errorf("format %s: %s, want %s", format, got, want)
		}
	}
}

func TestReleasesPrecedeTheRemovalsThatNeedThem(t *testing.T) {
	t.Parallel()
	const (
		ensure = `"ensure": "${on?then('present', 'absent')}"`
		when   = `"when": "${on}"`
		key    = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f"
	)
	directory := `"directories": [{"name": "d", "path": "/d", ` + ensure + `}], `
	user := `"users": [{"name": "u", ` + ensure + `}], `
	for resources, want := range map[string]string{
		directory + `"files": [{"name": "f", "path": "/d/f", "content": "x", ` + when + `}]`: "release files /d/f, " +
			"apply directories /d",
		directory + `"packages": [{"name": "p", ` + when + `}]`: "release packages p, apply directories /d",
		`"groups": [{"name": "g", ` + ensure + `}], "users": [{"name": "u", "loginGroup": "g", ` + when + `}]`: "release " +
			"users u, apply groups g",
		user + `"services": [{"name": "s", "enabled": true, ` + when + `}]`: "release services s stop, apply users u, " +
			"release services s",
		user + `"resources": [{"collection": "sshkeys", "name": "k", ` + when + `,
			"attributes": {"user": "u", "keys": ["` + key + `"]}}]`: "release sshkeys u#k, apply users u",
	} {
		w := newAdapting(t, `{"format": 2, "name": "a", "parameters": [{"key": "on", "value": true}], `+resources+`}`)
		w.expectAfter("on", "false", want)
	}
}

func TestServiceWithoutStateRestartsOnlyForItsHandlers(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "a", "parameters": [{"key": "n", "value": 1}, {"key": "on", "value": true}],
		"files": [{"name": "other", "path": "/other", "content": "${n}", "when": "${on}"},
			{"name": "conf", "path": "/conf", "content": "x", "when": "${on}"}],
		"services": [{"name": "journald", "when": "${on}"}],
		"handlers": [{"on": ["file://conf"], "do": [{"action": "restart", "resource": "service://journald"}]}]}`)
	w.expectAfter("n", "2", "apply files /other")
	w.expectAfter("on", "false",
		"release services journald stop, release files /conf, release files /other, release services journald restart[1]")
}

func TestChangeThatNotifiesACommandStartsTheService(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "a", "parameters": [{"key": "n", "value": 1}],
		"files": [{"name": "conf", "path": "/conf", "content": "${n}"}, {"name": "reload", "path": "/reload", "content": "x"}],
		"services": [{"name": "s", "enabled": true}],
		"handlers": [{"on": ["file://conf"], "do": [{"action": "execute", "resource": "file://reload"}]}]}`)
	w.expectAfter("n", "2", "apply files /conf, apply services s, act executables /reload run if notified")
}
