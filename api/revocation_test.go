package api_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// withholdBody sends the headers of a user's request, and waits until the server has authorized it and asks for the
// body. The result sends the body and returns the response's status.
func (s *site) withholdBody(user, method, path, body string) (finish func() int) {
	s.t.Helper()
	conn, err := net.Dial("tcp", s.server.Listener.Addr().String())
	if err != nil {
		s.t.Fatal(err)
	}

	s.t.Cleanup(func() { _ = conn.Close() })
	in := bufio.NewReader(conn)
	send := func(text string) int {
		if _, err := io.WriteString(conn, text); err != nil {
			s.t.Fatal(err)
		}

		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			s.t.Fatal(err)
		}

		defer resp.Body.Close() //nolint:errcheck // read only

		return resp.StatusCode
	}

	head := fmt.Sprintf("%s /api%s HTTP/1.1\r\nHost: muster\r\nAuthorization: %s\r\nContent-Type: application/json\r\n"+
		"Content-Length: %d\r\nExpect: 100-continue\r\n\r\n", method, path, basicAuth(user, user+"-password"), len(body))
	if status := send(head); status != http.StatusContinue {
		s.t.Fatalf("%s %s has status %d before its body was sent", method, path, status)
	}

	return func() int { return send(body) }
}

// discardedSnapshots reads an uploaded snapshot, and restores nothing.
type discardedSnapshots struct{ api.Snapshots }

func (discardedSnapshots) Restore(_ context.Context, _ api.RestoreOptions, snapshot io.Reader) error {
	_, err := io.Copy(io.Discard, snapshot)
	return err
}

func TestWithheldBodyDoesNotOutlastADemotion(t *testing.T) {
	t.Parallel()
	s := newSite(t, func(c *api.Config) { c.Snapshots = discardedSnapshots{} }).seed()
	s.user("mallory", "", "")
	s.user("eve", "admin", "acme")
	s.do("PUT", "/users/mallory", `{"admin": true}`)

	withheld := map[string]func() int{
		"promoting herself":     s.withholdBody("mallory", "PUT", "/users/mallory", `{"admin": true}`),
		"setting a password":    s.withholdBody("mallory", "PUT", "/users/admin/password", `{"password": "taken over"}`),
		"creating a join token": s.withholdBody("mallory", "POST", "/cluster/tokens", `{}`),
		"restoring a snapshot":  s.withholdBody("mallory", "PUT", "/cluster/snapshot?cluster=c", "snapshot"),
		"creating an API key":   s.withholdBody("eve", "POST", inAcme+"/applicationkeys/", `{"name":"k","group":"admin"}`),
	}

	s.do("PUT", "/users/mallory", `{"admin": false}`)
	s.do("PUT", inAcme+"/groups/admin", `{"users": [{"username": "admin"}]}`)
	for name, finish := range withheld {
		if status := finish(); status != http.StatusForbidden && status != http.StatusNotFound {
			t.Errorf("%s has status %d after the demotion", name, status)
		}
	}
}

func TestApprovalLapsesWhenItsApproverLosesAccess(t *testing.T) {
	for name, revoke := range map[string]func(g gatedSite){
		"disabled":   func(g gatedSite) { g.ask("admin", "PUT", "/users/bob", `{"disabled": true}`, 200, "") },
		"offboarded": func(g gatedSite) { g.ask("admin", "PUT", inAcme+"/members/bob/_offboard", "", 200, "") },
		"demoted":    func(g gatedSite) { g.join("bob", "operators", "acme/Dev") },
		"no longer a deployer": func(g gatedSite) {
			g.join("bob", "operators", "acme/Dev")
			g.join("bob", "authors", "acme/Dev")
		},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGatedSite(t, 1, `{"approvalAbove": 0}`)
			at := "&at=" + url.QueryEscape(g.db.Now().Add(time.Hour).Format(time.RFC3339))
			request := g.store("ann", "PUT", portOf+at, port("81"), "")
			g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"scheduled"`)

			revoke(g)
			g.Advance(time.Hour)
			g.lead(1, request, model.RequestWaiting)
			if approver := g.ask("ann", "GET", request, "", 200, "").stringField("approver"); approver != "" {
				t.Errorf("the request still names the approver %s", approver)
			}

			g.ask("admin", "PUT", request+"/_approve", "", 200, `"state":"done"`)
		})
	}
}

func TestApprovalCountsIfItsRequestDeletesTheApproversGroup(t *testing.T) {
	const side = inAcme + "/environments/Side"
	g := newKeySite(t, `{}`)
	g.user("carol", "readonly", "acme")
	g.join("carol", "admin", "acme/Side")
	g.write("PUT", side, `{"gates": {"approvalAbove": 0}}`)

	request := g.store("bob", "DELETE", side, "", "")
	g.ask("carol", "PUT", request+"/_approve", "", 200, `"state":"done"`)
}

func TestOnlyAnOrganizationAdministratorReadmitsAnOffboardedPerson(t *testing.T) {
	g := newKeySite(t, `{}`)
	g.user("carol", "", "")
	g.user("devadmin", "admin", "acme/Dev")
	g.join("oidc:ops", "admin", "acme")
	g.Do(func(tx *state.Tx) error {
		carol, _ := account.UserByName(tx, "carol")
		return account.RecordProviderLogin(tx, carol.ID, []string{"ops"})
	})

	const carol = `{"users": [{"username": "carol"}]}`
	const accept = "/account/invitations/acme/_accept"
	g.ask("bob", "PUT", inAcme+"/members/carol/_offboard", "", 200, "")
	g.ask("devadmin", "PUT", waveEnv+"/groups/readonly", carol, 200, "")
	g.ask("carol", "PUT", accept, "", 403, "invite you")
	g.ask("devadmin", "PUT", waveEnv+"/groups/readonly", `{"users": []}`, 200, "")

	// A member of "no access" can be added to other groups without an invitation.
	g.ask("devadmin", "PUT", waveEnv+"/hosts/h00/groups/no%20access", carol, 200, "")
	g.ask("carol", "PUT", accept, "", 200, "")
	g.ask("devadmin", "PUT", waveEnv+"/groups/readonly", carol, 403, "offboarded")
	g.ask("carol", "GET", inAcme, "", 404, "")

	g.ask("bob", "PUT", waveEnv+"/groups/readonly", carol, 200, "")
	g.ask("carol", "GET", inAcme, "", 200, "")
}
