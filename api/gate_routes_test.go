package api_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
)

// probe is a store that, once it is on, notes what each write would do to machines and commits none.
type probe struct {
	api.Store
	mu      sync.Mutex
	on      bool
	reached []string // tables
}

const probed = "the probe commits nothing"

func (p *probe) UpdateIndex(ctx context.Context, fn func(*state.Tx) error) (uint64, error) {
	return p.Store.UpdateIndex(ctx, func(tx *state.Tx) error {
		if err := fn(tx); err != nil || !p.note(tx) {
			return err
		}

		return model.Errorf(model.Conflict, probed)
	})
}

func (p *probe) Update(ctx context.Context, fn func(*state.Tx) error) error {
	return p.Store.Update(ctx, func(tx *state.Tx) error {
		err := fn(tx)
		if err == nil {
			p.note(tx)
		}

		return err
	})
}

// note records the rows through which a transaction would reach a machine, and reports whether the probe is on.
func (p *probe) note(tx *state.Tx) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range tx.Changes() {
		work := c.Table == "machinework" && c.New != nil && !strings.Contains(string(c.New), `"do":"create"`) &&
			!strings.Contains(string(c.New), `"do":"attach"`)
		queued := c.Old == nil &&
			slices.Contains([]string{"change", "deferredplan", "execution", "rollout", "rollouthost"}, c.Table)
		retried := c.Table == "rollout" && c.Old != nil && !strings.Contains(string(c.Old), `"attempt"`) &&
			strings.Contains(string(c.New), `"attempt"`)
		if p.on && (work || queued || retried || (c.Table == (*model.MachineRow)(nil).Table() && c.New == nil)) {
			p.reached = append(p.reached, c.Table)
		}
	}

	return p.on
}

// take turns the probe on or off, and returns the tables that it has noted.
func (p *probe) take(on bool) (tables []string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	tables = p.reached
	p.reached = nil
	p.on = on
	return tables
}

// notProbed has the writes in organizations whose samples fail. Most are refused while a machine uses their object,
// write nothing that a machine gets, or have a test of their own.
func notProbed() []string {
	return []string{
		"organizations.delete", "environments.delete", "platforms.delete", "distributions.delete",
		"applications.delete", "host.distribution.delete",

		"groups.update", "invitations.confirm", "invitations.delete", "enrolltokens.delete",
		"host.machine.token", "host.machine.adopt", "machines.delete",
		"host.compliance.delete", "hostsessions.kill", "notifications.run",

		"host.drift.adopt", "host.ssh.request", "requests.approve", "hostsessions.recording.delete",

		// These need a machine that lies. TestApprovalOfFactsPassesTheGates in test/revisions covers them.
		"host.facts.review.approve", "host.facts.review.reject",

		// These need a history of their own. TestApprovalsOfProdApplyToWhatReachesProd in test/revisions covers them.
		"promotion.start", "tracks.environment.revert", "tracks.main.revert",

		// The site's runs are still open, so these fail. The last five can reach machines: see
		// TestRunsGoOnOnlyThroughTheGates.
		"pipelines.delete", "webhooks.delete",
		"pipelines.run", "pipelines.contexts.resume", "pipelines.contexts.restart",
		"orchestrations.contexts.resume", "orchestrations.contexts.restart",
	}
}

// seedForGates adds what further routes need to reach a machine. It returns their samples, by route name.
func (s *site) seedForGates() map[string]exchange {
	s.t.Helper()
	const running, web = waveEnv + "/hosts/running", inAcme + "/applications/web"
	s.machine("stuck", model.MachineRunning)
	s.play([]exchange{
		{"POST", running + "/applications/", `{"application": "web"}`, 201, ""},
		{"PUT", web, `{"trees": [{"name": "pages", "path": "/srv/pages"}]}`, 200, ""},
		{"POST", web + "/files/", `{"name": "extra", "path": "/etc/extra"}`, 201, ""},
		{"POST", copies, `{"published": "node-exporter"}`, 201, ""},
		{"POST", running + "/applications/", `{"application": "node-exporter"}`, 201, ""},
		{"POST", inAcme + "/applications/node-exporter/files/", `{"name": "extra", "path": "/etc/extra"}`, 201, ""},
		{"POST", inAcme + "/hostgroups/", `{"name": "spare"}`, 201, ""},
		{"PUT", waveEnv + "/hosts/stuck/instance/_stop", "", 202, ""},
	})

	var stuck string
	s.update(func(tx *state.Tx) error {
		i, _ := state.Get[model.MachineRow](tx, acmeHost(tx, "stuck").ID)
		work, _ := state.Edit[model.MachineWork](tx, i.ID)
		stuck = i.ID
		work.Failed = true
		work.Error = "the platform is down"
		failed, _ := agents.EditChange(tx, agents.FirstOpen(tx, acmeHost(tx, "running").ID).ID)
		agents.EndPending(failed, model.OutcomeError, "it has failed")
		updates := fmt.Appendf(nil, `{"refreshed": %q, "packages": [{"name": "editor", "installed": "1", "offered": "2"}]}`,
			tx.Now().Format(time.RFC3339))
		return errors.Join(state.Put(tx, work), agents.PutChange(tx, failed),
			inventory.Put(tx, acmeHost(tx, "web1"), model.DocumentUpdates, updates))
	})

	tree, err := filetree.Read(fstest.MapFS{"page": {Data: []byte("hello")}}, ".")
	if err != nil {
		s.t.Fatal(err)
	}

	archive, err := tree.Pack()
	if err != nil {
		s.t.Fatal(err)
	}

	return map[string]exchange{
		"files.delete":       {path: web + "/files/extra"},
		"trees.content.set":  {path: web + "/trees/pages/content", body: string(archive)},
		"purchased.create":   {path: copies, body: `{"published": "nginx"}`},
		"purchased.update":   {path: copies + "node-exporter", body: tried["purchased.update"]},
		"host.changes.retry": {path: running + "/changes/0/_retry"},
		"machines.retry":     {path: inAcme + "/machines/" + stuck + "/_retry"},
		"hostgroups.delete":  {path: inAcme + "/hostgroups/spare"},
	}
}

// Each write in an organization is sent without gates, to learn whether it reaches a machine, and then with them. A new
// route needs a sample that succeeds, in tried or in seedForGates.
func TestNoRouteGoesAroundAGate(t *testing.T) {
	t.Parallel()
	p := &probe{}
	s, routes := siteForEveryWrite(t, withMachines, func(c *api.Config) {
		p.Store = c.Store
		c.Store = p
	})

	hosts := []string{"web1", "running", "stopped", "paused", "blank"}
	for i, power := range []model.MachineState{model.MachineRunning, model.MachineStopped, model.MachinePaused, ""} {
		s.machine(hosts[i+1], power)
	}

	samples := s.seedForGates()
	send := func(r spec.Route) answer {
		e, own := samples[r.Name]
		switch {
		case !own || (r.Level != "" && r.Level != "application"):
			return s.tryWith(r, "")
		case r.Body.Media == spec.MediaForm:
			body, kind := form("file", e.body)
			return s.raw(r.Method, e.path, body, "Content-Type", kind)
		}

		return s.raw(r.Method, e.path, e.body)
	}

	p.take(true)
	var changing []spec.Route
	for _, r := range routes {
		if !strings.HasPrefix(r.Pattern, "/organizations/{org}") || r.NoTransaction ||
			r.Method == spec.GET || slices.Contains(notProbed(), r.Name) {
			continue
		}

		var a answer
		covered := slices.ContainsFunc(hosts, func(host string) bool {
			onHost := r
			onHost.Pattern = strings.Replace(r.Pattern, "{host}", host, 1)
			a = send(onHost)
			if len(p.take(true)) > 0 {
				changing = append(changing, onHost)
			}

			return strings.Contains(a.body, probed)
		})

		if !covered {
			t.Errorf("%s %s (%s) is not covered: add a sample that succeeds: %d %s",
				r.Method, r.Pattern, r.Name, a.status, a.body)
		}
	}

	for _, name := range []string{
		"settings.bulk", "files.content.set", "host.applications.delete", "rollouts.start", "rollouts.revert",
		"revisions.revert", "rollouts.retry", "hosts.run", "hosts.patch",
		"hosts.reboot", "jobs.run", "host.instance.stop", "host.instance.delete", "host.instance.forget",
		"host.compliance.rebuild", "orchestrations.run", "workflows.run", "host.workflows.run", "hosts.retire",
		"trees.content.set", "purchased.update", "host.changes.retry", "machines.retry", "hosts.observe",
	} {
		if !slices.ContainsFunc(changing, func(r spec.Route) bool { return r.Name == name }) {
			t.Errorf("the sample of %s reaches no machine, so it shows nothing", name)
		}
	}

	p.take(false)
	s.play([]exchange{{"PUT", waveEnv, `{"gates": {"approvalAbove": 0}}`, 200, `"approvalAbove":0`}})
	p.take(true)
	var names []string
	for _, r := range changing {
		a := send(r)
		if tables := p.take(true); a.status != 409 ||
			!strings.Contains(a.body, "a second person must approve") || len(tables) > 0 {
			t.Errorf("%s %s (%s) goes around the gate, and writes %v: %d %s",
				r.Method, r.Pattern, r.Name, tables, a.status, a.body)
		}

		names = append(names, r.Name)
	}

	t.Logf("%d routes reach machines: %s", len(names), names)
}

func TestAdoptionFromFakeAgentNeedsApproval(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.user("bob", "users", "acme")
	s.write("PUT", waveEnv, `{"gates": {"approvalAbove": 0}}`)
	s.editSiteConf("listen 80;\nadopted\n")
	_, accept := s.propose("site.conf")
	g := gatedSite{s.waveSite}
	g.ask("bob", "PUT", g.store("admin", "PUT", hostDrift+"_adopt", accept, "must approve")+"/_approve",
		"", 200, `"state":"done"`)
}
