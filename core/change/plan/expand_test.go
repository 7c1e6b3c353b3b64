package plan_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const adaptingNginx = `{"format": 2, "name": "nginx",
	"parameters": [{"key": "workers", "value": "${_facts.cpus}"}, {"key": "sites", "value": [{"name": "shop", "port": 80}]}],
	"packages": [{"name": "nginx"}],
	"files": [{"name": "main", "path": "/etc/nginx.conf", "content": "workers ${workers};"},
		{"name": "site", "each": "${sites}", "path": "/etc/${item.name}.conf", "content": "listen ${item.port};"},
		{"name": "sample", "path": "/etc/sample", "content": "", "when": "${_facts.osFamily == 'redhat'}"}]}`

const adaptingPostgres = `{"format": 2, "name": "postgresql",
	"parameters": [{"key": "version", "value": "${_facts.osVersion?switch('12', 15, '13', 17)}"}, {"key": "options", "value": {"max_connections": 100}}],
	"packages": [{"name": "postgresql-${version}"}],
	"resources": [{"collection": "ini", "name": "option", "each": "${options}",
		"attributes": {"path": "/etc/postgresql/${version}/postgresql.conf", "key": "${item.key}", "value": "${item.value}"}}]}`

const debian12 = `{"os": "debian", "osFamily": "debian", "osVersion": "12", "cpus": 2, "bootTime": "2026-01-01T00:00:00Z"}`

// adapting is a world whose host h1 runs Debian 12.
type adapting struct{ *coretest.Synced }

// newAdapting installs applications on h1. The last one's change is left open.
func newAdapting(t *testing.T, docs ...string) adapting {
	t.Helper()
	w := adapting{&coretest.Synced{World: coretest.New(t)}}
	w.HostID = w.Enroll("a1", "h1")
	w.At = w.Owner(model.LevelHost, w.HostID)
	w.Online(true)
	w.report(debian12)
	for _, doc := range docs {
		w.Finish(w.HostID)
		w.AppID = w.App(doc)
		w.Do(w.Install(w.HostID, lookup.ApplicationName(w.DB.Local(), w.AppID)))
	}

	return w
}

// report stores facts, and plans those that are due.
func (w adapting) report(facts string) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		h, _ := state.Get[model.HostRow](tx, w.HostID)
		return inventory.Put(tx, h, model.DocumentFacts, []byte(facts))
	})

	w.Must(delivery.PlanFacts(w.T.Context(), w.DB, nil))
}

func (w adapting) aMinuteLater() {
	w.Advance(time.Minute)
	w.Must(delivery.PlanFacts(w.T.Context(), w.DB, nil))
}

func (w adapting) set(key, value string) {
	w.T.Helper()
	w.Set(w.At, model.Setting{Key: key, Value: coretest.Value(value)})
}

// sent checks the open changes, and lets them succeed.
func (w adapting) sent(want string) {
	w.T.Helper()
	if got := w.Steps(w.HostID); got != want {
		w.T.Fatalf("the host gets %q, want %q\n%s", got, want, model.ToJSON(w.Open(w.HostID)))
	}

	w.Finish(w.HostID)
}

// fails checks that the only open change does nothing but fail with the expected message, and ends it.
func (w adapting) fails(text string) {
	w.T.Helper()
	open := w.Open(w.HostID)
	if len(open) != 1 || len(open[0].Tasks) != 1 || !strings.Contains(open[0].Tasks[0].Fail, text) {
		w.T.Fatalf("the host gets %q, want only the failure %q", w.Steps(w.HostID), text+fmt.Sprint(open[0].Tasks))
	}

	w.Finish(w.HostID, 0)
}

func (w adapting) renders(app, file, want string) {
	w.T.Helper()
	if got := w.Rendered(w.HostID, app, file); got != want {
		w.T.Errorf("%s is %q, want %q", file, got, want)
	}
}

func (w adapting) hasStatus(text string) {
	w.T.Helper()
	if got := w.Status(w.HostID, resolve.SeeAll); !strings.Contains(got, text) {
		w.T.Fatalf("the host is %q, want %q", got, text)
	}
}

func (w adapting) uninstall(app string) {
	w.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.Org, w.HostID, app, delivery.Trigger{Handlers: true})
	})
}

func (w adapting) write(doc string) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.WriteApplication(tx, w.Org, w.AppID,
			[]byte(doc), delivery.Trigger{Handlers: true}))
	})
}

func TestItemsAddAndReleaseTheirOwnFiles(t *testing.T) {
	w := newAdapting(t, adaptingNginx)
	w.sent("apply packages nginx, apply files /etc/nginx.conf, apply files /etc/shop.conf")
	w.renders("nginx", "main", "workers 2;")
	w.set("sites", `[{"name": "shop", "port": 80}, {"name": "blog", "port": 8080}]`)
	w.sent("apply files /etc/blog.conf")
	w.renders("nginx", "site[blog]", "listen 8080;")
	w.set("sites", `[{"name": "blog", "port": 8080}, {"name": "shop", "port": 80}]`)
	w.sent("")
	w.set("sites", `[{"name": "blog", "port": 8080}]`)
	w.sent("release files /etc/shop.conf")
	w.Expect(coretest.InSync)
}

func TestFailedExpansionReleasesNothingAndUninstallingWorks(t *testing.T) {
	w := newAdapting(t, `{"name": "other", "packages": [{"name": "nginx"}]}`, adaptingNginx)
	w.Finish(w.HostID)
	w.set("sites", `5`)
	w.fails("application nginx: file site on h1: each: gives a number, not a list or an object")
	w.hasStatus("gives a number")
	w.Reapply()
	if got := w.Steps(w.HostID); got != "apply packages nginx, apply applications nginx FAIL" {
		t.Fatalf("a rebuild sends %q", got)
	}

	w.Finish(w.HostID, 1)
	w.uninstall("other")
	w.sent("")
	w.uninstall("nginx")
	w.sent("release files /etc/shop.conf, release files /etc/nginx.conf, release packages nginx")
}

func TestCorrectedExpansionIsPlannedFromWhatTheMachineHas(t *testing.T) {
	w := newAdapting(t, adaptingNginx)
	w.Finish(w.HostID)
	w.set("sites", `[{"name": "a", "port": 1}, {"name": "b", "port": 1}, {"name": "a", "port": 2}]`)
	w.fails(`each: items 0 and 2 are both named "a"`)
	w.set("sites", `[{"name": "a", "port": 1}]`)
	w.sent("apply packages nginx, apply files /etc/nginx.conf, apply files /etc/a.conf, release files /etc/shop.conf")
	w.Expect(coretest.InSync)
}

func TestMissingFactFailsTheInstallationUntilItIsReported(t *testing.T) {
	w := newAdapting(t, `{"format": 2, "name": "x", "files": [{"name": "f", "path": "/${_facts.vendor}", "content": "x"}],
		"handlers": [{"on": ["_install"], "do": [{"action": "execute", "resource": "file://f"}]}]}`)
	w.fails("file f on h1: path: line 1")
	w.report(`{"vendor": "acme"}`)
	w.sent("apply files /acme, act executables /acme run")
	w.Expect(coretest.InSync)
	w.Advance(time.Minute)
	w.report(`{"cpus": 1}`) // a fact that disappears keeps its value
	w.sent("")
	w.Expect(coretest.InSync)
}

func TestChangedFactRewritesFileOnceAMinute(t *testing.T) {
	w := newAdapting(t, adaptingNginx)
	w.Finish(w.HostID)
	w.report(`{"cpus": 4}`)
	w.sent("apply files /etc/nginx.conf")
	w.report(`{"cpus": 6}`)
	w.report(`{"cpus": 8}`)
	w.sent("")
	w.renders("nginx", "main", "workers 4;")
	w.aMinuteLater()
	w.sent("apply files /etc/nginx.conf")
	w.renders("nginx", "main", "workers 8;")
	w.aMinuteLater()
	w.sent("")
	w.Expect(coretest.InSync)
}

func TestChangedFactNeverReleases(t *testing.T) {
	const option = "ini /etc/postgresql/%d/postgresql.conf##max_connections"
	upgraded := func() adapting {
		w := newAdapting(t, adaptingPostgres)
		w.Finish(w.HostID)
		w.report(`{"osVersion": "13"}`)
		w.sent("")
		w.hasStatus("NOT_APPLIED; application postgresql: not applied: it keeps the earlier facts (osVersion), " +
			"since the new ones would remove package postgresql-15")
		return w
	}

	w := upgraded()
	w.set("options", `{"max_connections": 200}`)
	w.sent("apply " + fmt.Sprintf(option, 15))
	w.Reapply()
	w.sent("apply packages postgresql-15, apply " + fmt.Sprintf(option, 15))
	w.set("version", `15`)
	w.aMinuteLater()
	w.sent("")
	w.Expect(coretest.InSync)

	w = upgraded()
	w.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateContext(tx, w.Org, w.HostID, "postgresql",
			[]byte("{}"), delivery.Trigger{Force: true}))
	})

	if got := w.Steps(w.HostID); !strings.Contains(got, "apply packages postgresql-17") ||
		!strings.Contains(got, "release packages postgresql-15") {
		t.Fatalf("accepting the facts sends %q", got)
	}

	w.Finish(w.HostID)
	w.Expect(coretest.InSync)
	w.Advance(time.Minute)
	w.report(`{"osVersion": "14"}`)
	w.sent("")
	w.hasStatus("since the new ones fail: application postgresql: parameter version on h1")
}

func TestWritingModeFileAndDefaultMakesOneChange(t *testing.T) {
	w := newAdapting(t, adaptingNginx)
	w.Finish(w.HostID)
	w.write(adaptingNginx)
	w.sent("")
	w.write(strings.NewReplacer(`"${_facts.cpus}"`, "7", `"name": "site",`, `"name": "site", "mode": "600",`,
		`"files": [`, `"files": [{"name": "new", "path": "/etc/new", "content": "new"},`,
		`"packages": [{"name": "nginx"}],`, "").Replace(adaptingNginx))
	w.sent("apply files /etc/new, apply files /etc/nginx.conf, apply files /etc/shop.conf, release packages nginx")
	w.renders("nginx", "main", "workers 7;")

	w = adapting{coretest.NewSynced(t)}
	w.write(`{"files": [{"name": "a", "path": "/etc/a"}, {"name": "b", "path": "/etc/b", "mode": "600"}], "parameters": [{"name": "port", "key": "port", "value": 81}]}`)
	if open := w.Open(w.HostID); len(open) != 1 ||
		!strings.HasPrefix(w.Steps(w.HostID), "apply files /etc/a, apply files /etc/b") ||
		!strings.HasSuffix(w.Steps(w.HostID), "httpd restart") {
		t.Errorf("format 1 sends %q", w.Steps(w.HostID))
	}
}

func TestExpansionKeepsTypesAndTreatsSettingsAsData(t *testing.T) {
	w := newAdapting(t, `{"format": 2, "name": "x",
		"parameters": [{"key": "uid", "value": 900}, {"key": "on", "value": "${uid > 0}"}, {"key": "text", "value": "plain"}, {"key": "more", "value": ["b", "c"]}],
		"users": [{"name": "u${uid}", "uid": "${uid}", "system": "${on}", "groups": ["a", "${more}"], "shell": "${shell!}"}],
		"packages": [{"name": "${item}", "each": ["p", "q", "p"], "version": "${uid}", "risky": {"timeout": "${uid}"}}],
		"services": [{"name": "s-${item}", "each": "${more}", "enabled": "${on}", "when": "${item != 'c'}"}],
		"files": [{"name": "f", "each": ["/a/b"], "path": "${item}", "content": "${raw}", "verbatim": true}],
		"resources": [{"collection": "plugin.p", "name": "e", "attributes": {"list": "${more}", "text": "${text}"}},
			{"collection": "ini", "name": "i", "attributes": {"path": "/i", "key": "k${text}", "value": "${uid}"}},
			{"collection": "commands", "name": "c", "each": [5], "attributes": {"run": "echo ${HOME}", "check": "true", "environment": {"N": "${item}"}}},
			{"collection": "sudoers", "name": "s", "each": ["a.b"], "attributes": {"ensure": "absent"}}],
		"handlers": [{"on": ["text"], "do": [{"action": "restart", "resource": "service://s-${item}"}]}]}`)
	w.set("text", `"${uid}"`)
	h, _ := state.Get[model.HostRow](w.DB.Local(), w.HostID)
	doc, err := plan.PreviewApplication(w.DB.Local(), h, "x", nil, resolve.SeeAll)
	w.Must(err)
	w.ExpectJSON(doc, `"users":[{"groups":["a","b","c"],"name":"u900","system":true,"uid":900}]`,
		`"packages":[{"name":"p","risky":{"timeout":900},"version":"900"},{"name":"q",`,
		`"services":[{"enabled":true,"name":"s-b"}]`,
		`"content":"${raw}","name":"f[_a_b~`, `{"list":["b","c"],"text":"${uid}"}`,
		`{"key":"k${uid}","path":"/i","value":"900"}`,
		`{"check":"true","environment":{"N":"5"},"run":"echo ${HOME}"}`,
		`"do":[{"action":"restart","resource":"service://s-b"}]`)
}

func TestOnlyContentsAndAttributesSeeSecrets(t *testing.T) {
	w := newAdapting(t, `{"format": 2, "name": "x",
		"parameters": [{"key": "pw", "value": "hunter22", "schema": {"secret": true}}, {"key": "url", "value": "db://${pw}"}, {"key": "leak", "value": false},
			{"key": "users", "value": [{"name": "ann", "key": "k-ann"}], "schema": {"type": "array", "items": {"type": "object", "properties": {"key": {"secret": true}}}}}],
		"users": [{"name": "u", "password": "$6$${pw}"}],
		"files": [{"name": "url", "path": "/url", "content": "${url}"}, {"name": "key", "each": "${users}", "path": "/${item.name}", "content": "${item.key}"},
			{"name": "guess", "path": "/guess", "content": "", "when": "${pw == 'hunter22'}"}, {"name": "leak", "path": "/${url}", "content": "", "when": "${leak}"}]}`)
	for _, task := range w.Open(w.HostID)[0].Tasks {
		if !task.Secret || (task.Type == model.TypeUsers && !strings.Contains(string(task.Want), "$6$hunter22")) {
			t.Errorf("%s is not marked as secret, or lacks the secret: %s", task.Description, task.Want)
		}
	}

	w.sent("apply users u, apply files /url, apply files /ann")
	w.renders("x", "url", "db://hunter22")
	w.renders("x", "key[ann]", "k-ann")
	h, _ := state.Get[model.HostRow](w.DB.Local(), w.HostID)
	doc, err := plan.PreviewApplication(w.DB.Local(), h, "x", nil, resolve.SeeAll)
	if text := string(model.ToJSON(doc)); err != nil || strings.Contains(text, "hunter22") ||
		strings.Contains(text, "k-ann") {
		t.Errorf("the preview is %s, %v", text, err)
	}

	w.set("pw", `"another1"`)
	w.sent("apply users u, apply files /url")
	w.set("leak", "true")
	w.fails("file leak on h1: path: it reads a secret")
}

func TestMistakesOfFormat2NameTheField(t *testing.T) {
	w := coretest.New(t)
	const file = `"format": 2, "files": [{"name": "f", "path": "/f", `
	for doc, want := range map[string]string{
		file + `"whne": true}]`:      `files[0].whne: unknown field: did you mean "when"?`,
		file + `"when": "yes"}]`:     `files[0].when: write true, false`,
		file + `"each": 5}]`:         `files[0].each: write a list`,
		file + `"mode": "9"}]`:       `mode is "9"`,
		file + `"mode": "${"}]`:      `files[0].mode: line 1`,
		file + `"content": "${"}]`:   `files[0].content:`,
		file + `"mode": "${.now}"}]`: "only contents may read the time",
		`"format": 3`:                "format is 3",

		`"files": [{"name": "f", "path": "/f", "when": true}]`:                                                           `files[0].when: ComodIT's format doesn't support this`,
		`"files": [{"name": "f", "path": "/f", "content": "x"}]`:                                                         `files[0].content: ComodIT's format doesn't support this`,
		`"services": [{"name": "s", "enabled": "${x}"}]`:                                                                 `services[0].enabled: the fields of this application cannot be templates`,
		`"format": 2, "packages": [{"name": "p", "each": ["a"]}]`:                                                        `packages[0].name: with each, the name must depend on the item`,
		`"format": 2, "handlers": [{"on": ["worker"]}]`:                                                                  `handlers[0].on: "worker" is not a parameter or resource`,
		`"format": 2, "handlers": [{"do": [{"action": "reload", "resource": "service://s"}]}]`:                           `handlers[0].do[0] names the service "s"`,
		`"format": 2, "parameters": [{"key": "a", "value": "${b}"}, {"key": "b"}]`:                                       `parameters[0].value: it reads "b"`,
		`"format": 2, "resources": [{"collection": "links", "name": "l", "attributes": {"path": "${p}", "targt": "/"}}]`: `target`,
	} {
		app, err := model.Decode[model.Application]([]byte(`{"name": "x", ` + doc + `}`))
		w.Must(err)
		w.Refused(model.Invalid, want, func(tx *state.Tx) error {
			return coretest.Err(orchestrate.CreateApplication(tx, w.Org, app))
		})
	}

	for doc, want := range map[string]string{
		file + `"content": "", "when": "${'a'}"}]`:          "file f on h1: when: gives a string, not true or false",
		file + `"mode": "644"}]`:                            "file f on h1: it has no content",
		file + `"content": "", "each": "${1..1000000}"}]`:   "file f on h1: each:",
		file + `"content": "", "each": [1, 2]}]`:            `application x on h1: path "/f" is given twice`,
		`"format": 2, "compatibility": [{"type": "rocky"}]`: "the host has debian 12, but the application is made for rocky",

		`"format": 2, "users": [{"name": "u", "uid": "${'$' + '{x}'}"}]`:                         "uid: gives a string",
		`"format": 2, "parameters": [{"key": "l", "value": "${[]}", "schema": {"minItems": 1}}]`: "parameter l on h1: the value does not match the schema",
	} {
		newAdapting(t, `{"name": "x", `+doc+`}`).fails(want)
	}
}

func FuzzExpand(f *testing.F) {
	f.Add(adaptingNginx, `[{"name": "a/b", "port": 1}]`)
	f.Add(adaptingPostgres, `{"a": null}`)
	f.Add(`{"format": 2, "name": "x", "risky": {"check": ["${sites}"]}, "trees": [{"name": "t", "path": "/t", "when": "${sites}"}],
		"handlers": [{"do": [{"action": "update", "resource": "tree://t"}]}]}`, "false")
	f.Fuzz(func(t *testing.T, text, value string) {
		doc, err := appformat.Decode([]byte(text))
		if err != nil || !json.Valid([]byte(value)) {
			return
		}

		rows := state.NewStatic()
		host := &model.HostRow{Object: model.NewObject("org", "env", "h")}
		rows.Add(host, &model.FactsRow{HostID: host.ID, Digest: rows.AddContent([]byte(debian12))})
		for _, key := range []string{"sites", "options"} {
			rows.Add(&model.SettingRow{Owner: lookup.OwnerOf(host), Name: key, Value: []byte(value)})
		}

		if _, err := plan.PreviewApplication(rows, host, "", &doc, resolve.SeeAll); err != nil &&
			model.CodeOf(err) == model.Internal {
			t.Error(err)
		}
	})
}

func TestSettingAcceptsASystemThatTheApplicationOmits(t *testing.T) {
	w := newAdapting(t, `{"format": 2, "name": "x", "compatibility": [{"family": "redhat"}], "packages": [{"name": "p"}]}`)
	w.fails(`made for the family redhat. To try it anyway, add "debian 12" to the setting accepted_systems`)
	w.set(model.AcceptedSystemsKey, `["debian 13", "debian 12"]`)
	w.sent("apply packages p")
	w.Expect(coretest.InSync)

	// Withdrawing the acceptance removes nothing.
	w.set(model.AcceptedSystemsKey, `["debian 13"]`)
	w.fails("the host has debian 12")
	w.set(model.AcceptedSystemsKey, `{"debian": 12}`)
	w.fails("must be a list of systems")
}
