package api_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
)

// Administrators of an organization cannot find out who has an account, or anything about its owner, until the
// invitation is accepted.
func TestInvitationRevealsNothingUntilAccepted(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("boss", "admin", "acme")
	s.call(s.admin, client.Op{
		Name: "users.create",
		Body: map[string]any{
			"username": "evelyn",
			"password": "evelyn-password",
			"fullname": "Eve L. Yn",
			"email":    "private@example.org",
		},
	}, nil)

	as := func(user, method, path, body string, want int) string {
		t.Helper()
		a := s.raw(method, path, body, "Authorization", basicAuth(user, user+"-password"))
		if a.status != want {
			t.Fatalf("%s %s %s: %d %s, want %d", user, method, path, a.status, a.body, want)
		}

		return a.body
	}

	// The same requests for a user and for a name that nobody has get the same responses.
	const acme = "/organizations/acme"
	invite := func(name string) string {
		var seen strings.Builder
		levels := []string{"", "/environments/Dev", "/environments/Dev/hosts/web1"}
		for _, at := range levels {
			plan := as("boss", "PUT", acme+at+"/groups/users?dry_run=true", `{"users": [{"username": "`+name+`"}]}`, 200)
			seen.WriteString(regexp.MustCompile(`"id":"\w+"`).ReplaceAllString(plan, "")) // a keyed hash of the request
			seen.WriteString(as("boss", "PUT", acme+at+"/groups/users", `{"users": [{"username": "`+name+`"}]}`, 200))
		}

		for _, at := range levels {
			seen.WriteString(as("boss", "GET", acme+at+"/groups/", "", 200))
			seen.WriteString(as("boss", "GET", acme+at+"/groups/tree", "", 200))
		}

		for _, i := range strings.Split(as("boss", "GET", acme+"/invitations/", "", 200), `"uuid":"`)[1:] {
			id, _, _ := strings.Cut(i, `"`)
			refused, _, _ := strings.Cut(as("boss", "PUT", acme+"/invitations/"+id+"/_confirm", "", 409), `"requestId"`)
			seen.WriteString(refused)
		}

		return seen.String()
	}

	versions := func(text string) string {
		parts := strings.Split(text, `"version":`)
		for i := range parts {
			parts[i] = strings.TrimLeft(parts[i], "0123456789")
		}

		return strings.Join(parts, "")
	}

	invite("somebody") // so that the other two find the same
	known := versions(invite("evelyn"))
	unknown := versions(invite("nobody"))
	if strings.ReplaceAll(known, "evelyn", "nobody") != unknown {
		t.Errorf("a user:\n%s\na name that nobody has:\n%s", known, unknown)
	}

	invite("evelyn")
	private := func(text string) bool { return strings.Contains(text, "private@") || strings.Contains(text, "Eve L.") }
	if list := as("boss", "GET", acme+"/invitations/", "",
		200); private(list + known + as("boss", "GET", acme+"/audit/", "", 200)) {
		t.Errorf("an invitation reveals its user: %s", list)
	}

	as("evelyn", "GET", acme, "", 404)

	as("evelyn", "DELETE", "/account/invitations/corp", "", 404)
	as("evelyn", "DELETE", "/account/invitations/acme", "", 204)
	if list := as("boss", "GET", acme+"/invitations/", "", 200); strings.Contains(list, "evelyn") {
		t.Errorf("after declining: %s", list)
	}

	if log := as("boss", "GET", acme+"/audit/", "", 200); private(log) ||
		!strings.Contains(log, "account.invitations.decline") {
		t.Errorf("the audit log after declining: %s", log)
	}

	invite("evelyn")
	as("boss", "PUT", "/account/invitations/acme/_accept", "", 404) // only the one who is invited
	if list := as("evelyn", "GET", "/account/invitations/", "", 200); strings.Count(list, `"organization":"acme"`) != 3 {
		t.Errorf("the user's invitations: %s", list)
	}

	as("evelyn", "PUT", "/account/invitations/acme/_accept", "", 200)
	as("evelyn", "GET", acme, "", 200)
	if group := as("boss", "GET", acme+"/groups/users", "", 200); !private(group) {
		t.Errorf("the group after accepting: %s", group)
	}
}

// A key may have the name of a cluster administrator.
func TestApplicationKeyCannotAddUsersLikeSiteAdministrator(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("eve", "", "")
	var key struct{ Token string }
	s.call(s.admin, client.Op{
		Name:   "applicationkeys.create",
		Params: map[string]string{"org": "acme"},
		Body:   map[string]any{"name": "admin", "method": "TOKEN", "group": "admin"},
	}, &key)

	a := s.raw("PUT", "/organizations/acme/groups/users", `{"users": [{"username": "eve"}]}`,
		"Authorization", "", "X-ComodIT-AppKey", key.Token)
	if a.status != 200 || !strings.Contains(a.body, `"invited":true`) {
		t.Errorf("%d %s", a.status, a.body)
	}
}
