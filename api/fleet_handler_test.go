package api_test

import (
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/test/fleetseed"
)

const inProd, inStaging = inAcme + "/environments/prod", inAcme + "/environments/staging"

// seededFleet is a site whose organization acme has the hosts of fleetseed. Tests name them by their numbers.
type seededFleet struct {
	*site
	headers []string // of the caller
}

func newSeededFleet(t *testing.T, hosts int) seededFleet {
	f := seededFleet{site: newSite(t).remembered()}
	f.write("POST", "/organizations/", `{"name": "acme"}`)
	if err := fleetseed.Seed(t.Context(), f.db, "acme", hosts); err != nil {
		t.Fatal(err)
	}

	return f
}

func seededPath(i int) string {
	return inAcme + "/environments/" + fleetseed.Environment(i) + "/hosts/" + fleetseed.Name(i)
}

// member returns the fleet as a new user sees it.
func (f seededFleet) member(name, group, where string) seededFleet {
	f.user(name, group, where)
	return seededFleet{f.site, []string{"Authorization", basicAuth(name, name+"-password")}}
}

func (f seededFleet) write(method, path, body string) {
	f.t.Helper()
	if a := f.raw(method, path, body, f.headers...); a.status >= 300 {
		f.t.Fatalf("%s %s: %d %s", method, path, a.status, a.body)
	}
}

func (f seededFleet) read(path string, out any) {
	f.t.Helper()
	if a := f.raw("GET", path, "", f.headers...); a.status != 200 || json.Unmarshal([]byte(a.body), out) != nil {
		f.t.Fatalf("GET %s: %d %s", path, a.status, a.body)
	}
}

func (f seededFleet) hosts(query string) (list spec.HostList) {
	f.t.Helper()
	f.read(inAcme+"/hosts/?"+query, &list)
	return list
}

func (f seededFleet) putDocument(i int, command, value string) {
	id := f.hosts("q=" + fleetseed.Name(i)).Items[0].UUID
	f.update(func(tx *state.Tx) error {
		h, _ := state.Get[model.HostRow](tx, id)
		return inventory.Put(tx, h, command, []byte(value))
	})
}

// lastDigits returns the last digit of the number of each host.
func lastDigits(hosts []model.HostSummary) (digits []byte) {
	for _, h := range hosts {
		digits = append(digits, h.Name[strings.IndexByte(h.Name, '.')-1])
	}

	return digits
}

// expect checks selectors against the numbers of their hosts, or after a "!" against a part of their error.
func (f seededFleet) expect(cases map[string]string) {
	f.t.Helper()
	for text, want := range cases {
		a := f.raw("GET", inAcme+"/hosts/?q="+url.QueryEscape(text), "", f.headers...)
		if part, fails := strings.CutPrefix(want, "!"); fails {
			if a.status != 400 || !strings.Contains(a.errors(f.t), part) {
				f.t.Errorf("%s: %d %.200s, want an error with %s", text, a.status, a.body, part)
			}

			continue
		}

		var list spec.HostList
		err := json.Unmarshal([]byte(a.body), &list)
		if got := string(slices.Sorted(slices.Values(lastDigits(list.Items)))); err != nil || a.status != 200 || got != want {
			f.t.Errorf("%s selects %q, want %q: %d %.200s", text, got, want, a.status, a.body)
		}
	}
}

// Selectors and lists are tested in core/host/fleet. This test checks that the parameters and routes reach them.
func TestFleetRoutesPassTheirParameters(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	first := f.hosts("limit=3&sort=-address")
	second := f.hosts("limit=3&sort=-address&cursor=" + first.Cursor)
	last := f.hosts("offset=8&sort=-address")
	if got := string(lastDigits(slices.Concat(first.Items, second.Items, last.Items))); got != "98765410" ||
		last.Cursor != "" {
		t.Errorf("the pages have the hosts %s, and end with the cursor %q", got, last.Cursor)
	}

	list := f.hosts("q=app:web+env:prod&group=state")
	if list.Total != 4 || list.All != 10 || len(list.Facets["environment"]) != 2 || len(list.Groups) != 2 ||
		list.BareWords || !f.hosts("q=fra").BareWords {
		t.Errorf("the list is %+v", list)
	}

	f.play([]exchange{
		{"GET", inProd + "/hosts/?q=app:web", "", 200, `"count":4`},
		{"GET", inAcme + "/_search?q=WEB&limit=1", "", 200,
			`{"type":"application","name":"web","path":"/organizations/acme/applications/web"}`},
		{"GET", inAcme + "/hosts/_suggest?q=web+-env:prod,s", "", 200, `[{"value":"-env:prod,staging","count":2}]`},
		{"GET", inAcme + "/drift/?group=host", "", 200, `"host":"web-00001.ams"`},
		{"GET", inAcme + "/drift/?resource=other", "", 200, `"errors":0`},
		{"POST", inAcme + "/roles/", `{"name": "x", "q": "ap:web"}`, 400, "did you mean"},
		{"POST", inAcme + "/roles/", `{"name": "a", "q": "env:prod"}`, 201, ""},
		{"GET", inAcme + "/hosts/?q=role:a", "", 200, `"total":8`},
		{"PUT", inAcme + "/roles/a", `{"q": "ap:web"}`, 400, "did you mean"},
		{"POST", inAcme + "/roles/", `{"name": "b", "q": "role:a"}`, 201, ""},
		{"DELETE", inAcme + "/roles/a", "", 409, ""},
		{"PUT", inProd, `{"name": "live"}`, 200, ""},
		{"GET", inAcme + "/roles/a", "", 200, `"q":"env:live"`},
		{"POST", inAcme + "/environments/", `{"name": "temporary"}`, 201, ""},
		{"PUT", inAcme + "/roles/a", `{"q": "env:temporary"}`, 200, ""},
		{"DELETE", inAcme + "/environments/temporary", "", 204, ""},
		{"GET", inAcme + "/hosts/?q=role:a", "", 400, `role \"a\"`},
	})

	for _, path := range []string{
		"hosts/?sort=x", "hosts/?group=x", "hosts/?offset=-1", "hosts/?limit=0", "hosts/?cursor=x", "drift/?group=x",
		"drift/?sort=x", "hosts/_history?since=x",
	} {
		f.play([]exchange{{"GET", inAcme + "/" + path, "", 400, ""}})
	}
}

func TestFleetRevealsNothingHidden(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	f.write("POST", inAcme+"/applications/web/parameters/",
		`{"name": "Key", "key": "tls_key", "value": "s3cret", "schema": {"type": "string", "secret": true}}`)
	f.write("POST", inAcme+"/settings/",
		`{"key": "token", "value": "s3cret", "schema": {"type": "string", "secret": true}}`)
	f.write("POST", inAcme+"/settings/", `{"key": "port", "value": 4711}`)
	f.write("POST", inStaging+"/settings/", `{"key": "linked", "link": "organizations/acme/settings/token", "value": "x"}`)
	f.write("PUT", seededPath(0), `{"labels": {"merger": "yes"}}`)
	f.putDocument(4, "env", `{"PASSWORD": "s3cret"}`)
	f.expect(map[string]string{"document.env:s3*": "4", "setting.tls_key:s3*": "!is secret", "setting.linked:s3*": ""})
	outsider := f.member("olga", model.GroupReadonly, "acme/staging")
	blocked := f.member("bert", model.GroupDeployers, "acme")
	f.join("bert", model.GroupNoAccess, "acme/prod")
	outsider.expect(map[string]string{"setting.port:4711": "", "app:db": "!no application", "role:x": "!may not read"})
	for _, caller := range []seededFleet{outsider, blocked} {
		caller.expect(map[string]string{
			"*":                "49",
			"env:prod":         "!no environment",
			"document.env:s3*": "",
			"setting.token:s*": "!no setting",
		})

		for _, path := range []string{
			"hosts/?q=env:staging&group=label", "hosts/?q=env:pro", "hosts/?q=label.mergr:x", "hosts/?group=document.env",
			"hosts/?group=setting.linked", "drift/",
			"_search?q=o", "_search?q=00", "hosts/_suggest?q=env:", "hosts/_suggest?q=label.", "hosts/_suggest?q=setting.",
			"hosts/_suggest?q=setting.linked:", "hosts/_history",
			"hosts/_prometheus", "hosts/_ansible",
		} {
			body := f.raw("GET", inAcme+"/"+path, "", caller.headers...).body
			for _, hidden := range []string{"prod", "merger", "s3cret", "token", "drifted", `"all":10`} {
				if strings.Contains(body, hidden) {
					t.Errorf("%s shows %s: %s", path, hidden, body)
				}
			}
		}
	}

	// A role's selector runs with the permissions of whoever uses it.
	f.write("POST", inAcme+"/roles/", `{"name": "r", "q": "document.env:s*"}`)
	f.expect(map[string]string{"role:r": "4"})
	blocked.expect(map[string]string{"role:r": ""})
}

func TestFleetEventsNameTheirObjects(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 2)
	var events spec.EventList
	f.read(inAcme+"/events?after=now", &events)
	f.write("POST", inProd+"/hosts/", `{"name": "a b", "settings": [{"key": "port", "value": 1}]}`)
	f.write("DELETE", inProd+"/hosts/a%20b", "")
	f.write("DELETE", seededPath(1)+"/compliance/", "")
	f.write("PUT", seededPath(0)+"/applications/web/services/nginx/_restart", "")
	f.read(inAcme+"/events?after="+events.Cursor, &events)
	for kind, path := range map[string]string{
		"host.created":    inProd + "/hosts/a%20b",
		"setting.deleted": inProd + "/hosts/a%20b/settings/port",
		"change.created":  seededPath(0) + "/changes/1",
		"drift.deleted":   seededPath(1) + "/compliance/applications/web/files/site.conf",
	} {
		if !slices.ContainsFunc(events.Items, func(e spec.Event) bool { return e.Kind == kind && e.Path == path }) {
			t.Errorf("no %s at %s among %+v", kind, path, events.Items)
		}
	}
}

func TestEditedSelectorSelectsOtherHosts(t *testing.T) {
	t.Parallel()
	newSite(t).seed().play([]exchange{
		{"POST", inAcme + "/roles/", `{"name": "some", "q": "db*"}`, 201, ""},
		{"GET", inAcme + "/hosts/?q=role:some", "", 200, `"items":[]`},
		{"PUT", inAcme + "/roles/some", `{"q": "web*"}`, 200, `"q":"web*"`},
		{"GET", inAcme + "/hosts/?q=role:some", "", 200, `"name":"web1"`},
	})
}

func TestRoleIsDeleted(t *testing.T) {
	t.Parallel()
	newSite(t).seed().play([]exchange{
		{"POST", inAcme + "/roles/", `{"name": "obsolete", "q": "app:web"}`, 201, ""},
		{"DELETE", inAcme + "/roles/obsolete", "", 204, ""},
		{"GET", inAcme + "/roles/obsolete", "", 404, ""},
	})
}
