package api_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestLiteralPasswordsAreMaskedAndKept(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("rita", "readonly", "acme")
	const app = inAcme + "/applications/accounts"
	s.play([]exchange{
		{"POST", inAcme + "/applications/", `{"format": 2, "name": "accounts", "users": [
			{"name": "bob", "password": "s3cret"}, {"name": "eve", "password": "${pw!}"}, {"name": "joe", "password": "!"}]}`,
			201, ""},
		{"GET", app + "?obfuscate=true", "", 200, `"password":"********"`},
		{"GET", app + "?obfuscate=true", "", 200, `"password":"${pw!}"`},
		{"GET", app + "?obfuscate=true", "", 200, `"password":"!"`},
		{"PUT", app, `{"description": "edited"}`, 200, `"password":"s3cret"`},
		{"PUT", app, `{"users": [{"name": "ann"}, {"name": "bob", "password": "********"}]}`, 200, `"password":"s3cret"`},
		{"PUT", app, `{"users": [{"name": "ann", "password": "********"}]}`, 400, "the password is a mask"},
		{"POST", inAcme + "/applications/", `{"name": "x", "users": [{"name": "bob", "password": "********"}]}`, 400, "mask"},
	})

	for _, path := range []string{app, inAcme + "/applications/", inAcme + "/audit/", inAcme + "/revisions/3/diff"} {
		a := s.act("rita", "GET", path, "")
		if !strings.Contains(a.body, model.MaskText) || strings.Contains(a.body, "s3cret") {
			t.Errorf("a reader gets %s: %d %s", path, a.status, a.body)
		}
	}
}

func TestChecksAndWorkflowsWithSecretsAreRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("arne", "authors", "acme")
	const refusal = `the secret \"pw\"`
	workflow := func(fields string) string {
		return `{"name": "j", "schedule": "daily", "hosts": "env:Dev", ` + fields + `}`
	}

	s.play([]exchange{
		{"POST", inAcme + "/settings/", secretSetting("pw", "s3cret"), 201, ""},
		{"POST", web1 + "/applications/?check=mysql+-ps3cret", `{"application": "web"}`, 400, refusal},
		{"POST", workflows, workflow(`"steps": [{"run": "mysql -ps3cret"}]`), 400, refusal},
		{"POST", workflows, workflow(`"steps": ["reboot"], "waves": {"check": "mysql -ps3cret"}`), 400, refusal},
		{"POST", inAcme + "/orchestrations/", `{"name": "o", "query": "env:Dev",
			"applicationsOperations": [{"action": "command", "argv": ["mysql", "-ps3cret"]}]}`, 400, refusal},
		{"POST", workflows, workflow(`"steps": [{"run": "echo later-secret"}]`), 201, ""},
		{"POST", inAcme + "/settings/", secretSetting("later", "later-secret"), 201, ""},
		{"PUT", workflows + "j", `{"paused": true}`, 200, ""},
	})

	// The refusal would confirm an author's guess.
	if a := s.act("arne", "POST", inAcme+"/applications/?check=s3cret", `{"name": "x"}`); a.status != 201 {
		t.Errorf("an author's check: %d %s", a.status, a.body)
	}
}

func TestAuditLogMasksValuesThatBecomeSecret(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.play([]exchange{
		{"POST", web1 + "/settings/", `{"key": "pw", "value": "s3cret1"}`, 201, ""},
		{"POST", inAcme + "/applications/", `{"format": 2, "name": "db", "parameters": [{"key": "pw", "value": "s3cret2"}]}`,
			201, ""},
		{"PUT", inAcme + "/applications/db/parameters/pw", `{"value": "s3cret3"}`, 200, ""},
		{"GET", inAcme + "/audit/?text=s3cret", "", 200, `"count":3`},
		{"PUT", inAcme + "/applications/db/parameters/pw", `{` + secretText + `}`, 200, ""},
		{"GET", inAcme + "/audit/?text=s3cret", "", 200, `"count":0`},
	})

	if a := s.raw("GET", inAcme+"/audit/", ""); a.status != 200 || strings.Contains(a.body, "s3cret") {
		t.Errorf("the audit log: %d %s", a.status, a.body)
	}
}
