package revisions

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime/debug"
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
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/limits"
)

const (
	org      = "/organizations/acme"
	prod     = org + "/environments/Prod"
	staging  = org + "/environments/Staging"
	password = "correct horse" // of every user
)

// object is a JSON object in a request.
type object = map[string]any

// cluster is an API server with the organization acme, the leader's background tasks, and simulated machines.
type cluster struct {
	t        *testing.T
	db       *statetest.DB
	handler  http.Handler
	clock    atomic.Int64 // Unix nanoseconds
	planner  *delivery.Planner
	lister   *delivery.HostLister
	machines []*machine
	timeline []string // the events of all machines, each after the machine's name and a colon

	user       string                           // who sends the requests
	deferPlans bool                             // requests leave their planning to the leader, as large ones do
	fatalf     func(format string, args ...any) // reports a failure, and does not return
	afterStep  func()                           // called after each commit of a background task
	afterAgent func()                           // called after each commit for an agent
}

// server is an API server that serves one cluster after another, because building its routes takes longer than most
// random sequences. It is its own api.Store.
type server struct {
	handler http.Handler
	hasher  auth.Hasher
	fleet   fleet.Index
	current *cluster
}

func newServer(t *testing.T) *server {
	t.Helper()
	s := &server{hasher: auth.Hasher{MemoryKiB: 8}}
	cfg := api.Config{
		Store:  s,
		Log:    slog.New(slog.DiscardHandler),
		Hasher: s.hasher,
		Limits: limits.Default(),
		Agents: machineReader{s},
		Fleet:  &s.fleet,
	}

	cfg.Limits.ErrorsPerSecond = 1e6
	cfg.Limits.AccountWrites = 1e6
	built, err := api.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	s.handler = built.Handler()
	return s
}

// adopt replaces the server's cluster with one that has the state of db. Its time is 08:00 UTC.
func (s *server) adopt(t *testing.T, db *statetest.DB) *cluster {
	c := &cluster{t: t, db: db, handler: s.handler, user: "admin"}
	c.fatalf = t.Fatalf
	c.afterStep = func() {}
	c.afterAgent = func() {}
	c.clock.Store(time.Now().Truncate(24 * time.Hour).Add(32 * time.Hour).UnixNano())
	c.db.SetClock(func() time.Time { return time.Unix(0, c.clock.Add(int64(time.Microsecond))) })
	c.changeLeader()
	s.current = c
	s.fleet = fleet.Index{}
	return c
}

// newCluster replaces the server's cluster with one whose organization has the empty environments Prod and Staging.
func (s *server) newCluster(t *testing.T) *cluster {
	t.Helper()
	c := s.adopt(t, statetest.New(t, orchestrate.Tables()...))
	c.update(func(tx *state.Tx) error {
		_, err := account.FirstStart(tx, c.user, s.hasher.Hash(password))
		return err
	})

	c.write("POST", "/organizations/", object{"name": "acme"})
	c.write("POST", org+"/environments/", object{"name": "Prod"})
	c.write("POST", org+"/environments/", object{"name": "Staging"})
	return c
}

func (s *server) Local() *state.View { return s.current.db.Local() }

func (s *server) View(ctx context.Context) (*state.View, error) { return s.current.db.View(ctx) }

func (s *server) Update(ctx context.Context, fn func(*state.Tx) error) error {
	_, err := s.UpdateIndex(ctx, fn)
	return err
}

func (s *server) UpdateIndex(ctx context.Context, fn func(*state.Tx) error) (uint64, error) {
	return s.current.db.UpdateIndex(ctx, func(tx *state.Tx) error {
		if s.current.deferPlans {
			delivery.DeferChanges(tx)
		}

		return fn(tx)
	})
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.fatalf("unexpected error: %v", err)
	}
}

func (c *cluster) update(fn func(*state.Tx) error) {
	c.t.Helper()
	c.must(c.db.Update(c.t.Context(), fn))
}

func (c *cluster) advance(d time.Duration) { c.clock.Add(int64(d)) }

// now returns a time after all commits so far, and before all later ones.
func (c *cluster) now() time.Time { return time.Unix(0, c.clock.Add(int64(time.Microsecond))) }

// response is the API's response to a request.
type response struct {
	status int
	header http.Header
	body   string
}

func (r response) isSuccess() bool { return r.status < http.StatusMultipleChoices }

// rollout returns the ID of the rollout that the request started, or "".
func (r response) rollout() string {
	id, _, _ := strings.Cut(r.header.Get(spec.HeaderRollout), ",") // the others are repairs
	return id
}

// message returns the error message of a refusal.
func (r response) message() string {
	var problem struct{ Error []string }
	if err := json.Unmarshal([]byte(r.body), &problem); err != nil {
		return r.body
	}

	return strings.Join(problem.Error, "; ")
}

// upload is the body of a request that stores a file.
type upload string

// encodeBody encodes the body of a request, which is nil, an upload, raw bytes, or a value to encode as JSON.
func encodeBody(body any) (content, contentType string) {
	switch body := body.(type) {
	case nil:
		return "", "application/json"
	case upload:
		content = fmt.Sprintf("--B\r\nContent-Disposition: form-data; name=file; filename=x\r\n\r\n%s\r\n--B--\r\n", body)
		return content, "multipart/form-data; boundary=B"
	case []byte:
		return string(body), "application/octet-stream"
	}

	return string(model.ToJSON(body)), "application/json"
}

// send sends a request. headers has pairs of name and value.
func (c *cluster) send(method, path string, body any, headers ...string) response {
	c.t.Helper()
	content, contentType := encodeBody(body)
	content = coretest.DeclareSite(c.db.Local(), path, content)
	req, err := http.NewRequestWithContext(c.t.Context(), method, "http://muster/api"+path, strings.NewReader(content))
	c.must(err)
	req.RemoteAddr = "192.0.2.1:1234"
	req.SetBasicAuth(c.user, password)
	req.Header.Set("Content-Type", contentType)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}

	recorder := httptest.NewRecorder()
	c.handler.ServeHTTP(recorder, req)
	if recorder.Code >= http.StatusInternalServerError {
		c.fatalf("server error: %s %s: %d %s", method, path, recorder.Code, recorder.Body)
	}

	return response{recorder.Code, recorder.Header(), recorder.Body.String()}
}

// write sends a request that must succeed, and returns the ID of its rollout, or "".
func (c *cluster) write(method, path string, body any) string {
	c.t.Helper()
	r := c.send(method, path, body)
	if !r.isSuccess() {
		c.fatalf("request refused: %s %s: %d %s", method, path, r.status, r.body)
	}

	return r.rollout()
}

// get returns the document at a path.
func get[T any](c *cluster, path string) (doc T) {
	c.t.Helper()
	r := c.send("GET", path, nil)
	if !r.isSuccess() {
		c.fatalf("request refused: GET %s: %d %s", path, r.status, r.body)
	}

	c.must(json.Unmarshal([]byte(r.body), &doc))
	return doc
}

// list returns the items of the collection at a path.
func list[T any](c *cluster, path string) []T {
	c.t.Helper()
	return get[struct{ Items []T }](c, path).Items
}

// rolloutStatus is what the tests read of a rollout's document.
type rolloutStatus struct {
	State      model.RolloutState
	Reason     string
	ReplacedBy string
	Released   bool
	Revisions  []int
	Counts     model.RolloutCounts
	Waves      model.Waves
}

func rolloutPath(id string) string { return org + "/rollouts/" + id }

func (c *cluster) rollout(id string) rolloutStatus {
	c.t.Helper()
	return get[rolloutStatus](c, rolloutPath(id))
}

func (c *cluster) rolloutHosts(id string) []model.RolloutHost {
	c.t.Helper()
	return list[model.RolloutHost](c, rolloutPath(id)+"/hosts/")
}

// changeLeader discards everything that the background tasks keep in memory.
func (c *cluster) changeLeader() {
	c.planner = delivery.NewPlanner(c.db)
	c.lister = delivery.NewHostLister(c.db)
}

// stepPlanner plans one batch of deferred work, and reports whether there was any.
func (c *cluster) stepPlanner() bool {
	_, more, err := c.planner.Step(c.t.Context())
	c.must(err)
	c.afterStep()
	return more
}

// stepRunner advances the rollouts by one commit, and reports whether they have more work within a minute. In that
// case it moves the clock to the time of that work.
func (c *cluster) stepRunner() bool {
	runner := rollout.Runner{Store: c.db, World: rollout.World{}}
	idle, err := runner.Step(c.t.Context(), state.NewWatchSet())
	c.must(err)
	c.afterStep()
	if idle >= time.Minute {
		return false
	}

	c.advance(idle)
	return true
}

// stepLister updates the host lists. A new value is stored only after it has been stable for a few seconds.
func (c *cluster) stepLister() {
	for range 2 {
		c.must(c.lister.Step(c.t.Context()))
		c.afterStep()
		c.advance(6 * time.Second)
	}
}

// lead runs the planner and the runner until both are idle.
func (c *cluster) lead() {
	for range 300 {
		isPlanning := c.stepPlanner()
		if isRunning := c.stepRunner(); !isRunning && !isPlanning {
			return
		}
	}

	c.fatalf("invariant 9: the leader never becomes idle")
}

func (c *cluster) workAll() {
	for _, m := range c.machines {
		c.work(m)
	}
}

// settle runs the background tasks and the agents until nothing more happens.
func (c *cluster) settle() {
	for range 100 {
		before := c.db.Local().Index()
		c.lead()
		c.workAll()
		if c.db.Local().Index() == before {
			c.stepLister()
		}

		if c.db.Local().Index() == before {
			return
		}
	}

	c.fatalf("invariant 9: the hosts never become idle")
}

func TestMain(m *testing.M) {
	// The heap is usually tiny, so the garbage collector would otherwise run all the time. But the oracle needs up to a
	// gigabyte for some sequences, and eleven times that would push other programs out of the memory.
	debug.SetGCPercent(1000)
	debug.SetMemoryLimit(2 << 30)
	m.Run()
}

// collectGarbage deletes the contents that nothing refers to.
func (c *cluster) collectGarbage() {
	for range 2 { // the first run only marks them
		_, err := state.CollectContents(c.t.Context(), c.db, c.db.Local(), time.Minute)
		c.must(err)
		c.advance(time.Hour)
	}
}
