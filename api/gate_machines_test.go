package api_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// connect opens a WebSocket at a path below a host as ann. It returns nil and the status if that is refused.
func (g gatedSite) connect(host, path string) (*websocket.Conn, int) {
	g.t.Helper()
	options := &websocket.DialOptions{HTTPHeader: http.Header{"Authorization": {basicAuth("ann", "ann-password")}}}
	socket, response, err := websocket.Dial(g.t.Context(), g.url+waveEnv+"/hosts/"+host+path, options)
	if response == nil {
		g.t.Fatal(err)
	}

	if socket != nil {
		g.t.Cleanup(func() { _ = socket.CloseNow() })
	}

	return socket, response.StatusCode
}

func (g gatedSite) mustConnect(host, path string) *websocket.Conn {
	g.t.Helper()
	socket, status := g.connect(host, path)
	if socket == nil {
		g.t.Fatalf("%s%s: status %d", host, path, status)
	}

	return socket
}

const (
	sshAsRoot = "/ssh?account=root"
	vncSocket = "/machine/vnc/ws"
)

func (g gatedSite) approveSessions(host string) {
	g.t.Helper()
	request := g.store("ann", "PUT", waveEnv+"/hosts/"+host+"/ssh/_request", "", "exempts sessions")
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
}

func TestSessionsCountTowardTheApprovalLimit(t *testing.T) {
	g := newGatedSite(t, 3, `{"approvalAbove": 2}`, withSessions(t), withConsoles)
	g.mustConnect("h00", sshAsRoot)
	g.mustConnect("h00", sshAsRoot)
	g.mustConnect("h01", vncSocket)
	for _, path := range []string{sshAsRoot, "/terminal", vncSocket} {
		g.ask("ann", "GET", waveEnv+"/hosts/h02"+path, "", 403, "3 hosts within an hour")
	}

	g.store("ann", "PUT", waveEnv+"/hosts/h02/settings/?no_delete=true", port("81"), "3 hosts")
	g.approveSessions("h02")
	g.mustConnect("h02", sshAsRoot)
}

func TestSessionsKeepTheLimitOfConcurrentHosts(t *testing.T) {
	for _, path := range []string{sshAsRoot, vncSocket} {
		t.Run(path, func(t *testing.T) {
			g := newGatedSite(t, 2, `{"maxHosts": "1"}`, withSessions(t), withConsoles)
			first := g.mustConnect("h00", path)
			g.ask("bob", "GET", waveEnv+"/hosts/h01"+path, "", 403, "limit of hosts in progress")

			_ = first.Close(websocket.StatusNormalClosure, "")
			poll.Until(t, "the place to be free", func() bool {
				socket, _ := g.connect("h01", path)
				return socket != nil
			})
		})
	}
}

func TestSessionsNeedAnOpenWindowOrApproval(t *testing.T) {
	g := newGatedSite(t, 1, `{}`, withSessions(t), withConsoles)
	g.ask("ann", "PUT", waveEnv+"/hosts/h00/ssh/_request", "", 409, "need no approval")
	earlier := g.mustConnect("h00", sshAsRoot)

	opens := g.db.Local().Now().UTC().Add(6 * time.Hour)
	g.write("PUT", waveEnv,
		`{"gates": {"windows": ["`+opens.Format("15:04")+"-"+opens.Add(time.Hour).Format("15:04")+`"]}}`)
	for _, path := range []string{sshAsRoot, "/terminal", vncSocket} {
		g.ask("ann", "GET", waveEnv+"/hosts/h00"+path, "", 403, "the next window opens")
	}

	if _, _, err := earlier.Read(t.Context()); websocket.CloseStatus(err) != websocket.StatusNormalClosure {
		t.Errorf("the open session has not ended: %v", err)
	}

	g.approveSessions("h00")
	g.mustConnect("h00", sshAsRoot)
}

func TestNobodyMakesTheirOwnMachineAGatedHostAlone(t *testing.T) {
	for _, verb := range []string{"_reenroll", "_separate"} {
		t.Run(verb, func(t *testing.T) {
			g := newGatedSite(t, 1, `{"approvalAbove": 10}`, withMachines)
			const machine = waveEnv + "/hosts/h00/machine/"
			request := g.store("ann", "PUT", machine+verb, "", "lets another machine become a host")
			if !state.Any[model.Agent](g.db.Local(), model.AgentOfHost(g.IDs["h00"])) {
				t.Fatal("the agent was revoked without approval")
			}

			g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
			g.ask("ann", "PUT", machine+verb, "", 200, `"token":`)
			g.ask("ann", "POST", machine+"token", "", 200, `"token":`)

			// The approval was for ann.
			g.store("bob", "PUT", machine+verb, "", "must approve")
			g.store("bob", "POST", machine+"token", "", "must approve")
		})
	}
}

func TestProvisioningAndItsTokenPassTheApprovalGate(t *testing.T) {
	g := newGatedSite(t, 1, `{"approvalAbove": 0}`, withMachines)
	g.machine("new", "")
	const host = waveEnv + "/hosts/new"
	g.store("ann", "POST", inAcme+"/rollouts/_start", `{"q": "name:new", "action": "provision"}`, "must approve")
	request := g.store("ann", "POST", host+"/instance/", "{}", "must approve")
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)

	request = g.store("ann", "POST", host+"/machine/token", "", "lets another machine become a host")
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
	g.ask("ann", "POST", host+"/machine/token", "", 200, `"token":`)
}

func TestFileLinkDoesNotRevealAGatedMachineToken(t *testing.T) {
	g := newGatedSite(t, 1, `{}`, withMachines)
	g.machine("new", "")
	const host = waveEnv + "/hosts/new"
	g.ask("admin", "POST", inAcme+"/platforms/vms/files/", `{"name": "seed"}`, 201, "")
	g.ask("ann", "POST", host+"/instance/", "{}", 201, "")
	g.write("PUT", waveEnv, `{"gates": {"approvalAbove": 10}}`)

	var link spec.FileLink
	g.Must(json.Unmarshal([]byte(g.ask("ann", "GET", host+"/platform/files/seed/link", "", 200, "").body), &link))
	_, secret, _ := strings.Cut(link.URL, "/links/")
	path := "/links/" + secret
	g.ask("ann", "GET", path, "", 403, "muster token create --machine")

	g.ask("bob", "PUT", g.store("ann", "POST", host+"/machine/token", "", "")+"/_approve", "", 200, `"state":"done"`)
	g.ask("ann", "GET", path, "", 200, "")
}

func TestTokenFromAnotherEnvironmentDoesNotMoveIntoAGatedOne(t *testing.T) {
	g := newGatedSite(t, 1, `{}`, withMachines)
	g.machine("new", "")
	const host = waveEnv + "/hosts/new"
	g.ask("admin", "POST", inAcme+"/environments/", `{"name": "Gated", "gates": {"approvalAbove": 10}}`, 201, "")
	g.ask("ann", "POST", host+"/instance/", "{}", 201, "")
	g.ask("ann", "POST", host+"/machine/token", "", 200, `"token":`)
	g.store("ann", "PUT", host, `{"environment": "Gated"}`, "lets another machine become a host")
}

func TestEnrollmentTokenCountsTheReadersOfItsEnvironment(t *testing.T) {
	g := newGatedSite(t, 1, `{}`)
	const lab = inAcme + "/environments/Lab"
	const tokens = lab + "/enrolltokens/"
	g.ask("admin", "POST", inAcme+"/environments/", `{"name": "Lab"}`, 201, "")
	g.user("dana", model.GroupDeployers, "acme/Lab")
	g.ask("dana", "POST", tokens, `{}`, 201, `"token":`)
	g.ask("dana", "GET", tokens, "", 200, `"count":1`)

	g.ask("admin", "POST", waveEnv+"/settings/", `{"key": "port", "hosts": "env:Lab"}`, 201, "")
	g.ask("dana", "POST", tokens, `{}`, 403, "permission to deploy")
	g.ask("ann", "POST", tokens, `{}`, 201, "")

	g.write("PUT", waveEnv, `{"gates": {"approvalAbove": 10}}`)
	g.ask("ann", "POST", tokens, `{}`, 403, "only its administrators")
	g.ask("ann", "POST", waveEnv+"/enrolltokens/", `{}`, 403, "only its administrators")
	g.ask("admin", "POST", tokens, `{}`, 201, "")
}
