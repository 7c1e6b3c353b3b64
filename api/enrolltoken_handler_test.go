package api_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func inDev(route, body string) client.Op {
	return client.Op{Name: route, Params: map[string]string{"org": "acme", "env": "Dev"}, Body: json.RawMessage(body)}
}

func TestTokenGivesLabelsAndApplicationsToAnyNumberOfHosts(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.raw("POST", "/organizations/acme/applications/", `{"name":"base"}`)
	s.raw("POST", "/organizations/acme/applications/", `{"name":"old"}`)
	s.call(s.admin, inDev("hosts.create", `{"name":"defined","labels":{"role":"db"},"applications":["base"]}`), nil)
	var token spec.EnrollToken
	enroll := func(name string) error {
		return s.db.Update(t.Context(), func(tx *state.Tx) error {
			_, err := enrollment.Enroll(tx, enrollment.Enrollment{
				TokenID:   token.ID,
				AgentID:   name,
				PublicKey: make([]byte, 32),
				Name:      name,
			})

			return err
		})
	}

	s.call(s.admin, inDev("enrolltokens.create",
		`{"uses":0,"takeOver":true,"labels":{"role":"web","zone":"a"},"applications":["base","base"]}`), &token)
	for name, want := range map[string]string{
		"new":     "map[role:web zone:a] [base]",
		"defined": "map[role:db zone:a] [base]",
	} {
		if err := enroll(name); err != nil {
			t.Fatal(err)
		}

		var h model.Host
		s.call(s.admin,
			client.Op{Name: "hosts.show", Params: map[string]string{"org": "acme", "env": "Dev", "host": name}}, &h)
		if got := fmt.Sprint(h.Labels, h.Applications); got != want {
			t.Errorf("%s has %s, want %s", name, got, want)
		}
	}

	s.call(s.admin, inDev("enrolltokens.create", `{"applications":["old"]}`), &token)
	s.raw("DELETE", "/organizations/acme/applications/old", "")
	if err := enroll("late"); err == nil ||
		!strings.Contains(err.Error(), "application of the enrollment token was deleted") {
		t.Errorf("with a deleted application: %v", err)
	}
}

func TestTokenGivesNoRightsThatItsCreatorLacks(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.call(s.admin, client.Op{Name: "organizations.create", Body: model.Organization{Name: "rival"}}, nil)
	s.call(s.admin, client.Op{
		Name:   "applications.create",
		Params: map[string]string{"org": "rival"},
		Body:   map[string]string{"name": "theirs"},
	}, nil)

	eve := s.user("eve", "admin", "acme/Dev")
	s.call(eve, inDev("enrolltokens.create", `{}`), nil)
	if err := eve.Call(t.Context(), inDev("enrolltokens.create", `{"applications":["theirs"]}`),
		nil); model.CodeOf(err) != model.Invalid {
		t.Errorf("an application of another organization: %v", err)
	}

	s.call(s.admin, inDev("hosts.create", `{"name":"vault"}`), nil)
	s.join("eve", "no access", "acme/Dev/vault")
	if err := eve.Call(t.Context(), inDev("enrolltokens.create", `{}`), nil); model.CodeOf(err) != model.Forbidden {
		t.Errorf("a token that could claim a hidden host: %v", err)
	}
}

func TestInvalidLabelsAreRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	for _, labels := range []string{
		`{"":"a"}`, `{"a b":"c"}`, `{"a":"b\n"}`, `{"a":1}`, `["a"]`, `{"a":"` + strings.Repeat("x", 64) + `"}`,
	} {
		body := `{"name":"h","labels":` + labels + `}`
		for _, op := range []client.Op{
			inDev("hosts.create", body),
			inDev("enrolltokens.create", body),
			{Name: "hosts.update", Params: host(), Body: json.RawMessage(body)},
		} {
			if err := s.admin.Call(t.Context(), op, nil); model.CodeOf(err) != model.Invalid {
				t.Errorf("%s with %s: %v", op.Name, labels, err)
			}
		}
	}
}
