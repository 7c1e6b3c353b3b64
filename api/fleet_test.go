package api_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/fleet"
	"github.com/muster-hq/muster/fsm/rules/inventory"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/lab/fleetseed"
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

func TestFleetSelectorsMatchHosts(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	f.putDocument(5, "facter", `{"os": {"family": "Debian"}, "disks": [{"size": 20}, {"size": 100}]}`)
	f.putDocument(6, "packages", `{"openssl": "1:3.0.10-1", "libc-bin": "2.a"}`)
	f.putDocument(7, "packages", `{"libc-bin": "2.a"}`)
	f.putDocument(7, "facts", `{"os": "rocky", "osFamily": "redhat", "osVersion": "9.10", "ip6.eth0": "fd00::7"}`)
	id := f.hosts("q=web-00008").Items[0].UUID
	f.expect(map[string]string{
		"": "0123456789", "*": "0123456789", "web*": "014589", "eb*": "", "WEB fra": "09", "-web": "2367", "10.0.0.3": "2", "fd00::7": "7",
		strings.ToLower(id[4:20]): "8", "id:" + id: "8", "name:db-00002.lon,db-00006.fra": "26", `name:"db*"`: "", "address:10.0.0.0/30": "012",
		"app:web env:prod -state:ready": "1", "state:failed,drifted": "12", "state:ERROR": "12", "state:offline": "3", "state:IN_SYNC app:db": "6",
		"environment:Staging": "49", "env!=prod": "49", "app:db or app:web env:staging": "2469", "-(app:web or app:db)": "37",
		"agent:offline": "3", "agent.version>1.9 app:db": "26", "os:rocky": "7", `os:"debian 13"`: "1359", "drift:site.conf": "1", "drift>0": "1",
		"label.tier:db": "26", "label:tier=db": "26", "-label.hold:yes app:db": "26", "-label:tier": "",
		"fact.operatingsystem:rocky": "7", "fact.cpus>=8": "258", "fact.osVersion>9.9 os:rocky": "7",
		"-package:openssl": "7", "package:libc-*": "67", "package:openssl<3.0.2": "01", "package.openssl>3.0.9": "6", "package.openssl:3.0.4": "4",
		"package.openssl>0:4": "6", "package.libc-bin<2.1": "7", // letters are older than digits only for rpm
		"document:facter": "5", "document.facter.os.family:debian": "5", "document.facter.disks.size>99": "5",
		"{fact.cpus * 20 > setting.port}": "258", `{name matches "^db-0{4}2" or "cache" in app}`: "237", "{4 < fact.cpus}": "258",
		`{app not in ["web", "db"]}`: "37", `{package["libc-bin"] != nil}`: "67", "{fact.osVersion == 9.10}": "7", "{len(package) == 2}": "6",
		"{1 < fact.cpus < 3}": "0369", `{name endsWith ".lon"}`: "258",
	})
	if f.hosts("q=web*").BareWords || !f.hosts("q=app:web+-fra").BareWords {
		t.Error("bare words are not told from patterns")
	}
	f.expect(map[string]string{"-label:teir": "!did you mean"})
	for text, asks := range map[string]bool{
		"-label.tier:bd": true, "-bd*": true, "-env:prd*": true, "-(app:db or os:debain)": true,
		"-label.tier:db": false, "-db*": false, "-label.hold:yes": false, "-state:updating": false, "os:debain": false,
	} {
		if f.hosts("q="+url.QueryEscape(text)).BareWords != asks {
			t.Errorf("%s needs confirmation: want %v", text, asks)
		}
	}
	var inEnvironment spec.List[model.Host]
	if f.read(inProd+"/hosts/?q=app:web", &inEnvironment); inEnvironment.Count != 4 {
		t.Errorf("prod has %d web servers", inEnvironment.Count)
	}
}

func TestFleetSelectorErrorsProposeACorrection(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 2)
	f.expect(map[string]string{
		"stat:ready": `!mean "state"`, "evn:prod": `!mean "env"`, "port:80": `!mean "setting.port"`, "tier:web": `!mean "label.tier"`,
		"lable.tier:web": `!mean "label.tier"`, "colour:red": "!use one of", "state:drift": `!mean "drifted"`, "-env:production": `!mean "prod"`,
		"app:wbe": `!mean "web"`, "label.teir:web": `!mean "tier"`, "setting.prot:80": `!mean "port"`, "fact.kernal:6": `!mean "kernel"`,
		"agent:ofline": `!mean "offline"`, "group:none": "!no group", "fact.cpus>many": "!is a number", "package.openssl<new": "!not a version",
		"env>a": "!no order", "address:10/99": "!not a network", "app:": "!value is missing", "fact.cpus > 2": "!without spaces",
		"{" + strings.Repeat("1<(", 60) + "2" + strings.Repeat(")<3", 60) + "}": "!not supported",
		"{1 +}": "!unexpected", "{nme == 1}": `!mean "name"`, "{len(1..99999999) > 0}": "!not supported", "{all(app, true)}": "!not a condition",
		`{name matches "a{900}b{900}"}`: "!too large", "name:" + strings.Repeat("a*,", 300) + "b": "!more than 200",
	})
	f.putDocument(0, "large", `"`+strings.Repeat("b", 3<<20)+`"`)
	f.expect(map[string]string{"document.large:*" + strings.Repeat("b", 1000) + "c": "!too much work"})
	for _, path := range []string{"hosts/?sort=x", "hosts/?group=x", "hosts/?offset=-1", "hosts/?limit=0", "hosts/?cursor=x", "compliance/?group=x", "compliance/?sort=x", "hosts/_history?since=x"} {
		f.play([]exchange{{"GET", inAcme + "/" + path, "", 400, ""}})
	}
}

func TestFleetSelectsByEffectiveSettings(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	f.write("POST", inAcme+"/hostgroups/", `{"name": "g", "hosts": [{"environment": "prod", "host": "db-00002.lon"}], "settings": [{"key": "port", "value": 2}]}`)
	for _, s := range [][2]string{
		{inAcme, `{"key": "db", "value": {"port": 5432}}`},
		{inAcme, `{"key": "other", "value": 3}`},
		{seededPath(0), `{"key": "port", "value": 8443}`},
		{seededPath(1), `{"key": "port", "value": 8443}`},
		{seededPath(1) + "/applications/web", `{"key": "port", "value": 1}`},
		{seededPath(3), `{"key": "port", "link": "organizations/acme/settings/other", "value": 7}`},
		{seededPath(4), `{"key": "port", "value": 8443}`},
		{inStaging, `{"key": "port", "value": 4, "schema": {"type": "integer", "final": true}}`},
	} {
		f.write("POST", s[0]+"/settings/", s[1])
	}
	f.expect(map[string]string{
		"setting.port:8443": "0", "setting.port:1": "1", "setting.port:2": "2", "setting.port:3": "3", "setting.port:4": "49", "setting.port:80": "5678",
		"setting.port>900": "0", "setting.db.port:5432 app:db": "26", "hostgroup:g": "2", "group:g": "2",
	})
}

func TestFleetRevealsNothingHidden(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	f.write("POST", inAcme+"/applications/web/parameters/", `{"name": "Key", "key": "tls_key", "value": "s3cret", "schema": {"type": "string", "secret": true}}`)
	f.write("POST", inAcme+"/settings/", `{"key": "token", "value": "s3cret", "schema": {"type": "string", "secret": true}}`)
	f.write("POST", inAcme+"/settings/", `{"key": "port", "value": 4711}`)
	f.write("POST", inStaging+"/settings/", `{"key": "linked", "link": "organizations/acme/settings/token", "value": "x"}`)
	f.write("PUT", seededPath(0), `{"labels": {"merger": "yes"}}`)
	f.putDocument(4, "env", `{"PASSWORD": "s3cret"}`)
	f.expect(map[string]string{"document.env:s3*": "4", "setting.tls_key:s3*": "!is secret", "setting.linked:s3*": ""})
	outsider, blocked := f.member("olga", model.GroupReadonly, "acme/staging"), f.member("bert", model.GroupAuditors, "acme")
	f.join("bert", model.GroupNoAccess, "acme/prod")
	outsider.expect(map[string]string{"setting.port:4711": "", "app:db": "!no application", "group:x": "!may not read"})
	for _, caller := range []seededFleet{outsider, blocked} {
		caller.expect(map[string]string{"*": "49", "env:prod": "!no environment", "document.env:s3*": "", `{document.env contains "s"}`: "", "setting.token:s*": "!no setting"})
		for _, path := range []string{
			"hosts/?q=env:staging&group=label", "hosts/?q=env:pro", "hosts/?q=label.mergr:x", "hosts/?group=document.env", "hosts/?group=setting.linked", "compliance/",
			"_search?q=o", "_search?q=00", "hosts/_suggest?q=env:", "hosts/_suggest?q=label.", "hosts/_suggest?q=setting.", "hosts/_suggest?q=setting.linked:", "hosts/_history",
		} {
			body := f.raw("GET", inAcme+"/"+path, "", caller.headers...).body
			for _, hidden := range []string{"prod", "merger", "s3cret", "token", "drifted", `"all":10`} {
				if strings.Contains(body, hidden) {
					t.Errorf("%s shows %s: %s", path, hidden, body)
				}
			}
		}
	}
	if a := f.raw("POST", inAcme+"/selectors/", `{"name": "r", "q": "document.env:s*", "labels": {"hit": "yes"}}`, blocked.headers...); a.status != 403 {
		t.Errorf("a rule by somebody without secrets: %d %s", a.status, a.body)
	}
}

func TestFleetGroupsAndRules(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	const saved = inAcme + "/selectors/"
	f.play([]exchange{
		{"POST", saved, `{"name": "shop", "q": "app:web env:prod"}`, 201, ""},
		{"POST", saved, `{"name": "north", "q": "group:shop lon"}`, 201, ""},
		{"POST", saved, `{"name": "a", "q": "fact.cpus>4 or setting.port:1", "labels": {"size": "big", "tier": "other"}}`, 201, ""},
		{"POST", saved, `{"name": "b", "q": "env:prod", "labels": {"size": "small"}}`, 201, ""},
		{"GET", seededPath(2), "", 200, `"ruleLabels":{"size":"big"}`},
		{"POST", saved, `{"name": "x", "q": "ap:web"}`, 400, "did you mean"},
		{"POST", saved, `{"name": "x", "q": ""}`, 400, "give a selector"},
		{"POST", saved, `{"name": "x", "q": "group:shop", "labels": {"a": "b"}}`, 400, "a rule cannot"},
		{"PUT", saved + "shop", `{"q": "group:north"}`, 400, "uses itself"},
		{"DELETE", saved + "shop", "", 409, "north"},
	})
	f.expect(map[string]string{"group:shop": "0158", "group:north": "58", "label.size:big": "258", "label.size:small": "01367", "label.tier:other": ""})
	f.putDocument(2, "facts", `{"cpus": 1}`)
	f.expect(map[string]string{"label.size:big": "58"})
	f.write("POST", inStaging+"/settings/?trigger_application_handler=false", `{"key": "port", "value": 1}`)
	f.expect(map[string]string{"label.size:big": "4589"})
	f.write("DELETE", saved+"a", "")
	f.write("PUT", inProd, `{"name": "live"}`)
	f.expect(map[string]string{"label:size": "", "-group:shop": `!saved selector "shop": there is no environment`})
	if warnings := f.hosts("").Warnings; len(warnings) != 1 || !strings.Contains(warnings[0], `rule "b"`) {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestFleetListsAreSortedPagedAndCounted(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	for sort, want := range map[string]string{"": "2137604589", "-address": "9876543210", "name": "3726014589", "-drift": "1372604589", "fact.cpus": "3609714258"} {
		page := f.hosts("limit=3&sort=" + sort)
		got := lastDigits(page.Items)
		for page.Cursor != "" {
			page = f.hosts("limit=3&sort=" + sort + "&cursor=" + page.Cursor)
			got = append(got, lastDigits(page.Items)...)
		}
		if rest := lastDigits(f.hosts("offset=8&sort=" + sort).Items); string(got) != want || string(rest) != want[8:] {
			t.Errorf("sorted by %q: %s and from 8 on %s, want %s", sort, got, rest, want)
		}
	}
	list := f.hosts("q=app:web+env:prod")
	if got := fmt.Sprint(list.Total, list.All, list.Facets["environment"], list.Facets["state"]); got != "4 10 [{prod 4 environment:prod} {staging 2 environment:staging}] [{drifted 1 state:drifted} {in-sync 3 state:in-sync}]" {
		t.Errorf("the counts are %s", got)
	}
	var reasons []string
	for _, g := range f.hosts("group=reason").Groups {
		if reasons = append(reasons, g.Value); f.hosts("q="+url.QueryEscape(g.Query)).Total != g.Count {
			t.Errorf("%s does not select the %d hosts of its group", g.Query, g.Count)
		}
	}
	if want := []string{"", "Apply service nginx failed", "agent offline", "site.conf drifted"}; !slices.Equal(reasons, want) {
		t.Errorf("the reasons are %q", reasons)
	}
	f.play([]exchange{
		{"GET", inAcme + "/_search?q=WEB&limit=1", "", 200, `{"type":"application","name":"web","path":"/organizations/acme/applications/web"}`},
		{"GET", inAcme + "/_search?q=10.0.0.3", "", 200, seededPath(2)},
		{"GET", inAcme + "/_search?q=etc/site", "", 200, "/applications/db/files/site.conf"},
		{"GET", inAcme + "/hosts/_suggest?q=web+-env:prod,s", "", 200, `[{"value":"-env:prod,staging","count":2}]`},
		{"GET", inAcme + "/hosts/_suggest?q=label.t", "", 200, `"label.tier:"`},
		{"GET", inAcme + "/drift/", "", 200, "site.conf differs on 1 host"},
		{"GET", inAcme + "/drift/?group=host", "", 200, "mode 0600 instead of 0644"},
		{"GET", inAcme + "/drift/?resource=other", "", 200, `"errors":0`},
	})
}

// After each kind of write, the cached summaries must equal new ones, and agree with the documents of the hosts.
func TestFleetCacheFollowsWrites(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 80)
	org, _ := lookup.OrganizationByName(f.db.Local(), "acme")
	var cached fleet.Index
	check := func(what string, view *state.View) {
		fresh, _ := new(fleet.Index).Get(view, org.ID).Select("", fleet.FullAccess())
		got, _ := cached.Get(view, org.ID).Select("", fleet.FullAccess())
		if !slices.EqualFunc(got.Hosts, fresh.Hosts, func(a, b *fleet.Host) bool { return reflect.DeepEqual(a.Summary, b.Summary) }) {
			t.Fatalf("the cache is stale after %s", what)
		}
		for _, h := range got.Hosts {
			if doc := document.Host(view, h.Row, lookup.Show{}); doc.State != h.Summary.State || doc.Sync != h.Summary.Sync {
				t.Fatalf("after %s the summary is %+v, but the host is %+v", what, h.Summary, doc)
			}
		}
	}
	first, snapshot, planner, deferred := f.db.Local(), f.db.Save(t), orchestrate.NewPlanner(f.db), 0
	check("the start", first)
	for _, w := range [][3]string{
		{"POST", inProd + "/hosts/", `{"name": "new"}`},
		{"PUT", seededPath(0), `{"environment": "staging"}`},
		{"DELETE", seededPath(1) + "/compliance/", ""},
		{"POST", seededPath(2) + "/applications/", `{"application": "web"}`},
		{"DELETE", inProd + "/hosts/new", ""},
		{"POST", inProd + "/settings/", `{"key": "port", "value": 1}`},
		{"PUT", inAcme + "/applications/db", `{"name": "sql"}`},
		{"PUT", inStaging, `{"name": "test"}`},
	} {
		f.write(w[0], w[1], w[2])
		for check(w[1], f.db.Local()); orchestrate.HasDeferredPlans(f.db.Local()); deferred++ {
			if _, _, err := planner.Step(t.Context()); err != nil {
				t.Fatal(err)
			}
			check("planning", f.db.Local())
		}
	}
	id := f.raw("POST", inAcme+"/environments/test/settings/?batch=1", `{"key": "port", "value": 2}`).header.Get(spec.HeaderRollout)
	for orchestrate.HasDeferredPlans(f.db.Local()) {
		if _, _, err := planner.Step(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	check("the start of a rollout", f.db.Local())
	f.write("PUT", inAcme+"/rollouts/"+id+"/_pause", "")
	if check("its pause", f.db.Local()); f.hosts("q=reason:*paused").Total == 0 {
		t.Error("no host waits for the paused rollout")
	}
	if deferred == 0 {
		t.Error("no write was deferred")
	}
	check("going back to an earlier view", first)
	f.db.Restore(t, snapshot)
	check("a restore", f.db.Local())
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
		"host.created": inProd + "/hosts/a%20b", "setting.deleted": inProd + "/hosts/a%20b/settings/port", "change.created": seededPath(0) + "/changes/1",
		"drift.deleted": seededPath(1) + "/compliance/applications/web/files/site.conf",
	} {
		if !slices.ContainsFunc(events.Items, func(e spec.Event) bool { return e.Kind == kind && e.Path == path }) {
			t.Errorf("no %s at %s among %+v", kind, path, events.Items)
		}
	}
}

func TestEditedSelectorSelectsOtherHosts(t *testing.T) {
	t.Parallel()
	newSite(t).seed().play([]exchange{
		{"POST", inAcme + "/selectors/", `{"name": "some", "q": "db*"}`, 201, ""},
		{"GET", inAcme + "/hosts/?q=group:some", "", 200, `"items":[]`},
		{"PUT", inAcme + "/selectors/some", `{"q": "web*"}`, 200, `"q":"web*"`},
		{"GET", inAcme + "/hosts/?q=group:some", "", 200, `"name":"web1"`},
	})
}
