package api_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
)

// notRecorded returns the CORE routes without a recorded request, since they are not built.
func notRecorded() []string {
	return nil
}

// publishedCore returns at least one request for every CORE route of the contract, in an order that works.
func publishedCore() []exchange {
	return slices.Concat(coreOrganizationCases(), coreSettingCases(), coreTemplatedCases(), coreHostCases(),
		coreLiveCases(), coreMachineCases(), coreJobCases(), coreEndCases())
}

const clientFlags = "?secret_only=False&no_secret=False&obfuscate=False"

func coreOrganizationCases() []exchange {
	e := inAcme + "/environments/"
	keys := inAcme + "/applicationkeys/"
	cases := []exchange{
		{"GET", "/account/_verify", "", 200, `"username":"admin"`},
		{"GET", "/organizations/", "", 200, `"name":"acme"`},
		{"POST", "/organizations/?populate=true", `{"name": "more", "description": "d"}`, 201, `"environments":["Default"]`},
		{"GET", "/organizations/more" + clientFlags, "", 200, `"description":"d"`},
		{"PUT", "/organizations/more/", `{"name": "more 2", "description": "d"}`, 200, `"name":"more 2"`},
		{"PUT", "/organizations/more%202?force=False", `{"name": "more 2", "description": "e"}`, 200, `"description":"e"`},
		{"POST", "/organizations/more%202/access", "", 200, `"accessKey"`},
		{"DELETE", "/organizations/more%202", "", 204, ""},
		{"POST", e, `{"name": "Prod", "description": "d", "settings": [{"key": "k", "value": 1}]}`, 201, `"version":1`},
		{"GET", e, "", 200, `{"count":2,`},
		{"GET", e + "Prod" + clientFlags, "", 200, `"key":"k","value":1`},
		{"PUT", e + "Prod/", `{"name": "Prod 2"}`, 200, `"name":"Prod 2"`},
		{"PUT", e + "Prod%202?force=False", `{"name": "Prod 2", "description": "e"}`, 200, `"description":"e"`},
		{"PUT", e + "Prod%202/_clone?name=Copy", "", 200, `"name":"Copy"`},
		{"DELETE", e + "Copy", "", 204, ""},
		{"POST", keys, `{"name": "ci", "method": "TOKEN", "group": "readonly"}`, 201, `"token"`},
		{"GET", keys, "", 200, `"name":"ci"`},
		{"GET", keys + "ci" + clientFlags, "", 200, `"group":"readonly"`},
		{"PUT", keys + "ci?force=False", `{"name": "ci", "method": "TOKEN", "group": "readonly"}`, 200, `"group":"readonly"`},
		{"PUT", keys + "ci/_reset", "", 200, `"token"`},
		{"DELETE", keys + "ci", "", 204, ""},
	}

	for _, at := range []string{inAcme, inAcme + "/environments/Dev", web1} {
		cases = append(cases,
			exchange{"GET", at + "/groups/", "", 200, `"name":"readonly"`},
			exchange{"PUT", at + "/groups/users?force=False", `{"users": [{"username": "admin"}]}`, 200, `"username":"admin"`},
			exchange{"GET", at + "/groups/users" + clientFlags, "", 200, `"username":"admin"`},
			exchange{"GET", at + "/groups/tree", "", 200, `"username":"admin"`},
		)
	}

	return cases
}

func coreSettingCases() []exchange {
	var cases []exchange
	for _, at := range []string{
		inAcme, inAcme + "/environments/Dev", web1, web1 + "/applications/web", web1 + "/platform", web1 + "/distribution",
		inAcme + "/platforms/cloud", inAcme + "/distributions/os",
	} {
		cases = append(cases,
			exchange{
				"POST",
				at + "/settings/?trigger_orchestration_handler=true&trigger_application_handler=true",
				`{"key": "a b", "value": [1, {"x": null}]}`,
				201,
				`"value":[1,{"x":null}]`,
			},
			exchange{"GET", at + "/settings/" + clientFlags, "", 200, `"key":"a b"`},
			exchange{"GET", at + "/settings/a%20b" + clientFlags, "", 200, `"version":1`},
			exchange{"PUT", at + "/settings/a%20b?force=False", `{"key": "a b", "value": "2"}`, 200, `"version":2`},
			exchange{
				"PUT", at + "/settings/?no_delete=true", `{"newOrUpdatedSettings": [{"key": "c", "value": 3}]}`, 200, `"key":"c"`,
			},
			exchange{"DELETE", at + "/settings/a%20b?trigger_application_handler=false", "", 204, ""},
			exchange{"GET", at + "/settings/a%20b" + clientFlags, "", 404, `{"error":["`},
		)
	}

	for _, at := range []string{inAcme, inAcme + "/environments/Dev", web1} {
		cases = append(cases,
			exchange{"GET", at + "/settings/c/impact", "", 200, `"settingHandlerContexts"`},
			exchange{"GET", at + "/application_properties/", "", 200, `{"count":0,"items":[]}`},
		)
	}

	return append(cases,
		exchange{"GET", inAcme + "/tree/settings/?key=c", "", 200, `"key":"c"`},
		exchange{"GET", web1 + "/applications/web/origin-settings/port", "", 200, `"value":"8080"`},
	)
}

func coreTemplatedCases() []exchange {
	p := inAcme + "/platforms/"
	d := inAcme + "/distributions/"
	a := inAcme + "/applications/"
	cases := []exchange{
		{"POST", p + "?default=false&test=false", `{"name": "P", "driver": {"className": "x"}}`, 201, `"name":"P"`},
		{"GET", p + "P/images", "", 200, `"items":[]`},
		{"GET", p + "P/driver/image_parameters", "", 200, `"items":[]`},
		{"POST", d + "?flavor=debian", `{"name": "P"}`, 201, `"name":"P"`},
		{"POST", a, `{"name": "P"}`, 201, `"name":"P"`},
		{"GET", "/flavors/", "", 200, `{"count":9,`},
		{"GET", "/flavors/debian" + clientFlags, "", 200, `"name":"debian"`},
	}

	for _, kit := range []string{p, d, a} {
		cases = append(cases,
			exchange{"GET", kit, "", 200, `"name":"P"`},
			exchange{"GET", kit + "P" + clientFlags, "", 200, `"version":1`},
			exchange{"PUT", kit + "P/", `{"name": "Q (1)"}`, 200, `"name":"Q (1)"`},
			exchange{"PUT", kit + "Q%20%281%29?force=False", `{"name": "Q (1)", "description": "e"}`, 200, `"description":"e"`},
			exchange{"PUT", kit + "Q%20%281%29/_clone?name=C", "", 200, `"name":"C"`},
			exchange{"DELETE", kit + "C", "", 204, ""},
		)
		if kit != p {
			cases = append(cases,
				exchange{"POST", kit + "Q%20%281%29/lock", "", 200, ""},
				exchange{"DELETE", kit + "Q%20%281%29", "", 409, "locked"},
				exchange{"POST", kit + "Q%20%281%29/unlock", "", 200, ""},
				exchange{"GET", kit + "Q%20%281%29/thumb", "", 404, `{"error":["`},
			)
		}

		of := kit + "Q%20%281%29"
		cases = append(cases,
			exchange{"POST", of + "/files/", `{"name": "f", "path": "/etc/f"}`, 201, `"version":1`},
			exchange{"GET", of + "/files/", "", 200, `"name":"f"`},
			exchange{"GET", of + "/files/f" + clientFlags, "", 200, `"name":"f"`},
			exchange{"PUT", of + "/files/f?force=False", `{"name": "f", "path": "/etc/g"}`, 200, `"name":"f"`},
			exchange{"GET", of + "/files/f/content", "", 200, ""},
			exchange{"DELETE", of + "/files/f", "", 204, ""},
			exchange{"POST", of + "/parameters/", `{"name": "p", "key": "p", "value": 1}`, 201, `"version":1`},
			exchange{"GET", of + "/parameters/", "", 200, `"name":"p"`},
			exchange{"GET", of + "/parameters/p" + clientFlags, "", 200, `"key":"p"`},
			exchange{"PUT", of + "/parameters/p?force=False", `{"name": "p", "key": "p", "value": 2}`, 200, `"value":2`},
			exchange{"DELETE", of + "/parameters/p", "", 204, ""},
		)
	}

	return cases
}

func coreHostCases() []exchange {
	hosts := inAcme + "/environments/Dev/hosts/"
	h := hosts + "h%202"
	return []exchange{
		{"POST", hosts, `{"name": "h", "description": "", "platform": null, "settings": [{"key": "k", "value": 1}]}`,
			201, `"state":"DEFINED"`},
		{"GET", hosts, "", 200, `"name":"h"`},
		{"GET", hosts + "h" + clientFlags, "", 200, `"applications":[]`},
		{"PUT", hosts + "h/", `{"name": "h 2"}`, 200, `"name":"h 2"`},
		{"PUT", h + "?force=False", `{"name": "h 2", "description": "e"}`, 200, `"description":"e"`},
		{"PUT", h + "/_clone", "", 200, `"name":"h 2-clone"`},
		{"DELETE", hosts + "h%202-clone", "", 204, ""},
		{"POST", h + "/applications/", `{"application": "web", "settings": []}`, 201, `"application":"web"`},
		{"GET", h + "/applications/", "", 200, `{"count":1,`},
		{"GET", h + "/applications/web" + clientFlags, "", 200, `"host":"h 2"`},
		{"PUT", h + "/applications/web?force=False", `{"application": "web"}`, 200, `"application":"web"`},
		{"GET", h + "/applications/web/files/site.conf", "", 200, "content"},
		{"GET", h + "/applications/web/files/site.conf/link?short=False", "", 200, `"url":"`},
		{"DELETE", h + "/applications/web?trigger_application_handler=true", "", 204, ""},
		{"POST", h + "/platform/", `{"platform": "cloud"}`, 201, `"platform":"cloud"`},
		{"GET", h + "/platform/" + clientFlags, "", 200, `"platform":"cloud"`},
		{"GET", h + "/platform/files/boot%20%5B1%5D.ipxe", "", 200, "small a h 2 ${x}\n"},
		{"GET", h + "/platform/files/boot%20%5B1%5D.ipxe/link?short=True", "", 200, `"url":"`},
		{"DELETE", h + "/platform/", "", 204, ""},
		{"POST", h + "/distribution/", `{"distribution": "os"}`, 201, `"distribution":"os"`},
		{"GET", h + "/distribution/" + clientFlags, "", 200, `"distribution":"os"`},
		{"GET", h + "/distribution/files/ks", "", 200, "lang en ks\n"},
		{"GET", h + "/distribution/files/ks/link", "", 200, `"url":"`},
		{"DELETE", h + "/distribution/", "", 204, ""},
		{"DELETE", h, "", 204, ""},
	}
}

func coreLiveCases() []exchange {
	w := web1 + "/applications/web"
	c := web1 + "/compliance/applications/web"
	return []exchange{
		{"PUT", w + "/handler/reload/_run", "", 200, ""},
		{"PUT", w + "/files/site.conf/_update", "", 200, ""},
		{"PUT", w + "/services/nginx/_restart", "", 200, ""},
		{"PUT", w + "/services/nginx/_update", "", 200, ""},
		{"PUT", w + "/services/nginx/_enable", "", 200, ""},
		{"PUT", w + "/services/nginx/_disable", "", 200, ""},
		{"PUT", w + "/packages/nginx/_install?release=1.0", "", 200, ""},
		{"PUT", w + "/packages/nginx/_update?release=1.1", "", 200, ""},
		{"GET", web1 + "/changes/?show_processed=False", "", 200, `"orderNum":0`},
		{"GET", web1 + "/changes/0" + clientFlags, "", 200, `"status":"PENDING"`},
		{"GET", web1 + "/compliance/", "", 200, `{"count":3,`},
		{"GET", c + "/services/nginx" + clientFlags, "", 200, `"name":"nginx"`},
		{"GET", c + "/files/site.conf" + clientFlags, "", 200, `"name":"site.conf"`},
		{"GET", c + "/packages/nginx" + clientFlags, "", 200, `"name":"nginx"`},
		{"GET", c + "/users/none" + clientFlags, "", 404, `{"error":["`},
		{"DELETE", c + "/files/site.conf", "", 204, ""},
		{"DELETE", web1 + "/compliance/", "", 204, ""},
		{"PUT", web1 + "/compliance/_rebuild", "", 200, ""},
		{"DELETE", web1 + "/changes/5", "", 204, ""},
		{"DELETE", web1 + "/changes/?processed_only=True", "", 204, ""},
	}
}

func coreEndCases() []exchange {
	return []exchange{
		{"GET", web1 + "/instance/" + clientFlags, "", 200, `"host":"web1"`},
		{"GET", web1 + "/instance/vnc", "", 200, `"hostname":`},
		{"GET", web1 + "/instance/files?path=%2Fetc%2Fmotd", "", 200, "hello"},
		{"GET", web1 + "/instance/status/hosts/cpu", "", 200, `{"status":{"cpu":12.5}}`},
		{"GET", web1 + "/instance/alerts/", "", 200, `{"count":0,"items":[]}`},
		{"DELETE", web1 + "/instance/alerts/", "", 204, ""},
		{"POST", web1 + "/instance/lock", "", 200, ""},
		{"PUT", web1 + "/instance/_forget", "", 409, "locked"},
		{"POST", web1 + "/instance/unlock", "", 200, ""},
		{"PUT", web1 + "/instance/_forget", "", 202, ""},
		{"DELETE", web1 + "/instance/", "", 404, `{"error":["`},
		{"GET", inAcme + "/audit/", "", 200, `"message":"deleted environments/Copy","username":"admin","userFullName":""`},
		{"GET", inAcme + "/environments/Dev/audit/", "", 200, `"message":"deleted environments/Dev/settings/a b"`},
		{"GET", web1 + "/audit/", "", 200, `"message":"updated environments/Dev/hosts/web1/groups/users"`},
		{"GET", inAcme + "/notification/", "", 200,
			`"message":"Dev/web1: applications/web/services/nginx has drifted: service nginx: `},
		{"GET", inAcme + "/agent/", "", 200, `{"count":0,"items":[]`},
		{"GET", inAcme + "/other/", "", 200, `"message":"workflow clean up: delete Dev/`},
		{"GET", inAcme + "/environments/Dev/notification/", "", 200,
			`"message":"Dev/web1: applications/web/services/nginx has drifted: service nginx: `},
		{"GET", inAcme + "/environments/Dev/agent/", "", 200, `{"count":0,"items":[]`},
		{"GET", inAcme + "/environments/Dev/other/", "", 200, `"message":"Dev/idle: machine: stop begins, asked by admin"`},
		{"GET", web1 + "/notification/", "", 200,
			`"message":"Dev/web1: applications/web/services/nginx has drifted: service nginx: `},
		{"GET", web1 + "/other/", "", 200, `{"count":0,"items":[]`},
	}
}

// rowOf returns the route for a request of the published client.
func rowOf(t *testing.T, e exchange) spec.Route {
	t.Helper()
	path, _, _ := strings.Cut(e.path, "?")
	segs, err := spec.SplitPath(path)
	if err != nil {
		t.Fatal(err)
	}

	r, _, ok := api.FindRoute(e.method, segs)
	if !ok {
		t.Fatalf("%s %s is not a route", e.method, e.path)
	}

	if noun, is := strings.CutSuffix(r.Name, ".update"); is && e.method == "PUT" && strings.HasSuffix(path, "/") {
		r.Name = noun + ".rename"
	}

	return r
}

// TestPublishedCore sends the published client's requests for every CORE route (contract section 2.1), and checks that
// no route is missing.
func TestPublishedCore(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines,
		withAgents(&fakeAgents{files: map[string]string{"/etc/motd": "hello"}})).seed().seedTypes().seedMachines()
	s.seedRoutes("acme", "Dev", "web1", "web")
	cases := publishedCore()
	recorded := map[string]int{}
	uploads := map[string][2]string{
		"files.content.set": {"/applications/web/files/site.conf/content", ""},
		"thumb.set":         {"/applications/web/thumb", ""},
	}

	for name, u := range uploads {
		a := s.raw("POST", inAcme+u[0], anyUpload, "Content-Type", "multipart/form-data; boundary=B")
		if a.status != http.StatusOK {
			t.Errorf("%s: %d %s", name, a.status, a.body)
		}

		recorded[rowOf(t, exchange{method: "POST", path: inAcme + u[0]}).Name]++
		cases = append(cases, exchange{"GET", inAcme + u[0], "", 200, "content"})
	}

	for _, e := range cases {
		recorded[rowOf(t, e).Name]++
	}

	s.play(cases)
	rows := 0
	missing := notRecorded()
	for _, section := range spec.Sections() {
		for _, row := range section.Rows {
			if section.Part != spec.Core {
				continue
			}

			rows++
			listed := slices.Contains(missing, row.Name)
			switch built := row.Built(); {
			case built && listed:
				t.Errorf("%s is built: record a case in publishedCore, and take it off notRecorded", row.Name)
			case built && recorded[row.Name] == 0:
				t.Errorf("%s %s (%s) has no recorded case: add one to publishedCore", row.Method, row.Path, row.Name)
			case !built && !listed:
				t.Errorf("%s is not built, and not in notRecorded", row.Name)
			}
		}
	}

	t.Logf("%d CORE rows, %d exchanges, %d rows not built", rows, len(cases)+len(uploads), len(missing))
}
