package api_test

import (
	"encoding/json"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
)

const waveEnv = inAcme + "/environments/Dev"

// waveSite serves the API for a coretest.Site, whose hosts are in the environment Dev of acme.
type waveSite struct {
	*site
	*coretest.Site
}

func newWaveSite(t *testing.T, hosts int, change ...func(*api.Config)) *waveSite {
	s := newSite(t, change...).seed()
	w := &coretest.World{T: t, DB: s.db, Org: s.orgID("acme")}
	env, err := lookup.ByName[model.EnvironmentRow](s.db.Local(), w.Org, "Dev")
	w.Must(err)
	w.Env = env.ID
	return &waveSite{s, w.EnrollHosts(hosts)}
}

// write sends a request that must succeed, and returns the path of its rollout.
func (w *waveSite) write(method, path, body string, headers ...string) string {
	w.t.Helper()
	a := w.raw(method, path, body, headers...)
	if a.status >= 300 {
		w.t.Fatalf("%s %s: %d %s", method, path, a.status, a.body)
	}

	return inAcme + "/rollouts/" + a.header.Get(spec.HeaderRollout)
}

func (w *waveSite) setPort(value, query string) string {
	w.t.Helper()
	return w.write("PUT", waveEnv+"/settings/?no_delete=true&"+query,
		`{"newOrUpdatedSettings": [{"key": "port", "value": "`+value+`"}]}`)
}

func (w *waveSite) setTemplate(text, query string) string {
	w.t.Helper()
	body, kind := form("file", text)
	return w.write("POST", inAcme+"/applications/web/files/site.conf/content?"+query, body, "Content-Type", kind)
}

// expect settles, and checks the state of a rollout.
func (w *waveSite) expect(plan string, want model.RolloutState, counts model.RolloutCounts) {
	w.t.Helper()
	w.Settle()
	var got model.Rollout
	if a := w.raw("GET", plan, ""); json.Unmarshal([]byte(a.body), &got) != nil ||
		got.State != want || got.Counts != counts {
		w.t.Fatalf("want %s with %+v, got %s", want, counts, a.body)
	}
}
