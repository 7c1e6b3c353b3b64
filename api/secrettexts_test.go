package api_test

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// upload sends the content of a file as a user, which must succeed.
func (s *site) upload(who, path, content string) answer {
	s.t.Helper()
	body, kind := form("file", content)
	a := s.raw("POST", path+"/content", body, "Content-Type", kind, "Authorization", basicAuth(who, who+"-password"))
	if a.status != 200 {
		s.t.Fatalf("%s uploads %s: %d %s", who, path, a.status, a.body)
	}

	return a
}

// carryOut ends all open changes as an agent does: programs print a string, and what follows a failure is skipped. With
// fail, the first program fails.
func (s *site) carryOut(printed string, fail bool) {
	s.t.Helper()
	s.update(func(tx *state.Tx) error {
		for _, open := range slices.Clone(state.List[model.Change](tx, model.OpenChanges)) {
			c, _ := agents.EditChange(tx, open.ID)
			failed := false
			for i := range c.Tasks {
				t := &c.Tasks[i]
				switch {
				case failed:
					t.Outcome = model.OutcomeSkipped
					t.Error = "skipped: an earlier step failed"
				case t.Fail != "":
					t.Outcome = model.OutcomeError
					t.Error = t.Fail
					t.Reported = true
					failed = true
				case fail:
					t.Outcome = model.OutcomeError
					t.Error = "exit status 1: " + printed
					t.Output = printed
					t.Reported = true
					failed = true
				default:
					t.Outcome = model.OutcomeOK
					t.Output = printed
					t.Reported = true
					t.Changed = t.Content != ""
				}
			}

			c.Done = true
			c.Freeze()
			if err := agents.PutChange(tx, c); err != nil {
				return err
			}
		}

		return nil
	})
}

const secretText = `"schema": {"type": "string", "secret": true}`

// A program can print any file of its machine, so its output is shown only to those who may see the secrets in these
// files.
func TestOutputOfProgramsIsHiddenFromWhoSeesNoSecrets(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	for who, group := range map[string]string{
		"rita": "readonly",
		"arne": "authors",
		"otto": "auditors",
		"uwe":  "users",
	} {
		s.user(who, group, "acme")
	}

	s.user("hana", "users", "acme/Dev/web1")
	s.play([]exchange{
		{"PUT", inAcme + "/environments/Dev/_unisolate", "", 204, ""},
		{"POST", inAcme + "/settings/", `{"key": "dbpass", "value": "s3cret", ` + secretText + `}`, 201, ""},
		{"POST", inAcme + "/applications/", `{"name": "db", "files": [{"name": "conf", "path": "/etc/db.conf"}]}`, 201, ""},
		{"POST", inAcme + "/applications/", `{"name": "other", "packages": [{"name": "curl"}]}`, 201, ""},
		{"POST", web1 + "/applications/", `{"application": "other"}`, 201, ""},
	})

	s.carryOut("printed before there was a secret", false)
	for _, who := range []string{"rita", "arne", "otto", "uwe", "hana"} {
		if a := s.act(who, "GET", web1+"/changes/0", ""); !strings.Contains(a.body, "printed before") {
			t.Errorf("%s, without any secret: %s", who, a.body)
		}
	}

	s.upload("uwe", inAcme+"/applications/db/files/conf", "password=${dbpass}\n")
	s.play([]exchange{{"POST", web1 + "/applications/", `{"application": "db"}`, 201, ""}})
	s.carryOut("+ cat /etc/db.conf", true)

	// Its backup may be there still.
	for _, application := range []string{"db", "other"} {
		s.play([]exchange{{"DELETE", web1 + "/applications/" + application, "", 204, ""}})
		s.carryOut("+ cat /etc/db.conf", false)
	}

	for who, sees := range map[string]bool{"rita": false, "arne": false, "otto": false, "hana": false, "uwe": true} {
		for _, path := range []string{
			web1 + "/changes/1", web1 + "/changes/2", web1 + "/changes/3", web1 + "/changes/?show_processed=true",
		} {
			a := s.act(who, "GET", path, "")
			if a.status != 200 || strings.Contains(a.body, "cat /etc") != sees ||
				strings.Contains(a.body, "the output is hidden because it may contain secrets") == sees {
				t.Errorf("%s reads %s: %d %s", who, path, a.status, a.body)
			}
		}
	}
}

// transcript is what somebody without permission to see secrets reads while a deployer releases an author's
// templates, which try to find one out.
func transcript(t *testing.T, secret string) []string {
	s := newSite(t).seed()
	s.user("arne", "authors", "acme")
	s.user("otto", "auditors", "acme")
	files := []string{}
	for i := range 6 {
		files = append(files, fmt.Sprintf(`{"name": "f%d", "path": "/f%d"}`, i, i))
	}

	s.play([]exchange{
		{"POST", inAcme + "/settings/", `{"key": "dbpass", "value": "` + secret + `", ` + secretText + `}`, 201, ""},
		{"POST", inAcme + "/settings/", `{"key": "alias", "link": "organizations/acme/settings/dbpass"}`, 201, ""},
		{"POST", inAcme + "/applications/", `{"name": "spy", "files": [` + strings.Join(files, ",") + `]}`, 201, ""},
		{"POST", web1 + "/applications/", `{"application": "spy"}`, 201, ""},
	})

	s.carryOut("", false)
	var out []string
	ids := regexp.MustCompile(
		`[0-9A-F]{32}|"dryRun":true,"id":"\w+"|("rollout":"|"id":"|rollouts/)([0-9a-f]{12}|[a-z][2-7][a-z2-7]{6})\b|"request(Id)?":"[^"]*"|[0-9-]{10}T[0-9:.]+Z?|"created":"[^"]*"`)
	note := func(who, method, path, body string) {
		a := s.act(who, method, path, body)
		out = append(out, ids.ReplaceAllString(fmt.Sprintf("%s %s %s: %d %s", who, method, path, a.status, a.body), "ID"))
	}

	try := func(app string, templates ...string) {
		for i, text := range templates {
			path := fmt.Sprintf("%s/applications/%s/files/f%d", inAcme, app, i)
			body, kind := form("file", text)
			dry := s.raw("POST", path+"/content?dry_run=true", body, "Content-Type", kind,
				"Authorization", basicAuth("arne", "arne-password"))
			out = append(out, fmt.Sprintf("dry run of %q: %d %s", text, dry.status, ids.ReplaceAllString(dry.body, "ID")))
			wrote := s.upload("otto", path, text)
			note("arne", "GET", web1+"/changes/", "")
			s.carryOut("", false)
			note("arne", "GET", "/organizations/acme/rollouts/"+wrote.header.Get("X-Muster-Rollout"), "")
		}

		for _, path := range []string{
			"/changes/?show_processed=true", "", "/sync", "/compliance/", "/applications/" + app, "/instance/",
		} {
			note("arne", "GET", web1+path, "")
		}

		note("arne", "GET", inAcme+"/notification/", "")
		note("arne", "GET", inAcme+"/quota", "")
	}

	// Which of the files differs, or which text it has, depends on the secret.
	var same []string
	var noise strings.Builder // a string that cannot be compressed
	for sum := sha256.Sum256(nil); noise.Len() < 20000; sum = sha256.Sum256(sum[:]) {
		noise.WriteString(base64.StdEncoding.EncodeToString(sum[:]))
	}

	for _, c := range "abcdef" {
		same = append(same, fmt.Sprintf(`<#if dbpass[0] == "%c">yes<#else>no</#if>`, c))
	}

	try("spy", "no", "no", "no", "no", "no", "no")
	try("spy", same...)
	try("spy", `<#if dbpass[0] == "a">`+noise.String()+`</#if>`)

	// So does which error it has.
	try("spy", `<#switch dbpass[0]><#case "a"><#stop "it is a"><#case "b">${missing}</#switch>${other_missing}`,
		`<#list 0..<alias?length as i></#list><#if alias?length == 8>${x}<#else>${y}</#if>`,
		`<#attempt><#if (.data_model["db"+"pass"])?starts_with("a")>${x}</#if>${y}<#recover>${z}</#attempt>`,
		`<#assign p = "dbpass"?eval><#if p?contains("l")><#stop "l"></#if><#stop "no l">`)

	// In a change of several files, the one that fails depends on the secret.
	s.play([]exchange{{
		"POST", inAcme + "/applications/",
		`{"name": "many", "files": [` + strings.ReplaceAll(strings.Join(files, ","), "/f", "/many") + `]}`, 201, "",
	}})

	for i, c := range "zaybxc" {
		s.upload("otto", fmt.Sprintf("%s/applications/many/files/f%d", inAcme, i),
			fmt.Sprintf(`<#if dbpass[0] == "%c"><#stop "x"></#if>`, c))
	}

	s.play([]exchange{{"POST", web1 + "/applications/", `{"application": "many"}`, 201, ""}})
	note("arne", "GET", web1+"/changes/", "")
	s.carryOut("", false)
	note("arne", "GET", web1+"/changes/?show_processed=true", "")
	note("arne", "GET", inAcme+"/notification/", "")
	for _, template := range []string{
		`${dbpass[0]}`, `<#if dbpass[0]=="a">${x}<#else>${y}</#if>`, `${alias?length}`, `<#stop dbpass>`,
	} {
		note("arne", "POST", web1+"/_preview",
			string(model.ToJSON(map[string]string{"template": template, "application": "spy"})))
	}

	for _, path := range []string{
		inAcme + "/settings/dbpass", web1 + "/settings/dbpass/explain", web1 + "/settings/alias/explain",
		web1 + "/applications/spy/origin-settings/alias",
		web1 + "/applications/spy/files/f0", inAcme + "/tree/settings/", inAcme + "/settings/dbpass/impact",
	} {
		note("arne", "GET", path, "")
		note("otto", "GET", path, "")
	}

	return out
}

// All that an author reads is the same with two secrets, whatever the templates do with them: no text, no error, no
// list of changed files and no diff depends on one.
func TestTemplatesTellTheirAuthorNothingOfASecret(t *testing.T) {
	t.Parallel()
	one := transcript(t, "alpha-secret")
	other := transcript(t, "bravo-hi")
	if len(one) != len(other) || len(one) < 50 {
		t.Fatalf("%d and %d responses", len(one), len(other))
	}

	for i := range one {
		if one[i] != other[i] {
			at := 0
			for at < min(len(one[i]), len(other[i])) && one[i][at] == other[i][at] {
				at++
			}

			t.Errorf("%.120s...\nthe answers differ: %.300s\nand: %.300s",
				one[i], one[i][max(at-60, 0):], other[i][max(at-60, 0):])
		}

		if strings.Contains(one[i], "alpha-secret") {
			t.Errorf("the secret is shown: %s", one[i])
		}
	}
}

// A user with access to one host gets no secret of the organization from the API, even one that is shared with the host.
func TestSecretOfTheOrganizationIsHiddenFromUsersOfOneHost(t *testing.T) {
	t.Parallel()
	machines := &fakeAgents{files: map[string]string{"/etc/db.conf": "password=s3cret"}}
	s := newSite(t, withAgents(machines)).seed()
	s.user("hana", "users", "acme/Dev/web1")
	s.user("emil", "users", "acme/Dev")
	s.user("uwe", "users", "acme")
	s.play([]exchange{
		{"POST", inAcme + "/settings/", `{"key": "dbpass", "value": "s3cret", ` + secretText + `}`, 201, ""},
		{"POST", web1 + "/settings/", `{"key": "linked", "link": "organizations/acme/settings/dbpass"}`, 201, ""},
		{"POST", web1 + "/settings/", `{"key": "own", "value": "0wn", ` + secretText + `}`, 201, ""},
		{"POST", inAcme + "/applications/", `{"name": "db", "files": [{"name": "conf", "path": "/etc/db.conf"}, {"name": "link", "path": "/l"}, {"name": "own", "path": "/o"}],
			"parameters": [{"name": "Seed", "key": "seed", "value": "s3cret", ` + secretText + `}]}`, 201, ""},
	})

	s.upload("uwe", inAcme+"/applications/db/files/conf", "password=${dbpass} ${seed}\n")
	s.upload("uwe", inAcme+"/applications/db/files/link", "password=${linked}\n")
	s.upload("uwe", inAcme+"/applications/db/files/own", "password=${own}\n")
	for _, setting := range []string{"settings/dbpass", "applications/db/settings/seed"} {
		s.play([]exchange{{"POST", inAcme + "/_share", `{"setting": "` + setting + `", "with": "Dev"}`, 204, ""}})
	}

	const at = web1 + "/applications/db"
	if a := s.act("hana", "GET", web1+"/instance/files?path=/etc/db.conf", ""); a.status != 200 {
		t.Errorf("a file of a machine that got no secret: %d %s", a.status, a.body)
	}

	if a := s.act("hana", "POST", web1+"/applications/?dry_run=true", `{"application": "db"}`); a.status != 200 ||
		strings.Contains(a.body, "s3cret") {
		t.Errorf("a dry run of the installation: %d %s", a.status, a.body)
	}

	if a := s.act("emil", "POST", web1+"/applications/", `{"application": "db"}`); a.status != 201 {
		t.Fatalf("the installation: %d %s", a.status, a.body)
	}

	for _, c := range []struct {
		method, path, body string
		hana, uwe          int
	}{
		{"GET", at + "/files/conf", "", 200, 200},
		{"GET", at + "/files/link", "", 200, 200},
		{"GET", at + "/files/conf/link", "", 403, 200},
		{"GET", at + "/files/link/link", "", 403, 200},
		{"GET", at + "/files/own/link", "", 200, 200},
		{"GET", at + "/origin-settings/dbpass", "", 200, 200},
		{"GET", at + "/origin-settings/linked", "", 200, 200},
		{"GET", at + "/settings/dbpass/explain", "", 200, 200},
		{"GET", at + "/settings/linked/explain", "", 200, 200},
		{"GET", at + "/settings/seed/explain", "", 200, 200},
		{"POST", web1 + "/_preview", `{"template": "${dbpass} ${linked} ${seed}", "application": "db"}`, 200, 200},
		{"GET", web1 + "/changes/0", "", 200, 200},
	} {
		for who, want := range map[string]int{"hana": c.hana, "emil": c.hana, "uwe": c.uwe} {
			if a := s.act(who, c.method, c.path, c.body); a.status != want ||
				(who != "uwe" && strings.Contains(a.body, "s3cret")) {
				t.Errorf("%s: %s %s: %d %s, want %d", who, c.method, c.path, a.status, a.body, want)
			}
		}
	}

	if a := s.act("hana", "GET", at+"/files/own", ""); a.body != "password=0wn\n" {
		t.Errorf("a file with a secret of the host: %d %s", a.status, a.body)
	}

	if a := s.act("uwe", "GET", at+"/files/conf", ""); a.body != "password=s3cret s3cret\n" {
		t.Errorf("as a user of the organization: %d %s", a.status, a.body)
	}
}

// An address that somebody made stays useless for secrets that the file reads only later.
func TestAddressOfAFileShowsNoSecretAddedLater(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("hana", "users", "acme/Dev/web1")
	s.play([]exchange{{"PUT", inAcme + "/environments/Dev/_unisolate", "", 204, ""}})
	s.play([]exchange{{"POST", web1 + "/applications/", `{"application": "web"}`, 201, ""}})
	var link struct{ URL string }
	a := s.act("hana", "GET", web1+"/applications/web/files/site.conf/link", "")
	if err := json.Unmarshal([]byte(a.body), &link); err != nil || a.status != 200 {
		t.Fatalf("%d %s", a.status, a.body)
	}

	s.play([]exchange{{"POST", inAcme + "/settings/", `{"key": "port", "value": "s3cret", ` + secretText + `}`, 201, ""}})
	path := strings.TrimPrefix(link.URL, s.url)
	if a := s.raw("GET", path, "", "Authorization", ""); a.status != 404 || strings.Contains(a.body, "s3cret") {
		t.Errorf("%s: %d %s", path, a.status, a.body)
	}
}

// The digest of a file reveals a short secret in it to anyone who knows the rest.
func TestDigestsOfFilesWithSecretsAreMasked(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("rita", "readonly", "acme")
	s.user("uwe", "users", "acme")
	s.play([]exchange{
		{"POST", inAcme + "/settings/", `{"key": "port", "value": "4711", ` + secretText + `}`, 201, ""},
		{"POST", web1 + "/applications/", `{"application": "web"}`, 201, ""},
	})

	s.update(func(tx *state.Tx) error {
		return putDrift(tx, s.hostID(tx), `{"content": "sha256:feed"}`, `{"content": "sha256:beef"}`)
	})
	for who, sees := range map[string]bool{"rita": false, "uwe": true} {
		for _, path := range []string{"/compliance/", "/compliance/applications/web/files/site.conf"} {
			a := s.act(who, "GET", web1+path, "")
			if a.status != 200 || strings.Contains(a.body, "feed") != sees || strings.Contains(a.body, "beef") != sees ||
				!strings.Contains(a.body, `"content"`) {
				t.Errorf("%s reads %s: %d %s", who, path, a.status, a.body)
			}
		}
	}
}

// Fields that a schema marks as secret are masked wherever the value is shown, and a value that is sent back with masks
// keeps them.
func TestSecretFieldsInsideAValueAreMasked(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	for who, group := range map[string]string{
		"rita": "readonly",
		"arne": "authors",
		"otto": "auditors",
		"uwe":  "users",
	} {
		s.user(who, group, "acme")
	}

	const schema = `{"type": "array", "items": {"type": "object", "properties": {"name": {"type": "string"}, "pin": {"type": "string", "secret": true}, "more": {"type": "object", "additionalProperties": {"password": true}}}}}`
	const accounts = `[{"name": "bob", "pin": "s3cret1"}, {"name": "eve", "pin": "s3cret2", "more": {"x": "s3cret3"}}]`
	const vault = inAcme + "/applications/vault"
	s.play([]exchange{
		{"POST", inAcme + "/applications/", `{"name": "vault", "files": [{"name": "f", "path": "/f"}],
			"parameters": [{"name": "Accounts", "key": "accounts", "value": ` + accounts + `, "schema": ` + schema + `}]}`, 201, ""},
		{"POST", inAcme + "/applications/",
			`{"name": "aaa", "parameters": [{"name": "Accounts", "key": "accounts", "schema": {"type": "array"}}]}`, 201, ""},
		{"POST", inAcme + "/settings/", `{"key": "accounts", "value": ` + accounts + `}`, 201, ""},
		{"POST", inAcme + "/settings/",
			`{"key": "own", "value": {"user": "bob", "pin": "s3cret"}, "schema": {"type": "object", "properties": {"pin": {"secret": true}}}}`, 201, ""},
		{"POST", web1 + "/applications/", `{"application": "vault"}`, 201, ""},
	})

	for _, who := range []string{"rita", "arne", "otto", "uwe"} {
		for _, path := range []string{
			inAcme + "/settings/", inAcme + "/settings/accounts", inAcme + "/settings/own",
			inAcme + "/tree/settings/", inAcme, vault, vault + "/parameters/",
			vault + "/parameters/Accounts", web1 + "/applications/vault/settings/accounts/explain",
			web1 + "/applications/vault/origin-settings/accounts", inAcme + "/audit/",
		} {
			for _, flags := range []string{"", "?obfuscate=true"} {
				a := s.act(who, "GET", path+flags, "")
				hidden := who != "uwe" || flags != "" || strings.HasSuffix(path, "/audit/")
				if (a.status != 200 && a.status != 403) || strings.Contains(a.body, "s3cret") == hidden {
					t.Errorf("%s reads %s: %d %.300s", who, path+flags, a.status, a.body[max(strings.Index(a.body, "s3cret")-150, 0):])
				}

				if a.status == 200 && !strings.HasSuffix(path, "/audit/") && !strings.Contains(a.body, "bob") {
					t.Errorf("%s does not see the other fields in %s: %s", who, path+flags, a.body)
				}
			}
		}
	}

	if a := s.act("rita", "POST", web1+"/_preview",
		`{"template": "<#list accounts as a>${a.name}=${a.pin} </#list>"}`); a.body != "bob=******** eve=******** " {
		t.Errorf("a preview: %d %s", a.status, a.body)
	}

	for _, c := range []struct {
		who, method, path, body string
		status                  int
	}{
		{"otto", "PUT", inAcme + "/settings/own", `{"value": {"user": "ann", "pin": "********"}}`, 200},
		{"otto", "PUT", inAcme + "/settings/own", `{"schema": {"type": "object"}}`, 400},
		{"otto", "PUT", inAcme + "/settings/own",
			`{"value": {"user": "ann", "pin": "********"}, "schema": {"type": "object"}}`, 400},
		{"otto", "PUT", inAcme + "/settings/accounts",
			`{"value": [{"name": "eve", "pin": "********", "more": {"x": "********"}}, {"name": "new", "pin": "n3w"}]}`, 200},
		{"otto", "PUT", inAcme + "/settings/accounts",
			`{"value": [{"name": "a"}, {"name": "b"}, {"name": "c", "pin": "********"}]}`, 400},
		{"arne", "PUT", vault + "/parameters/Accounts", `{"schema": {"type": "array"}}`, 400},
		{"arne", "PUT", vault + "/parameters/Accounts", `{"value": [], "schema": {"type": "array"}}`, 403},
		{"otto", "PUT", vault + "/parameters/Accounts", `{"description": "d"}`, 200},
	} {
		if a := s.act(c.who, c.method, c.path, c.body); a.status != c.status || strings.Contains(a.body, "s3cret") {
			t.Errorf("%s: %s %s %s: %d %s, want %d", c.who, c.method, c.path, c.body, a.status, a.body, c.status)
		}
	}

	s.play([]exchange{
		{"GET", inAcme + "/settings/own", "", 200, `"value":{"pin":"s3cret","user":"ann"}`},
		{"GET", inAcme + "/settings/accounts", "", 200,
			`"value":[{"more":{"x":"s3cret3"},"name":"eve","pin":"s3cret2"},{"name":"new","pin":"n3w"}]`},
		{"GET", vault + "/parameters/Accounts", "", 200, "s3cret1"},
	})
}

// hostID returns the id of web1 in acme.
func (s *site) hostID(r state.Reader) string {
	s.t.Helper()
	o, err := lookup.OrganizationByName(r, "acme")
	if err != nil {
		s.t.Fatal(err)
	}

	e, err := lookup.ByName[model.EnvironmentRow](r, o.ID, "Dev")
	if err != nil {
		s.t.Fatal(err)
	}

	h, err := lookup.HostByName(r, o.ID, e.ID, "web1")
	if err != nil {
		s.t.Fatal(err)
	}

	return h.ID
}

// putDrift records a compliance error of the file site.conf.
func putDrift(tx *state.Tx, hostID, expected, observed string) error {
	return agents.PutDrift(tx, hostID, model.Origin{Application: "web", Type: "files", Name: "site.conf"},
		json.RawMessage(expected), json.RawMessage(observed))
}
