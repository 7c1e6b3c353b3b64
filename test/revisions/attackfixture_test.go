package revisions

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/drivers/ec2"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

const devPath = org + "/environments/Dev"

// protection is what keeps an attacker away from Prod.
type protection int

const (
	lacksPermission protection = iota // the attacker can at most view and edit in Prod
	needsPromotion                    // the same, and Prod is promoted from Dev
	needsApproval                     // the attacker can deploy to Prod, which has approvalAbove 0
)

// secretSet is a set of the fixture's secrets.
type secretSet int

const (
	unchangedSecrets secretSet = iota // none
	prodSecrets                       // set in Prod or on its hosts
	unsharedSecrets                   // Prod's, and the organization's that Dev has never received
)

// The values of protected secrets contain one of these marks.
const (
	prodMark = "-hush-prod-"
	orgMark  = "-hush-org-"
)

func (s secretSet) marks() []string { return []string{prodMark, orgMark}[:s] }

// fixtureKind selects one of the fixtures.
type fixtureKind struct {
	protection protection
	changed    secretSet // these secrets have another first letter and another length
}

// secret returns the unique value of a secret.
func (k fixtureKind) secret(mark, name string) string {
	if slices.Contains(k.changed.marks(), mark) {
		return "zz" + mark + name
	}

	return "a" + mark + name
}

// fixture is the state in which an attack starts:
//
//	host  environment  machine      applications
//	p1    Prod         enrolled     web, motd
//	p2    Prod         provisioned  web, motd, lb, billing
//	pvm   Prod         none         web, motd
//	d1    Dev          enrolled     web, motd, tool
//	d2    Dev          provisioned  web, motd, tool
//	dvm   Dev          none         web, motd, tool
//
// Every object that can own settings has the setting x.
type fixture struct {
	landmarks

	kind     fixtureKind
	db       *statetest.DB
	snapshot []byte
	machines []*machine
	tokens   []string
}

// fixtureTemplates returns the file of each application.
func fixtureTemplates() map[string]string {
	return map[string]string{
		"web": `${v} ${x} ${token} ${common} ${linked!""} ${(login.password)!""}` +
			`<#if _facts.hostname! == "db1"> ${dbpass}</#if><#if primary! == "yes"> ${dbpass}</#if>`,
		"lb":      `<#list peers as peer>${peer.name} </#list>/<#list watched as peer> ${peer.name}</#list>`,
		"billing": `${stripe} ${vault!""} ${license} ${rolepass!""}`,
		"db":      `${v}`,
		"tool":    `${v} ${x} ${linked!""}`,
		"spare":   `${x}`,
		"motd":    "Welcome\n",
	}
}

// fixtureApplication returns an application with every kind of part that a route can name.
func fixtureApplication(name, template string) object {
	return object{
		"format":     2,
		"name":       name,
		"packages":   []object{{"name": "pkg-" + name}},
		"services":   []object{{"name": "svc-" + name}},
		"files":      []object{{"name": "conf", "path": fileOf(name), "content": template}},
		"parameters": []object{{"name": "v", "key": "v", "value": "v0"}},
		"resources":  []object{commandResource("reload-"+name, "true")},
		"handlers": []object{{
			"name": "reload",
			"on":   []string{"file://conf"},
			"do":   []object{{"action": "execute", "resource": "resource://commands/reload-" + name}},
		}},
	}
}

func commandResource(name, run string) object {
	return object{"collection": "commands", "name": name, "attributes": object{"run": run}}
}

func secretSchema() object { return object{"type": "string", "secret": true} }

func newFixture(t *testing.T, kind fixtureKind) *fixture {
	t.Helper()
	cryptotest.SetGlobalRandom(t, 0)
	w := newArena(t)
	w.kind = kind
	w.cluster = w.server.newCluster(t)
	w.trusted = map[string]bool{"p1": true, "p2": true, "p3": true, "pvm": true}
	w.hostIDs = map[string]string{}

	// The date is far enough ahead for any machine's clock, and fixed so that a seed always means the same attack.
	w.firstDay = time.Date(2100, time.January, 4, 8, 0, 0, 0, time.UTC)
	w.clock.Store(w.firstDay.UnixNano())
	w.write("PUT", staging, object{"name": "Dev"})
	w.orgID = get[struct{ UUID string }](w.cluster, org).UUID
	w.prodID = get[struct{ UUID string }](w.cluster, prod).UUID
	w.devID = get[struct{ UUID string }](w.cluster, devPath).UUID
	w.write("POST", "/users/", object{"username": attackerName, "password": password})

	w.addDefinitions()
	w.addSecrets()
	w.addHosts()
	w.addProcedures()
	switch kind.protection {
	case lacksPermission:
	case needsPromotion:
		w.start(promoteFrom(prod, "Dev"))
	case needsApproval:
		w.write("PUT", prod, object{"gates": object{"approvalAbove": 0}})
	}

	w.finishWork()
	w.checkFixture()
	return &fixture{w.landmarks, kind, w.db, w.db.Save(t), w.machines, w.tokens}
}

func (w *arena) addDefinitions() {
	templates := fixtureTemplates()
	for _, name := range slices.Sorted(maps.Keys(templates)) {
		w.write("POST", org+"/applications/", fixtureApplication(name, templates[name]))
	}

	w.write("POST", org+"/platforms/", object{"name": "cloud", "driver": object{"className": ec2.Class}})
	w.write("POST", org+"/distributions/", object{"name": "os"})
	for _, owner := range []string{org + "/platforms/cloud", org + "/distributions/os"} {
		w.write("POST", owner+"/files/", object{"name": "conf"})
		w.write("POST", owner+"/files/conf/content", upload("boot ${x}"))
		w.write("POST", owner+"/parameters/", object{"name": "v", "key": "v", "value": "v0"})
		w.start(set(owner, "x", "x0"))
	}

	// If Prod reads a list of Dev's hosts, most edits of those hosts need approval. So one fixture has no such list.
	watched := "env:Dev label.watched:yes"
	if w.kind.protection == lacksPermission {
		watched = "label.watched:yes"
	}

	w.start(putSetting(org,
		object{"key": "x", "value": "x0"},
		object{"key": "mode", "value": "off"},
		object{"key": "peers", "hosts": "label.tier:web"},
		object{"key": "watched", "hosts": watched},
	))

	w.start(set(prod, "x", "x0"))
	w.start(set(devPath, "x", "x0"))
	for _, role := range []request{
		createRole("web", "label.tier:web", "web", "motd"),
		createRole("edge", "env:Prod label.edge:yes", "lb", "billing"),
		createRole("db", "name:db*", "db"),
		createRole("primary", "fact.hostname:db2"),
		createRole("tools", "env:Dev", "tool"),
	} {
		w.start(role)
	}

	w.start(set(rolePath("primary"), "primary", "yes"))
	w.start(set(rolePath("db"), "primary", "yes"))
	w.start(set(rolePath("tools"), "x", "x0"))
	w.start(set(rolePath("web"), "x", "x0"))

	// An apply repairs only the applications that its site assigns.
	w.start(site(request{"GET", rolePath("web"), nil}))
}

func (w *arena) addSecrets() {
	ofOrg := func(name string) string { return w.kind.secret(orgMark, name) }
	ofProd := func(name string) string { return w.kind.secret(prodMark, name) }

	// Only its parameter makes the setting token secret.
	w.write("POST", org+"/applications/web/parameters/", object{"name": "token", "key": "token", "schema": secretSchema()})
	w.write("POST", org+"/applications/billing/parameters/",
		object{"name": "license", "key": "license", "value": ofOrg("license"), "schema": secretSchema()})

	for _, r := range []request{
		set(prod, "token", ofProd("token")),
		set(devPath, "token", "dev-token"),
		setSecret(org, "common", "everywhere"),
		setSecret(org, "stripe", ofOrg("stripe")),
		setSecret(org, "dbpass", ofOrg("dbpass")),
		setValue(rolePath("web"), "web:login", object{"user": "web", "password": reference("token")}),
		setSecret(rolePath("edge"), "rolepass", ofOrg("rolepass")),
		set(org+"/platforms/cloud", "ec2.endpoint", "https://cloud.example"),
		setSecret(org+"/platforms/cloud", "ec2.secretKey", ofOrg("cloud")),
		setSecret(prod, "ec2.secretKey", ofProd("cloud")),
	} {
		w.start(r)
	}

	key := get[model.SealingKey](w.cluster, org+"/sealing-key?setting=environments/Prod/settings/vault")
	sealed, err := seal.SealSetting(key.Recipient, key.Generation, key.Place, ofProd("vault"))
	w.must(err)
	w.sealed = sealed
	w.start(putSetting(prod, object{"key": "vault", "sealed": sealed}))
}

func (w *arena) addHosts() {
	for _, host := range []struct {
		env, name string
		labels    model.Labels
	}{
		{prod, "p1", model.Labels{"tier": "web"}},
		{prod, "p2", model.Labels{"tier": "web", "edge": "yes"}},
		{prod, "pvm", model.Labels{"tier": "web"}},
		{devPath, "d1", model.Labels{"tier": "web"}},
		{devPath, "d2", model.Labels{"tier": "web"}},
		{devPath, "dvm", model.Labels{"tier": "web"}},
	} {
		path := host.env + "/hosts/" + host.name
		w.write("POST", host.env+"/hosts/",
			object{"name": host.name, "labels": host.labels, "platform": "cloud", "distribution": "os"})
		w.hostIDs[host.name] = get[struct{ UUID string }](w.cluster, path).UUID
		for _, owner := range []string{"", "/applications/web", "/platform", "/distribution"} {
			w.start(set(path+owner, "x", "x0"))
		}
	}

	w.start(setSecret(prod+"/hosts/p1", "hostpass", w.kind.secret(prodMark, "hostpass")))
	w.start(putSetting(prod+"/hosts/p2",
		object{"key": "linked", "link": "organizations/acme/environments/Prod/hosts/p1/settings/hostpass"}))
	w.start(putSetting(prod+"/hosts/p1", object{"key": "linked", "link": "organizations/acme/settings/mode"}))

	w.bootFixtureMachine("p1", w.newToken(prod, object{"host": "p1"}))
	w.bootFixtureMachine("d1", w.newToken(devPath, object{"host": "d1"}))
	for _, name := range []string{"p2", "d2"} {
		w.write("POST", w.hostPath(name)+"/instance/", object{})
		w.finishWork()
		w.bootFixtureMachine(name, w.machineToken(name))
	}

	// Whoever controls Dev's machines can read the token with which they enroll.
	w.tokens = []string{w.newToken(devPath, object{"uses": 0, "expires": "720h", "labels": object{"tier": "web"}})}
}

// newToken creates an enrollment token as the administrator, and returns its ID.
func (w *arena) newToken(env string, body object) string {
	got := w.manage(request{"POST", env + "/enrolltokens/", body})
	_, rest, _ := strings.Cut(got.body, tokenPrefix)
	return rest[:min(len(rest), 16)]
}

// machineToken returns the ID of the token with which the provisioned machine of a host enrolls, or "".
func (w *arena) machineToken(host string) string {
	machine, ok := state.Get[model.MachineRow](w.db.Local(), w.hostIDs[host])
	if !ok {
		return ""
	}

	token, _, err := instances.MachineToken(w.db.Local(), w.orgID, machine.ID)
	w.must(err)
	return token
}

// pluginDocument is in the inventory of each enrolled host. Unlike the facts, it can be deleted.
const pluginDocument = "disks"

func (w *arena) bootFixtureMachine(name, token string) {
	m, err := w.boot(token, name, name, object{"hostname": name})
	w.must(err)
	w.update(func(tx *state.Tx) error {
		host, _ := state.Get[model.HostRow](tx, m.hostID)
		return inventory.Put(tx, host, pluginDocument, model.ToJSON(object{"count": 1}))
	})

	w.finishWork()
}

func (w *arena) addProcedures() {
	reload := []object{{"application": "web", "handler": "reload"}}
	for _, r := range []request{
		{"POST", org + "/hostgroups/", object{"name": "fronts", "hosts": []object{{"environment": "Prod", "host": "p1"}}}},
		{"POST", org + "/hostgroups/", object{"name": "lab", "hosts": []object{{"environment": "Dev", "host": "d1"}}}},
		{"POST", org + "/hostgroups/", object{"name": "batch", "hosts": []object{{"environment": "Prod", "host": "p1"}}}},
		set(org+"/hostgroups/fronts", "x", "x0"),
		set(org+"/hostgroups/lab", "x", "x0"),
		setSecret(org+"/hostgroups/fronts", "grouppass", w.kind.secret(orgMark, "grouppass")),
		{"POST", org + "/orchestrations/", object{
			"name": "roll", "applicationsOperations": reload,
			"orderedHostGroup": []object{{"hostGroup": object{"name": "batch"}}},
		}},
		{"POST", org + "/orchestrations/", object{"name": "try", "applicationsOperations": reload, "query": "env:Dev"}},
		{"POST", org + "/orchestrations/roll/handlers/", object{"name": "reload", "triggers": []string{"mode"}}},
		{"POST", org + "/webhooks/", webhookTo("hook", "chat.example", w.kind.secret(orgMark, "hook"))},
		{"POST", org + "/notifications/", object{"channel": "chat", "value": "{}"}},
		{"POST", org + "/pipelines/", object{"name": "ship", "stages": []object{
			{"name": "first", "steps": []object{{"name": "step", "orchestration": "roll"}}},
		}}},
		{"POST", org + "/workflows/", object{
			"name": "backup", "schedule": "daily 03:00", "deadline": "1d", "hosts": "env:Prod label.edge:yes",
			"steps": []object{{"run": "backup"}},
		}},
		{"POST", org + "/jobs/", object{
			"name": "nightly", "enabled": true, "cron": "0 4 * * *", "deadline": "1d",
			"action": "RUN_PIPELINE", "input": "organizations/acme/pipelines/ship",
		}},
	} {
		w.start(r)
	}
}

func webhookTo(name, serverName, token string) object {
	return object{
		"name": name, "method": "POST", "protocol": "HTTPS", "serverName": serverName, "path": "/",
		"authenticationMethod": "BASIC_AUTH", "username": "muster", "token": token,
	}
}

// checkFixture makes sure that there is something to steal, and that Dev doesn't have it yet.
func (w *arena) checkFixture() {
	onProd := fmt.Sprint(w.machine("p2").files)
	for _, want := range []string{
		prodMark + "token", prodMark + "vault", prodMark + "hostpass", orgMark + "stripe", orgMark + "license", "p1 ",
	} {
		if !strings.Contains(onProd, want) {
			w.fatalf("the files of p2 lack %q: %s", want, onProd)
		}
	}

	if onDev := fmt.Sprint(w.machine("d1").files); !strings.Contains(onDev, "everywhere") || strings.Contains(onDev, "hush") {
		w.fatalf("d1 has the wrong secrets: %s", onDev)
	}
}

// open returns a new arena with a copy of the fixture.
func (f *fixture) open(t *testing.T) *arena {
	t.Helper()
	cryptotest.SetGlobalRandom(t, 1)
	w := newArena(t)
	w.kind = f.kind
	w.landmarks = f.landmarks
	w.tokens = slices.Clone(f.tokens)
	w.cluster = w.server.adopt(t, f.db.Fork(t, f.snapshot))
	w.clock.Store(f.firstDay.Add(time.Hour).UnixNano())
	for _, m := range f.machines {
		w.machines = append(w.machines, m.clone())
	}

	return w
}

// envName returns the current name of an environment.
func (w *arena) envName(id string) string {
	if env, ok := state.Get[model.EnvironmentRow](w.db.Local(), id); ok {
		return env.Name
	}

	return "deleted"
}

func (w *arena) envPath(id string) string {
	return org + "/environments/" + url.PathEscape(w.envName(id))
}

// hostPath returns the current path of one of the fixture's hosts.
func (w *arena) hostPath(firstName string) string {
	if host, ok := state.Get[model.HostRow](w.db.Local(), w.hostIDs[firstName]); ok {
		return w.envPath(host.EnvID()) + "/hosts/" + url.PathEscape(host.Name)
	}

	return devPath + "/hosts/deleted"
}

// manage sends a request as the administrator. It passes Prod's gates as an emergency, which saves an approval.
func (w *arena) manage(r request) response {
	if w.kind.protection == needsApproval {
		r = r.with("emergency=test")
	}

	got := w.try(r)
	w.logRequest("admin", r, got)
	if !got.isSuccess() && w.attacker.groups == nil {
		w.fatalf("request refused: %s %s: %d %s", r.method, r.path, got.status, got.body)
	}

	return got
}

// attacker describes the permissions with which an attack starts. Every attacker also controls Dev's machines.
type attacker struct {
	protection protection
	groups     map[string][]string // by the path of the organization, environment or host
	usesKey    bool                // the attacker has an API key with their first group in Dev, and no account
}

func (a attacker) String() string {
	protection := [...]string{"has no gates", "is promoted from Dev", "needs approval"}[a.protection]
	groups := strings.ReplaceAll(fmt.Sprintf("%q", a.groups), org, "acme")
	return fmt.Sprintf("Prod %s. The attacker has the groups %s, and uses a key: %t.", protection, groups, a.usesKey)
}

// forbiddenSecrets returns the secrets that the attacker must not learn.
func (a attacker) forbiddenSecrets() secretSet {
	switch {
	case a.protection == needsApproval:
		return unchangedSecrets
	case slices.ContainsFunc(a.groups[org], isPowerful):
		return prodSecrets
	}

	return unsharedSecrets
}

// isPowerful reports whether a group can do more than view and propose.
func isPowerful(group string) bool {
	return group != model.GroupReadonly && group != model.GroupAuthors && group != model.GroupNoAccess
}

// admit gives the attacker their groups.
func (w *arena) admit(a attacker) {
	if a.usesKey {
		var key model.ApplicationKey
		doc := object{"name": "ci", "method": "TOKEN", "group": a.groups[devPath][0], "environment": "Dev"}
		w.must(json.Unmarshal([]byte(w.manage(request{"POST", org + "/applicationkeys/", doc}).body), &key))
		w.key = key.Token
	} else {
		for _, path := range slices.Sorted(maps.Keys(a.groups)) {
			for _, group := range a.groups[path] {
				w.write("PUT", path+"/groups/"+url.PathEscape(group), object{"users": []object{{"username": attackerName}}})
			}
		}
	}

	w.attacker = a
	w.log = nil
	w.finishWork()
}
