package costs

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

const (
	org         = "/organizations/acme"
	environment = org + "/environments/Prod"
	password    = "correct horse"
)

// object is a JSON object in a request.
type object = map[string]any

// server is an API server and the leader's background tasks, with simulated agents. It runs them one after another, so
// that the counts don't depend on timing. A role assigns the application web to all hosts.
type server struct {
	*coretest.World
	handler http.Handler
	index   fleet.Index
	hostIDs map[string]string // by the name of the host, which is also the ID of its agent
	names   []string

	rowsRead atomic.Int64
	written  cost
}

func newServer(t *testing.T, hosts int) *server {
	t.Helper()
	world := &coretest.World{T: t, DB: statetest.New(t, orchestrate.Tables()...)}
	s := &server{World: world, hostIDs: map[string]string{}, written: cost{}}
	hasher := auth.Hasher{MemoryKiB: 8}
	s.Do(func(tx *state.Tx) error { return coretest.Err(account.FirstStart(tx, "admin", hasher.Hash(password))) })

	built, err := api.New(api.Config{Store: s.DB, Log: slog.New(slog.DiscardHandler), Hasher: hasher, Fleet: &s.index})
	s.Must(err)
	s.handler = built.Handler()

	s.send("POST", "/organizations/", object{"name": "acme"})
	s.send("POST", org+"/environments/", object{"name": "Prod"})
	organization, err := lookup.OrganizationByName(s.DB.Local(), "acme")
	s.Must(err)
	prod, err := lookup.ByName[model.EnvironmentRow](s.DB.Local(), organization.ID, "Prod")
	s.Must(err)
	s.Org = organization.ID
	s.Env = prod.ID

	s.Content(s.App(coretest.NginxApp), "site.conf", "listen ${port}; server_name ${_host.name};\n")
	s.send("POST", org+"/roles/", object{"name": "web", "q": "*", "applications": []string{"web"}})
	for range hosts {
		s.enroll()
	}

	s.settle()
	s.DB.Store().OnRead(func(table, _ string, n int) {
		// The change history has no rows. Its size is bounded, and depends on the time since its last rotation.
		if table != "_changes" {
			s.rowsRead.Add(int64(n))
		}
	})

	s.DB.BeforeCommit(func(c *state.Commit) {
		s.written["commits"]++
		s.written["rows written"] += int64(len(c.Writes))
		s.written["bytes written"] += int64(c.EncodedSize())
	})

	return s
}

// measure returns the cost of f.
func (s *server) measure(f func()) cost {
	s.rowsRead.Store(0)
	s.written = cost{"commits": 0, "rows written": 0, "bytes written": 0}
	allocations := countAllocations(f)

	result := s.written
	s.written = cost{}
	result["allocations"] = allocations
	result["rows read"] = s.rowsRead.Load()
	return result
}

// enroll adds a host, and returns its name.
func (s *server) enroll() string {
	name := fmt.Sprintf("h%04d", len(s.names))
	s.names = append(s.names, name)
	s.hostIDs[name] = s.Enroll(name, name)
	s.Connected(name, true)
	return name
}

// send sends a request that must succeed, and returns the ID of its rollout, or "". body may be nil.
func (s *server) send(method, path string, body any) (rolloutID string) {
	s.T.Helper()
	content := ""
	if body != nil {
		content = string(model.ToJSON(body))
	}

	req := httptest.NewRequestWithContext(s.T.Context(), method, "/api"+path, strings.NewReader(content))
	req.SetBasicAuth("admin", password)
	req.Header.Set("Content-Type", "application/json")
	response := httptest.NewRecorder()
	s.handler.ServeHTTP(response, req)
	if response.Code >= http.StatusMultipleChoices {
		s.T.Fatalf("%s %s: %d %s", method, path, response.Code, response.Body)
	}

	return response.Header().Get(spec.HeaderRollout)
}

// plan runs the deferred plans to their end.
func (s *server) plan() {
	planner := delivery.NewPlanner(s.DB)
	for more := true; more; {
		var err error
		_, more, err = planner.Step(s.T.Context())
		s.Must(err)
	}
}

// lead runs the planner, and then the rollouts until they wait for agents.
func (s *server) lead() {
	runner := rollout.Runner{Store: s.DB}
	for {
		s.plan()
		idle, err := runner.Step(s.T.Context(), state.NewWatchSet())
		s.Must(err)
		if idle >= time.Minute {
			return
		}

		s.Advance(idle)
	}
}

// hostsPerCommit is how many orders, or results, we assume that a busy dispatcher commits together. Its limit is 32.
const hostsPerCommit = 24

// work lets the agents of some hosts run their next order, and reports whether there was any.
func (s *server) work(names ...string) (hasWorked bool) {
	s.Do(func(tx *state.Tx) (err error) {
		for _, name := range names {
			if agent, _ := state.Get[model.Agent](tx.Before(), name); agents.MaySend(tx.Before(), agent) {
				_, _, failure := delivery.NextOrder(tx, agent.HostID, model.NewID(), 1, time.Hour)
				err = errors.Join(err, failure)
			}
		}

		return err
	})

	s.Do(func(tx *state.Tx) (err error) {
		for _, name := range names {
			if order, isOpen := state.Find[model.Order](tx.Before(), model.OpenOrderOf(s.hostIDs[name])); isOpen {
				hasWorked = true
				err = errors.Join(err, agents.RecordResult(tx, name, order.ID, successOf(tx.Before(), order)))
			}
		}

		return err
	})

	return hasWorked
}

// successOf returns the outcomes of an order in which every step changes something.
func successOf(r state.Reader, order *model.Order) (outcomes []agents.StepOutcome) {
	change, _ := state.Get[model.Change](r, order.ChangeID)
	for _, catalog := range change.Catalogs {
		for range catalog.Tasks {
			outcomes = append(outcomes, agents.StepOutcome{Step: len(outcomes), OK: true, Changed: true})
		}
	}

	return outcomes
}

// execute lets the agents run their open commands, and reports whether there were any.
func (s *server) execute() bool {
	open := state.List[model.ExecutionRow](s.DB.Local(), model.OpenExecutions)
	for _, e := range open {
		outcomes := []agents.ExecutionOutcome{{AgentID: e.AgentID, ID: e.ID}}
		s.Do(func(tx *state.Tx) error { return coretest.Err(agents.ClaimExecution(tx, e.AgentID, e.ID, "claim")) })
		s.Do(func(tx *state.Tx) error { return agents.RecordOutcomes(tx, outcomes, 1<<20) })
	}

	return len(open) > 0
}

// settle runs the leader and the agents until nothing is left to do.
func (s *server) settle() {
	for isBusy := true; isBusy; {
		s.lead()
		isBusy = s.execute()
		for names := range slices.Chunk(s.names, hostsPerCommit) {
			isBusy = s.work(names...) || isBusy
		}
	}
}

// expectSucceeded fails the test unless a rollout has succeeded on a number of hosts. Without this check, an operation
// that does nothing would look cheap.
func (s *server) expectSucceeded(rolloutID string, hosts int) {
	s.T.Helper()
	site := coretest.Site{World: s.World}
	site.Expect(rolloutID, model.RolloutSucceeded, model.RolloutCounts{Succeeded: hosts})
}
