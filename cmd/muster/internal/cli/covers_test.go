package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
)

// uncovered returns the operations without a command, with the reason.
func uncovered() map[string]string {
	const update = "the same address and method as update, which renames, too"
	return map[string]string{
		"rollouts.pending.list":    "muster rollout list --state open includes these rollouts",
		"metrics.show":             "for Prometheus",
		"host.platform.files.show": "muster machine render asks for it if the distribution lacks the file",
		"quotas.show":              "muster org quota asks for it as quota.show",
		"actions.list":             "describes rollouts.start for programs",
		"applications.convert":     "the command line converts YAML itself",

		"organizations.rename": update, "environments.rename": update, "hosts.rename": update, "platforms.rename": update,
		"distributions.rename": update, "applications.rename": update,
		"account.verify":                    "how the published client logs in; muster login begins a session instead",
		"rollouts.start":                    "needs hosts that match -q: TestSelectorBecomesAnAction",
		"hosts.run":                         "muster run asks for it as rollouts.start",
		"rollouts.live.show":                "needs a command that is running: TestCommandsShowBoundedOutputAndLeaveTheHostAlone",
		"sites.compare":                     "needs a site directory: TestSiteIsOneRolloutWithOneChangePerHost",
		"sites.export":                      "muster export asks for it",
		"sites.apply":                       "needs a site directory: TestSiteIsOneRolloutWithOneChangePerHost",
		"organizations.usage.list":          "for those who may not read /usage/: TestAdministratorOfAnOrganizationListsOnlyItsUsage",
		"sites.report":                      "needs a site directory: TestStatusShowsFailedAndBlockedApplies",
		"sites.problems.list":               "muster status asks for it",
		"sites.list":                        "muster plan and muster apply ask for it",
		"host.drift.resource.reapply":       "muster drift reapply asks for it as host.drift.reapply",
		"host.machine.timeline.show":        "used by muster machine provision",
		"platforms.machines.delete":         "muster platform clean, for each orphan in the list",
		"links.show":                        "an address for machines without a login; muster api can request one",
		"login.show":                        "for browsers",
		"account.cli_code":                  "for browsers",
		"login.token":                       "needs a browser: TestLoginThroughBrowser",
		"login.code":                        "for browsers",
		"boot.files.show":                   "for installers",
		"boot.token.show":                   "for installers",
		"boot.report":                       "for installers",
		"host.terminal.show":                "for browsers",
		"host.machine.vnc.ws.show":          "for browsers",
		"login.oidc.begin":                  "for browsers",
		"login.oidc.callback":               "for browsers",
		"account.identities.link":           "for browsers",
		"cluster.join":                      "muster cluster join and muster server --join, which ask the node itself",
		"host.applications.files.diff.show": "muster drift list and show ask for it: TestDriftIsReadable",
		"host.compliance.services.show":     "muster drift show asks for it as host.compliance.show",
		"host.compliance.files.show":        "muster drift show asks for it as host.compliance.show",
		"host.compliance.packages.show":     "muster drift show asks for it as host.compliance.show",
		"schedule.show":                     "for forms; muster workflow list shows the next run",
		"host.inventory.documents.list":     "muster inventory list asks for any number of hosts",
		"inventory.designs.load":            "needs a directory of views: TestVogelerSession",
		"advisories.update":                 "needs advisories: TestAdvisoriesAreSavedAndLoadedWithoutANetwork",
		"openapi.show":                      "for programs and browsers",
		"cluster.snapshot.restore":          "needs a snapshot that can be read: TestSnapshotCommands",
	}
}

// isOnlyForMusterAPI reports whether a route has no command because only ComodIT needs it, or because a command edits
// the whole object instead.
func isOnlyForMusterAPI(route spec.Route) bool {
	// The workflow and notification commands replace these routes of ComodIT. Sites can also declare webhooks.
	if regexp.MustCompile(`^(host\.)?(orchestrations|pipelines|jobs|webhooks)\.`).MatchString(route.Name) {
		return true
	}

	prefixes := `hostgroups\.|applications\.(gits|rpmmodules)\.|thumb\.|application_properties\.|parameters\.|` +
		`files\.(list|show|create|update|delete)|settings\.(create|update|impact)|host\.instance\.alerts\.|` +
		`host\.(applications|platform|distribution)\.files\.link\.|host\.(platform|distribution)\.show|` +
		`host\.changes\.clear|host\.compliance\.(clear|delete)|host\.applications\.origin-settings\.`
	return regexp.MustCompile(`^(` + prefixes + `)`).MatchString(route.Name)
}

// settingsAt returns the flags that name a level of settings.
func settingsAt(level string) string {
	return map[string]string{
		"":                    "",
		"organization":        "",
		"environment":         " --env e",
		"host":                " --env e --host h",
		"context":             " --env e --host h --app a",
		"platformcontext":     " --env e --host h --platform p",
		"distributioncontext": " --env e --host h --distribution d",
		"platform":            " --platform p",
		"distribution":        " --distribution d",
		"role":                " --role r",
	}[level]
}

// nounLines adds the command lines of the standard subcommands of a type.
func nounLines(lines map[string]string, rows, noun, verbs string) {
	command, flags, hasFlags := strings.Cut(noun, " -")
	if hasFlags {
		flags = " -" + flags
	}

	for verb := range strings.FieldsSeq(verbs) {
		words := map[string]string{"list": "list", "clone": "create y --from x", "update": "edit x", "reset": "rotate x"}
		lines[rows+"."+verb] = "muster " + command + " " + cmp.Or(words[verb], verb+" x") + flags
	}
}

// commandLines returns a command line for each operation, by name or by name and level.
func commandLines(file string) map[string]string {
	lines := map[string]string{}
	const all = "list show create update delete"
	nounLines(lines, "organizations", "org", all)
	nounLines(lines, "environments", "env", all+" clone")
	nounLines(lines, "hosts", "host --env e", all)
	for rows, noun := range map[string]string{
		"applications":  "app",
		"platforms":     "platform",
		"distributions": "distribution",
	} {
		nounLines(lines, rows, noun, all+" clone")
	}

	nounLines(lines, "applicationkeys", "api-key", all+" reset")
	nounLines(lines, "roles", "role", all)
	lines["roles.create"] += " -l x=y"
	lines["applicationkeys.create"] += " --group readonly"
	lines["fleet.hosts.list"] = "host list app:x"
	lines["fleet.drift.list"] = "drift list"
	lines["fleet.search"] = "search x"
	lines["fleet.history"] = "status --since 7d"
	lines["fleet.suggest"] = "__complete host list app:"
	lines["fleet.ansible"] = "host list app:x -o ansible"
	lines["fleet.prometheus"] = "host list app:x -o prometheus"
	nounLines(lines, "notifications", "notification", all)
	lines["notifications.create"] += " --url https://example.org --on drift"
	lines["store.list@application"] = "library list"
	lines["purchased.list@application"] = "library list"
	lines["store.show@application"] = "library show x"
	lines["purchased.create@application"] = "library add x"
	lines["hostsessions.list"] = "session list"
	lines["hostsessions.recording.delete"] = "session delete x"
	lines["host.facts.review.show"] = "host facts e/h --review"
	lines["host.facts.review.approve"] = "host facts e/h --approve x"
	lines["host.facts.review.reject"] = "host facts e/h --reject x"
	lines["hostsessions.kill"] = "session kill x"
	lines["hostsessions.recording.show"] = "session play x"
	lines["host.ssh.show"] = "ssh --stdio root@e/h"
	lines["host.ssh.key.show"] = "ssh --known-hosts e/h"
	lines["hosts.list"] += " -o json" // tables have the status, from fleet.hosts.list
	lines["hosts.show"] += " -o json"
	runLines(lines)
	nounLines(lines, "users", "user", "list show update delete")
	nounLines(lines, "enrolltokens", "token --env e", "list delete")
	for level, flags := range map[string]string{"": "", "environment.": " --env e", "host.": " --env e --host h"} {
		lines[level+"groups.list"] = "muster group list" + flags
		lines[level+"groups.show"] = "muster group list x" + flags
		lines[level+"groups.update"] = "muster group add x y" + flags
		lines[level+"groups.tree.show"] = "muster group list --all" + flags
		lines[level+"audit.list"] = "muster audit" + flags
		for _, kind := range []string{"agent", "notification", "other"} {
			lines[level+kind+".list"] = "muster events --log " + kind + flags
		}
	}

	for _, level := range []string{
		"organization", "environment", "host", "context", "platformcontext",
		"distributioncontext", "platform", "distribution", "role",
	} {
		settingLines(lines, level)
		lines["settings.explain.list@"+level] = "muster setting list --effective" + settingsAt(level)
		lines["settings.explain.show@"+level] = "muster setting explain x" + settingsAt(level)
	}

	for level, noun := range map[string]string{"application": "app", "platform": "platform",
		"distribution": "distribution"} {
		lines["files.content.show@"+level] = "muster " + noun + " show a --download x"
		lines["files.content.set@"+level] = "muster " + noun + " edit a --upload x=" + file
	}

	lines["trees.content.show"] = "muster app show a --download-tree x"
	lines["trees.content.set"] = "muster app edit a --upload-tree x=" + filepath.Dir(file)
	for row, line := range lines {
		if strings.Contains(line, " edit x") {
			lines[row] += " -f " + file
		}
	}

	lines["purchased.show@application"] = "library upgrade x"
	lines["purchased.update@application"] = "library upgrade x"
	maps.Copy(lines, map[string]string{
		"flavors.list": "distribution flavors", "flavors.show": "distribution flavors x",
		"quotas.list": "org quota --all", "quotas.update": "org quota x -f " + file, "quotas.delete": "org quota x --reset",
		"machines.list": "machine list --operations", "machines.delete": "machine forget --operation x",
		"machines.retry": "machine retry x", "invitations.list": "group list --invitations",
		"invitations.confirm": "group confirm x", "invitations.delete": "group confirm x --reject",
	})
	hostLines(lines, file)
	siteLines(lines, file)
	inventoryLines(lines)
	detachLines(lines)
	lines["outcome.show"] = "promote e --yes"
	return lines
}

// detachLines adds --detach to the lines that would wait, because the hosts of a test server never finish anything.
// It adds --yes to those that would ask.
func detachLines(lines map[string]string) {
	root := Root("dev", func(string) string { return "" })
	for row, line := range lines {
		if line == "muster promote" || strings.HasSuffix(line, "--diff") { // these only read
			continue
		}

		cmd, rest, _ := root.Find(strings.Fields(strings.TrimPrefix(line, "muster ")))
		if cmd.ParseFlags(append(rest, "--detach")) == nil && cmd.ValidateArgs(cmd.Flags().Args()) == nil {
			lines[row] += " --detach"
		}

		asks := slices.Contains([]string{"delete", "destroy", "patch", "reboot"}, cmd.Name())
		if asks && cmd.Flags().Lookup("yes") != nil && !strings.Contains(line, "--yes") {
			lines[row] += " --yes"
		}

		cmd.Flags().VisitAll(resetFlag)
	}
}

func settingLines(lines map[string]string, level string) {
	for row, line := range map[string]string{"list": "list", "show": "show x", "delete": "delete x", "bulk": "set x 1"} {
		lines["settings."+row+"@"+level] = "muster setting " + line + settingsAt(level)
	}
}

func hostLines(lines map[string]string, file string) {
	for row, line := range map[string]string{
		"hosts.clone":                        "host create --from h",
		"host.applications.list":             "app list --host h",
		"host.applications.create":           "app install a h",
		"host.applications.show":             "app show a --host h",
		"host.applications.update":           "host reapply h a --force",
		"host.applications.delete":           "app uninstall a h",
		"host.applications.files.show":       "app render a f --host h",
		"host.applications.handler.run":      "app run-handler a x h",
		"host.applications.files.update":     "host reapply h a f",
		"host.applications.services.restart": "host service restart h a s",
		"host.applications.services.update":  "host service update h a s",
		"host.applications.services.enable":  "host service enable h a s",
		"host.applications.services.disable": "host service disable h a s",
		"host.applications.packages.install": "host reapply h --app a --package p",
		"host.applications.packages.update":  "patch h --app a --package p",
		"host.timeline.show":                 "host timeline h",
		"hosts.pause":                        "host pause h",
		"hosts.resume":                       "host resume h",
		"host.compliance.rebuild":            "host reapply h",
		"hosts.patch":                        "patch h",
		"hosts.observe":                      "host observe h",
		"hosts.manage":                       "host manage h --yes",
		"hosts.retire":                       "host retire h --yes",
		"hosts.reboot":                       "reboot h",
		"host.instance.set":                  "machine provision h",
		"host.instance.delete":               "machine destroy h",
		"host.instance.show":                 "machine show h",
		"host.instance.properties.set":       "machine provision h --property ip.eth0=1",
		"host.instance.create_image":         "machine image h i",
		"host.instance.vnc.show":             "machine console h --vnc",
		"host.machine.console.show":          "machine console h",
		"host.machine.screen.show":           "machine console h --screenshot -",
		"host.machine.reenroll":              "agent reenroll h",
		"host.machine.reboot":                "machine reboot h",
		"host.machine.upgrade_agent":         "agent upgrade h",
		"host.machine.token":                 "token create --machine h",
		"host.machine.separate":              "agent separate h",
		"host.instance.files.show":           "host inspect h /f",
		"host.instance.status.show":          "host inspect h hosts uptime",
		"host.instance.start":                "machine start h",
		"host.instance.stop":                 "machine stop h",
		"host.instance.off":                  "machine stop h --force",
		"host.instance.pause":                "machine pause h",
		"host.instance.resume":               "machine resume h",
		"host.instance.forget":               "machine forget h",
		"host.instance.lock":                 "machine lock h",
		"host.instance.unlock":               "machine unlock h",
		"host.platform.set":                  "host edit h --platform x",
		"host.platform.delete":               "host edit h --platform=",
		"host.distribution.set":              "host edit h --distribution x",
		"host.distribution.delete":           "host edit h --distribution=",
		"host.distribution.files.show":       "machine render h f",
		"host.changes.list":                  "rollout list --host h",
		"host.changes.show":                  "rollout show --host h",
		"host.changes.delete":                "rollout dismiss --host h",
		"host.changes.retry":                 "rollout retry --host h",
		"host.changes.cancel":                "rollout cancel --host h",
		"host.compliance.list":               "drift list h -o json",
		"host.compliance.show":               "drift show h applications/a/users/f -o json",
		"host.enforcement.show":              "drift mode --host h",
		"host.sync.show":                     "drift show h",
		"host.preview":                       "app render --host h --template " + file,
	} {
		lines[row] = "muster " + line + " --env e"
	}
}

func siteLines(lines map[string]string, file string) {
	for row, line := range map[string]string{
		"access.set": "org rotate-keys x --access-key", "tree.settings.list": "setting list --all",
		"quota.show":      "org quota",
		"suspensions.set": "org suspend x --reason r", "suspensions.delete": "org resume x",
		"administrators.appoint":  "org appoint x y",
		"usage.list":              "report usage",
		"platforms.machines.list": "platform machines x", "host.machine.adopt": "machine adopt h x --env e",
		"platforms.dhcp.show": "platform show x --dhcp", "platforms.images.show": "platform images x",
		"platforms.driver.image_parameters.show": "platform images x --parameters",
		"distributions.lock":                     "distribution edit x --locked", "distributions.unlock": "distribution edit x --locked=false",
		"applications.lock": "app edit x --locked", "applications.unlock": "app edit x --locked=false",
		"users.create":      "user create x --new-password-file " + file,
		"users.password":    "user password x --new-password-file " + file,
		"users.totp.delete": "user reset-mfa x", "users.sessions.list": "user show x --sessions",
		"users.sessions.delete": "user logout x",
		"members.offboard":      "user offboard x",
		"users.identities.list": "user show x --identities", "users.identities.create": "user link x --issuer i --subject s",
		"users.identities.delete": "user unlink x i",
		"discovery.show":          "agent discovery --env e", "discovery.update": "agent discovery on --env e",
		"discovery.machines.list": "agent list",
		"discovery.accept":        "agent accept x --env e", "discovery.reject": "agent reject x --env e",
		"enrolltokens.create": "token create --env e", "events.list": "events --all-orgs",
		"organizations.events.list": "events",
		"account.signin_code":       "web", "account.show": "account show", "account.sessions.list": "account show --sessions",
		"account.sessions.delete": "account revoke x", "version.show": "version",
		"account.sessions.create": "login --user u --password-file " + file, "account.totp.begin": "account mfa begin",
		"account.totp.confirm": "account mfa confirm", "account.totp.delete": "account mfa off",
		"account.register": "account register x --email m --new-password-file " + file, "account.confirm": "account confirm",
		"account.password.forgot":  "account forgot-password x",
		"account.password.reset":   "account reset-password --new-password-file " + file,
		"account.invitations.list": "account show --invitations", "account.invitations.accept": "account accept x",
		"account.invitations.decline": "account decline x",
		"account.identities.list":     "account show --identities", "account.identities.delete": "account unlink x",
		"collections.list": "app schema", "collections.show": "app schema links",
		"loginpolicy.show": "org login-policy --org x", "loginpolicy.set": "org login-policy mfa --org x",
		"cluster.loginpolicy.show": "cluster login-policy", "cluster.loginpolicy.set": "cluster login-policy mfa",
		"users.totp.link": "user mfa-link x", "account.totp.enroll": "account mfa enroll",
		"account.totp.verify": "account mfa verify",
		"loginkeys.rotate":    "cluster key rotate --logins", "cluster.show": "cluster status",
		"cluster.token":       "cluster token create",
		"cluster.tokens.list": "cluster token list", "cluster.tokens.delete": "cluster token revoke x",
		"cluster.transfer":   "cluster transfer-leadership x",
		"cluster.finalize":   "cluster finalize",
		"cluster.time.reset": "cluster reset-time", "cluster.rotate": "cluster key rotate --gossip",
		"cluster.leave": "cluster leave", "cluster.remove": "cluster remove x",
		"cluster.snapshot.save": "backup save " + file + ".snap",
		"cluster.loglevel.list": "cluster log-level", "cluster.loglevel.set": "cluster log-level debug",
		"cluster.debug.bundle": "cluster debug bundle " + file + ".tar.gz",
		"requests.list":        "approval list", "requests.show": "approval show x",
		"requests.approve": "approval approve x", "requests.reject": "approval reject x",
		"requests.withdraw": "approval cancel x", "host.ssh.request": "session request e/h",
		"rollouts.list": "rollout list", "rollouts.show": "rollout show x", "rollouts.hosts.list": "rollout hosts x",
		"rollouts.pause":       "rollout pause x",
		"rollouts.output.show": "rollout output x", "rollouts.resume": "rollout resume x",
		"revisions.list": "revision list", "revisions.show": "revision show 1", "revisions.diff.show": "revision diff 1",
		"revisions.revert": "revert 1 --yes",
		"tracks.list":      "promote", "promotion.diff.show": "promote e --diff",
		"promotion.start":    "promote e --yes",
		"tracks.main.revert": "revert --to 1h --yes", "tracks.environment.revert": "revert --to 1h --env e --yes",
		"rollouts.cancel": "rollout cancel x", "rollouts.retry": "rollout retry x", "rollouts.revert": "revert x --yes",
		"host.drift.adopt": "drift adopt e/h x --accept p", "host.drift.waive": "drift waive e/h x --for 1h --reason r",
		"host.drift.revoke":  "drift waive e/h x --revoke",
		"waivers.list":       "drift list --waived",
		"host.drift.reapply": "drift reapply h --env e",
		"audit.export":       "audit export",
		"notifications.run":  "notification test x", "notifications.deliveries.list": "notification deliveries x",
		"shares.list": "secret list --shared", "shares.add": "secret share x --with e",
		"shares.remove":        "secret share x --revoke --with e",
		"environments.isolate": "env edit e --isolated", "environments.unisolate": "env edit e --isolated=false",
		"organizations.sealing-key.show": "secret seal x",
		"organizations.key.show":         "org show o --keys", "organizations.key.rotate": "org rotate-keys o",
		"cluster.key.rotate":   "cluster key rotate",
		"site.audit.list":      "audit --cluster",
		"site.audit.export":    "audit export --cluster",
		"reports.patches.list": "report patches", "reports.deletedhosts.list": "host list --deleted",
	} {
		lines[row] = "muster " + line
	}
}

func runLines(lines map[string]string) {
	nounLines(lines, "workflows", "workflow", "list show update delete")
	lines["workflows.create"] = "muster workflow create x --patch"
	lines["workflows.run"] = "muster workflow run x"
	lines["host.workflows.run"] = "muster workflow run x e/h"
	lines["workflows.runs.list"] = "muster workflow history x"
	lines["workflows.runs.show"] = "muster workflow history x y"
}

func inventoryLines(lines map[string]string) {
	nounLines(lines, "inventory.designs", "inventory view", "list delete")
	for row, line := range map[string]string{
		"inventory.runs.list":                    "inventory runs",
		"inventory.runs.show":                    "inventory runs x",
		"inventory.runs.cancel":                  "inventory runs x --cancel",
		"inventory.runs.create":                  "inventory run x -n all",
		"inventory.documents.list":               "inventory list",
		"inventory.packages.list":                "inventory packages",
		"vulnerabilities.list":                   "vuln list",
		"vulnerabilities.show":                   "vuln show x",
		"advisories.list":                        "vuln update",
		"inventory.designs.views.show":           "inventory view query d/v",
		"host.inventory.documents.show":          "inventory show e/h x",
		"host.inventory.documents.delete":        "inventory delete e/h x",
		"host.inventory.documents.versions.list": "inventory show e/h x --versions",
		"host.inventory.documents.diff.show":     "inventory diff e/h x",
	} {
		lines[row] = "muster " + line
	}
}

// recorder answers every request, and records its route.
type recorder struct {
	mu    sync.Mutex
	asked map[string]bool
}

func (r *recorder) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	_, _ = io.Copy(io.Discard, req.Body)
	segments := strings.FieldsFunc(strings.TrimPrefix(req.URL.Path, "/api"), func(c rune) bool { return c == '/' })
	route, _, ok := api.FindRoute(req.Method, segments)
	if !ok {
		w.WriteHeader(http.StatusNotFound)
		return
	}

	r.mu.Lock()
	r.asked[route.Name+"@"+route.Level] = true
	r.mu.Unlock()
	if route.Name == "host.changes.list" { // commands look here for the change to retry or cancel
		_, _ = io.WriteString(w, `{"count":1,"items":[{"tasks":[{"status":"ERROR"},{"status":"PENDING"}]}]}`)
		return
	}

	_, _ = io.WriteString(w, `{"count":0,"items":[],"id":"x","name":"x","token":"t","state":"READY"}`)
}

// TestEveryOperationHasACommand runs a command for every operation, and checks that it calls the operation.
func TestEveryOperationHasACommand(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: it runs a command for every route")
	}

	t.Parallel()
	r := &recorder{}
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	sh := &shell{t: t, dir: t.TempDir()}
	sh.env = map[string]string{
		"MUSTER_SERVER":        server.URL + "/api",
		"MUSTER_USER":          "u",
		"MUSTER_PASSWORD_FILE": sh.file("pw", "x"),
		"XDG_CONFIG_HOME":      sh.dir,
		"MUSTER_ORG":           "o",
	}

	file := sh.file("file", "{}\n")
	lines := commandLines(file)
	without := uncovered()
	seen := 0
	for _, route := range spec.Routes() {
		if !route.Built() || isOnlyForMusterAPI(route) {
			continue
		}

		line := lines[route.Name+"@"+route.Level]
		if line == "" {
			line = lines[route.Name]
		}

		switch reason := without[route.Name]; {
		case reason != "":
			continue
		case line == "":
			t.Errorf("%s %s (%s) has no command: add one to commandLines, or the reason to uncovered",
				route.Method, route.Pattern, route.Name)
			continue
		}

		r.asked = map[string]bool{}
		err := sh.ask(strings.TrimPrefix(line, "muster "))
		if !r.asked[route.Name+"@"+route.Level] {
			t.Errorf("%s asks for %v, not %s@%s: %s", line, r.asked, route.Name, route.Level, err)
		}

		seen++
	}

	t.Logf("%d operations have commands", seen)
}

// Every write prints what it did and where, unless its output is for programs.
func TestEveryWriteSaysWhatItDid(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(&recorder{asked: map[string]bool{}})
	t.Cleanup(server.Close)
	sh := &shell{t: t, dir: t.TempDir()}
	sh.env = map[string]string{
		"MUSTER_SERVER":        server.URL + "/api",
		"MUSTER_USER":          "u",
		"MUSTER_PASSWORD_FILE": sh.file("pw", "x"),
		"XDG_CONFIG_HOME":      sh.dir,
		"MUSTER_ORG":           "o",
	}

	lines := commandLines(sh.file("file", "{}\n"))
	without := uncovered()
	tried := map[string]bool{}
	for _, route := range spec.Routes() {
		line := strings.TrimPrefix(cmp.Or(lines[route.Name+"@"+route.Level], lines[route.Name]), "muster ")
		if !route.Built() || isOnlyForMusterAPI(route) || route.Method == spec.GET || without[route.Name] != "" ||
			route.Name == "host.preview" ||
			(route.Level != "" && tried[route.Name]) { // the levels have the same command
			continue
		}

		tried[route.Name] = true
		out, _ := strings.CutPrefix(sh.ask(line), "<nil>")
		t.Logf("%s: %s", line, out)
		if len(strings.Fields(out)) < 2 {
			t.Errorf("muster %s prints %q", line, out)
		}
	}
}

// ask runs a command with a code on standard input, and returns its error and output.
func (sh *shell) ask(line string) string {
	root := RootFor(strings.Fields(line), "dev", func(k string) string { return sh.env[k] })
	var errs strings.Builder
	root.SetIn(strings.NewReader("123456\n"))
	root.SetOut(&errs)
	root.SetErr(&errs)
	return fmt.Sprint(run(sh.t.Context(), root, strings.Fields(line)), errs.String())
}
