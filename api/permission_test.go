package api_test

import (
	"strings"
	"testing"
)

// Copies, moves and deletions need permissions for all affected
// objects. The errors do not name hidden ones.
func TestWritesStayWithinRights(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.play([]exchange{
		{"POST", inAcme + "/environments/", `{"name": "Prod"}`, 201, ""},
		{"POST", inAcme + "/environments/", `{"name": "Lab"}`, 201, ""},
		{"POST", inAcme + "/environments/Prod/hosts/",
			`{"name": "vault", "settings": [{"key": "pw", "value": "s3cret", "schema": {"secret": true}}]}`, 201, ""},
		{"POST", inAcme + "/environments/Prod/hosts/", `{"name": "front"}`, 201, ""},
	})

	s.user("hana", "users", "acme") // one host is hidden from her
	s.join("hana", "no access", "acme/Prod/vault")
	s.user("rita", "users", "acme") // she may only read one host
	s.join("rita", "readonly", "acme/Prod/vault")
	s.user("otto", "auditors", "acme") // sees secrets in one environment only
	s.join("otto", "users", "acme/Lab")
	s.user("emil", "users", "acme/Prod") // no permissions at the organization
	s.user("ella", "users", "acme/Prod/front")
	s.user("uwe", "users", "acme")
	const prod = inAcme + "/environments/Prod"
	for _, c := range []struct {
		who, method, path, body string
		status                  int
	}{
		{"hana", "DELETE", prod, "", 403},
		{"rita", "DELETE", prod, "", 403},
		{"hana", "PUT", prod + "/_clone?name=Copy", "", 403},
		{"rita", "PUT", prod + "/_clone?name=Copy", "", 403},
		{"emil", "PUT", prod + "/_clone?name=Copy", "", 403},
		{"ella", "PUT", prod + "/hosts/front/_clone", "", 403},
		{"emil", "PUT", prod + "/hosts/front/_clone", "", 200},
		{"otto", "PUT", prod + "/hosts/vault", `{"environment": "Lab"}`, 403},
		{"otto", "PUT", prod + "/hosts/vault", `{"environment": "Dev"}`, 200},
		{"uwe", "PUT", inAcme + "/environments/Dev/hosts/vault", `{"environment": "Prod"}`, 200},
		{"uwe", "PUT", prod + "/_clone?name=Copy", "", 200},
		{"uwe", "DELETE", prod, "", 204},
	} {
		for _, query := range []string{"dry_run=true", ""} {
			want := c.status
			path := c.path
			if query != "" {
				path += "?" + query
				if strings.Contains(c.path, "?") {
					path = c.path + "&" + query
				}

				want = min(want, 200+want/400*203)
			}

			a := s.act(c.who, c.method, path, c.body)
			if a.status != want || (c.status == 403 && c.who == "hana" && strings.Contains(a.body, "vault")) {
				t.Errorf("%s: %s %s %s: %d %s, expected %d", c.who, c.method, path, c.body, a.status, a.body, want)
			}
		}
	}
}
