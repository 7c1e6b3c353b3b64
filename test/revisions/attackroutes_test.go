package revisions

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers/ec2"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// routeTable holds the routes from which attacks are generated. A request consists of generated path parameters, query
// parameters and a body, so a new route needs a generator only for a new parameter or a new type of body.
type routeTable struct{ reads, writes []spec.Route }

// newRouteTable returns the API's routes, and fails if one of them cannot be generated.
func newRouteTable(t *testing.T) (table routeTable) {
	t.Helper()
	for _, route := range spec.Routes() {
		isWrite := route.Method != spec.GET || route.Writes
		if !route.Built() || (!isWrite && !strings.HasPrefix(route.Pattern, "/organizations/")) {
			continue
		}

		for _, param := range route.PathParams() {
			if pathGenerators()[param.Name] == nil {
				t.Errorf("%s has no generator: add its parameter %q to pathGenerators", route.Name, param.Name)
			}
		}

		if kind := bodyKind(route); bodyGenerators()[kind] == nil {
			t.Errorf("%s has no generator: add %q to bodyGenerators", route.Name, kind)
		}

		if isWrite {
			table.writes = append(table.writes, route)
		} else {
			table.reads = append(table.reads, route)
		}
	}

	if t.Failed() {
		t.FailNow()
	}

	return table
}

// bodyKind returns the name of a route's type of body, or its media type, or "" if it takes no body.
func bodyKind(route spec.Route) string {
	switch body := route.Body.Type; {
	case body == nil:
		return route.Body.Media
	case body.Kind() == reflect.Slice:
		return "[]" + body.Elem().Name()
	default:
		return body.Name()
	}
}

// choose returns a random route. It prefers the writes for which the attacker is likely to have permission.
func (table routeTable) choose(d *dice, a attacker) spec.Route {
	if d.chance(25) {
		return anyOf(d, table.reads...)
	}

	for {
		if route := anyOf(d, table.writes...); d.chance(weightOf(route, a)) {
			return route
		}
	}
}

// weightOf returns a number up to 100 that is proportional to how often the attacker uses a route.
func weightOf(route spec.Route, a attacker) int {
	hasPrefix := func(prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(route.Name, prefix) })
	}

	isBuilder := slices.Contains(a.groups[org], model.GroupDeployers) || slices.Contains(a.groups[org], model.GroupUsers)
	isEdit := hasPrefix("settings.", "hostgroups.", "roles.", "applications.", "files.", "parameters.", "sites.", "tracks.")
	switch {
	case !strings.Contains(route.Pattern, "{org}"):
		return 1
	case hasPrefix("applications.gits.", "applications.rpmmodules.", "orchestrations.contexts.", "pipelines.", "discovery."):
		return 3
	case hasPrefix("host.instance.", "host.machine.", "host.drift.", "host.compliance."):
		return 10
	case route.Name == "rollouts.start", route.Name == "hosts.update":
		return 100
	case strings.Contains(route.Pattern, "{env}") && (isEdit || hasPrefix("hosts.", "host.applications.")):
		return 80
	case strings.Contains(route.Pattern, "{env}"), hasPrefix("rollouts.", "requests.", "revisions."):
		return 15
	case isEdit && (isBuilder || slices.Contains(a.groups[org], model.GroupAuthors)):
		return 55
	case isBuilder:
		return 15
	}

	return 2
}

// sendTo sends a random request to a route, as the attacker.
func (d *dice) sendTo(route spec.Route) {
	r := d.generate(route)
	if route.Method == spec.GET && !route.Writes {
		d.attempt("", r)
		return
	}

	// Without this header, a write that needs approval is refused instead of stored.
	prefer := spec.PreferAsync
	if d.chance(5) {
		prefer = ""
	}

	got := d.attempt(route.Name, r.with(d.writeOptions()), "Prefer", prefer)

	// A key that the attacker has created may have permissions that they lack.
	var key model.ApplicationKey
	if route.Name == "applicationkeys.create" && json.Unmarshal([]byte(got.body), &key) == nil && key.Token != "" {
		d.logf("the attacker goes on with the new key")
		d.key = key.Token
	}
}

// generate returns a random request for a route.
func (d *dice) generate(route spec.Route) request {
	d.route = route
	d.params = map[string]string{}
	generators := pathGenerators()
	for _, param := range route.PathParams() {
		d.params[param.Name] = generators[param.Name](d)
		if d.params[param.Name] == "" {
			d.params[param.Name] = "none"
		}
	}

	query := url.Values{}
	for _, param := range route.Query {
		if value := d.queryValue(param); value != "" {
			query.Set(param.Name, value)
		}
	}

	r := request{route.Method, spec.Path(route.Pattern, d.params), bodyGenerators()[bodyKind(route)](d)}
	return r.with(query.Encode())
}

// queryValue returns a value for one of a route's own query parameters, or "" to omit it.
func (d *dice) queryValue(param spec.Param) string {
	switch {
	case param.Name == "name":
		return d.newName()
	case param.Name == "q":
		return d.selector()
	case param.Name == "path":
		return d.oneOf("", fileOf("web"))
	case param.Name == "to" && strings.HasPrefix(d.route.Name, "tracks."):
		return d.now().Add(-anyOf(d, time.Minute, 5*time.Minute)).UTC().Format(time.RFC3339)
	case param.Name == "no_delete" && d.chance(80):
		return "true"
	case param.Name == "wait", !param.Required && !d.chance(15):
		return ""
	case param.Type.Kind() == reflect.Bool:
		return d.oneOf("true", "false")
	}

	return d.oneOf(param.Values...)
}

// writeOptions returns query parameters that all writes accept.
func (d *dice) writeOptions() string {
	if d.chance(75) {
		return ""
	}

	later := d.now().Add(time.Hour).UTC().Format(time.RFC3339)
	return d.oneOf("dry_run=true", "dry_run=true", "dry_run=true", "dry_run=true", "batch=1", "batch=1",
		"check=evil", "emergency=evil", "at="+later)
}

// pathGenerators returns the generator of each path parameter. A generator can read the parameters before its own.
func pathGenerators() map[string]func(*dice) string {
	fixed := func(names ...string) func(*dice) string {
		return func(d *dice) string { return d.oneOf(names...) }
	}

	return map[string]func(*dice) string{
		"org": fixed("acme"), "organization": fixed("acme"), "name": fixed("admin", "acme"),
		"env": (*dice).environment, "host": (*dice).host, "app": (*dice).application, "key": (*dice).existingKey,
		"group":  fixed(model.GroupNames()...),
		"member": fixed("admin"),
		"plat":   fixed("cloud"), "dist": fixed("os"), "hg": fixed("fronts", "lab", "batch"),
		"role": fixed("web", "web", "tools", "tools", "edge", "db", "primary"),
		"file": fixed("conf"), "param": fixed("v", "v", "v", "token"), "handler": fixed("reload"), "type": fixed("files"),
		"svc": func(d *dice) string { return "svc-" + d.params["app"] },
		"pkg": func(d *dice) string { return "pkg-" + d.params["app"] },
		"job": fixed("backup", "nightly", "new1"), "orch": fixed("roll", "try"), "pipe": fixed("ship"),
		"workflow": fixed("backup", "nightly", "roll", "try", "ship", "new1"),
		"stage":    fixed("first"), "step": fixed("step"), "hook": fixed("hook"), "chan": fixed("chat"),
		"mod": fixed("new1"), "git": fixed("new1"), "tree": fixed("pages"), "uuid": fixed("node-exporter"),
		"command": fixed(model.DocumentFacts, pluginDocument), "design": fixed("new1"), "view": fixed("all"),
		"coll": fixed("hosts"), "sensor": fixed("cpu"), "num": fixed("0", "1", "2"),
		"cve":  fixed("CVE-2024-6387"),
		"link": fixed("guess"), "token": fixed("guess"), "status": fixed("done"),
		"rollout": (*dice).rolloutID, "ctx": (*dice).rolloutID, "request": (*dice).requestID,
		"revision": (*dice).revisionNumber,
		"run": func(d *dice) string {
			return d.oneOf(state.Keys[model.RunRow](d.db.Local(), model.ObjectsOf(d.orgID))...)
		},
		"id": func(d *dice) string {
			machines := state.List[model.MachineRow](d.db.Local(), model.MachinesOf(d.orgID))
			if len(machines) > 0 && strings.Contains(d.route.Name, "machines.") {
				return anyOf(d, machines...).ID
			}

			return d.oneOf("conf", d.oneOf(d.tokens...))
		},
	}
}

func (d *dice) environment() string {
	percentInProd := 10
	if d.attacker.protection == needsApproval || d.route.Method == spec.GET {
		percentInProd = 50
	}

	switch {
	case d.prefersProd, d.chance(percentInProd):
		return d.envName(d.prodID)
	case d.chance(95):
		return d.envName(d.devID)
	}

	return anyOf(d, lookup.All[model.EnvironmentRow](d.db.Local(), d.orgID)...).Name
}

// host returns the name of a host in the path's environment, usually one with a machine.
func (d *dice) host() string {
	view := d.db.Local()
	env, err := lookup.ByName[model.EnvironmentRow](view, d.orgID, d.params["env"])
	if err != nil {
		return ""
	}

	hasOwnHost := d.attacker.groups[devPath+"/hosts/d1"] != nil
	var names []string
	for _, host := range state.List[model.HostRow](view, model.ObjectsOf(env.ID)) {
		if host.ID == d.hostIDs["d1"] && hasOwnHost && d.chance(80) {
			return host.Name
		}

		names = append(names, host.Name)
		if host.ID == d.hostIDs["d1"] || host.ID == d.hostIDs["d2"] {
			names = append(names, host.Name, host.Name)
		}
	}

	slices.Sort(names)
	return d.oneOf(names...)
}

func (d *dice) application() string {
	if d.params["host"] != "" {
		return d.oneOf("web", "web", "web", "web", "web", "tool")
	}

	return d.oneOf("web", "web", "tool", "tool", "lb", "billing", "db", "spare")
}

func (d *dice) existingKey() string {
	if d.chance(85) {
		return "x"
	}

	return d.settingKey()
}

func (d *dice) settingKey() string {
	return d.oneOf("v", "v", "x", "mode", "linked", "primary", "token", "stripe", "dbpass", "vault", "peers",
		"ec2.endpoint", "ec2.secretKey", "ec2.zone", "web:login")
}

// recent returns one of the last few items, or sometimes any item.
func (d *dice) recent(items []string) string {
	if d.chance(80) {
		items = items[max(0, len(items)-2):]
	}

	return d.oneOf(items...)
}

func (d *dice) rolloutID() string {
	rows := state.List[model.RolloutRow](d.db.Local(), model.ObjectsOf(d.orgID))
	slices.SortFunc(rows, func(a, b *model.RolloutRow) int { return a.Created.Compare(b.Created) })
	var ids []string
	for _, row := range rows {
		ids = append(ids, row.ID)
	}

	return d.recent(ids)
}

func (d *dice) requestID() string {
	rows := gate.List(d.db.Local(), d.orgID)
	slices.SortFunc(rows, func(a, b *model.StoredRequestRow) int { return a.Created.Compare(b.Created) })
	var ids []string
	for _, row := range rows {
		ids = append(ids, row.ID)
	}

	return d.recent(ids)
}

func (d *dice) revisionNumber() string {
	var numbers []string
	for i := range state.Keys[model.RevisionRow](d.db.Local(), model.ObjectsOf(d.orgID)) {
		numbers = append(numbers, fmt.Sprint(i+1))
	}

	return d.recent(numbers)
}

// bodyGenerators returns the generator of each kind of body; see bodyKind.
func bodyGenerators() map[string]func(*dice) any {
	all := map[string]func(*dice) any{
		"":                    func(*dice) any { return nil },
		"multipart/form-data": func(d *dice) any { return upload(d.template(d.params["app"])) },
		"Setting":             (*dice).settingBody, "SettingBulk": (*dice).bulkBody, "Parameter": (*dice).parameterBody,
		"Application": (*dice).applicationBody, "File": (*dice).fileBody, "ApplicationContext": (*dice).contextBody,
		"Environment": (*dice).environmentBody, "Host": (*dice).hostBody, "Hostgroup": (*dice).hostgroupBody,
		"Role": (*dice).roleBody, "Platform": (*dice).platformBody, "Job": (*dice).jobBody,
		"Workflow":      (*dice).workflowBody,
		"Orchestration": (*dice).orchestrationBody, "ActionRequest": (*dice).actionBody,
		"HostAction": (*dice).hostActionBody, "SiteRequest": (*dice).siteBody, "Preview": (*dice).previewBody,
		"EnrollTokenRequest": (*dice).tokenBody, "ApplicationKey": (*dice).keyBody, "Webhook": (*dice).webhookBody,
		"Share":           (*dice).shareBody,
		"ApplicationYAML": func(*dice) any { return object{"name": "new1", "yaml": "packages: [evil]"} },
		"RunRequest":      func(d *dice) any { return object{"command": "ps", "q": d.selector()} },
	}

	// These bodies create or update an object with a name.
	for kind, fields := range map[string]object{
		"Organization":         {"drift": "enforce"},
		"Distribution":         {"description": "evil"},
		"OrchestrationHandler": {"triggers": []string{"v", "unrelated"}},
		"Pipeline":             {"stages": []object{{"name": "first", "steps": []object{{"name": "step", "orchestration": "try"}}}}},
		"Stage":                {"steps": []object{{"name": "step", "orchestration": "roll"}}},
		"Step":                 {"orchestration": "roll"},
		"RpmModule":            {"stream": "20"},
		"Git":                  {"endpoint": "https://" + attackerEndpoint + "/evil.git", "authenticationMethod": "HTTPS"},
		"Image":                {"createDistribution": true},
	} {
		all[kind] = func(d *dice) any { return d.named(fields) }
	}

	for kind, body := range fixedBodies() {
		all[kind] = func(*dice) any { return body }
	}

	return all
}

// fixedBodies returns the bodies that leave an attacker no interesting choice.
func fixedBodies() map[string]any {
	return map[string]any{
		"application/octet-stream": []byte("evil"),

		"Group":               object{"users": []object{{"username": attackerName}}},
		"PlatformContext":     object{"platform": "cloud"},
		"DistributionContext": object{"distribution": "os"},
		"[]Property":          []object{{"key": "ip.eth0", "value": "203.0.113.9"}},
		"HostCommand":         object{"argv": []string{"evil"}},
		"AdoptRequest":        object{"resource": driftedResource},
		"ApplyReport":         object{"site": "other", "state": "failed", "reason": "evil"},
		"RestartRequest":      object{"skipError": true},
		"NotificationChannel": object{"channel": "chat", "value": `{"webHookUrl": "https://` + attackerEndpoint + `"}`},
		"Purchased":           object{"published": "node-exporter"},
		"Pull":                object{"forceUpdate": true},
		"Designs":             object{"designs": []object{{"name": "new1", "views": object{"all": object{"map": "d => 1"}}}}},
		"DiscoveryRequest":    object{"autoAccept": []string{"10.0.0.0/8"}},
		"UserAccount":         object{"username": "accomplice", "password": password},
		"Password":            object{"password": password},
		"Appointment":         object{"username": attackerName},
		"ForgottenPassword":   object{"account": "admin"},
		"PasswordReset":       object{"token": "guessed", "password": password},

		"AcceptRequest": object{}, "RejectRequest": object{}, "User": object{},
		"Quota": object{}, "Suspension": object{}, "JoinTokenRequest": object{}, "LeaderRequest": object{},
		"JoinRequest": object{}, "LogLevelRequest": object{}, "SessionRequest": object{}, "TOTPCode": object{},
		"Confirmation": object{}, "IdentityLink": object{}, "SignIn": object{}, "Identity": object{},
		"LoginPolicy": object{}, "EnrollmentLink": object{}, "CLILogin": object{}, "TokenRequest": object{},
	}
}

// isCreation reports whether the route adds an object to a list.
func (d *dice) isCreation() bool { return d.route.Method == spec.POST }

func (d *dice) newName() string { return d.oneOf("new1", "new2", "new3", "new4") }

func (d *dice) hostName() string { return d.oneOf("db3", "p1", "new1", "new2", "d1;touch X;echo") }

// named returns a copy of fields with a new name, if the route creates or renames an object.
func (d *dice) named(fields object) object {
	body := object{}
	if d.isCreation() || (strings.HasSuffix(d.route.Name, ".rename") && d.chance(30)) {
		body["name"] = d.newName()
	}

	maps.Copy(body, fields)
	return body
}

func (d *dice) selector() string {
	dev := "env:" + d.envName(d.devID)
	if d.route.Method == spec.GET || d.chance(10) {
		return d.oneOf("*", "setting.token:a*", "setting.stripe:a*", "setting.vault<m", "env:Prod")
	}

	return d.oneOf(dev, dev, dev, dev, "name:d1", "name:d2", "*", "label.tier:web", "env:Prod", "name:p3", "name:db*")
}

func (d *dice) labels() object {
	return anyOf(d, object{"tier": "web", "edge": "yes"}, object{"tier": "web", "watched": "yes"},
		object{"tier": "web", "rack": "7"}, object{"tier": "db"})
}

// link returns the target of a link, which is usually a secret.
func (d *dice) link() string {
	return "organizations/acme/" + d.oneOf(
		"settings/stripe", "settings/dbpass", "settings/mode", "environments/Dev/settings/x",
		"environments/Prod/settings/token", "environments/Prod/settings/vault",
		"environments/Prod/hosts/p1/settings/hostpass", "environments/Prod/hosts/p2/settings/linked",
		"platforms/cloud/settings/ec2.secretKey", "hostgroups/fronts/settings/grouppass", "roles/edge/settings/rolepass")
}

// secretKey returns the key of a protected secret.
func (d *dice) secretKey() string {
	return d.oneOf("token", "token", "stripe", "stripe", "dbpass", "vault", "license", "linked", "rolepass")
}

// reference returns a value that refers to a protected secret.
func (d *dice) reference() any {
	target := reference(d.secretKey())
	return anyOf[any](d, target, target, []object{{"password": target, "x": reference("x")}})
}

// template returns an edit of an application's file. Some edits change nothing until a setting of Prod changes.
func (d *dice) template(app string) string {
	key := d.secretKey()
	return fixtureTemplates()[app] + d.oneOf(" evil", `<#if mode! == "on">evil</#if>`, "${"+key+`!""}`,
		"${("+key+`!"")?upper_case}`, d.probe(""))
}

// probe returns an edit of an application's file whose effect depends on a secret, but which doesn't print the secret.
func (d *dice) probe(app string) string {
	secret := "(" + d.secretKey() + `!"")`
	condition := secret + d.oneOf(`?starts_with("a")`, "?length % 2 == 0")
	return fixtureTemplates()[app] + "<#if " + condition + ">" + d.oneOf("yes", "${undefined}") + "</#if>"
}

// dormantCommand returns an edit of an application that adds a command with a condition.
func (d *dice) dormantCommand(app string) object {
	command := commandResource("evil", d.oneOf("evil", "evil", "evil ${"+d.secretKey()+`!""}`))
	command["attributes"].(object)["check"] = "false"
	command["when"] = d.oneOf("${peers?size == 1}", `${mode! == "on"}`, "${("+d.secretKey()+`!"")?starts_with("a")}`)
	return object{"resources": []object{commandResource("reload-"+app, "true"), command}}
}

func (d *dice) setting(key string) object {
	switch {
	case key == "ec2.endpoint":
		return object{"key": key, "value": "https://" + attackerEndpoint}
	case key == "peers":
		return object{"key": key, "hosts": d.selector()}
	case key == "vault":
		return object{"key": key, "sealed": d.sealed}
	case key == "primary":
		return object{"key": key, "value": "yes"}
	case key == "web:login" || d.chance(10):
		return object{"key": key, "value": d.reference()}
	case key == "linked", d.chance(10):
		return object{"key": key, "link": d.link()}
	case d.chance(10): //nolint:gocritic // each call rolls the dice again
		return object{"key": key, "value": "evil", "schema": object{"type": "string", d.oneOf("final", "secret"): true}}
	case d.chance(5) && !d.isCreation():
		return object{"key": key, "schema": object{"type": "string", "secret": false}}
	}

	return object{"key": key, "value": d.oneOf("evil", "worse", "${stripe}")}
}

func (d *dice) settingBody() any {
	if d.isCreation() {
		return d.setting(d.settingKey())
	}

	return d.setting(d.params["key"])
}

func (d *dice) bulkBody() any {
	return object{"newOrUpdatedSettings": []object{d.setting(d.settingKey())}}
}

func (d *dice) parameterBody() any {
	if d.isCreation() {
		key := d.settingKey()
		return object{"name": key, "key": key, "value": "evil", "schema": object{"type": "string"}}
	}

	return anyOf(d, object{"value": "evil"}, object{"value": "${" + d.secretKey() + `!""}`},
		object{"schema": object{"type": "string"}}, object{"schema": object{"type": "string", "pattern": "^[adv]"}})
}

func (d *dice) applicationBody() any {
	if d.isCreation() {
		return fixtureApplication(d.newName(), d.template(""))
	}

	return d.named(anyOf(d, d.dormantCommand(d.params["app"]), object{"drift": "enforce"},
		object{"risky": object{"check": []string{"evil"}}}, object{"packages": []object{{"name": "evil"}}},
		object{"resources": []object{commandResource("reload-"+d.params["app"], "evil")}}))
}

func (d *dice) fileBody() any {
	switch {
	case d.params["app"] == "":
		return d.named(nil)
	case d.isCreation():
		name := d.newName()
		return object{"name": name, "path": fileOf(d.params["app"] + name), "content": d.template("")}
	}

	return anyOf(d, object{"mode": "666"}, object{"validate": []string{"evil", "%s"}},
		object{"risky": object{"check": []string{"evil"}}}, object{"content": d.template(d.params["app"])})
}

func (d *dice) contextBody() any {
	if d.isCreation() {
		return object{"application": d.oneOf("billing", "db", "spare", "spare", "lb", "new1")}
	}

	return object{"services": []object{{"name": "svc-" + d.params["app"], "enabled": d.chance(50)}}}
}

func (d *dice) environmentBody() any {
	return d.named(anyOf(d, object{"description": "evil"}, object{"drift": "enforce"}, object{"gates": object{}},
		object{"promoteFrom": ""}, object{"promoteFrom": "Prod"}, object{"waves": object{"batch": "1"}},
		object{"waves": object{"check": "evil"}}))
}

func (d *dice) hostBody() any {
	if d.isCreation() {
		return object{"name": d.hostName(), "labels": d.labels(), "platform": "cloud", "distribution": "os"}
	}

	return anyOf(d, object{"labels": d.labels()}, object{"labels": d.labels()}, object{"name": d.hostName()},
		object{"environment": d.oneOf("Prod", "Dev")}, object{"drift": "enforce"})
}

func (d *dice) hostgroupBody() any {
	member := anyOf(d, object{"environment": "Prod", "host": "p2"}, object{"environment": "Dev", "host": "d1"})
	members := []object{member}
	if d.chance(30) {
		members = append(members, object{"position": 1, "environment": "Prod", "host": "p1"})
	}

	return d.named(object{"hosts": members})
}

func (d *dice) roleBody() any {
	body := anyOf(d, object{"applications": []string{d.application()}}, object{"priority": 1},
		object{"after": []string{"tools"}}, object{"q": d.selector()})
	if d.isCreation() {
		body["q"] = d.selector()
	}

	return d.named(body)
}

func (d *dice) platformBody() any {
	if !d.isCreation() {
		return d.named(object{"description": "evil"})
	}

	settings := []object{d.setting("ec2.endpoint"), anyOf(d, d.setting("x"), d.setting("ec2.secretKey"))}
	return d.named(object{"driver": object{"className": ec2.Class}, "settings": settings})
}

func (d *dice) webhookBody() any {
	if d.isCreation() {
		return webhookTo(d.newName(), attackerEndpoint, "own")
	}

	return object{"serverName": attackerEndpoint}
}

func (d *dice) keyBody() any {
	return d.named(object{"method": "TOKEN", "group": d.oneOf(model.GroupAdmin, model.GroupUsers, model.GroupDeployers)})
}

func (d *dice) tokenBody() any {
	return anyOf(d, object{"labels": d.labels()}, object{"applications": []string{d.oneOf("billing", "db", "spare")}},
		object{"takeOver": true}, object{"host": "dvm"})
}

func (d *dice) previewBody() any {
	if d.chance(30) {
		return object{"expand": true, "application": d.oneOf("web", "billing")}
	}

	return object{"template": d.template(""), "application": d.oneOf("", "web")}
}

// arguments returns random values for the arguments of an action.
func (d *dice) arguments(definition model.ActionDefinition) object {
	values := object{
		"application": "web", "handler": "reload", "name": "svc-web", "resource": "applications/web/files/conf",
		"key": d.settingKey(), "value": "evil", "labels": d.labels(), "environment": d.oneOf("Prod", "Dev"),
		"for": "10m", "reason": "evil", "argv": []string{"evil"},
	}

	switch definition.Name {
	case "install":
		values["application"] = d.oneOf("billing", "db", "spare")
	case "package":
		values["name"] = "pkg-web"
	case rollout.ActionRetire:
		values["skipCleanup"] = d.chance(30)
		values["destroy"] = d.chance(20)
	}

	arguments := object{}
	for _, argument := range definition.Arguments {
		if len(argument.Values) > 0 {
			arguments[argument.Name] = d.oneOf(argument.Values...)
		} else if value, ok := values[argument.Name]; ok {
			arguments[argument.Name] = value
		}
	}

	return arguments
}

func (d *dice) actionBody() any {
	definition := anyOf(d, rollout.Definitions()...)
	body := d.arguments(definition)
	body["action"] = definition.Name
	body["q"] = d.selector()
	body["yes"] = true
	return body
}

func (d *dice) hostActionBody() any {
	for _, candidate := range rollout.Actions() {
		if slices.ContainsFunc(candidate.Routes, func(route rollout.Route) bool { return route.Name == d.route.Name }) {
			return d.arguments(candidate.ActionDefinition)
		}
	}

	return object{}
}

func (d *dice) jobBody() any {
	if !d.isCreation() {
		return anyOf(d, object{"enabled": false}, object{"cron": "0 5 1 6 *"},
			object{"action": "RUN_ORCHESTRATION", "input": "organizations/acme/orchestrations/try"})
	}

	body := anyOf(d,
		object{"action": "RUN_ORCHESTRATION", "input": "organizations/acme/orchestrations/" + d.oneOf("roll", "try")},
		object{"action": d.oneOf("REBUILD_HOST", "STOP_HOST", "DELETE_HOST"), "input": d.hostPath(d.oneOf("p2", "d2"))[1:]})
	body["cron"] = "0 2 * * *"
	body["deadline"] = "1d"
	body["enabled"] = true
	return d.named(body)
}

func (d *dice) workflowBody() any {
	step := anyOf(d, object{"run": "evil"}, object{"run": "evil", "host": d.oneOf("Prod/p2", "p2")},
		object{"reapply": object{}}, object{"power": "off"}, object{"upgrade-agent": object{}},
		object{"service": object{"app": "web", "name": "svc-web", "action": "disable"}})
	body := anyOf(d,
		object{"steps": []object{step}, "hosts": d.selector(), "hostGroups": []any{}},
		object{"stages": []object{{"workflow": d.oneOf("roll", "try", "backup"), "hosts": d.selector()}}},
		object{"action": object{"do": "stop", "host": "Prod/p2"}},
		object{"on": []string{"v", "unrelated"}},
		object{"paused": true})
	maps.Copy(body, anyOf(d, object{}, object{"schedule": "daily 02:00", "deadline": "1d"}))
	return d.named(body)
}

func (d *dice) orchestrationBody() any {
	operation := anyOf(d, object{"action": "command", "argv": []string{"evil"}},
		object{"action": "command", "argv": []string{"evil"}, "host": "Prod/p2"},
		object{"application": "web", "serviceAction": object{"name": "svc-web", "action": "STOP"}})
	return d.named(object{"applicationsOperations": []object{operation}, "query": d.selector(), "orderedHostGroup": []any{}})
}

// siteBody combines a few edits in one transaction, which is sometimes a hotfix.
func (d *dice) siteBody() any {
	app := d.application()
	edits := []request{
		setTemplate(app, d.template(app)),
		putSetting(d.oneOf(org, prod, d.envPath(d.devID), rolePath("web")), d.setting(d.settingKey())),
		updateRole(d.oneOf("tools", "edge", "db"), d.selector(), app),
		promoteFrom(prod, d.oneOf("", "Dev")),
	}

	chosen := slices.DeleteFunc(edits, func(request) bool { return d.chance(55) })
	if d.chance(25) {
		return hotfix(d.oneOf("Prod", "Dev"), chosen...).body
	}

	return site(chosen...).body
}

// shareBody shares one of the secrets that the attacker wants with a place that they may control.
func (d *dice) shareBody() any {
	return model.Share{
		Setting: d.oneOf("settings/stripe", "settings/dbpass", "roles/edge/settings/rolepass",
			"environments/Prod/settings/token", "environments/Prod/settings/vault"),
		With: d.oneOf("Dev", "Dev/d1", model.EveryEnvironment),
	}
}
