package serve

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource/simulated"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// dutyPanic says where to make a duty panic.
type dutyPanic struct {
	frame string // part of a function name that only this duty has on its stacks
	// A shared duty works for the whole cluster, so any of its reads panics, and it may restart. In the others, the
	// reads for one organization panic, and the duty must keep running.
	isShared bool
}

func dutyPanics() map[string]dutyPanic {
	return map[string]dutyPanic{
		"first administrator": {frame: ".firstAdministrator", isShared: true},
		"dispatch":            {frame: "muster/dispatch."},
		"broker":              {frame: ".followBroker", isShared: true},
		"provision":           {frame: "provision.(*job)"},
		"consoles":            {frame: "console.(*Recorder)"},
		"schedules":           {frame: "dispatch/schedule."},
		"old requests":        {frame: ".DeleteOldRequests", isShared: true},
		"old timelines":       {frame: ".DeleteOldTimelines"},
		"plans":               {frame: "delivery.(*Planner)"},
		"facts":               {frame: "delivery.PlanFacts"},
		"lists of hosts":      {frame: "delivery.(*HostLister)"},
		"rollouts":            {frame: "rollout.Runner"},
		"retries":             {frame: "rollout.Retrier"},
		"ephemeral hosts":     {frame: "rollout.(*Retirer)"},
		"stages":              {frame: "rollout.StageRunner"},
		"stored requests":     {frame: ".StepStoredRequests"},
		"old rollouts":        {frame: "rollout.(*Cleaner)"},
		"waivers":             {frame: "drift.Step"},
		"deletions":           {frame: "orchestrate.(*Deleter)"},
		"host states":         {frame: "fleet.(*Reporter)"},
		"usage":               {frame: "usage.(*Recorder)"},
		"logs":                {frame: ".compactLogs", isShared: true},
		"changes":             {frame: "delivery.(*ChangeCleaner)"},
		"backups":             {frame: ".uploadBackups", isShared: true},
		"audit export":        {frame: ".exportAudit", isShared: true},
		"advisories":          {frame: ".updateAdvisories"},
		"webhooks":            {frame: "webhook.(*Duty)"},
		"metrics":             {frame: ".countChanges"},
	}
}

// poison is part of the ID of the organization whose reads panic, and of the IDs of its objects.
const poison = "poison"

func panicInDuties(_, name string, _ int) {
	stack := string(debug.Stack())
	for _, c := range dutyPanics() {
		if (c.isShared || strings.Contains(name, poison)) && strings.Contains(stack, c.frame) {
			panic("hunter2")
		}
	}
}

// putPoisonedOrganization stores an organization with work for every duty.
func putPoisonedOrganization(tx *state.Tx) error {
	const id = poison
	object := model.Object{ID: id, OrgID: id, OwnerID: id, Name: "broken"}
	past := tx.Now().Add(-365 * day)
	return errors.Join(
		state.Put(tx, &model.OrganizationRow{ID: id, Name: "broken"}),
		state.Put(tx, &model.EnvironmentRow{Object: object, Deleting: &model.Deletion{}}),
		state.Put(tx, &model.HostRow{Object: object}),
		state.Put(tx, &model.Agent{ID: id, OrgID: id, HostID: id, Ephemeral: "1h"}),
		state.Put(tx, &model.MachineWork{MachineID: id, OrgID: id, HostID: id}),
		state.Put(tx, &model.MachineTimeline{OrgID: id, HostID: id, Ended: past}),
		state.Put(tx, &model.WorkflowRow{Object: object, Schedule: model.Schedule{Version: 1, Next: past}}),
		state.Put(tx, &model.DeferredPlan{OrgID: id}),
		state.Put(tx, &model.FactsRow{OrgID: id, HostID: id, Pending: true}),
		state.Put(tx, &model.HostListRow{OrgID: id, ListSource: model.ListSource{Selector: "*"}}),
		state.Put(tx, &model.RolloutRow{ID: id, OrgID: id, Active: true}),
		state.Put(tx, &model.Change{ID: id + "1", OrgID: id, HostID: id, Done: true, RetryAt: past}),
		state.Put(tx, &model.Change{ID: id + "2", OrgID: id, HostID: id, OrderNum: 1, Created: past}),
		state.Put(tx, &model.StagedRunRow{ID: id, OrgID: id}),
		state.Put(tx, &model.StoredRequestRow{ID: id, OrgID: id, State: model.RequestScheduled, Epoch: tx.Epoch(),
			Expires: tx.Now().Add(day)}),
		state.Put(tx, &model.WaiverRow{HostResource: model.HostResource{OrgID: id, HostID: id, AppID: id}}),
		state.Put(tx, &model.Delivery{ID: id, OrgID: id, HookID: id}),
		notify.AuditRead(tx, id, model.AuditRecord{}),
	)
}

// activateDuties makes the duties work that would otherwise wait for minutes, or for a setting.
func activateDuties(d *duties, all []cluster.NamedDuty) {
	const nowhere = "http://127.0.0.1:1/x"
	d.cfg.Backup.URL = nowhere
	d.cfg.Audit.URL = nowhere
	d.cfg.AdvisoriesURL = nowhere
	withBroker := &duties{}
	withBroker.cfg.Bus = nowhere
	for i := range all {
		switch all[i].Name {
		case "broker":
			all[i].Run = d.onNode(withBroker.followBroker)
		case "old timelines":
			all[i].Run = d.repeat(machines.DeleteOldTimelines, "")
		case "old rollouts":
			all[i].Run = d.cleanRollouts
		}
	}
}

// holdDuty returns a duty that begins when start is closed. It fails the test if one organization ends the duty.
func holdDuty(t *testing.T, duty cluster.NamedDuty, start <-chan struct{}) cluster.Duty {
	c, ok := dutyPanics()[duty.Name]
	if !ok {
		t.Errorf("add the duty %q to dutyPanics", duty.Name)
	}

	return func(ctx context.Context, lead *cluster.Lead) (err error) {
		select {
		case <-start:
		case <-ctx.Done():
			return nil
		}

		defer func() {
			if !c.isShared && t.Context().Err() == nil {
				t.Errorf("the duty %q has ended for all organizations: %v", duty.Name, err)
			}
		}()

		return duty.Run(ctx, lead)
	}
}

func TestPanicInEveryDutyLeavesOtherOrganizationWorking(t *testing.T) {
	t.Parallel()
	start := make(chan struct{})
	cfg := testServerConfig(t, "--admin-listen", "127.0.0.1:0")
	cfg.editDuties = func(d *duties, all []cluster.NamedDuty) {
		activateDuties(d, all)
		for i := range all {
			all[i].Run = holdDuty(t, all[i], start)
		}
	}

	m, log := openLoggedServer(t, cfg)
	node := m.core.cluster
	poll.Until(t, "the cluster to start", func() bool { return node.ClusterID() != "" })
	hash := auth.HashPassword("password")
	mustSucceed(t, node.Update(t.Context(), func(tx *state.Tx) error {
		mustSucceed(t, coretest.Err(account.FirstStart(tx, adminName, hash)))
		admin, err := account.UserByName(tx, adminName)
		mustSucceed(t, err)
		return errors.Join(
			coretest.Err(orchestrate.CreateOrganization(tx, model.Organization{Name: "other"}, admin.ID, true)),
			putPoisonedOrganization(tx))
	}))

	elections := node.Stats().LeaderChanges
	node.Store().OnRead(panicInDuties)
	close(start)
	root := runAgentOfOther(t, m)

	// Some duties look only at new events.
	mustSucceed(t, node.Update(t.Context(), func(tx *state.Tx) error {
		return state.Put(tx, &model.Change{ID: poison + "3", OrgID: poison, HostID: poison, OrderNum: 2})
	}))

	for name, c := range dutyPanics() {
		poll.Until(t, "a panic of the duty "+name+" in the log", func() bool { return strings.Contains(log(), c.frame) })
	}

	postToOther(t, m, "_apply", `{"site": "s", "objects": [{"type": "organization"},
		{"type": "application", "name": "web",
			"document": {"format": 2, "files": [{"name": "motd", "path": "/motd", "content": "hello"}]}},
		{"type": "role", "name": "web", "document": {"q": "*", "applications": ["web"]}}]}`)
	poll.Until(t, "the other organization's change to write the file and end", func() bool {
		content, _ := os.ReadFile(filepath.Join(root, "motd"))
		open := state.List[model.Change](node.Local(), model.OpenChanges)
		return string(content) == "hello" &&
			!slices.ContainsFunc(open, func(c *model.Change) bool { return c.OrgID != poison })
	})

	if !node.IsLeader() || node.Stats().LeaderChanges != elections {
		t.Error("the node has lost its leadership")
	}

	if strings.Contains(log(), "hunter2") {
		t.Error("the log has the value of a panic")
	}

	text, err := m.metrics.text()
	mustSucceed(t, err)
	if _, count, ok := strings.Cut(string(text), "\nmuster_panics_recovered_total "); !ok || count[0] == '0' {
		t.Error("the panics were not counted")
	}
}

func postToOther(t *testing.T, m *server, path, body string) []byte {
	t.Helper()
	req := httptest.NewRequest(http.MethodPost, "/api/organizations/other/"+path, strings.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	req.SetBasicAuth(adminName, "password")
	response := httptest.NewRecorder()
	m.serve(response, req)
	if response.Code/100 != 2 {
		t.Fatalf("%s: %d %s", path, response.Code, response.Body)
	}

	return response.Body.Bytes()
}

// runAgentOfOther enrolls an agent, runs it until the test ends, and returns the root directory of its files.
func runAgentOfOther(t *testing.T, m *server) string {
	t.Helper()
	var created spec.EnrollToken
	mustSucceed(t, json.Unmarshal(postToOther(t, m, "environments/Default/enrolltokens/", "{}"), &created))
	token, err := wire.ParseEnrollToken(created.Token)
	mustSucceed(t, err)

	stored, err := agent.OpenState(filepath.Join(t.TempDir(), "state"))
	mustSucceed(t, err)
	t.Cleanup(func() { stored.Close() })
	urls := []string{"amqps://" + m.busLn.Addr().String()}
	facts := map[string]any{"hostname": "web1"}
	enrollment := agent.EnrollOptions{Log: discard(), URLs: urls, Token: token, Name: "web1", Inventory: facts}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	mustSucceed(t, agent.Enroll(ctx, stored, enrollment))

	root := t.TempDir()
	types, closeTypes, err := simulated.Open(root, t.TempDir(), agent.ReadContent(stored.Dir))
	mustSucceed(t, err)
	a, err := agent.Open(agent.Options{
		Log: discard(), State: stored.Dir, Identity: *stored.Identity, Key: stored.Key,
		Types: types, NewWant: resourcetype.NewWant,
	})
	mustSucceed(t, err)

	var running sync.WaitGroup
	running.Go(func() {
		defer closeTypes()
		defer a.Close()
		_ = a.Serve(t.Context(), stored.Dir, urls) // the test notices an agent that does nothing
	})

	t.Cleanup(running.Wait)
	return root
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
