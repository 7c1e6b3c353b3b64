package e2e

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/test/site"
)

// tenant is an organization, with the client of its administrator.
type tenant struct {
	*rig
	org    string
	client *client.Client
}

// try calls a route in the organization, and returns the response or the error as text.
func (o tenant) try(route, body string, params ...string) string {
	op := client.Op{Name: route, Params: o.params(append(params, "org", o.org)...)}
	if body != "" {
		op.Body = json.RawMessage(body)
	}

	var response []byte
	if err := o.client.Call(o.ctx, op, &response); err != nil {
		return "error: " + err.Error()
	}

	return string(response)
}

func (o tenant) do(route, body string, params ...string) {
	o.t.Helper()
	if response := o.try(route, body, params...); strings.HasPrefix(response, "error: ") {
		o.t.Fatalf("%s in %s: %s", route, o.org, response)
	}
}

// callFromEverywhere makes the nodes connect to a port of the loopback address in each way that a tenant can. It
// returns the outcome of each way, once it is known.
func (o tenant) callFromEverywhere(port int) map[string]string {
	o.t.Helper()
	outcomes := map[string]string{}
	await := func(way, route string, params ...string) {
		o.until("the outcome of "+way, func() bool {
			outcomes[way] = o.try(route, "", params...)
			return strings.Contains(outcomes[way], `"attempt":`)
		})
	}

	webhook := func(name, more string) {
		o.do("webhooks.create", fmt.Sprintf(
			`{"name": %q, "protocol": "HTTP", "serverName": "127.0.0.1", "port": %d, "path": "/", "method": "POST"%s}`,
			name, port, more))
	}

	webhook("manual", "")
	outcomes["a webhook that is run"] = o.try("webhooks.run", "", "hook", "manual")

	webhook("step", "")
	o.do("pipelines.create", `{"name": "p", "stages": [{"name": "s", "steps": [{"name": "call", "webhook": "step"}]}]}`)
	o.do("pipelines.run", "", "pipe", "p")
	await("a step of a pipeline", "webhooks.deliveries.list", "hook", "step")

	webhook("events", `, "events": ["environment.*"]`)
	o.until("an event", func() bool {
		o.try("environments.create", fmt.Sprintf(`{"name": "e%d"}`, len(o.try("environments.list", ""))))
		return strings.Contains(o.try("webhooks.deliveries.list", "", "hook", "events"), `"attempt":`)
	})
	await("an event", "webhooks.deliveries.list", "hook", "events")

	o.do("notifications.create", fmt.Sprintf(
		`{"name": "chat", "channel": "slack", "value": "{\"webHookUrl\": \"http://127.0.0.1:%d/\"}"}`, port))
	o.do("notifications.run", "", "chan", "chat")
	await("a notification", "notifications.deliveries.list", "chan", "chat")

	o.do("platforms.create", fmt.Sprintf(`{"name": "vms", "driver": {"className": "com.guardis.cortex.server.driver.AmazonEc2Driver"}, "settings": [
		{"key": "ec2.endpoint", "value": "http://127.0.0.1:%d"}, {"key": "ec2.region", "value": "us-east-1"},
		{"key": "ec2.accessKey", "value": "a"}, {"key": "ec2.secretKey", "value": "b"}]}`, port))
	outcomes["a platform"] = o.try("platforms.machines.list", "", "plat", "vms")
	return outcomes
}

// The server's options open private networks to every organization, and to shop by name. A stranger takes that name.
func TestUserOrganizationReachesNoPrivateAddress(t *testing.T) {
	t.Parallel()
	var connections atomic.Int32
	receiver := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	receiver.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateActive {
			connections.Add(1)
		}
	}
	receiver.Start()
	t.Cleanup(receiver.Close)
	port := receiver.Listener.Addr().(*net.TCPAddr).Port

	r := startSite(t, site.Config{Nodes: 1, Args: []string{
		"--open-registration", "--user-organizations", "1", "--user-quota", "requestsPerSecond=10000",
		"--webhook-allow", "127.0.0.0/8", "--platform-allow", "127.0.0.0/8,shop=local",
	}})

	// The operator's organization goes first, so that the nodes have open connections to reuse.
	const refusal = "is not public"
	admin, err := r.site.Client(0)
	must(t, err)
	for way, outcome := range (tenant{r, r.site.Org, admin}).callFromEverywhere(port) {
		if strings.Contains(outcome, refusal) {
			t.Errorf("the operator's organization is refused %s: %s", way, outcome)
		}
	}

	before := connections.Load()
	stranger, err := site.SignUp(r.ctx, r.site.Nodes[0].API(), r.site.Nodes[0].Output, "mallory", "mallory-password")
	must(t, err)
	shop := tenant{r, "shop", stranger}
	shop.do("organizations.create", `{"name": "shop"}`)
	for way, outcome := range shop.callFromEverywhere(port) {
		if !strings.Contains(outcome, refusal) {
			t.Errorf("the stranger is not refused %s: %s", way, outcome)
		}
	}

	if before < 5 {
		t.Errorf("the operator's organization has sent only %d requests", before)
	}
}
