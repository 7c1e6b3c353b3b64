package api_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/dispatch/webhook"
	"github.com/muster-hq/muster/fsm/model"
)

// TestWebhookRun runs webhooks. The result is answered, listed as a delivery, and recorded in the audit log.
func TestWebhookRun(t *testing.T) {
	t.Parallel()
	var body, signature string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		body = string(b)
		signature = r.Header.Get("webhook-signature")
		_, _ = io.WriteString(w, `{"state": "started"}`)
	}))
	defer server.Close()

	sender := webhook.NewSender([]netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")})
	defer sender.Close()

	s := newSite(t, func(c *api.Config) { c.Hooks = sender })
	s.seed()
	u, err := url.Parse(server.URL)
	if err != nil {
		t.Fatal(err)
	}

	hooks := inAcme + "/webhooks/"
	s.play([]exchange{
		{"POST", hooks, `{"name": "go", "protocol": "HTTP", "serverName": "127.0.0.1", "port": ` +
			u.Port() + `, "path": "/in", "body": "{\"a\": 1}",
			"parameters": [{"name": "k", "value": "s3cret-parameter", "secret": true}], "properties": [{"name": "state", "jsonPath": "$.state"}]}`, 201, ""},
		{"PUT", hooks + "go/_run?dry_run=true", "", 200, `"dryRun":true`},
	})

	if body != "" {
		t.Fatal("a dry run called the webhook")
	}

	s.play([]exchange{
		{"PUT", hooks + "go/_run", "", 200, `{"returnCode":200,"properties":[{"name":"state","value":"started"}]}`},
		{"GET", hooks + "go/deliveries/", "", 200, `"kind":"run"`},
		{"GET", inAcme + "/audit/?action=webhooks.run", "", 200, `"message":"run webhooks/go by`[:25]},
		{"PUT", hooks + "none/_run", "", 404, ""},
	})

	if body != `{"a": 1}` || !strings.HasPrefix(signature, "v1,") {
		t.Errorf("it was sent %q, signed %q", body, signature)
	}

	if a := s.raw("GET", hooks+"go/deliveries/", ""); strings.Contains(a.body, "s3cret-parameter") {
		t.Errorf("deliveries show a secret: %s", a.body)
	}

	for _, want := range []int{200, 409} { // called once, due to the idempotency key
		body = ""
		if a := s.raw("PUT", hooks+"go/_run", "", "Idempotency-Key",
			"3f1c7f0e-7d0b-4e0a-9d61-5a3b0a0e77aa"); a.status != want || (body != "") != (want == 200) {
			t.Errorf("a run under a key: %d %s, and it was sent %q", a.status, a.body, body)
		}
	}

	s.play([]exchange{
		{"PUT", hooks + "go", `{"properties": [{"name": "state", "jsonPath": "$[?(@.x)]"}]}`, 200, ""},
		{"PUT", hooks + "go/_run", "", 400, "filter"},
		{"PUT", hooks + "go", `{"properties": [], "serverName": "10.255.255.1"}`, 200, ""},
		{"PUT", hooks + "go/_run", "", 409, "is not public"},
		{"GET", hooks + "go/deliveries/?order=newest&limit=1", "", 200, "webhook-allow"},
	})
}

// Headers whose names mean credentials are masked without permission to see secrets, even if they are not marked.
// Sending the mask keeps them.
func TestCredentialsByName(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("ann", model.GroupReadonly, "acme")
	ann := basicAuth("ann", "ann-password")
	hook := inAcme + "/webhooks/h"
	s.play([]exchange{
		{"POST", inAcme + "/webhooks/", `{"name": "h", "protocol": "HTTPS", "serverName": "example.org", "headers": [{"name": "authorization", "value": "Bearer s3cret", "secret": false},
			{"name": "X-Kind", "value": "plain", "secret": false}], "parameters": [{"name": "access_token", "value": "s3cret"}]}`, 201, "Bearer s3cret"},
		{"POST", inAcme + "/applications/web/gits/",
			`{"name": "g", "endpoint": "https://u:s3cret@example.org/g"}`, 201, "s3cret"},
	})

	for _, path := range []string{hook, inAcme + "/webhooks/", inAcme + "/applications/web/gits/g"} {
		if a := s.raw("GET", path, "", "Authorization", ann); a.status != 200 || strings.Contains(a.body, "s3cret") ||
			!strings.Contains(a.body, "********") {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}

	if a := s.raw("GET", hook, "", "Authorization", ann); !strings.Contains(a.body, "plain") {
		t.Errorf("a header that is not a credential is masked: %s", a.body)
	}

	s.play([]exchange{
		{"PUT", hook, `{"headers": [{"name": "authorization", "value": "********", "secret": false}]}`,
			200, `"value":"Bearer s3cret"`},
		{"PUT", inAcme + "/applications/web/gits/g", `{"endpoint": "https://u:********@example.org/g", "branch": "b"}`,
			200, "https://u:s3cret@example.org/g"},
	})
}
