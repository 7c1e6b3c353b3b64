package api_test

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
)

// hosting returns the configuration of a cluster where anyone can register, and create up to limit organizations.
func hosting(mailer *fakeMailer, limit int) func(*api.Config) {
	return func(c *api.Config) {
		c.Login.Register = true
		c.Login.Mail = mailer
		c.Login.PublicURL = "http://muster.example.org/api"
		c.UserOrganizations.Limit = limit
	}
}

// guest sends requests without credentials.
func (s *site) guest() loginSession { return loginSession{s, []string{"Authorization", ""}} }

// withPassword sends requests with the password that site.user and site.signUp choose.
func (s *site) withPassword(user string) loginSession {
	return loginSession{s, []string{"Authorization", basicAuth(user, user+"-password")}}
}

// signUp registers and confirms an account, as a stranger does.
func (s *site) signUp(mailer *fakeMailer, user string) loginSession {
	s.t.Helper()
	s.guest().expect(200, "", "POST", "/account/_register", registration(user, user+"@example.org"))
	s.guest().expect(200, "", "POST", "/account/_confirm", `{"token": "`+s.tokenIn(mailer.last(), "confirm")+`"}`)
	return s.withPassword(user)
}

func registration(user, email string) string {
	return fmt.Sprintf(`{"username": %q, "password": %q, "email": %q}`, user, user+"-password", email)
}

// tokenIn returns the token of an email's link to a page of the web interface.
func (s *site) tokenIn(letter, page string) string {
	s.t.Helper()
	match := regexp.MustCompile(`\s+http://muster\.example\.org/` + page + `#token=(\w+)\n`).FindStringSubmatch(letter)
	if match == nil {
		s.t.Fatalf("there is no link to /%s in %q", page, letter)
	}

	return match[1]
}

const mayCreate = `"mayCreateOrganization":true`

func TestOrdinaryUsersCreateNoOrganizationsByDefault(t *testing.T) {
	t.Parallel()
	mailer := &fakeMailer{}
	s := newSite(t, hosting(mailer, 0))
	anna := s.signUp(mailer, "anna")
	anna.expect(403, "or for an invitation", "POST", "/organizations/", `{"name": "shop"}`)
	if a := anna.send("GET", "/account", ""); strings.Contains(a.body, mayCreate) {
		t.Errorf("the account is %s", a.body)
	}
}

func TestRegisteredUserCreatesAnOrganizationWithTheConfiguredQuota(t *testing.T) {
	t.Parallel()
	mailer := &fakeMailer{}
	s := newSite(t, hosting(mailer, 1))
	anna := s.signUp(mailer, "anna")
	anna.expect(200, mayCreate, "GET", "/account", "")

	// Neither a dry run nor a refused request uses up the allowance.
	anna.expect(200, `"dryRun":true`, "POST", "/organizations/?dry_run=true", `{"name": "shop"}`)
	anna.expect(400, "", "POST", "/organizations/", `{"name": "a/b"}`)

	// A load balancer may repeat the request.
	repeated := loginSession{s, append([]string{spec.HeaderIdempotencyKey, "a-key-for-the-shop"}, anna.headers...)}
	for range 2 {
		repeated.expect(201, `"name":"shop"`, "POST", "/organizations/?populate=true", `{"name": "shop"}`)
	}

	anna.expect(200, `"username":"anna"`, "GET", "/organizations/shop/groups/admin", "")
	anna.expect(200, `"quota":{"hosts":10,`, "GET", "/organizations/shop/quota", "")
	anna.expect(403, "cluster administrator", "PUT", "/quotas/shop", `{"hosts": 11}`)
	anna.expect(403, "invite each person", "PUT", "/organizations/shop/groups/users",
		`{"users": [{"username": "oidc:staff"}]}`)

	s.play([]exchange{
		{"GET", "/organizations/shop", "", 404, ""},
		{"GET", "/audit/", "", 200, "organizations/shop"},

		// A reset must not leave a stranger with the large default of other organizations.
		{"PUT", "/quotas/shop", `{"hosts": 500}`, 200, `"hosts":500`},
		{"DELETE", "/quotas/shop", "", 204, ""},
		{"GET", "/quotas/shop", "", 200, `"quota":{"hosts":10,`},
	})

	token := anna.expect(201, "", "POST", "/organizations/shop/applicationkeys/",
		`{"name": "ci", "method": "TOKEN", "group": "admin"}`).stringField("token")
	key := loginSession{s, []string{"Authorization", "", spec.HeaderAppKey, token}}
	key.expect(403, "cluster administrator", "POST", "/organizations/", `{"name": "other"}`)
}

func TestLeavingOrDeletingAnOrganizationDoesNotGetAroundTheLimit(t *testing.T) {
	t.Parallel()
	mailer := &fakeMailer{}
	s := newSite(t, hosting(mailer, 2))
	anna := s.signUp(mailer, "anna")
	ben := s.signUp(mailer, "ben")

	anna.expect(201, "", "POST", "/organizations/", `{"name": "deleted"}`)
	anna.expect(204, "", "DELETE", "/organizations/deleted", "")
	anna.expect(201, "", "POST", "/organizations/", `{"name": "left"}`)
	handOver(anna, ben, "left")

	anna.expect(403, "each user may create 2 organizations", "POST", "/organizations/", `{"name": "third"}`)
	if a := anna.send("GET", "/account", ""); strings.Contains(a.body, mayCreate) {
		t.Errorf("the account is %s", a.body)
	}

	ben.expect(201, "", "POST", "/organizations/", `{"name": "own"}`)
}

// handOver makes ben the only member of an organization of anna's.
func handOver(anna, ben loginSession, org string) {
	admins := "/organizations/" + org + "/groups/admin"
	anna.expect(200, "", "PUT", admins, `{"users": [{"username": "anna"}, {"username": "ben"}]}`)
	ben.expect(200, "", "PUT", "/account/invitations/"+org+"/_accept", "")
	anna.expect(200, "", "PUT", admins, `{"users": [{"username": "ben"}]}`)
	anna.expect(404, "", "GET", "/organizations/"+org, "")
}

func TestConcurrentRequestsDoNotExceedTheLimitOfOrganizations(t *testing.T) {
	t.Parallel()
	mailer := &fakeMailer{}
	s := newSite(t, hosting(mailer, 1))
	anna := s.signUp(mailer, "anna")

	var pending []<-chan answer
	for i := range 6 {
		pending = append(pending, s.later("POST", "/organizations/", fmt.Sprintf(`{"name": "shop%d"}`, i), anna.headers...))
	}

	for _, response := range pending {
		s.soon(response)
	}

	s.play([]exchange{{"GET", "/quotas/", "", 200, `"count":1`}})
}

func TestLeavingOrDeletingAnOrganizationDoesNotGetAroundItsSuspension(t *testing.T) {
	t.Parallel()
	mailer := &fakeMailer{}
	s := newSite(t, hosting(mailer, 5))
	s.runDeletions()
	anna := s.signUp(mailer, "anna")
	ben := s.signUp(mailer, "ben")
	anna.expect(201, "", "POST", "/organizations/", `{"name": "shop"}`)
	handOver(anna, ben, "shop")

	suspend := []exchange{{"PUT", "/suspensions/shop", `{"reason": "spam"}`, 200, ""}}
	s.play(suspend)
	anna.expect(403, "was suspended", "POST", "/organizations/", `{"name": "next"}`)
	ben.expect(403, "is suspended", "DELETE", "/organizations/shop", "")

	s.play([]exchange{{"DELETE", "/suspensions/shop", "", 204, ""}})
	anna.expect(200, mayCreate, "GET", "/account", "")

	s.play(suspend)
	s.play([]exchange{{"DELETE", "/organizations/shop", "", 204, ""}})
	anna.expect(403, "was suspended", "POST", "/organizations/", `{"name": "next"}`)
}

func TestApplicationsOfAUserOrganizationHaveASmallMemoryLimit(t *testing.T) {
	t.Parallel()
	mailer := &fakeMailer{}
	s := newSite(t, hosting(mailer, 1))
	anna := s.signUp(mailer, "anna")
	anna.expect(201, "", "POST", "/organizations/", `{"name": "acme"}`)
	anna.expect(200, "", "POST", siteApply, siteDeclaring(applicationWithTree("a", 2000, "x"), "x"))

	for i := range 40 {
		if a := anna.send("PUT", fmt.Sprint(inAcme, "/applications/a/_clone?name=copy", i), ""); a.status != http.StatusOK {
			if !strings.Contains(a.body, "more than 16 MiB of memory") {
				t.Errorf("copy %d: %d %s", i, a.status, a.body)
			}

			return
		}
	}

	t.Error("no copy was refused")
}

func TestRegistrationsCannotFloodAMailbox(t *testing.T) {
	t.Parallel()
	mailer := &fakeMailer{}
	s := newSite(t, hosting(mailer, 0))
	clock := s.clock()
	for i, address := range []string{"vic.tim", "victim", "Victim", "victim+1", "victim+2"} {
		s.guest().expect(200, "", "POST", "/account/_register", registration(fmt.Sprint("user", i), address+"@example.org"))
	}

	again := registration("another", "victim@example.org")
	s.guest().expect(503, "try again tomorrow", "POST", "/account/_register", again)
	if sent := mailer.count(); sent != 5 {
		t.Errorf("%d emails were sent", sent)
	}

	s.signUp(mailer, "anna")
	clock.add(24 * time.Hour)
	s.guest().expect(200, "", "POST", "/account/_register", again)
}
