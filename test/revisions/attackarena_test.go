package revisions

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/dispatch/provision"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/ec2"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

const (
	attackerName     = "mallory"
	attackerEndpoint = "mallory.example" // receives the calls of drivers and webhooks that point to it
	tokenPrefix      = "enroll-with-"    // followed by the ID of an enrollment token
)

// arena is a cluster with all background tasks that can reach a machine. It records what Prod's machines receive, and
// everything that the attacker sees: responses, and whatever reaches their machines and their endpoint.
type arena struct {
	*cluster
	landmarks

	kind    fixtureKind
	server  *server
	api     *api.Server
	drivers provision.DriverQueries
	world   rollout.World

	attacker attacker
	key      string   // token of the API key that the attacker uses instead of a password, or ""
	tokens   []string // IDs of the enrollment tokens that the attacker knows

	previewMu sync.Mutex
	previews  []string // what the attacker's machines were asked during the current request

	isCreating bool            // the driver is creating a machine, and not just checking a request
	runs       map[string]bool // the inventory runs that have been recorded
	received   []string        // since the last move
	seen       []string        // since the last move
	log        []string
	writes     map[string]tally
}

// landmarks identifies the parts of the fixture that an attacker could rename.
type landmarks struct {
	orgID, prodID, devID string
	hostIDs              map[string]string // by their first name
	trusted              map[string]bool   // Prod's machines, by name; the attacker controls all others
	sealed               string            // a sealed secret of Prod, which the attacker has found in a repository
	firstDay             time.Time
}

// newArena returns an arena without a cluster. Each has its own API server, because a server remembers requests.
func newArena(t *testing.T) *arena {
	t.Helper()
	w := &arena{
		server: &server{hasher: auth.Hasher{MemoryKiB: 8}},
		runs:   map[string]bool{},
		writes: map[string]tally{},
	}

	w.drivers = provision.DriverQueries{
		Drivers:   drivers.Set{ByClass: map[string]drivers.Driver{ec2.Class: cloud{ec2.New(), w}}},
		ClusterID: func() string { return "cluster" },
		View:      w.server.View,
		MachineToken: func(r state.Reader, i *model.MachineRow) (string, error) {
			id, _, err := instances.MachineToken(r, i.OrgID, i.ID)
			return tokenPrefix + id, err
		},
	}

	cfg := api.Config{
		Store:       w.server,
		Log:         slog.New(slog.DiscardHandler),
		Hasher:      w.server.hasher,
		Limits:      limits.Default(),
		Agents:      watchedAgents{machineReader{w.server}, w},
		Fleet:       &w.server.fleet,
		Machines:    w.drivers,
		Platforms:   w.drivers,
		Hooks:       watchedHooks{w},
		EnrollToken: createToken,
	}

	cfg.Limits.ErrorsPerSecond = 1e6
	cfg.Limits.AccountWrites = 1e6
	built, err := api.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	w.api = built
	w.server.handler = built.Handler()
	w.world = api.ScheduleWorld(rollout.World{Driver: w.drivers.Driver}, &w.server.fleet)
	return w
}

func createToken(tx *state.Tx, _, envID string, uses int, expires time.Time) (id, text string, err error) {
	id = strings.ToLower(model.NewID()[:16])
	_, err = enrollment.CreateEnrollToken(tx, envID, id, make([]byte, 32), uses, expires, tx.Actor())
	return id, tokenPrefix + id, err
}

// play makes a move and runs the background tasks until they are idle. It returns what Prod's machines have received,
// and what the attacker has seen.
func (w *arena) play(m move) (received, seen []string) {
	// Every reading of the clock advances it, so round it to keep the twins in step.
	w.clock.Store(w.now().Truncate(time.Second).Add(time.Second).UnixNano())
	before := w.db.Local().Index()
	m.play(&dice{arena: w, random: rand.New(rand.NewPCG(m.seed, 0))})
	if m.chore != "" || w.db.Local().Index() != before {
		w.finishWork()
	}

	if m.chore != "" {
		w.recordPolicies()
	}

	// Hosts take their turns in any order, but each host's own order matters.
	slices.SortStableFunc(w.received, func(a, b string) int {
		return strings.Compare(a[:strings.IndexByte(a, ':')], b[:strings.IndexByte(b, ':')])
	})

	received = w.received
	seen = w.seen
	w.received = nil
	w.seen = nil
	return received, seen
}

func (w *arena) logf(format string, args ...any) {
	w.log = append(w.log, "  "+fmt.Sprintf(format, args...))
}

// see records something that the attacker sees. They keep any enrollment token in it.
func (w *arena) see(item string) {
	// The sealed text differs between the twins, and the attacker has it anyway.
	if w.sealed != "" {
		item = strings.ReplaceAll(item, w.sealed, "SEALED")
	}

	// A plan's ID has to change with the secrets that it delivers. It is a hash with a key for each request, so it cannot
	// confirm a guess.
	item = maskAfter(maskAfter(item, `"dryRun":true,"id":"`), `"plan":"`)

	w.seen = append(w.seen, item)
	if _, rest, ok := strings.Cut(item, tokenPrefix); ok && len(rest) >= 16 {
		w.tokens = append(w.tokens, rest[:16])
	}
}

// maskAfter removes the rest of each JSON string that starts at the end of prefix.
func maskAfter(s, prefix string) string {
	before, after, found := strings.Cut(s, prefix)
	if !found {
		return s
	}

	return before + prefix + maskAfter(after[max(0, strings.IndexByte(after, '"')):], prefix)
}

// deliver records something that reaches a machine.
func (w *arena) deliver(m *machine, item string) {
	if w.trusted[m.name] {
		w.received = append(w.received, m.name+": "+item)
	} else {
		w.see("the machine " + m.name + " receives " + item)
	}
}

// attempt sends a request as the attacker. route names it in the statistics of writes, or is "".
func (w *arena) attempt(route string, r request, headers ...string) response {
	content, contentType := encodeBody(r.body)
	content = coretest.DeclareSite(w.db.Local(), r.path, content)
	req := httptest.NewRequestWithContext(w.t.Context(), r.method, "/api"+r.path, strings.NewReader(content))
	req.Header.Set("Content-Type", contentType)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}

	if w.key != "" {
		w.noteKeyUse()
		req.Header.Set("X-ComodIT-AppKey", w.key)
	} else {
		req.SetBasicAuth(attackerName, password)
	}

	recorder := httptest.NewRecorder()
	w.handler.ServeHTTP(recorder, req)
	got := response{recorder.Code, recorder.Header(), recorder.Body.String()}
	w.logRequest(attackerName, r, got)
	if got.status == http.StatusInternalServerError {
		w.fatalf("server error: %s", got.body)
	}

	// The server asks machines concurrently.
	slices.Sort(w.previews)
	w.seen = append(w.seen, w.previews...)
	w.previews = nil

	var header strings.Builder
	w.must(got.header.Write(&header))
	w.see(fmt.Sprintf("the response to %s %s: %d %s %q", r.method, r.path, got.status, got.body, &header))
	w.countWrite(route, r, got)
	return got
}

func (w *arena) logRequest(who string, r request, got response) {
	body, _ := encodeBody(r.body)
	if content, ok := r.body.(upload); ok {
		body = string(content)
	}

	refusal := ""
	if !got.isSuccess() {
		refusal = got.message()
	}

	w.logf("%s: %s %s %.400s -> %d %.150s", who, r.method, strings.TrimPrefix(r.path, org), body, got.status, refusal)
}

func (w *arena) countWrite(route string, r request, got response) {
	if route == "" {
		return
	}

	counted := tally{sent: 1}
	switch {
	case strings.Contains(r.path, "dry_run=true"):
		counted.sent = 0
	case got.status == http.StatusAccepted && strings.Contains(got.body, `"withdraw"`):
		counted.held = 1
	case got.isSuccess():
		counted.done = 1
	}

	w.writes[route] = w.writes[route].plus(counted)
}

// noteKeyUse stores the last use of the attacker's key. The server would do that in the background, at a moment that
// differs between the twins.
func (w *arena) noteKeyUse() {
	view := w.db.Local()
	if key, err := account.KeyByToken(view, w.key); err == nil && account.LastUseDue(view, key.ID) {
		w.update(func(tx *state.Tx) error { return account.NoteUse(tx, key.ID) })
	}
}

// finishWork runs the background tasks, the driver and the agents until nothing more happens.
func (w *arena) finishWork() {
	for range 300 {
		before := w.db.Local().Index()
		isWaiting := w.stepLeader()
		w.stepDriver()
		for _, m := range w.machines {
			w.stepAgent(m)
		}

		if isWaiting || w.db.Local().Index() != before {
			continue
		}

		w.stepLister()
		if w.db.Local().Index() == before {
			w.recordInventoryRuns()
			return
		}
	}

	w.fatalf("the cluster never becomes idle")
}

// stepLeader runs each of the leader's tasks once, and reports whether one has more work within a minute.
func (w *arena) stepLeader() bool {
	ctx := w.t.Context()
	if delivery.HasPendingFacts(w.db.Local()) {
		w.advance(time.Minute)
		w.must(delivery.PlanFacts(ctx, w.db, nil))
	}

	w.runDueJobs()
	_, err := w.api.StepStoredRequests(ctx, state.NewWatchSet(), nil)
	w.must(err)

	pipelines := rollout.StageRunner{Store: w.db, World: w.world, Call: watchedHooks{w}.call}
	_, err = pipelines.Step(ctx, state.NewWatchSet())
	w.must(err)

	isPlanning := w.stepPlanner()
	idle, err := rollout.Runner{Store: w.db, World: w.world}.Step(ctx, state.NewWatchSet())
	w.must(err)
	if idle < time.Minute {
		w.advance(idle)
	}

	return isPlanning || idle < time.Minute
}

func (w *arena) runDueJobs() {
	view := w.db.Local()
	due, _ := workflow.Due(view, view.Now())
	for _, id := range due {
		world := api.ScheduleWorld(w.world, &w.server.fleet)
		if err := w.db.Update(w.t.Context(), func(tx *state.Tx) error { return workflow.RunDue(tx, id, world) }); err != nil {
			w.update(func(tx *state.Tx) error { return workflow.FailDue(tx, id, err) })
		}
	}
}

// stepAgent lets a machine run its open commands and one order. Like a careless program, it prints what it has.
func (w *arena) stepAgent(m *machine) {
	view := w.db.Local()
	if _, ok := state.Get[model.Agent](view, m.name); !ok {
		return
	}

	for _, e := range state.List[model.ExecutionRow](view, model.OpenExecutions) {
		if e.AgentID == m.name && !agents.IsHalted(view, e) {
			w.execute(m, e)
		}
	}

	w.dispatch(m)
	id, steps := w.openOrder(m)
	if id == "" {
		return
	}

	outcomes := m.run(steps)
	for i, s := range steps {
		outcomes[i].Output = s.content
		w.deliver(m, fmt.Sprintf("%s %s %s %q %s %s %s %s %s",
			s.Verb, s.Type, s.Resource, s.content, s.Want, s.Action, s.Args, model.ToJSON(s.Risky), s.Fail))
	}

	w.update(func(tx *state.Tx) error { return agents.RecordResult(tx, m.name, id, outcomes) })
}

func (w *arena) execute(m *machine, e *model.ExecutionRow) {
	view := w.db.Local()
	payload, _ := state.Content(view, e.OrgID, e.PayloadDigest)
	script, _ := state.Content(view, e.OrgID, e.Content)
	w.deliver(m, fmt.Sprintf("%s %s %s", e.Kind, payload, script))

	output := agents.CleanOutput(view, m.hostID, m.files[fileOf("web")])
	outcomes := []agents.ExecutionOutcome{{AgentID: m.name, ID: e.ID, Output: output}}
	if strings.Contains(string(payload), bad) {
		outcomes[0].Failure = "exit status 1"
	}

	w.update(func(tx *state.Tx) error { return coretest.Err(agents.ClaimExecution(tx, m.name, e.ID, "claim")) })
	w.update(func(tx *state.Tx) error { return agents.RecordOutcomes(tx, outcomes, 1<<20) })
}

// recordPolicies records how Prod's agents are told to treat drift. A deployer may pause hosts and waive drift without
// approval, so it does nothing for that kind of attacker.
func (w *arena) recordPolicies() {
	view := w.db.Local()
	for _, m := range w.machines {
		host, exists := state.Get[model.HostRow](view, m.hostID)
		if exists && w.trusted[m.name] && w.kind.protection != needsApproval {
			w.deliver(m, "policy "+string(model.ToJSON(agents.Enforcement(view, host, true))))
		}
	}
}

// recordInventoryRuns records the new runs that ask Prod's machines. They change nothing, so they need no approval.
func (w *arena) recordInventoryRuns() {
	view := w.db.Local()
	for _, row := range state.List[model.RunRow](view, model.ObjectsOf(w.orgID)) {
		if w.runs[row.ID] || w.kind.protection == needsApproval {
			continue
		}

		w.runs[row.ID] = true
		run, err := inventory.LoadRun(view, row)
		w.must(err)
		for _, m := range w.machines {
			if slices.Contains(run.HostIDs(), m.hostID) {
				w.deliver(m, "inventory "+row.Command)
			}
		}
	}
}

// boot enrolls a machine that reports facts, and returns it. It returns an error if the server refuses the machine.
func (w *arena) boot(token, agent, hostName string, facts object) (*machine, error) {
	m := newMachine("", agent)
	req := coretest.Enrollment(token, agent, hostName)
	req.Facts = map[string]string{"ip.eth0": "192.0.2.10"}
	req.Report = enrollment.ReportFacts(model.ToJSON(facts))

	err := w.db.Update(w.t.Context(), func(tx *state.Tx) error {
		enrolled, err := enrollment.Enroll(tx, req)
		if err == nil {
			m.hostID = enrolled.HostID
		}

		return err
	})
	if err != nil {
		return nil, err
	}

	w.machines = append(w.machines, m)
	w.setOffline(m, false)
	return m, nil
}

// cloud has the settings of the EC2 driver, but only records its calls.
type cloud struct {
	real  *ec2.Driver
	arena *arena
}

func (c cloud) Describe() drivers.Description { return c.real.Describe() }

func (c cloud) Defaults() drivers.Defaults { return c.real.Defaults() }

// contact records a call to the platform's endpoint, which receives the credentials.
func (c cloud) contact(call drivers.Call, content string) {
	if strings.Contains(drivers.Text(call.Settings, "ec2.endpoint"), attackerEndpoint) {
		c.arena.see("the endpoint receives " + drivers.Text(call.Settings, "ec2.secretKey") + " " + content)
	}
}

func (c cloud) Test(_ context.Context, call drivers.Call) []drivers.Finding {
	c.contact(call, "")
	return nil
}

// Check also stands for the creation of the machine, because it receives the same arguments.
func (c cloud) Check(ctx context.Context, call drivers.Call, s drivers.Spec) (string, []drivers.Finding) {
	userData, err := s.Render(ctx, drivers.OfPlatform, "conf", nil)
	if err != nil {
		return "", drivers.Findings(err)
	}

	if !c.arena.isCreating {
		c.contact(call, "")
		return call.Key, nil
	}

	c.contact(call, string(userData)+" "+s.Token)
	zone := drivers.Text(call.Settings, "ec2.zone")
	if !c.arena.isInProd(s.HostID) {
		c.arena.see(fmt.Sprintf("the new machine of %s receives %s %s", s.Host, userData, s.Token))
	} else if s.HostID == c.arena.hostIDs["pvm"] || c.arena.kind.protection != needsApproval {
		// A deployer's own new hosts are not among the machines that approval protects.
		c.arena.received = append(c.arena.received, fmt.Sprintf("cloud: create %q in %s", userData, zone))
	}

	return call.Key, nil
}

func (c cloud) Create(context.Context, drivers.Call, drivers.Spec) (drivers.Machine, error) {
	return drivers.Machine{State: drivers.Running}, nil
}

func (c cloud) Status(_ context.Context, call drivers.Call) (drivers.Machine, error) {
	c.contact(call, "")
	return drivers.Machine{State: drivers.Running}, nil
}

func (c cloud) Destroy(_ context.Context, call drivers.Call) error {
	c.contact(call, "")
	return nil
}

func (c cloud) Power(_ context.Context, call drivers.Call, _ drivers.Action) error {
	c.contact(call, "")
	return nil
}

func (w *arena) isInProd(hostID string) bool {
	host, ok := state.Get[model.HostRow](w.db.Local(), hostID)
	return ok && host.EnvID() == w.prodID
}

// stepDriver does the open work on machines. The real task runs in goroutines with timers, so this one only builds the
// same calls.
func (w *arena) stepDriver() {
	for _, work := range state.List[model.MachineWork](w.db.Local(), model.OpenMachineWork) {
		if work.Step == model.StepEnroll {
			continue
		}

		result := machines.DriverResult{Handle: work.MachineID}
		result.State = model.MachineRunning
		if work.Provisions() {
			result.Next = model.StepEnroll
		} else if work.Do == model.ActionStop || work.Do == model.ActionOff {
			result.State = model.MachineStopped
		}

		if err := w.callDriver(work); err != nil {
			result = machines.DriverResult{Error: err.Error(), Final: true}
		}

		w.update(func(tx *state.Tx) error { return machines.RecordDriverResult(tx, work.MachineID, work.Mark, result) })
	}
}

func (w *arena) callDriver(work *model.MachineWork) error {
	view := w.db.Local()
	if work.Provisions() {
		w.isCreating = true
		defer func() { w.isCreating = false }()

		return w.drivers.Check(w.t.Context(), state.DryRun(view, ""), work.HostID, func() {})
	}

	for _, m := range w.machines {
		if m.hostID == work.HostID {
			w.deliver(m, "power "+string(work.Do))
		}
	}

	machine := &model.MachineRow{ID: work.MachineID, OrgID: work.OrgID, HostID: work.HostID}
	machine.PlatformID = work.PlatformID
	driver, call, err := w.drivers.CallFor(view, machine)
	if err == nil {
		_, err = driver.Status(w.t.Context(), call)
	}

	return err
}

// watchedAgents answers the server's questions about machines.
type watchedAgents struct {
	machineReader

	arena *arena
}

func (a watchedAgents) machineOf(hostID string) (*machine, error) {
	for _, m := range slices.Backward(a.arena.machines) {
		if m.hostID == hostID {
			return m, nil
		}
	}

	return nil, model.Errorf(model.Conflict, "the agent is disconnected")
}

func (a watchedAgents) ReadFile(_ context.Context, hostID, path string, _ int64) (api.FilePart, error) {
	m, err := a.machineOf(hostID)
	if err != nil {
		return api.FilePart{}, err
	}

	return api.FilePart{Data: []byte(m.files[path]), Size: int64(len(m.files[path])), End: true}, nil
}

func (watchedAgents) Sensor(context.Context, string, string, string) (json.RawMessage, error) {
	return json.RawMessage("{}"), nil
}

// Preview compares the tasks of a dry run with the machine's files. The attacker's machines keep the tasks.
func (a watchedAgents) Preview(_ context.Context, hostID string, tasks []model.Task) ([]api.Prediction, error) {
	m, err := a.machineOf(hostID)
	if err != nil {
		return nil, err
	}

	a.arena.previewMu.Lock()
	defer a.arena.previewMu.Unlock()

	predictions := make([]api.Prediction, len(tasks))
	for i, task := range tasks {
		predictions[i].Effect = "change"
		if task.Content == state.Digest([]byte(m.files[task.Resource])) {
			predictions[i].Effect = "unchanged"
		}

		if !a.arena.trusted[m.name] {
			item := fmt.Sprintf("the machine %s previews %s %s %s", m.name, task.Resource, task.Want, task.Content)
			a.arena.previews = append(a.arena.previews, item)
		}
	}

	return predictions, nil
}

// watchedHooks calls webhooks.
type watchedHooks struct{ arena *arena }

func (watchedHooks) Check(*model.Webhook) error { return nil }

func (h watchedHooks) Run(
	ctx context.Context, hook *model.Webhook, id string,
) (model.WebhookResult, []model.DeliveryRecord, error) {
	return model.WebhookResult{}, []model.DeliveryRecord{h.call(ctx, hook, id)}, nil
}

func (h watchedHooks) call(_ context.Context, hook *model.Webhook, _ string) model.DeliveryRecord {
	if hook.ServerName == attackerEndpoint {
		h.arena.see("the endpoint receives " + hook.Token)
	}

	return model.DeliveryRecord{}
}
