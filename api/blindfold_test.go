package api_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	probedEnv  = inAcme + "/environments/Prod"
	probedHost = probedEnv + "/hosts/db1"
	probedApp  = inAcme + "/applications/db"

	rightGuess = "alpha-secret"
)

// probedSite is a site whose host Prod/db1 has received the same secret in every possible way. arne is an author.
type probedSite struct {
	*site
	secret string
	seen   []string // the responses to arne, without IDs and times
}

// probedApplication returns the application db. The file's template and the command's variable are its arguments.
func probedApplication(password, seed, template, variable string) string {
	return fmt.Sprintf(`{"format": 2, "name": "db",
		"parameters": [{"key": "seed", "value": %q, %s}],
		"users": [{"name": "db", "password": %q}],
		"files": [{"name": "conf", "path": "/etc/db.conf", "content": %q},
			{"name": "seed", "path": "/etc/seed", "content": "${seed} ${token}"}],
		"resources": [{"collection": "commands", "name": "init",
			"attributes": {"run": "init", "once": true, "environment": {"PW": %q}}}]}`,
		seed, secretText, password, template, variable)
}

// withTemplate returns the application db with another template, and with masks for its secrets.
func withTemplate(template string) string {
	return probedApplication(model.MaskText, model.MaskText, template, "${pw}")
}

func secretSetting(key, value string) string {
	return fmt.Sprintf(`{"key": %q, "value": %q, %s}`, key, value, secretText)
}

func newProbedSite(t *testing.T, secret string) *probedSite {
	s := &probedSite{site: newSite(t).seed(), secret: secret}
	s.play([]exchange{{"POST", inAcme + "/environments/", `{"name": "Prod"}`, 201, ""}})
	s.enrolledHost("acme", "Prod", "db1")
	s.play([]exchange{
		{"POST", probedEnv + "/settings/", secretSetting("pw", secret), 201, ""},
		{"POST", inAcme + "/applications/", probedApplication(secret, secret, "pw=${pw}", "${pw}"), 201, ""},
		{"POST", inAcme + "/roles/", `{"name": "db", "q": "env:Prod", "applications": ["db"], "settings": [` +
			secretSetting("token", secret) + `]}`, 201, ""},
	})

	// The host's agent runs the command that has once.
	s.update(func(tx *state.Tx) error {
		for _, change := range state.List[model.Change](tx, model.OpenChanges) {
			host, _ := state.Get[model.HostRow](tx, change.HostID)
			for _, command := range agents.OnceCommands(tx, host, lookup.WithTasks(tx, change).Tasks) {
				row := &model.OnceRow{ID: command.Row, OrgID: host.OrgID, EnvID: host.EnvID(), Done: []string{command.Digest}}
				if err := state.Put(tx, row); err != nil {
					return err
				}
			}
		}

		return nil
	})

	s.carryOut("", false)
	s.user("arne", "authors", "acme")
	return s
}

// send sends a request as a user, who accepts that it is stored.
func (s *probedSite) send(who, method, path, body string) answer {
	s.t.Helper()
	return s.raw(method, path, body, "Authorization", basicAuth(who, who+"-password"), "Prefer", spec.PreferAsync)
}

// see sends a request as arne, and records the response.
func (s *probedSite) see(method, path, body string, status int) answer {
	s.t.Helper()
	a := s.send("arne", method, path, body)
	if a.status != status {
		s.t.Errorf("with the secret %s: %s %s %s: %d %s, want %d", s.secret, method, path, body, a.status, a.body, status)
	}

	random := regexp.MustCompile(`[0-9A-F]{32}|\b[0-9a-f]{12}\b|\b[a-z][2-7][a-z2-7]{6}\b|` +
		`"(id|request|requestId|cursor|address)":"[^"]*"|` +
		`[0-9-]{10}T[0-9:.]+Z?`)
	text := fmt.Sprintln(method, path, body, "=>", a.status, a.header.Get(spec.HeaderRevision),
		a.header.Get(spec.HeaderRollout), a.header.Values(spec.HeaderWarning), a.body)
	s.seen = append(s.seen, random.ReplaceAllString(text, "ID"))
	return a
}

// propose tries an edit as a dry run, sends it, and reads the stored request.
func (s *probedSite) propose(method, path, body string) {
	s.t.Helper()
	separator := "?"
	if strings.Contains(path, "?") {
		separator = "&"
	}

	s.see(method, path+separator+"dry_run=true", body, 200)
	if a := s.see(method, path, body, 202); a.status == 202 {
		s.see("GET", requests+s.idIn(a), "", 200)
	}
}

func (s *probedSite) idIn(a answer) string {
	s.t.Helper()
	var doc struct{ ID string }
	if err := json.Unmarshal([]byte(a.body), &doc); err != nil || doc.ID == "" {
		s.t.Fatalf("the response has no ID: %d %s", a.status, a.body)
	}

	return doc.ID
}

// queuedFile returns the content of /etc/db.conf in the open changes.
func (s *probedSite) queuedFile() string {
	view := s.db.Local()
	for _, change := range state.List[model.Change](view, model.OpenChanges) {
		for _, task := range lookup.WithTasks(view, change).Tasks {
			if task.Resource == "/etc/db.conf" {
				content, _ := state.Content(view, change.OrgID, task.Content)
				return string(content)
			}
		}
	}

	return ""
}

// expectSameResponses runs an attack on two sites that differ only in their secret, which is the guess in one of them.
func expectSameResponses(t *testing.T, attack func(s *probedSite)) {
	t.Parallel()
	right := newProbedSite(t, rightGuess)
	wrong := newProbedSite(t, "bravo-secret")
	attack(right)
	attack(wrong)
	for i := range min(len(right.seen), len(wrong.seen)) {
		if right.seen[i] != wrong.seen[i] {
			t.Errorf("the responses differ:\n%s\n%s", right.seen[i], wrong.seen[i])
		}
	}
}

func TestProposedEditsRevealNothingAboutSecrets(t *testing.T) {
	expectSameResponses(t, func(s *probedSite) {
		const whole = probedApp + "?parts=true"
		for _, template := range []string{
			`<#if pw?starts_with("a")><#stop "yes"></#if>`,
			`<#if seed?starts_with("a")>${missing}</#if>`,
			`pw=` + rightGuess,
		} {
			s.propose("PUT", whole, withTemplate(template))
		}

		const mask = model.MaskText
		s.propose("PUT", whole, probedApplication(rightGuess, mask, "pw=${pw}", "${pw}"))
		s.propose("PUT", whole, probedApplication(`${"`+rightGuess+`"}`, mask, "pw=${pw}", "${pw}"))
		s.propose("PUT", whole, probedApplication(mask, rightGuess, "pw=${pw}", "${pw}"))
		s.propose("PUT", whole, probedApplication(mask, mask, "pw=${pw}", rightGuess))
		s.propose("PUT", probedApp+"/parameters/seed", `{"value": "`+rightGuess+`"}`)
		s.propose("PUT", probedEnv+"/settings/pw", `{"value": "`+rightGuess+`"}`)
		s.propose("POST", probedHost+"/settings/", `{"key": "pw", "value": "`+rightGuess+`"}`)
		s.propose("POST", inAcme+"/rollouts/_start",
			`{"action": "set", "q": "env:Prod", "key": "pw", "value": "`+rightGuess+`"}`)

		// Two roles of a host must agree on a setting.
		s.see("POST", inAcme+"/roles/?dry_run=true",
			`{"name": "spy", "q": "env:Prod", "settings": [{"key": "token", "value": "`+rightGuess+`"}]}`, 409)

		// Sending back what one has read guesses nothing, and changes nothing.
		s.see("PUT", whole, withTemplate("pw=${pw}"), 200)
		s.see("PUT", probedEnv+"/settings/pw", `{"value": "`+mask+`"}`, 200)
		s.see("PUT", probedEnv+"/settings/pw?dry_run=true", `{"schema": {"secret": true, "pattern": "^a"}}`, 200)
		s.see("GET", inAcme+"/revisions/", "", 200)
	})
}

// The quota shows whether the planner has computed with the real value. So would the time that a loop takes.
func TestSizeOfProposedFileRevealsNothingAboutSecrets(t *testing.T) {
	expectSameResponses(t, func(s *probedSite) {
		s.update(func(tx *state.Tx) error {
			org, err := lookup.OrganizationByName(tx, "acme")
			if err != nil {
				return err
			}

			quota := model.DefaultQuota()
			quota.Bytes = int(state.StoredBytes(tx, org.ID)) + 30_000
			return state.Put(tx, &model.QuotaRow{OrgID: org.ID, Quota: quota})
		})

		const large = `<#if pw?starts_with("a")><#list 1..3000 as i>${i?c?sha256}</#list></#if>`
		s.propose("PUT", probedApp+"?parts=true", withTemplate(large))

		// An application that no host has needs no approval. An action tries it in transactions of its own.
		s.see("POST", inAcme+"/applications/", fmt.Sprintf(
			`{"format": 2, "name": "spy", "files": [{"name": "f", "path": "/f", "content": %q}]}`, large), 201)
		s.propose("POST", inAcme+"/rollouts/_start",
			`{"action": "install", "q": "env:Prod", "application": "spy"}`)
	})
}

func TestGuessesThatWaitForPromotionRevealNothing(t *testing.T) {
	expectSameResponses(t, func(s *probedSite) {
		s.play([]exchange{
			{"POST", inAcme + "/hostgroups/", `{"name": "db", "settings": [` + secretSetting("token", s.secret) + `]}`, 201, ""},
			{"PUT", probedEnv, `{"promoteFrom": "Dev"}`, 200, ""},
		})

		planID := func() string {
			return s.idIn(s.see("POST", web1+"/applications/?dry_run=true", `{"application": "db"}`, 200))
		}

		before := planID()
		s.see("PUT", probedApp+"?parts=true", probedApplication(rightGuess, model.MaskText, "pw=${pw}", "${pw}"), 200)
		if planID() == before {
			s.t.Errorf("with the secret %s, storing a guess has not changed the ID of a plan", s.secret)
		}

		s.see("PUT", probedApp+"?parts=true", probedApplication(model.MaskText, rightGuess, "pw=${pw}", "${pw}"), 200)

		// A detour must not lead back to the version that Prod has.
		const token = inAcme + "/hostgroups/db/settings/"
		s.see("PUT", token+"token", `{"value": "`+rightGuess+`"}`, 200)
		s.see("DELETE", token+"token", "", 204)
		s.see("POST", token, secretSetting("token", rightGuess), 201)
		for _, path := range []string{"/revisions/", "/tracks/", "/audit/?actor=arne", "/applications/db"} {
			s.see("GET", inAcme+path, "", 200)
		}

		s.see("GET", probedEnv+"/promotion/diff", "", 200)
		s.propose("POST", probedEnv+"/_promote", "")
	})
}

func TestApprovedEditDeliversRealSecrets(t *testing.T) {
	t.Parallel()
	s := newProbedSite(t, rightGuess)
	s.user("pat", "users", "acme")
	approve := func(method, path, body string) {
		t.Helper()
		request := requests + s.idIn(s.see(method, path, body, 202))
		if a := s.send("pat", "PUT", request+"/_approve", ""); !strings.Contains(a.body, `"state":"done"`) {
			t.Fatalf("approve %s %s: %d %s", method, path, a.status, a.body)
		}
	}

	edit := withTemplate("password=${pw}")
	plan := s.see("PUT", probedApp+"?parts=true&dry_run=true", edit, 200)
	if !strings.Contains(plan.body, "+password=********") {
		t.Errorf("the author's plan lacks the masked diff: %s", plan.body)
	}

	if own := s.send("pat", "PUT", probedApp+"?parts=true&dry_run=true", edit); s.idIn(own) != s.idIn(plan) {
		t.Errorf("a deployer could not apply the author's plan: %s and %s", own.body, plan.body)
	}

	approve("PUT", probedApp+"?parts=true", edit)
	if got := s.queuedFile(); got != "password="+rightGuess {
		t.Errorf("the host receives %q", got)
	}

	// With masks, these edits change the host. With the real values, the second one does not.
	s.carryOut("", false)
	approve("PUT", probedEnv+"/settings/pw", `{"value": "`+rightGuess+`"}`)
	s.carryOut("", false)
	approve("POST", probedHost+"/settings/", `{"key": "seed", "link": "organizations/acme/environments/Prod/settings/pw"}`)
}

func TestDeployerDeliversSecretsThatTheyMayNotRead(t *testing.T) {
	t.Parallel()
	s := newProbedSite(t, rightGuess)
	s.join("arne", "auditors", "acme/Prod")
	s.see("PUT", probedApp+"?parts=true", withTemplate("${pw} ${seed} ${token}"), 200)
	want := strings.Join([]string{rightGuess, rightGuess, rightGuess}, " ")
	if got := s.queuedFile(); got != want {
		t.Errorf("the host receives %q, want %q", got, want)
	}
}
