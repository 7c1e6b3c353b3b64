package api_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// documentedGroups returns the permissions of each group, as docs/reference/access.md lists them.
func documentedGroups() map[string]string {
	return map[string]string{
		"no access":      "",
		"readonly":       "view",
		"authors":        "view edit",
		"operators":      "view operate",
		"shell-users":    "view shell",
		"secret-readers": "view secrets",
		"auditors":       "view edit operate deploy",
		"users":          "view edit operate deploy shell secrets",
		"admin":          "view edit operate deploy shell secrets admin",
	}
}

// documentedWrites returns the names of the routes that write, by the permissions that they require. It follows the
// documentation, and deliberately not the server's table of endpoints. In a name, * stands for any characters, and the
// longest matching name takes precedence.
func documentedWrites() map[string]string {
	return map[string]string{
		"view": "host.preview applications.convert sites.compare",
		"edit": `settings.* hostgroups.* environments.* hosts.* roles.* applications.* files.* parameters.* trees.*
			thumb.* platforms.* distributions.* purchased.* inventory.designs.* host.applications.* host.platform.*
			host.distribution.* sites.apply promotion.start tracks.* revisions.revert`,
		"operate": `hosts.patch hosts.reboot hosts.pause hosts.resume host.applications.handler.run
			host.applications.files.update host.applications.services.* host.changes.* host.compliance.* host.drift.*
			host.instance.start host.instance.stop host.instance.off host.instance.pause host.instance.resume
			host.instance.alerts.clear host.machine.reboot host.machine.upgrade_agent machines.retry
			workflows.* host.workflows.run jobs.* orchestrations.* host.orchestrations.run pipelines.* rollouts.* requests.reject requests.approve
			inventory.runs.* host.inventory.documents.delete`,
		"deploy": `host.applications.packages.* host.applications.services.disable host.instance.* host.machine.*
			host.facts.review.* machines.delete platforms.machines.delete webhooks.* notifications.* enrolltokens.*
			discovery.* hosts.retire hosts.observe hosts.manage`,
		"shell":        "hosts.run host.ssh.request",
		"secrets":      "shares.*",
		"edit deploy":  "sites.report",
		"edit secrets": "environments.clone hosts.clone platforms.clone distributions.clone",
		"admin": `organizations.* access.set environments.isolate environments.unisolate members.*
			groups.update *.groups.update applicationkeys.* invitations.*
			hostsessions.kill hostsessions.recording.delete loginpolicy.set`,

		// These depend on the object. The site's drift is in a file, and its job and request are an administrator's.
		"edit shell secrets":                "host.drift.adopt",
		"edit operate deploy shell secrets": "jobs.update",
		"requester":                         "requests.withdraw",
	}
}

// documentedReads is like documentedWrites, for the routes with the method GET.
func documentedReads() map[string]string {
	return map[string]string{
		"view":    "*",
		"operate": "host.machine.console.show",
		"deploy":  "enrolltokens.list discovery.show host.facts.review.show",
		"shell": `host.ssh.show host.terminal.show host.instance.files.show host.machine.screen.show
			host.machine.vnc.ws.show rollouts.output.show rollouts.live.show`,
		"secrets": "host.applications.files.show host.platform.files.show host.distribution.files.show *.link.show",
		"admin": `*groups.tree.show invitations.list organizations.key.show
			organizations.usage.list hostsessions.recording.show`,

		// These depend on the object. The site's file has a secret, and its document is the output of a plugin.
		"shell secrets": "host.applications.files.diff.show",
		"view shell":    "host.inventory.documents.show host.inventory.documents.diff.show",
	}
}

// documentedPermissions returns the permissions that a route requires, or nil if the tables lack it.
func documentedPermissions(r spec.Route) (permissions []string) {
	table := documentedWrites()
	if r.Method == spec.GET {
		table = documentedReads()
	}

	longest := 0
	for required, names := range table {
		for name := range strings.FieldsSeq(names) {
			if matches, _ := path.Match(name, r.Name); matches && len(name) > longest {
				longest = len(name)
				permissions = strings.Fields(required)
			}
		}
	}

	return permissions
}

// member is a user in one group.
type member struct {
	testCaller

	permissions []string
	depth       int // of the group: 0 for the organization, 1 for the environment, 2 for the host
}

func (m member) has(permissions ...string) bool {
	return !slices.ContainsFunc(permissions, func(p string) bool { return !slices.Contains(m.permissions, p) })
}

// TestEachGroupCanDoExactlyWhatItsPermissionsAllow tries every route as a member of every group of the organization,
// and a sample of them as members of the environment and the host. It also checks that no response has a secret unless
// the caller may read it.
func TestEachGroupCanDoExactlyWhatItsPermissionsAllow(t *testing.T) {
	longSequence(t)
	newHostileSite(t).tryGroups(t)
}

func (w *hostileSite) tryGroups(t *testing.T) {
	w.hideSecrets()
	members := w.addMembers()
	var shown secretsShown
	for i, r := range spec.Routes() {
		if !r.Built() || !strings.HasPrefix(r.Pattern, "/organizations/{org}") {
			continue
		}

		required := documentedPermissions(r)
		if required == nil {
			t.Errorf("add %s to documentedWrites", r.Name)
			continue
		}

		for j, m := range members {
			if m.depth > 0 && !w.exhaustive && (i+j)%8 != 0 {
				continue
			}

			answers := w.tryWithoutEffect(t, m, r)
			shown.check(t, m, r, answers)
			if want := expectedOutcome(m, r, required); want != "" && outcomeOf(answers[0]) != want {
				t.Errorf("%s %s (%s) as %s: want it %s, got %d %.200s",
					r.Method, r.Pattern, r.Name, m.role, want, answers[0].Code, problem(answers[0]))
			}
		}
	}

	if shown.any == 0 || shown.ofOrganization < 10 {
		t.Errorf("too few responses had a secret, so the test checks nothing: %+v", shown)
	}
}

// addMembers adds a user to each group of the organization, the environment and the host.
func (w *hostileSite) addMembers() (members []member) {
	hash := cheapHasher().Hash(callerPassword)
	groups := documentedGroups()
	var callers []testCaller
	for depth, where := range []string{"acme", "acme/Dev", "acme/Dev/web1"} {
		for _, group := range model.GroupNames() {
			permissions, ok := groups[group]
			if !ok {
				w.t.Fatalf("add the group %s to documentedGroups", group)
			}

			name := fmt.Sprintf("m%d-%s", depth, strings.ReplaceAll(group, " ", ""))
			w.person(name, hash)
			w.join(name, group, where)
			caller := testCaller{role: group + " of " + where}
			caller.headers = []string{"Authorization", basicAuth(name, callerPassword)}
			callers = append(callers, caller)
			members = append(members, member{caller, strings.Fields(permissions), depth})
		}
	}

	// Its deployers have isolated Dev, but its files are meant to read the organization's secrets.
	w.play([]exchange{{"PUT", inAcme + "/environments/Dev/_unisolate", "", 204, ""}})
	w.settle(callers)
	return members
}

// tryWithoutEffect is like tryAs, and checks that a dry run commits nothing.
func (w *hostileSite) tryWithoutEffect(t *testing.T, m member, r spec.Route) []*httptest.ResponseRecorder {
	index := w.db.Local().Index()
	answers := w.tryAs(m.testCaller, r)
	if r.Method == spec.GET || r.Name == "host.preview" { // these are audited
		return answers
	}

	for _, a := range answers {
		index += w.auditedReads(a)
	}

	if now := w.db.Local().Index(); now != index {
		t.Errorf("the dry run of %s %s as %s moved the state from %d to %d", r.Method, r.Pattern, m.role, index, now)
	}

	return answers
}

// secretsShown counts the responses that had one of the secrets from hideSecrets.
type secretsShown struct{ any, ofOrganization int }

func (shown *secretsShown) check(t *testing.T, m member, r spec.Route, answers []*httptest.ResponseRecorder) {
	for _, a := range answers {
		hasSecret := strings.Contains(a.Body.String(), "s3cret")
		isOfOrganization := strings.Contains(a.Body.String(), "0rgonly")
		if hasSecret {
			shown.any++
		}

		if isOfOrganization {
			shown.ofOrganization++
		}

		// The output of a machine's programs may show anything that is on the machine.
		if strings.Contains(r.Name, "inventory.") && m.has("shell") {
			continue
		}

		if ((hasSecret || isOfOrganization) && !m.has("secrets")) || (isOfOrganization && m.depth > 0) {
			t.Errorf("%s %s as %s shows a secret: %d %s", r.Method, r.Pattern, m.role, a.Code, a.Body)
		}
	}
}

// The outcomes of a request.
const (
	accepted = "accepted" // it may still fail for a reason other than permissions
	refused  = "refused"
)

// expectedOutcome returns the outcome that the documentation promises, or "" if it depends on more than the group.
func expectedOutcome(m member, r spec.Route, required []string) string {
	depth := strings.Count(r.Pattern, "{env}") + strings.Count(r.Pattern, "{host}")
	isVisitor := depth < m.depth
	if strings.HasSuffix(r.Name, ".clone") && depth > 0 { // the copy needs permissions at the parent
		depth--
	}

	// For these routes, the permissions on the affected hosts count.
	byHosts := []string{"rollouts.", "revisions.", "inventory.runs.", "orchestrations.contexts.", "requests.", "hostsessions."}
	if slices.ContainsFunc(byHosts, func(prefix string) bool { return strings.HasPrefix(r.Name, prefix) }) {
		depth = 2
	}

	replacesMachine := r.Name == "host.machine.reenroll" || r.Name == "host.machine.separate"
	switch {
	case !m.has(required...):
		return refused
	case m.depth > 0 && r.Name == "host.machine.adopt": // the machine may come from any environment
		return refused
	case m.depth > 0 && r.Name == "environments.unisolate": // it grants the organization's secrets
		return refused
	case m.depth > 0 && r.Name == "hostsessions.recording.delete": // it is for the organization's administrators
		return refused
	case m.depth == 2 && replacesMachine: // a new machine requires deploy on its environment
		return refused
	case m.depth == 2 && strings.HasPrefix(r.Name, "host.facts.review."): // it grants secrets
		return refused
	case m.depth > 0 && slices.Contains(required, "secrets") && depth == 2: // the files have the organization's secrets
		return ""
	case r.Method == spec.GET && isVisitor: // some lists show visitors their own hosts
		return ""
	case depth < m.depth:
		return refused
	}

	return accepted
}

// outcomeOf classifies a response. A hidden object counts as a refusal.
func outcomeOf(a *httptest.ResponseRecorder) string {
	hides := func(text string) bool { return strings.Contains(problem(a), text) }
	isHidden := a.Code == http.StatusNotFound &&
		slices.ContainsFunc([]string{"no organization", "no environment", "no host", "no such session", "no session"}, hides)
	switch {
	case a.Code == http.StatusForbidden, isHidden:
		return refused
	case a.Code == http.StatusInternalServerError:
		return "broken"
	}

	return accepted
}

// auditedReads returns how many files of machines a request has read. The audit record of each is a commit, also in a
// dry run.
func (w *hostileSite) auditedReads(a *httptest.ResponseRecorder) (n uint64) {
	if a.Code != http.StatusOK {
		return 0
	}

	for _, rec := range recordsOf(w.t, w.db.Local(), a.Header().Get(spec.HeaderRequestID)) {
		if readsMachineFile(rec) {
			n++
		}
	}

	return n
}

// hideSecrets stores a secret in every possible setting, and in rendered files. What contains "0rgonly" is, or depends
// on, a secret of the organization: settings, a field of a value, the output and the error of a program, and a digest.
func (w *hostileSite) hideSecrets() {
	w.t.Helper()
	o := "/organizations/acme"
	w.carryOut("printed before", false)
	w.play([]exchange{
		// Otherwise the organization's secrets would never reach the host, and its output could not contain them.
		{"PUT", o + "/environments/Dev/_unisolate", "", 204, ""},
		{"POST", o + "/settings/?trigger_application_handler=false",
			`{"key": "orgpw", "value": "0rgonly-1", "schema": {"secret": true}}`, 201, ""},
		{"POST", o + "/settings/?trigger_application_handler=false",
			`{"key": "accounts", "value": [{"name": "bob", "pin": "0rgonly-2"}], "schema": {"items": {"properties": {"pin": {"secret": true}}}}}`, 201, ""},
	})

	for i, owner := range []string{
		o, o + "/environments/Dev", web1, web1 + "/applications/web", web1 + "/platform", web1 + "/distribution",
		o + "/platforms/cloud", o + "/distributions/os", o + "/hostgroups/all", o + "/roles/fronts",
	} {
		secret := fmt.Sprintf(`{"key": "pw", "value": "s3cret-%d", "schema": {"type": "string", "secret": true}}`, i)
		w.play([]exchange{{"POST", owner + "/settings/?trigger_application_handler=false", secret, 201, ""}})
	}

	for _, file := range []string{
		"applications/web/files/site.conf",
		"platforms/cloud/files/site.conf",
		"distributions/os/files/site.conf",
	} {
		body, kind := form("file", "listen ${port} ${pw} ${orgpw} <#list accounts as a>${a.pin}</#list>;\n")
		if a := w.raw("POST", o+"/"+file+"/content", body, "Content-Type", kind); a.status != http.StatusOK {
			w.t.Fatalf("%s: %d %s", file, a.status, a.body)
		}
	}

	w.carryOut("0rgonly-3", false)
	w.answer("", "web1", "ps", `["s3cret 0rgonly-7"]`)
	w.acme["rollout"] = w.do("PUT", web1+"/applications/web/services/nginx/_restart", "").header.Get(spec.HeaderRollout)
	w.carryOut("0rgonly-4", true)
	w.update(func(tx *state.Tx) error {
		var last *model.Change
		for _, c := range state.List[model.Change](tx, model.FailedChangesOf(w.hostID(tx))) {
			last = c
		}

		w.acme["num"] = strconv.Itoa(last.OrderNum)
		return putDrift(tx, last.HostID, `{"content": "sha256:0rgonly-5"}`, `{"content": "sha256:0rgonly-6"}`)
	})
}

// tryAs sends a request to a route, as a dry run if it writes; a second time for the secret setting, if the path has a
// key.
func (w *hostileSite) tryAs(p testCaller, r spec.Route) []*httptest.ResponseRecorder {
	w.t.Helper()
	body, ok := tried[r.Name+" "+r.Level]
	if !ok {
		body, ok = tried[r.Name]
	}

	switch {
	case r.Name == "host.preview":
		body = `{"template": "${pw} ${orgpw}"}`
	case r.Name == "applications.convert":
		body = `{"name": "a", "yaml": "packages: [cron]"}`
	case !ok:
		body = described
	}

	// An orchestration that a setting triggers would need permissions of its own.
	query := "?dry_run=true&trigger_orchestration_handler=false"
	if r.HasQuery("name") {
		query += "&name=other"
	}

	if r.HasQuery("no_delete") {
		query += "&no_delete=true"
	}

	var out []*httptest.ResponseRecorder
	for _, key := range []string{"port", "pw"} {
		path := w.path(r, func(place, v string) string {
			if place == "key" {
				return key
			}

			return v
		})

		switch {
		case key == "pw" && (!strings.Contains(r.Pattern, "{key}") || strings.Contains(r.Pattern, "applicationkeys")):
			continue
		case r.Method == spec.GET:
			out = append(out, w.ask(p, r.Method, path, ""))
		case takes(r) == "form":
			out = append(out, w.askRoute(p, r, path+"?dry_run=true"))
		default:
			out = append(out, w.ask(p, r.Method, path+query, body))
		}
	}

	return out
}
