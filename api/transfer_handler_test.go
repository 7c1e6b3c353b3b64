package api_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

const passphrase = "correct horse battery"

// export returns an organization's file.
func (s *site) export(org, body string) []byte {
	s.t.Helper()
	a := s.raw("POST", "/organizations/"+org+"/_export", body)
	if a.status != http.StatusOK {
		s.t.Fatalf("export: %d %s", a.status, a.body)
	}

	return []byte(a.body)
}

// importFile imports a file; key decrypts its secrets.
func (s *site) importFile(file []byte, query, key string) answer {
	s.t.Helper()
	return s.raw("POST", "/organizations/_import"+query, string(file), "Content-Type", "application/octet-stream",
		spec.HeaderUnseal, base64.StdEncoding.EncodeToString([]byte(key)))
}

// files returns the files of an archive, without the encrypted secrets and without what differs between clusters.
func files(t *testing.T, file []byte) (names []string, contents map[string]string) {
	t.Helper()
	r, err := archive.NewReader(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}

	defer r.Close()
	contents = map[string]string{}
	for {
		f, err := r.Next()
		if errors.Is(err, io.EOF) {
			return names, contents
		}

		if err != nil {
			t.Fatal(err)
		}

		if f.Name != archive.SecretsFile {
			names = append(names, f.Name)
			contents[f.Name] = plainDoc(t, string(f.Content))
		}
	}
}

// seedAll creates an object of each type, and hosts.
func (s *site) seedAll(hosts int) {
	s.t.Helper()
	s.seed().seedTypes().seedRoutes("acme", "Dev", "web1", "web")
	big := strings.Repeat("a line of a large file\n", 30_000) + "${port}\n"
	a := s.raw("POST", inAcme+"/applications/web/files/site.conf/content",
		"--B\r\nContent-Disposition: form-data; name=\"file\"; filename=\"x\"\r\n\r\n"+big+"\r\n--B--\r\n",
		"Content-Type", "multipart/form-data; boundary=B")
	if a.status != 200 {
		s.t.Fatalf("upload: %d %s", a.status, a.body)
	}

	s.play([]exchange{
		{"POST", inAcme + "/settings/",
			`{"key": "linked", "link": "organizations/acme/environments/Dev/settings/port", "value": null}`, 201, ""},
		{"POST", inAcme + "/settings/",
			`{"key": "hidden", "value": {"deep": ["s3cret-of-acme"]}, "schema": {"type": "object", "secret": true}}`, 201, ""},
		{"POST", inAcme + "/_share", `{"setting": "settings/hidden", "with": "Dev"}`, 204, ""},
		{"POST", inAcme + "/settings/", `{"key": "big number", "value": 12345678901234567890.5}`, 201, ""},
		{"POST", inAcme + "/distributions/os/settings/", `{"key": "of a locked one", "value": 1}`, 201, ""},
		{"POST", inAcme + "/distributions/os/lock", "", 200, ""},
		{"PUT", inAcme + "/environments/Dev/groups/users",
			`{"users": [{"username": "admin"}, {"username": "not here"}]}`, 200, ""},
	})

	s.play([]exchange{
		{"POST", inAcme + "/jobs/",
			`{"name": "weekly", "enabled": false, "cron": "0 5 * * mon", "action": "START_HOST", "input": "organizations/acme/environments/Dev/hosts/web1", "custom": [1.50]}`, 201, ""},
		{"POST", inAcme + "/jobs/",
			`{"name": "once", "date": "2050-01-02T03:04:05Z", "action": "NOTE", "operation": {"operation": "MAIL", "arguments": ["s3cret word"]}}`, 201, ""},
		{"PUT", "/quotas/acme", `{"hosts": 12345, "requestsPerSecond": 99999}`, 200, ""},
	})

	s.play([]exchange{{
		"POST", inAcme + "/environments/", `{"name": "Many (1)", "settings": [{"key": "port", "value": 82}]}`, 201, "",
	}})
	for first := 0; first < hosts; first += 50 { // as many as fit into a commit
		s.update(func(tx *state.Tx) error {
			o, err := lookup.OrganizationByName(tx, "acme")
			if err != nil {
				return err
			}

			e, err := lookup.ByName[model.EnvironmentRow](tx, o.ID, "Many (1)")
			if err != nil {
				return err
			}

			for n := first; n < min(first+50, hosts); n++ {
				platform := "cloud"
				h := model.Host{
					Name:         fmt.Sprintf("host %03d", n),
					Description:  "d",
					Platform:     &platform,
					Applications: []string{"web"},
					Settings:     []model.Setting{{Key: "number", Value: json.RawMessage(strconv.Itoa(n))}},
				}

				if _, err := orchestrate.CreateHost(tx, o.ID, e.ID, h); err != nil {
					return err
				}
			}

			return nil
		})
	}
}

// An organization with 200 hosts is exported, imported into another cluster, and exported again. Both exports are equal
// except for identifiers, indexes and times.
func TestExportImportExport(t *testing.T) {
	longSequence(t)
	from := newSite(t)
	to := newSite(t)
	from.seedAll(199)
	file := from.export("acme", `{"passphrase": "`+passphrase+`"}`)
	a := to.importFile(file, "", passphrase)
	var result spec.ImportResult
	if err := json.Unmarshal([]byte(a.body), &result); a.status != 200 || err != nil ||
		result.Organization != "acme" || result.LeftOutCount != 0 ||
		result.Imported["host"] != 200 || result.Imported["context"] != 200 || result.Imported["environment"] != 2 {
		t.Fatalf("import: %d %s", a.status, a.body)
	}

	names, old := files(t, file)
	again, is := files(t, to.export("acme", `{"passphrase": "`+passphrase+`"}`))
	if len(names) < 600 || !slices.Equal(names, again) {
		t.Fatalf("%d files, then %d: %v", len(names), len(again), again)
	}

	for _, name := range names {
		if old[name] != is[name] {
			t.Errorf("%s was\n%s\nand is\n%s", name, old[name], is[name])
		}
	}

	fromRows := from.countRows()
	toRows := to.countRows()
	for table, why := range inFile() {
		if why == "" && (fromRows[table] == 0 || fromRows[table] != toRows[table]) {
			t.Errorf("%d rows of table %s became %d", fromRows[table], table, toRows[table])
		}
	}

	for _, path := range []string{
		"", "/jobs/weekly", "/jobs/once", "/quota", "/environments/Dev", "/environments/Many%20%281%29/hosts/host%20042",
		"/applications/web", "/platforms/cloud", "/distributions/os",
		"/roles/fronts", "/webhooks/hook", "/notifications/chat", "/applications/web/gits/site", "/hostgroups/all",
		"/orchestrations/roll", "/pipelines/release", "/orchestrations/roll/handlers/",
		"/settings/", "/tree/settings/", "/applications/web/files/site.conf/content", "/applications/web/parameters/Key",
		"/environments/Many%20%281%29/hosts/host%20042/applications/web/files/site.conf", "/environments/Dev/groups/users",
	} {
		a := from.raw("GET", inAcme+path, "")
		b := to.raw("GET", inAcme+path, "")
		if a.status != 200 || b.status != 200 || plainDoc(t, a.body) != plainDoc(t, b.body) {
			t.Errorf("%s was\n%d %.500s\nand is\n%d %.500s", path, a.status, a.body, b.status, b.body)
		}
	}

	if left := to.raw("GET", "/organizations/", ""); strings.Count(left.body, `"name":"acme"`) != 1 ||
		strings.Contains(left.body, "import ") {
		t.Errorf("organizations: %s", left.body)
	}
}

// inFile returns why each table is not exported, "" if it is.
func inFile() map[string]string {
	const (
		machine = "hosts come out DEFINED: the machine and its agent stay where they are"
		work    = "what is under way stays where it is, and so does what was done"
		own     = "keys and tokens belong to one cluster"
		people  = "users are the site's, and go by their names"
	)
	return map[string]string{
		"organization": "", "environment": "", "host": "", "application": "", "context": "",
		"setting": "", "platform": "", "distribution": "",
		"platformcontext": "", "distributioncontext": "", "hostgroup": "", "orchestration": "", "pipeline": "",
		"webhook": "", "notification": "", "rpmmodule": "", "git": "",
		"job": "", "group": "", "quota": "", "invitation": "", "share": "",
		"machine": machine, "drift": machine, "agent": machine, "presence": machine, "agentsync": machine,
		"alertmark": machine, "unlisted": machine, "machinework": machine, "hypervisor": machine, "machinetimeline": machine,
		"hostsession": work, "applied": work, "notapplied": work, "waiver": work,
		"rollout": work, "rollouthost": work, "execution": work, "pipelinerun": work,
		"storedrequest": work, "gateuse": work, "once": work, "sitefolder": own,
		"change": work, "changecounter": work, "order": work, "request": work, "requestmark": work, "deferredplan": work,
		"revision": work, "unreleased": work, "position": work, "hostlist": work, "track": work,
		"deferredcounter": work, "deferredprogress": work,
		"role": "", "membership": work, "hoststate": work, "hostcounts": work, "usage": work, "backup": own,
		"bus": work, "delivery": work, "webhookhealth": work, "mail": work, "eventmark": work, "filelink": work,
		"document": machine, "facts": machine, "documenthistory": machine, "documentversion": machine, "run": work,
		"auditexport": own, "auditcursor": own, "formeraccess": work,
		"runanswers": work, "design": "loaded from a separate directory",
		"enrolltoken": own, "discovery": own, "applicationkey": own, "orgkey": own, "lastuse": own,
		"loginpolicy": own, "advisories": "advisories belong to the cluster",
		"user": people, "session": people, "loginkeys": people, "totp": people, "registration": people, "identity": people,
	}
}

// TestExportCoversEveryTable checks that inFile has every table.
func TestExportCoversEveryTable(t *testing.T) {
	t.Parallel()
	known := inFile()
	for _, d := range orchestrate.Tables() {
		if _, ok := known[d.Name()]; !ok {
			t.Errorf("table %s is neither in the file of an organization nor among what is left out with a reason", d.Name())
		}

		delete(known, d.Name())
	}

	for name := range known {
		t.Errorf("there is no table %s", name)
	}
}

// countRows counts acme's rows in the exported tables.
func (s *site) countRows() map[string]int {
	s.t.Helper()
	out := map[string]int{}
	if err := state.Rows(s.db.Local(), func(r state.RawRow) error {
		out[r.Table]++
		return nil
	}); err != nil {
		s.t.Fatal(err)
	}

	return out
}

// plainDoc returns a document without what differs between clusters.
func plainDoc(t *testing.T, body string) string {
	t.Helper()
	var v any
	if json.Unmarshal([]byte(body), &v) != nil {
		return body // not JSON
	}

	var strip func(v any) any
	strip = func(v any) any {
		switch d := v.(type) {
		case map[string]any:
			for _, own := range []string{
				"uuid", "version", "access", "state", "sync", "reason", "failedChanges", "used", "lastRun", "lastError",
				"lastRollout", "lastResult", "ownerProblem", "applicationkeys", "applicationKeys",
			} {
				delete(d, own)
			}

			for k := range d {
				d[k] = strip(d[k])
			}
		case []any:
			for i := range d {
				d[i] = strip(d[i])
			}
		}

		return v
	}

	b, err := json.Marshal(strip(v))
	if err != nil {
		t.Fatal(err)
	}

	return string(b)
}

// Secrets in a file are encrypted, or left out and listed.
func TestExportSealsSecrets(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.seedAll(1)
	id, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}

	n := 0
	for seal, key := range map[string]string{
		`{}`:                                   "",
		`{"passphrase": "` + passphrase + `"}`: passphrase,
		`{"recipients": ["` + id.Recipient().String() + `"]}`: id.String(),
	} {
		file := s.export("acme", seal)
		_, contents := files(t, file)
		for name, content := range contents {
			if strings.Contains(content, "s3cret") {
				t.Errorf("with %s %s holds a secret: %.300s", seal, name, content)
			}
		}

		n++
		name := fmt.Sprintf("copy %d", n)
		for _, wrong := range []string{"swordfish swordfish", "AGE-SECRET-KEY-1QQQ"} {
			if a := s.importFile(file, "?name=x", wrong); a.status != 400 || strings.Contains(a.body, wrong) {
				t.Errorf("%s with a wrong key: %d %s", seal, a.status, a.body)
			}
		}

		a := s.importFile(file, "?name=copy%20"+fmt.Sprint(n), key)
		var result spec.ImportResult
		if err := json.Unmarshal([]byte(a.body), &result); a.status != 200 || err != nil || result.Organization != name {
			t.Fatalf("import of %s: %d %s", seal, a.status, a.body)
		}

		whole := map[bool]string{true: "s3cret", false: ""}[key != ""]
		for _, path := range []string{
			"/settings/hidden", "/webhooks/hook", "/notifications/chat", "/applications/web/gits/site",
			"/applications/web/parameters/Key", "/platforms/cloud/settings/apiKey",
		} {
			a := s.raw("GET", "/organizations/copy%20"+fmt.Sprint(n)+path, "")
			if a.status != 200 || strings.Contains(a.body, "s3cret") != (whole != "") {
				t.Errorf("%s: %s: %d %s", seal, path, a.status, a.body)
			}
		}

		if key == "" && (result.LeftOutCount != 8 || !strings.Contains(strings.Join(result.LeftOut, "\n"),
			`jobs/once operation`) || !strings.Contains(strings.Join(result.LeftOut, "\n"), `settings/hidden`)) {
			t.Errorf("left out: %d %q", result.LeftOutCount, result.LeftOut)
		}

		link := s.raw("GET", "/organizations/copy%20"+fmt.Sprint(n)+"/settings/linked", "")
		if !strings.Contains(link.body, `"link":"organizations/copy `+fmt.Sprint(n)+`/environments/Dev/settings/port"`) {
			t.Errorf("a link: %s", link.body)
		}
	}

	for body, want := range map[string]string{
		`{"passphrase": "short"}`:                                       "at least 12",
		`{"recipients": ["` + id.String() + `"]}`:                       "not an age public key",
		`{"passphrase": "` + passphrase + `", "recipients": ["age1x"]}`: "not both",
		`{"passphrase": 1}`:                                             "must be a string",
	} {
		if a := s.raw("POST", inAcme+"/_export", body); a.status != 400 || !strings.Contains(a.body, want) ||
			strings.Contains(a.body, id.String()) {
			t.Errorf("export %s: %d %s", body, a.status, a.body)
		}
	}

	if strings.Contains(s.log.String(), passphrase) || strings.Contains(s.log.String(), id.String()) {
		t.Error("the log holds a passphrase or a key")
	}
}

// Administrators of an organization may export it, and cluster administrators may import.
func TestExportImportRights(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("uma", "users", "acme")
	s.user("ada", "admin", "acme")
	file := s.export("acme", "{}")
	for who, want := range map[string][2]int{"uma": {403, 403}, "ada": {200, 403}} {
		basic := basicAuth(who, who+"-password")
		if a := s.raw("POST", inAcme+"/_export", "{}", "Authorization", basic); a.status != want[0] {
			t.Errorf("%s exports: %d %.200s", who, a.status, a.body)
		}

		if a := s.raw("POST", "/organizations/_import?name=x", string(file), "Authorization", basic); a.status != want[1] {
			t.Errorf("%s imports: %d %.200s", who, a.status, a.body)
		}
	}

	if a := s.importFile(file, "", ""); a.status != 409 || !strings.Contains(a.body, "taken already") {
		t.Errorf("under a name that is taken: %d %s", a.status, a.body)
	}

	if a := s.importFile(file, "?name=a/b", ""); a.status != 400 {
		t.Errorf("under a name that cannot be: %d %s", a.status, a.body)
	}
}

func TestExportOmitsAnOpenRolloutAndWarns(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	var warnings []string
	w.user("ann", "admin", "acme")
	admin, err := client.New(client.Config{
		URL:      w.url,
		User:     "ann",
		Password: "ann-password",
		Warn:     func(received []string) { warnings = append(warnings, received...) },
	})

	w.Must(err)

	exportedContents := func() string {
		var file bytes.Buffer
		w.Must(admin.ExportOrganization(t.Context(), "acme", spec.ExportRequest{}, &file))
		_, contents := files(t, file.Bytes())
		return fmt.Sprint(contents)
	}

	open := w.setPort("held-value", "batch=1")
	if strings.Contains(exportedContents(), "held-value") {
		t.Error("the export has an unreleased value")
	}

	if len(warnings) != 1 || !strings.HasSuffix(warnings[0], "open rollouts: "+path.Base(open)) {
		t.Errorf("the warnings are %q", warnings)
	}

	w.Settle()
	if !strings.Contains(exportedContents(), "held-value") || len(warnings) != 1 {
		t.Errorf("after the release, the export lacks the value or warns again: %q", warnings)
	}
}

func TestExportDoesNotNameTheOwningSite(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.play([]exchange{
		{"POST", inAcme + "/_apply", `{"site": "owner", "writes": [{"method": "POST", "path": "` + inAcme + `/webhooks/",
			"body": {"name": "chat", "method": "GET", "protocol": "HTTPS", "serverName": "chat.example.org",
			"authenticationMethod": "NO_AUTH"}}]}`, 200, ""},
		{"GET", inAcme + "/webhooks/chat", "", 200, `"site":"owner"`},
	})

	_, contents := files(t, []byte(s.raw("POST", inAcme+"/_export", "{}").body))
	if text := fmt.Sprint(contents); !strings.Contains(text, "chat.example.org") || strings.Contains(text, `"site"`) {
		t.Errorf("the export has %s", text)
	}
}
