package api_test

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// waitingList stands for the leader's list, since api does not import dispatch.
type waitingList struct {
	mu       sync.Mutex
	all      []enrollment.Candidate
	rabbitMQ bool
}

func (w *waitingList) Pending(_ context.Context, _, envID string, codes []string) ([]enrollment.Candidate, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.all), func(c enrollment.Candidate) bool {
		return c.EnvID != envID || (codes != nil && !slices.Contains(codes, c.Code))
	}), nil
}

func (*waitingList) Token(name string) (string, ed25519.PublicKey) {
	return name, coretest.KeyOf(name)
}

func (*waitingList) Install(*http.Request, state.Reader, *model.DiscoveryRow) (string, string, []string) {
	return "fingerprint", "line", nil
}

func (w *waitingList) SeesAddresses() bool { return !w.rabbitMQ }

const devDiscovery = inAcme + "/environments/Dev/discovery"

// newDiscoverySite returns a site in whose environment Dev machines with these names wait. The code of each is codeOf
// its position.
func newDiscoverySite(t *testing.T, names ...string) *site {
	return newDiscoverySiteWith(t, nil, names...)
}

func newDiscoverySiteWith(t *testing.T, change []func(*api.Config), names ...string) *site {
	w := &waitingList{}
	s := newSite(t, append(change, func(c *api.Config) { c.Discovery = w })...).seed()
	org, _ := lookup.OrganizationByName(s.db.Local(), "acme")
	env, _ := lookup.ByName[model.EnvironmentRow](s.db.Local(), org.ID, "Dev")
	w.mu.Lock()
	for i, name := range names {
		w.all = append(w.all, enrollment.Candidate{
			Code:      codeOf(i),
			EnvID:     env.ID,
			Name:      name,
			Address:   netip.AddrFrom4([4]byte{10, 1, byte(i), 1}),
			Facts:     map[string]string{"os": "debian"},
			AgentID:   fmt.Sprint("agent", i),
			PublicKey: coretest.KeyOf(codeOf(i)),
			Shared:    slices.Index(names, name) != i || slices.Contains(names[i+1:], name),
		})
	}

	w.mu.Unlock()
	s.play([]exchange{{"PUT", devDiscovery, `{"enabled": true}`, 200, `"discover":"acme/Dev","trust":"fingerprint"`}})
	return s
}

func codeOf(i int) string { return fmt.Sprintf("AAAA-BBBB-%04d", i) }

// codes returns a body with the codes of some machines, and further fields.
func codes(more string, positions ...int) string {
	var all []string
	for _, i := range positions {
		all = append(all, codeOf(i))
	}

	return `{"codes": ` + string(model.ToJSON(all)) + more + `}`
}

func (s *site) pendingNames(q string, headers ...string) string {
	s.t.Helper()
	a := s.raw("GET", inAcme+"/discovered/?q="+url.QueryEscape(q), "", headers...)
	var list spec.List[spec.PendingMachine]
	if err := json.Unmarshal([]byte(a.body), &list); err != nil || a.status != http.StatusOK {
		s.t.Fatalf("%s: %d %s", q, a.status, a.body)
	}

	var names []string
	for _, m := range list.Items {
		if m.Duplicate != "" {
			m.Name += "!"
		}

		names = append(names, m.Name)
	}

	return strings.Join(names, " ")
}

func TestPendingMachinesAreSelectedAcceptedAndRejected(t *testing.T) {
	t.Parallel()
	s := newDiscoverySite(t, "a1", "a2", "b1", "twin", "twin", "web1")
	for q, want := range map[string]string{
		"":                                  "a1 a2 b1 twin! twin! web1!",
		"a*":                                "a1 a2",
		"win":                               "twin! twin!",
		"address:10.1.0.0/23 -name:a1":      "a2",
		"os:debian env:dev (a1 or name:b1)": "a1 b1",
		"code:" + codeOf(2):                 "b1",
		"env:other":                         "",
	} {
		if got := s.pendingNames(q); got != want {
			t.Errorf("%q selects %q, want %q", q, got, want)
		}
	}

	accept := devDiscovery + "/_accept"
	reject := devDiscovery + "/_reject"
	s.play([]exchange{
		{"GET", inAcme + "/discovered/?q=app:web", "", 400, "not a host yet"},
		{"POST", accept, `{"codes": ["a1"]}`, 400, "not the code"},
		{"POST", accept, codes("", 0, 9), 404, codeOf(9)},
		{"POST", accept, codes("", 0, 3), 409, "accept it alone"},
		{"POST", accept, codes("", 5), 409, "--host web1"},
		{"POST", accept, codes(`, "host": "x"`, 0, 1), 400, "one code"},
		{"POST", accept + "?dry_run=true", codes("", 0, 1), 200, `"host.created"`},
		{"GET", inAcme + "/environments/Dev/hosts/a1", "", 404, ""},
		{"POST", accept, strings.ToLower(codes("", 0, 1, 1)), 200, `"host":"a2"`},
		{"GET", inAcme + "/hosts/?q=a1", "", 200, `"agent":"offline"`},
		{"GET", inAcme + "/environments/Dev/enrolltokens/", "", 200, `"count":0`},
		{"POST", accept, codes("", 0), 404, "pending"},
		{"POST", accept, codes("", 3), 200, `"host":"twin"`},
		{"POST", accept, codes(`, "host": "twin2"`, 4), 200, `"host":"twin2"`},
		{"POST", reject, codes("", 2, 5), 200, codeOf(5)},
		{"POST", accept, codes("", 2), 404, "pending"},
		{"POST", reject, codes(`, "undo": true`, 0), 404, "rejected"},
		{"POST", reject, codes(`, "undo": true`, 2), 200, ""},
		{"PUT", devDiscovery, `{"enabled": false}`, 200, `"rejected":["` + codeOf(5) + `"]`},
		{"POST", accept, codes("", 2), 404, "pending"},
	})
}

func TestRulesOfDiscoveryAreNetworks(t *testing.T) {
	t.Parallel()
	newDiscoverySite(t).play([]exchange{
		{"PUT", devDiscovery, `{"autoAccept": ["10.1.2.3/16"]}`, 400, "not a network"},
		{"PUT", devDiscovery, `{"autoAccept": ["web*"]}`, 400, "not a network"},
		{"PUT", devDiscovery, `{"autoAccept": ["10.1.0.0/16"]}`, 200, `"autoAccept":["10.1.0.0/16"]`},
		{"PUT", devDiscovery, `{"enabled": true}`, 200, `"autoAccept":["10.1.0.0/16"]`},
		{"PUT", devDiscovery, `{"enabled": false, "autoAccept": ["10.1.0.0/16"]}`, 409, "is off"},
		{"PUT", devDiscovery, `{"enabled": false}`, 200, `"autoAccept":[]`},
	})

	newSite(t, func(c *api.Config) { c.Discovery = &waitingList{rabbitMQ: true} }).seed().play([]exchange{
		{"PUT", devDiscovery, `{"enabled": true, "autoAccept": ["10.1.0.0/16"]}`, 409, "RabbitMQ"},
		{"GET", devDiscovery, "", 200, `"enabled":false`},
	})
}

func TestRuleOfDiscoveryIsRefusedBehindAProxyThatIsNotTrusted(t *testing.T) {
	t.Parallel()
	s := newDiscoverySite(t)
	a := s.raw("PUT", devDiscovery, `{"autoAccept": ["10.0.0.0/8"]}`, "X-Forwarded-For", "192.0.2.1")
	if a.status != 409 || !strings.Contains(a.body, "trusted-proxies") {
		t.Errorf("%d %s", a.status, a.body)
	}

	s.play([]exchange{{"GET", devDiscovery, "", 200, `"autoAccept":[]`}})
}

func TestDiscoveryKeepsItsNameAfterRenameAndEndsWithItsEnvironment(t *testing.T) {
	t.Parallel()
	newDiscoverySite(t).play([]exchange{
		{"PUT", inAcme + "/environments/Dev", `{"name": "Old"}`, 200, ""},
		{"GET", inAcme + "/environments/Old/discovery", "", 200, `"discover":"acme/Dev"`},
		{"POST", inAcme + "/environments/", `{"name": "Dev"}`, 201, ""},
		{"PUT", devDiscovery, `{"enabled": true}`, 409, "had this name before"},
		{"PUT", inAcme + "/environments/Old/discovery", `{"enabled": false}`, 200, ""},
		{"PUT", devDiscovery, `{"enabled": true}`, 200, `"discover":"acme/Dev"`},
		{"DELETE", inAcme + "/environments/Dev", "", 204, ""},
		{"POST", inAcme + "/environments/", `{"name": "Dev"}`, 201, ""},
		{"PUT", devDiscovery, `{"enabled": true}`, 200, ""},
	})
}

func TestAcceptingMachinesNeedsDeployOnEveryHost(t *testing.T) {
	t.Parallel()
	s := newDiscoverySite(t, "one", "two")
	s.play([]exchange{{"POST", inAcme + "/environments/Dev/hosts/", `{"name": "safe"}`, 201, ""}})
	s.user("eve", model.GroupDeployers, "acme/Dev")
	s.user("bob", model.GroupOperators, "acme")
	eve := []string{"Authorization", basicAuth("eve", "eve-password")}
	bob := []string{"Authorization", basicAuth("bob", "bob-password")}
	accept := func(who []string, position, want int) {
		t.Helper()
		if a := s.raw("POST", devDiscovery+"/_accept", codes("", position), who...); a.status != want {
			t.Errorf("got %d %s, want %d", a.status, a.body, want)
		}
	}

	accept(bob, 0, 403)
	accept(eve, 0, 200)
	if got := s.pendingNames("", eve...); got != "two" || s.pendingNames("", bob...) != "" {
		t.Errorf("a deployer sees %q, and an operator %q", got, s.pendingNames("", bob...))
	}

	s.join("eve", model.GroupNoAccess, "acme/Dev/safe")
	accept(eve, 1, 403)
	if got := s.pendingNames("", eve...); got != "" {
		t.Errorf("somebody from whom a host is hidden sees %q", got)
	}
}

func TestDiscoveryPassesTheApprovalGate(t *testing.T) {
	t.Parallel()
	s := newDiscoverySite(t, "one")
	s.play([]exchange{{"PUT", inAcme + "/environments/Dev", `{"gates": {"approvalAbove": 0}}`, 200, ""}})
	s.user("eve", model.GroupDeployers, "acme/Dev")
	for _, e := range []exchange{
		{"POST", devDiscovery + "/_accept", codes("", 0), 409, "a second person must approve"},
		{"PUT", devDiscovery, `{"autoAccept": ["10.0.0.0/8"]}`, 403, "only its administrators"},
	} {
		a := s.raw(e.method, e.path, e.body, "Authorization", basicAuth("eve", "eve-password"))
		if a.status != e.status || !strings.Contains(a.body, e.want) {
			t.Errorf("%s %s: %d %s", e.method, e.path, a.status, a.body)
		}
	}
}

func TestPendingMachineIsNotAcceptedIntoAnotherEnvironment(t *testing.T) {
	t.Parallel()
	const other = "/organizations/other"
	newDiscoverySite(t, "one").play([]exchange{
		{"POST", "/organizations/", `{"name": "other"}`, 201, ""},
		{"POST", other + "/environments/", `{"name": "Dev"}`, 201, ""},
		{"PUT", other + "/environments/Dev/discovery", `{"enabled": true}`, 200, ""},
		{"GET", other + "/discovered/", "", 200, `"count":0`},
		{"POST", other + "/environments/Dev/discovery/_accept", codes("", 0), 404, "pending"},
		{"POST", other + "/environments/Dev/discovery/_reject", codes("", 0), 404, "pending"},
	})
}
