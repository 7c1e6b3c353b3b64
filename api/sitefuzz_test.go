package api_test

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/limits"
)

// siteInput is what a tenant and a host control. The template and the value are plain text, so that most of their
// mutations get past the JSON parser.
type siteInput struct {
	application string // members of the application's document
	template    string // content of its file
	schema      string // of its parameter n, whose default is the fact osVersion
	settings    string // of the environment
	selector    string // of the role that assigns the application
	value       string // the fact osVersion, and later the organization's setting n
	facts       string // further members of the facts
}

func siteSeeds() []siteInput {
	const packages, facts = `"packages": [{"name": "nginx"}]`, `"hostname": "web1", "cpus": 4`
	return []siteInput{
		{packages, "${n}", `{"type": "number", "minimum": 1}`, "", "*", "13", facts},
		{packages, "${n}", `{"type": "number", "minimum": 1}`, "", "*", "1e-9999999", facts},
		{packages, "${n?number * 2.5} ${_facts.cpus!1}", `{"anyOf": [{"type": "integer", "multipleOf": 2}, {"enum": ["x"]}]}`,
			"", "fact.hostname:web*", "14", facts},
		{`"services": [{"name": "s", "enabled": true}], "directories": [{"name": "d", "path": "/srv/${n}", "mode": "750"}]`,
			`<#list ports as p>${p.port?c}<#sep>,</#list> ${n?upper_case?replace("A", "b")}`,
			`{"type": "string", "pattern": "^[a-z0-9]+$", "maxLength": 9}`,
			`{"key": "ports", "value": [{"port": 80}, {"port": 443}], "schema": {"type": "array", "uniqueItems": true}}`,
			"*", "abc", facts},
		{`"packages": [{"name": "nginx", "when": "${n == '12'}"}], "users": [{"name": "u"}]`,
			`<#if n?length gt 1>${token}</#if> ${peers?size}`, `{"type": "string"}`,
			`{"key": "token", "value": "s3cret", "schema": {"secret": true}}, {"key": "peers", "hosts": "*"}`,
			"*", "13", `"hostname": "db1", "disks": [{"size": 1e3}]`},
	}
}

// site returns the body of a request that compares or applies the site.
func (in siteInput) site(organizationSettings string) string {
	return `{"site": "s", "objects": [
		{"type": "organization", "document": {"settings": [` + organizationSettings + `]}},
		{"type": "application", "name": "web", "document": {"format": 2,
			"parameters": [{"key": "n", "value": "${_facts.osVersion}", "schema": ` + in.schema + `}],
			"files": [{"name": "a", "path": "/a", "content": ` + string(model.ToJSON(in.template)) + `}],
			` + in.application + `}},
		{"type": "environment", "name": "Default", "document": {"settings": [` + in.settings + `]}},
		{"type": "role", "name": "web", "document": {"q": ` + string(model.ToJSON(in.selector)) + `,
			"applications": ["web"]}}]}`
}

// sitePlanner is an API whose store is replaced for each input, because building an API takes longer than a run.
type sitePlanner struct {
	*statetest.DB
	handler      http.Handler
	passwordHash string
}

func newSitePlanner(t testing.TB) *sitePlanner {
	t.Helper()
	p := &sitePlanner{passwordHash: cheapHasher().Hash(adminPassword)}
	cfg := api.Config{Store: p, Hasher: cheapHasher(), Log: slog.New(slog.DiscardHandler), Limits: limits.Default()}
	cfg.Limits.ErrorsPerSecond = 1e6
	server, err := api.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	p.handler = server.Handler()
	return p
}

// apply compares and applies a site, and reports whether it was accepted.
func (p *sitePlanner) apply(t *testing.T, site string) bool {
	t.Helper()
	for _, verb := range []string{"_compare", "_apply"} {
		req := httptest.NewRequest(http.MethodPost, "/api/organizations/Demo/"+verb, strings.NewReader(site))
		req.Header.Set("Content-Type", "application/json")
		req.SetBasicAuth("admin", adminPassword)
		response := httptest.NewRecorder()
		p.handler.ServeHTTP(response, req)
		if response.Code == http.StatusInternalServerError {
			t.Fatalf("%s: %s", verb, response.Body)
		}

		if response.Code != http.StatusOK {
			t.Logf("%s: %d %s", verb, response.Code, response.Body)
			return false
		}
	}

	return true
}

// run applies the site to a host, and then changes the host's facts and a setting. It reports whether the site has
// reached the host.
func (p *sitePlanner) run(t *testing.T, in siteInput) bool {
	t.Helper()
	p.DB = statetest.New(t, orchestrate.Tables()...)
	w := &coretest.Site{World: &coretest.World{T: t, DB: p.DB}}
	w.Do(func(tx *state.Tx) error {
		w.Must(coretest.Err(account.FirstStart(tx, "admin", p.passwordHash)))
		admin, err := account.UserByName(tx, "admin")
		w.Must(err)
		org, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Demo"}, admin.ID, false)
		w.Must(err)
		env, err := orchestrate.CreateEnvironment(tx, org.ID, model.Environment{Name: "Default"})
		w.Must(err)
		w.Org = org.ID
		w.Env = env.ID
		return nil
	})

	hostID := w.Enroll("web1", "web1")
	report := func(facts string) {
		w.Do(func(tx *state.Tx) error { return enrollment.ReportFacts([]byte(facts))(tx, w.HostRow(hostID)) })
		w.Advance(time.Minute)
		w.Must(delivery.FollowFacts(t.Context(), w.DB, w.DB.Local(), w.Org, []string{hostID}))
		w.Must(delivery.PlanFacts(t.Context(), w.DB, nil))
	}

	report(`{"hostname": "web1", "osVersion": "12"}`)
	if !p.apply(t, in.site("")) {
		return false
	}

	w.Lead()
	hasChange := len(w.Open(hostID)) > 0
	w.Finish(hostID)
	w.Lead()

	value := string(model.ToJSON(in.value))
	report(`{"osVersion": ` + value + `, ` + in.facts + `}`)
	p.apply(t, in.site(`{"key": "n", "value": `+value+`}`))
	w.Lead()
	return hasChange
}

// FuzzSiteToPlan checks that no site, setting or fact causes a panic or an internal error in comparison and planning.
func FuzzSiteToPlan(f *testing.F) {
	isSeed := map[siteInput]bool{}
	for _, in := range siteSeeds() {
		f.Add(in.application, in.template, in.schema, in.settings, in.selector, in.value, in.facts)
		isSeed[in] = true
	}

	planner := newSitePlanner(f)
	f.Fuzz(func(t *testing.T, application, template, schema, settings, selector, value, facts string) {
		in := siteInput{application, template, schema, settings, selector, value, facts}
		if !isSeed[in] && !json.Valid([]byte("["+in.site("")+", {"+facts+"}]")) {
			return
		}

		if !planner.run(t, in) && isSeed[in] {
			t.Error("the seed causes no change on the host")
		}
	})
}
