package api_test

import (
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/rollout"
	"github.com/muster-hq/muster/fsm/state"
)

const waveEnv = inAcme + "/environments/Dev"

// waveSite has hosts h00, h01, ... with the application web. The test plays their agents and runs the leader's duties.
type waveSite struct {
	*site
	names   []string
	ids     map[string]string
	failing []string            // hosts on which the last task of each change fails, as it does after a file with "broken"
	files   map[string][]string // the contents that each host was sent
	waves   []int               // how many hosts were at work together
}

func newWaveSite(t *testing.T, hosts int, change ...func(*api.Config)) *waveSite {
	w := &waveSite{site: newSite(t, change...).seed(), ids: map[string]string{}, files: map[string][]string{}}
	for i := range hosts {
		name := fmt.Sprintf("h%02d", i)
		w.names = append(w.names, name)
		w.update(func(tx *state.Tx) error {
			org, _ := lookup.OrganizationByName(tx, "acme")
			env, _ := lookup.ByName[model.EnvironmentRow](tx, org.ID, "Dev")
			token, _, err := enrolToken(tx, org.ID, env.ID, 1, time.Time{})
			if err != nil {
				return err
			}
			key, _, _ := ed25519.GenerateKey(nil)
			a, err := orchestrate.Enrol(tx, orchestrate.Enrolment{TokenID: token, AgentID: name, PublicKey: key, SealingKey: key, Name: name})
			if err == nil {
				w.ids[name] = a.HostID
				_, err = orchestrate.InstallApplication(tx, org.ID, a.HostID, model.ApplicationContext{Application: "web"})
			}
			return err
		})
	}
	w.settle()
	w.waves, w.files = nil, map[string][]string{}
	return w
}

// lead runs the duties until they wait. Each step is that of a new leader.
func (w *waveSite) lead() {
	w.t.Helper()
	for range 1000 {
		_, more, err := orchestrate.NewPlanner(w.db).Step(w.t.Context())
		if err != nil {
			w.t.Fatal(err)
		}
		idle, err := rollout.Runner{Store: w.db, World: rollout.World{AgentBinary: agentBinary}}.Step(w.t.Context(), state.NewWatchSet())
		switch {
		case err != nil:
			w.t.Fatal(err)
		case idle < time.Minute:
			w.advance(idle)
		case !more:
			return
		}
	}
	w.t.Fatal("the duties do not come to rest")
}

func (w *waveSite) advance(d time.Duration) {
	at, since := w.db.Now().Add(d), time.Now()
	w.db.SetClock(func() time.Time { return at.Add(time.Since(since)) })
}

// work lets each agent carry out one order, and reports whether there were any.
func (w *waveSite) work() bool {
	w.t.Helper()
	n := 0
	for _, name := range w.names {
		if a, ok := state.Get[model.Agent](w.db.Local(), name); ok && agents.MaySend(w.db.Local(), a) {
			w.update(func(tx *state.Tx) error { return w.answer(tx, name) })
			n++
		}
	}
	if n > 0 {
		w.waves = append(w.waves, n)
	}
	return n > 0
}

func (w *waveSite) answer(tx *state.Tx, name string) error {
	o, _, err := agents.NextOrder(tx, w.ids[name], model.NewID(), 1, time.Hour)
	if err != nil {
		return err
	}
	c, _ := agents.EditChange(tx, o.ChangeID)
	fails := slices.Contains(w.failing, name)
	var outcomes []agents.StepOutcome
	for i, task := range c.Tasks {
		if content, ok := state.Content(tx, c.OrgID, task.Content); ok && task.Content != "" {
			w.files[name] = append(w.files[name], strings.TrimSpace(string(content)))
			fails = fails || strings.Contains(string(content), "broken")
		}
		outcomes = append(outcomes, agents.StepOutcome{Step: i, OK: true, Changed: true})
	}
	if last := &outcomes[len(outcomes)-1]; fails {
		last.OK, last.Error = false, "nginx does not start"
	}
	return agents.RecordResult(tx, name, o.ID, outcomes)
}

// settle runs leader and agents until nothing happens.
func (w *waveSite) settle() {
	w.t.Helper()
	for w.lead(); w.work(); {
		w.lead()
	}
}

func (w *waveSite) setOnline(name string, up bool) {
	w.update(func(tx *state.Tx) error {
		return state.Put(tx, &model.Presence{AgentID: name, Up: up, Since: tx.Now()})
	})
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
	return w.write("PUT", waveEnv+"/settings/?no_delete=true&"+query, `{"newOrUpdatedSettings": [{"key": "port", "value": "`+value+`"}]}`)
}

func (w *waveSite) setTemplate(text, query string) string {
	w.t.Helper()
	body, kind := form("file", text)
	return w.write("POST", inAcme+"/applications/web/files/site.conf/content?"+query, body, "Content-Type", kind)
}

// expect settles, and checks the state of a rollout.
func (w *waveSite) expect(plan string, want model.RolloutState, counts model.RolloutCounts) {
	w.t.Helper()
	w.settle()
	var got model.Rollout
	if a := w.raw("GET", plan, ""); json.Unmarshal([]byte(a.body), &got) != nil || got.State != want || got.Counts != counts {
		w.t.Fatalf("want %s with %+v, got %s", want, counts, a.body)
	}
}

func (w *waveSite) expectWaves(want ...int) {
	w.t.Helper()
	if !slices.Equal(w.waves, want) {
		w.t.Errorf("the waves had %v hosts, want %v", w.waves, want)
	}
	w.waves = nil
}

func (w *waveSite) expectFiles(host string, want ...string) {
	w.t.Helper()
	if !slices.Equal(w.files[host], want) {
		w.t.Errorf("%s was sent %q, want %q", host, w.files[host], want)
	}
}

func (w *waveSite) expectSync(host string, want model.Sync) {
	w.t.Helper()
	w.play([]exchange{{"GET", waveEnv + "/hosts/" + host, "", 200, `"state":"READY","sync":"` + string(want)}})
}
