package api_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

func TestPreview(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	secret := map[string]any{
		"key":    "password",
		"value":  "hunter2",
		"schema": map[string]any{"type": "string", "secret": true},
	}

	env := map[string]string{"org": "acme", "env": "Dev"}
	s.call(s.admin, client.Op{Name: "settings.create", Level: "environment", Params: env, Body: secret}, nil)
	s.call(s.admin,
		client.Op{Name: "host.applications.create", Params: host(), Body: map[string]any{"application": "web"}}, nil)
	reader := s.user("in-readonly", "readonly", "acme")
	outsider := s.user("outsider", "", "")
	before := s.db.Local().Index()
	hash := &model.Delimiter{Start: "##", End: "##"}
	for name, c := range map[string]struct {
		as   *client.Client
		doc  spec.Preview
		want string
		code model.Code
		says string
	}{
		"host":        {s.admin, spec.Preview{Template: "${_host.name} ${password}"}, "web1 hunter2", "", ""},
		"application": {s.admin, spec.Preview{Template: "listen ${port}", Application: "web"}, "listen 80", "", ""},
		"marks":       {s.admin, spec.Preview{Template: "##_host.name## ${x}", Delimiter: hash}, "web1 ${x}", "", ""},
		"empty":       {s.admin, spec.Preview{}, "", "", ""},
		"masked": {
			reader, spec.Preview{
				Template:    "${password} ${tls_key} ${(password == 'hunter2')?c}",
				Application: "web",
			}, "******** ******** false", "", "",
		},
		"error": {s.admin, spec.Preview{Template: "a\n${password?number}"}, "", model.Invalid, "line 2"},
		"loop": {
			s.admin, spec.Preview{Template: "\n<#list 1..2000000000 as x></#list>"}, "", model.Invalid, "line",
		},
		"recursion":      {s.admin, spec.Preview{Template: "<#macro m><@m/></#macro>\n<@m/>"}, "", model.Invalid, "line 1"},
		"not there":      {s.admin, spec.Preview{Template: "x", Application: "db"}, "", model.NotFound, ""},
		"of another":     {outsider, spec.Preview{Template: "x"}, "", model.NotFound, ""},
		"does not parse": {s.admin, spec.Preview{Template: "${"}, "", model.Invalid, "line 1"},
		"one of the marks": {
			s.admin, spec.Preview{Template: "x", Delimiter: &model.Delimiter{Start: "##"}}, "", model.Invalid, "delimiters",
		},
	} {
		var got []byte
		err := c.as.Call(t.Context(), client.Op{Name: "host.preview", Params: host(), Body: c.doc}, &got)
		if model.CodeOf(err) != c.code || (err == nil && string(got) != c.want) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}

		if err != nil && (strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), c.says)) {
			t.Errorf("%s: the error says %v", name, err)
		}
	}

	if now := s.db.Local().Index(); now != before+1 { // the audit record for reading secrets

		t.Errorf("previews moved the state from %d to %d", before, now)
	}

	path := "/organizations/acme/environments/Dev/hosts/web1/_preview"
	if a := s.raw(http.MethodPost, path, `[]`); a.status != http.StatusBadRequest {
		t.Errorf("a list as the body: %d %s", a.status, a.body)
	}

	if a := s.raw(http.MethodGet, path, ""); a.status != http.StatusMethodNotAllowed {
		t.Errorf("GET: %d %s", a.status, a.body)
	}
}

func TestExpansionIsMaskedAndStaysInItsOrganization(t *testing.T) {
	s := newSite(t).seed()
	secret := map[string]any{
		"key":    "password",
		"value":  "hunter2",
		"schema": map[string]any{"type": "string", "secret": true},
	}

	s.call(s.admin, client.Op{
		Name:   "settings.create",
		Level:  "environment",
		Params: map[string]string{"org": "acme", "env": "Dev"},
		Body:   secret,
	}, nil)

	doc, err := model.Decode[model.Application]([]byte(`{"format": 2, "name": "x", "parameters": [{"key": "password", "schema": {"secret": false}}],
		"files": [{"name": "f", "path": "/f", "content": "${password} ${(password == 'hunter2')?c}"}]}`))
	if err != nil {
		t.Fatal(err)
	}

	var got []byte
	op := client.Op{Name: "host.preview", Params: host(), Body: spec.Preview{Document: &doc}}
	s.call(s.admin, op, &got)
	if !strings.Contains(string(got), `"content":"******** false"`) || strings.Contains(string(got), "hunter2") {
		t.Errorf("the expansion is %s", got)
	}

	if err := s.user("outsider", "", "").Call(t.Context(), op, &got); model.CodeOf(err) != model.NotFound {
		t.Errorf("a user of no organization gets %v", err)
	}
}

func TestTemplatesInTypedFieldsAreReturnedAndDefaultsAreEvaluated(t *testing.T) {
	s := newSite(t).seed()
	const doc = `{"format": 2, "name": "x", "parameters": [{"key": "n", "value": 2}, {"key": "uid", "value": "${n * 500}"}],
		"users": [{"name": "u", "uid": "${uid}", "groups": "${[]}", "drift": "${'report'}", "risky": {"timeout": "${uid}"}}],
		"services": [{"name": "s", "enabled": "${n > 0}"}]}`
	s.raw("POST", inAcme+"/applications/", doc)
	s.raw("POST", web1+"/applications/", `{"application": "x"}`)
	for path, want := range map[string]string{
		inAcme + "/applications/x":                   `"uid":"${uid}"`,
		web1 + "/applications/x/origin-settings/uid": `"value":1000`,
		web1 + "/applications/x/explanations/":       `"key":"uid","value":1000`,
	} {
		if a := s.raw("GET", path, ""); a.status != 200 || !strings.Contains(a.body, want) {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}
}

func TestPreviewStopsWhenItsClientDisconnects(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	const body = `{"document": {"format": 2, "name": "x", "files": [
		{"name": "f", "each": "${1..9000}", "path": "/${item}", "content": "<#list 1..400000 as i></#list>"}]}}`

	// The client disconnects when the expansion reads the host's facts, by which time the request has its slot.
	ctx, disconnect := context.WithCancel(t.Context())
	defer disconnect()
	s.db.Store().OnRead(func(table, _ string, _ int) {
		if table == (&model.FactsRow{}).Table() {
			disconnect()
		}
	})

	r := httptest.NewRequestWithContext(ctx, "POST", "/api"+webHost+"/_preview", strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.SetBasicAuth("admin", adminPassword)
	w := httptest.NewRecorder()
	s.server.Config.Handler.ServeHTTP(w, r)
	if ctx.Err() == nil || w.Code == http.StatusBadRequest || strings.Contains(w.Body.String(), "together") {
		t.Errorf("the work went on until %d %s", w.Code, w.Body)
	}
}

func TestApplicationYAMLIsConvertedInBothDirections(t *testing.T) {
	t.Parallel()
	const convert = inAcme + "/_yaml"
	const text = `{"name": "a", "yaml": "description: d\nservices: [cron]"}`
	const document = `{"format": 2, "services": [{"name": "cron", "enabled": true}]}`
	newSite(t).seed().play([]exchange{
		{"POST", convert, text, 200, `"services":[{"enabled":true,"name":"cron"}]`},
		{"POST", convert, text, 200, `"services.0":2`},
		{"POST", convert, `{"document": ` + document + `}`, 200, `{"yaml":"services: [cron]\n"}`},
		{"POST", convert, `{"yaml": "x", "document": {}}`, 400, "either"},
		{"POST", convert, `{"yaml": "users: []\ncrons: []"}`, 400, "line 2: crons: unknown key"},
		{"POST", convert, `{"yaml": "files: [{path: /a, source: go.mod}]"}`, 400, "not read from a directory"},
	})
}

func TestHugeApplicationsAreNotConverted(t *testing.T) {
	t.Parallel()
	const convert = inAcme + "/_yaml"
	values := "[" + strings.Repeat("1,", 50_000) + "1]"
	newSite(t).seed().play([]exchange{
		{"POST", convert, `{"name": "a", "yaml": "description: ` + strings.Repeat("x", 1<<20) + `"}`, 413, "muster app edit"},
		{"POST", convert, `{"name": "a", "yaml": "defaults: {a: ` + values + `}"}`, 400, "too large"},
		{"POST", convert, `{"document": {"parameters": [{"key": "a", "value": ` + values + `}]}}`, 413, "muster app edit"},
	})
}

func TestInvalidApplicationHasAPathForEachMessage(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	check := func(err error, fields string, want ...string) {
		t.Helper()
		invalid, ok := errors.AsType[*model.Error](err)
		if !ok || len(invalid.Messages) != len(want) || !slices.Equal(invalid.Paths, want) {
			t.Errorf("%s: got %#v, want the paths %q", fields, err, want)
		}
	}

	// The first file has two instances, so the second file's index changes when the application is expanded.
	files := `"files": [{"name": "a", "path": "/${item}", "each": ["x", "y"], "content": "a"}, {"name": "b", `
	for fields, want := range map[string][]string{
		files + `"path": "b", "content": "b", "when": "yes"}]`:        {"files[1].when", "files[1].path"},
		files + `"path": "/b", "content": "b", "mdoe": "644"}]`:       {"files[1].mdoe"},
		files + `"path": "${", "content": "b"}]`:                      {"files[1].path"},
		files + `"path": "${'b'}", "content": "b"}]`:                  {"files[1].path"},
		files + `"path": "/b", "content": "b", "each": "${1}"}]`:      {"files[1].each"},
		files + `"path": "/b", "content": "${"}]`:                     {"files[1].content"},
		files + `"path": "/b", "content": "${x}", "each": [1]}]`:      {"files[1].content"},
		`"handlers": [{"on": ["nothing"]}]`:                           {"handlers[0].on"},
		`"parameters": [{"key": "a"}, {"key": "b", "value": "${x}"}]`: {"parameters[1].value"},
	} {
		body := json.RawMessage(`{"document": {"name": "draft", "format": 2, ` + fields + `}}`)
		check(s.admin.Call(t.Context(), client.Op{Name: "host.preview", Params: host(), Body: body}, nil), fields, want...)
	}

	for fields, want := range map[string]string{
		`"users": [{"name": "anna"}, {"name": "not valid"}]`: "users[1].name",
		`"users": [{"name": "anna", "shel": "/bin/sh"}]`:     "users[0]",
		`"users": [{"name": 1}]`:                             "users[0].name",
	} {
		body := json.RawMessage(`{"name": "draft", ` + fields + `}`)
		op := client.Op{Name: "applications.create", Params: map[string]string{"org": "acme"}, Body: body, Strict: true}
		check(s.admin.Call(t.Context(), op, nil), fields, want)
	}
}
