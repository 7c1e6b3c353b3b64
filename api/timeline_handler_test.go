package api_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	auditedHost = waveEnv + "/hosts/h00"
	patchReport = inAcme + "/reports/patches/"
)

// get returns the body of a read that must succeed.
func (w *waveSite) get(path string, headers ...string) string {
	w.t.Helper()
	a := w.raw("GET", path, "", headers...)
	if a.status != http.StatusOK {
		w.t.Fatalf("GET %s: %d %s", path, a.status, a.body)
	}

	return a.body
}

// timelineOf returns a host's timeline, one line for each entry.
func (w *waveSite) timelineOf(path string, headers ...string) (text string) {
	w.t.Helper()
	var timeline spec.Timeline
	w.Must(json.Unmarshal([]byte(w.get(path, headers...)), &timeline))
	for _, e := range timeline.Items {
		text += fmt.Sprintf("%s|%s|%s|%s\n", e.Kind, e.Actor, e.Result, e.Message)
	}

	return text
}

// offerUpdates makes a host report a security update from version 1 to version 2 for each package.
func (w *waveSite) offerUpdates(host string, packages ...string) {
	updates := []map[string]any{}
	for _, name := range packages {
		updates = append(updates, map[string]any{"name": name, "installed": "1", "offered": "2", "security": true})
	}

	w.Do(func(tx *state.Tx) error {
		doc := model.ToJSON(map[string]any{"refreshed": tx.Now(), "packages": updates})
		return inventory.Put(tx, w.HostRow(w.IDs[host]), model.DocumentUpdates, doc)
	})
}

// patchAll patches all hosts as the user pat, and returns the path of the rollout.
func (w *waveSite) patchAll() string {
	w.user("pat", "operators", "acme")
	path := w.write("POST", runOnHosts, `{"q": "h*", "action": "patch", "security": true}`, loginOf("pat")...)
	w.Settle()
	return path
}

func (w *waveSite) retire(host string) {
	w.t.Helper()
	w.Advance(time.Second)
	w.write("POST", runOnHosts, `{"hosts": ["`+host+`"], "action": "forget"}`)
	w.Settle()
	w.write("DELETE", waveEnv+"/hosts/"+host, "")
}

func TestTimelineHasEverythingThatHappenedToAHost(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.setPort("81", "")
	w.Settle()
	w.write("PUT", auditedHost, `{"description": "the front"}`)
	w.write("PUT", auditedHost, `{"labels": {"tier": "front"}}`)
	w.write("POST", runOnHosts, `{"q": "h*", "action": "label", "labels": {"zone": "a"}}`)
	w.Settle()
	w.write("POST", runOnHosts, `{"q": "h*", "action": "command", "argv": ["rm", "-r", "cache"]}`)
	w.Lead()
	expectText(t, w.timelineOf(auditedHost+"/timeline?kind=command"), "command|admin|running|Run rm", "cache")

	w.failCommands()
	w.offerUpdates("h00", "tls")
	w.offerUpdates("h01", "tls")
	w.patchAll()
	w.Report("h00", "web", "files/site.conf", "other content", model.Correction{})
	w.write("POST", runOnHosts, `{"hosts": ["h01"], "action": "command", "argv": ["uptime"]}`)
	w.failCommands()

	expected := []string{
		`of environment Dev`, `(none) -> "81"`, "change|admin|succeeded|change ", `"front"`,
		`updated host h00: description (none) -> "the front"`, "edit|admin|succeeded|",
		"command|admin|failed|Run rm on 2 hosts: rm -r cache; exit status 1",
		"patch|pat|succeeded|", "drift|||/etc/nginx/site.conf", "!uptime", "!environments/Dev",
	}
	expectText(t, w.timelineOf(auditedHost+"/timeline"), expected...)
	expectText(t, w.get(auditedHost+"/audit/"), "rm -r cache", "!uptime")

	// Rollouts and changes are deleted long before the history.
	w.Advance(399 * 24 * time.Hour)
	_, _, err := new(rollout.Cleaner).DeleteOld(t.Context(), w.db)
	w.Must(err)
	w.write("DELETE", auditedHost+"/changes/", "")
	expectText(t, w.timelineOf(auditedHost+"/timeline"), expected...)
	expectText(t, w.get(auditedHost+"/audit/"), "rm -r cache")
}

func TestTimelineHasSessions(t *testing.T) {
	t.Parallel()
	w := &waveSite{site: newSite(t, withSessions(t)).seed()}
	id := w.seedSession()["hostsessions.kill:id"]
	expectText(t, w.get(waveEnv+"/hosts/web1/timeline?kind=session"), `"count":1`, "opened session "+id+" as root")
}

func TestPatchReportHasARowForEachPackageAndMissingUpdate(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	many := make([]string, 400) // more than one record holds
	for i := range many {
		many[i] = fmt.Sprintf("library%03d", i)
	}

	w.offerUpdates("h00", "tls")
	w.offerUpdates("h01", many...)
	w.Advance(time.Hour)
	beforePatching := w.db.Now().UTC().Format(time.RFC3339)
	w.Advance(time.Hour)
	w.patchAll()
	w.offerUpdates("h00", "kernel")
	w.offerUpdates("h01")

	report := func(query string) (text string) {
		var rows spec.List[model.PatchRow]
		w.Must(json.Unmarshal([]byte(w.get(patchReport+query)), &rows))
		for _, row := range rows.Items {
			text += fmt.Sprintln(row.Environment, row.Host, row.Status, row.Package, row.Before, row.After, row.Actor)
		}

		return fmt.Sprint(rows.Count, " rows\n", text)
	}

	expectText(t, report("?since="+beforePatching), "402 rows",
		"Dev h00 installed tls 1 2 pat", "Dev h01 installed library399 1 2 pat", "Dev h00 missing kernel 1 2")
	expectText(t, report("?until="+beforePatching), "401 rows", "Dev h00 missing tls 1 2", "!installed")
	expectText(t, report("?environment=Prod"), "0 rows")

	w.Advance(4 * 24 * time.Hour)
	w.Must(inventory.MarkOldUpdates(t.Context(), w.db, w.db.Local()))
	expectText(t, report("?since=1h"), "Dev h01 unknown", "!installed")
}

func TestDeletingAHostChangesNoHistory(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.offerUpdates("h00", "tls")
	w.offerUpdates("h01", "tls")
	patched := w.patchAll()
	w.offerUpdates("h00", "kernel")
	w.Failing = []string{"h00"}
	failed := w.setPort("81", "")
	w.Settle()
	w.Advance(time.Hour)

	until := "?until=" + w.db.Now().UTC().Format(time.RFC3339)
	before := map[string]string{}
	for _, path := range []string{
		auditedHost + "/timeline" + until, auditedHost + "/audit/" + until, patchReport + until, patchReport,
		patched + "/hosts/", failed + "/hosts/",
	} {
		before[path] = w.get(path)
	}

	expectText(t, before[patched+"/hosts/"], `"packages":[{"name":"tls"`)
	expectText(t, before[failed+"/hosts/"], "nginx does not start")

	// The field failure is deleted with the host's changes. The fields step and error say the same, and remain.
	failure := regexp.MustCompile(`,"failure":\{[^}]*}`)
	before[failed+"/hosts/"] = failure.ReplaceAllString(before[failed+"/hosts/"], "")
	expectUnchanged := func(deleted string) {
		t.Helper()
		for path, want := range before {
			if got := w.get(path); got != want {
				t.Errorf("deleting %s has changed %s\nfrom %s\nto   %s", deleted, path, want, got)
			}
		}
	}

	w.retire("h00")
	expectUnchanged("the host")
	expectText(t, w.timelineOf(auditedHost+"/timeline"), "deleted host h00")
	expectText(t, w.get(inAcme+"/reports/deleted-hosts/"), `"count":1`, w.IDs["h00"], `"actor":"admin"`)

	// A new host with the same name has a history of its own.
	w.write("POST", waveEnv+"/hosts/", `{"name": "h00"}`)
	expectText(t, w.timelineOf(auditedHost+"/timeline"), "!patch|")
	expectText(t, w.timelineOf(auditedHost+"/timeline?host_id="+w.IDs["h00"]), "patch|pat|")
	w.write("DELETE", auditedHost, "")
	delete(before, auditedHost+"/timeline"+until)
	delete(before, auditedHost+"/audit/"+until)

	w.write("POST", runOnHosts, `{"q": "*", "action": "forget"}`)
	w.Settle()
	w.write("DELETE", waveEnv, "")
	expectUnchanged("the environment")
	expectText(t, w.timelineOf(waveEnv+"/hosts/h01/timeline"), "patch|pat|")

	w.Advance(time.Hour)
	expectText(t, w.get(patchReport+"?since=1m"), `"count":0`)
}

func TestDeletionRevealsNoHiddenHistory(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.user("auditor", "readonly", "acme")
	for user, hidden := range map[string]string{"nohost": "acme/Dev/h00", "noenv": "acme/Dev"} {
		w.user(user, "users", "acme")
		w.join(user, "no access", hidden)
	}

	w.user("contractor", "users", "acme")
	w.join("oidc:contractors", "no access", "acme/Dev")
	w.Do(func(tx *state.Tx) error {
		user, err := account.UserByName(tx, "contractor")
		w.Must(err)
		return account.RecordProviderLogin(tx, user.ID, []string{"contractors"})
	})

	w.user("limited", "users", "acme")
	w.join("limited", "readonly", "acme/Dev")
	w.offerUpdates("h00", "tls")
	w.offerUpdates("h01", "tls")
	patched := w.patchAll()
	command := w.write("PUT", auditedHost+"/_run", `{"argv": ["id"]}`)
	w.failCommands()

	everything := func(user string) string {
		var bodies []string
		for _, path := range []string{
			auditedHost + "/timeline?host_id=" + w.IDs["h00"], auditedHost + "/audit/?host_id=" + w.IDs["h00"], patchReport,
			inAcme + "/reports/deleted-hosts/", inAcme + "/audit/", inAcme + "/agent/", inAcme + "/events",
			patched + "/hosts/", command + "/output",
		} {
			bodies = append(bodies, w.raw("GET", path, "", loginOf(user)...).body)
		}

		return strings.Join(bodies, "\n")
	}

	check := func() {
		t.Helper()
		expectText(t, everything("auditor"), `"host":"h00","status":"installed"`, `"kind":"patch"`)
		expectText(t, everything("nohost"), "!h00", `"host":"h01","status":"installed"`)
		expectText(t, everything("noenv"), "!h00", "!h01")
		expectText(t, everything("contractor"), "!h00", "!h01")
		expectText(t, everything("limited"), "h00", "!printed by")
	}

	check()
	w.retire("h00")
	check()
	w.write("POST", runOnHosts, `{"q": "*", "action": "forget"}`)
	w.Settle()
	w.write("DELETE", waveEnv, "")
	check()
}

func TestTimelineNamesTheCommitOfAnApply(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	w.write("POST", inAcme+"/_apply", `{"site": "s", "commit": "0123456789abcdef0123456789abcdef01234567",
		"author": "Dana", "message": "Use 81", "writes": [{"method": "PUT",
		"path": "/organizations/acme/environments/Dev/settings/",
		"body": {"newOrUpdatedSettings": [{"key": "port", "value": "81"}]}}]}`)
	w.Settle()
	expectText(t, w.timelineOf(auditedHost+"/timeline"), `applied site s (commit 0123456789ab, author Dana, "Use 81")`)
}

func TestTimelineListsPackagesThatWereChangedByHand(t *testing.T) {
	g := newGatedSite(t, 1, `{}`)
	host, _ := state.Get[model.HostRow](g.db.Local(), g.IDs["h00"])
	for _, packages := range []string{`{"curl":"1","ed":"1","sed":"1"}`, `{"curl":"2","htop":"3.2","sed":"1"}`} {
		g.Do(func(tx *state.Tx) error { return inventory.Put(tx, host, model.DocumentPackages, []byte(packages)) })
	}

	var timeline spec.Timeline
	g.Must(json.Unmarshal([]byte(g.get(auditedHost+"/timeline?kind=package")), &timeline))
	const want = "changed curl 1 -> 2, installed htop 3.2, removed ed"
	if len(timeline.Items) != 1 || timeline.Items[0].Message != want {
		t.Errorf("got %+v, want only %q", timeline.Items, want)
	}
}
