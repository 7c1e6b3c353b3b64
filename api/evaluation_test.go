package api_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/dispatch/webhook"
	"github.com/muster-hq/muster/internal/limits"
)

func TestExpensiveSchemasFailWithTheirLimit(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	alternatives := func(n int) string {
		return `{"key": "k", "value": [` + jsonItems(6000, "0") +
			`], "schema": {"items": {"anyOf": [` + jsonItems(n, "false") + `]}}}`
	}

	parameters := func(n int, fields string) string {
		return `{"format": 2, "name": "a", "parameters": [` + jsonItems(n, `{"key":"p#"`+fields+`}`) + `]}`
	}

	for name, c := range map[string]struct{ path, body, want string }{
		"many alternatives":  {"/settings/", alternatives(4900), "500 objects"},
		"fewer alternatives": {"/settings/", alternatives(900), "64 MiB"},
		"tiny numbers": {
			"/applications/",
			parameters(100, `, "value": "1e-999999", "schema": {"type": "number", "allOf": `+
				`[`+jsonItems(440, `{"minimum": 0}`)+`]}`),
			"exponent",
		},
		"many patterns": {
			"/applications/",
			parameters(2000, `, "value": "${1}", "schema": {"pattern": "^\\pL{400}$"}`),
			"64 MiB",
		},
		"many parameters": {"/applications/", parameters(50_000, ""), "the maximum is 2000"},
	} {
		t.Run(name, func(t *testing.T) {
			if a := s.raw("POST", inAcme+c.path, c.body); a.status/100 != 4 || !strings.Contains(a.body, c.want) {
				t.Errorf("%d %.300s, want %q", a.status, a.body, c.want)
			}
		})
	}
}

func TestOnlyExpensiveSchemaChecksNeedASlot(t *testing.T) {
	t.Parallel()
	full := newSite(t).seed().limited(func(l *limits.Limits) {
		l.Renderings = 0
		l.RequestsWaiting = 0
	})

	setting := `{"key": "k#", "value": "` + strings.Repeat("a", 500) + `", "schema": {"pattern": "^a{1,900}$"}}`
	full.play([]exchange{
		{"POST", inAcme + "/environments/", `{"name": "A", "settings": [` + jsonItems(1, setting) + `]}`, 201, ""},
		{"POST", inAcme + "/environments/", `{"name": "B", "settings": [` + jsonItems(20, setting) + `]}`, 429, ""},
	})
}

func TestRefusalDoesNotBlameAnOrganizationThatHasNoSlot(t *testing.T) {
	t.Parallel()
	full := newSite(t).seed().limited(func(l *limits.Limits) {
		l.Renderings = 0
		l.RequestsWaiting = 0
	})

	full.play([]exchange{{"POST", webHost + "/_preview", `{"template": "x"}`, 429, "busy with the requests of others"}})
}

func TestExplainingManyLinksToALargeValueFails(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	links := "[" + jsonItems(100, `{"key": "k#", "link": "organizations/acme/settings/large"}`) + "]"
	s.play([]exchange{
		{"POST", inAcme + "/settings/", `{"key": "large", "value": "` + strings.Repeat("x", 200_000) + `"}`, 201, ""},
		{"POST", inAcme + "/environments/", `{"name": "A", "settings": ` + links + `}`, 201, ""},
	})

	a := s.raw("GET", inAcme+"/environments/A/explanations/", "")
	if a.status != 400 || !strings.Contains(a.body, "16 MiB") {
		t.Errorf("%d with %d bytes: %.200s", a.status, len(a.body), a.body)
	}
}

func TestWebhookRunFailsIfItsPropertiesAreTooLargeTogether(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, strings.Repeat("[", 100)+`"`+strings.Repeat("x", 250_000)+`"`+strings.Repeat("]", 100))
	}))
	defer server.Close()

	sender := webhook.NewSender([]netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")})
	defer sender.Close()

	hook := func(count int, path string) string {
		return fmt.Sprintf(`{"name": "w", "protocol": "HTTP", "serverName": "127.0.0.1", "port": %d, "properties": %s}`,
			netip.MustParseAddrPort(server.Listener.Addr().String()).Port(),
			"["+jsonItems(count, `{"name": "p#", "jsonPath": "`+path+`"}`)+"]")
	}

	newSite(t, func(c *api.Config) { c.Hooks = sender }).seed().play([]exchange{
		{"POST", inAcme + "/webhooks/", hook(100, "$..*"), 201, ""},
		{"PUT", inAcme + "/webhooks/w/_run", "", 400, "256 KiB together"},
		{"PUT", inAcme + "/webhooks/w", hook(2, "$[0]"), 200, ""},
		{"PUT", inAcme + "/webhooks/w/_run", "", 400, "256 KiB together"},
		{"PUT", inAcme + "/webhooks/w", hook(1, "$[0]"), 200, ""},
		{"PUT", inAcme + "/webhooks/w/_run", "", 200, "xxx"},
		{"PUT", inAcme + "/webhooks/w", hook(101, "$.a"), 400, "at most 100"},
	})
}
