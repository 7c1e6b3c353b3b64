package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

const (
	rowFleetAnswer = "Time to the response, ms"
	rowFleetCPU    = "The leader's CPU time until all hosts are planned, s"
	rowFleetOthers = "99th percentile of other requests during planning, ms"
	rowFleetHeld   = "The leader's CPU time while another rollout is open, s"
	rowFleetMemory = "The leader's live memory while another rollout is open, MB"
)

// planningSection measures a write that affects many hosts. The cluster has three processes; the hosts have no
// agents.
func planningSection() section {
	return section{
		name:     "planning",
		baseline: "Before",
		run:      runPlanning,
		rows: []expectedRow{
			{rowFleetAnswer, report.AtMost(50)},
			{rowFleetCPU, report.AtMost(3)},
			{rowFleetOthers, report.AtMost(2)},
			{rowFleetHeld, report.AtMost(6)},
			{rowFleetMemory, report.AtMost(1.1)},
		},
	}
}

// The other requests are half reads of a host and half writes of a setting in another environment.
const (
	fleetOrg     = "fleet"
	fleetEnv     = "All"
	fleetMakers  = 16
	otherClients = 4
	otherEvery   = 10 * time.Millisecond // interval of each client
	quietFor     = 15 * time.Second      // about as long as the planning, so that garbage collections affect both alike
)

const fleetApplication = `{"name": "web",
	"parameters": [{"name": "Port", "key": "port", "value": 80, "schema": {"type": "integer"}},
		{"name": "Root", "key": "root", "value": "/srv"}]}`

const fleetHandlers = `{"handlers": [{"name": "reload", "on": ["port"],
	"do": [{"action": "update", "resource": "file://site.conf"}, {"action": "restart", "resource": "service://nginx"}]}]}`

const fleetTemplate = "server {\n  listen ${port};\n  server_name ${_host.name}.example.org;\n  root ${root};\n}\n"

// runPlanning creates 10,000 hosts on three nodes, and repeatedly changes a setting that all of them use. It reports
// the response time of that request, the leader's processor time until all hosts' changes are planned, and how much the
// planning slows down other requests. It then repeats the change while a rollout holds back another setting.
func runPlanning(ctx context.Context, r *run) (err error) {
	hosts := pick(r, 10_000, 200)
	profiles, err := freeport.Take("127.0.0.1", 3)
	if err != nil {
		return err
	}

	s, err := r.startSite(ctx, site.Config{Bin: r.bin, Dir: r.dir, Nodes: 3, Place: withProfiles(profiles)})
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, s.Stop()) }()

	f := &fleet{site: s, bin: r.bin, hosts: hosts, profiles: profiles}
	start := time.Now()
	if err := f.create(ctx); err != nil {
		return fmt.Errorf("making the fleet: %w", err)
	}

	r.log("made %d hosts in %s", hosts, time.Since(start).Round(time.Second))
	var answers, cpus, before, during, memory []float64
	for i := range pick(r, 5, 1) {
		m, err := f.round(ctx, 8000+2*i)
		if err != nil {
			return fmt.Errorf("round %d: %w", i, err)
		}

		r.log("round %d: answered in %.1f ms, planned in %.1f s; p99 of other requests %.1f ms, before %.1f ms; "+
			"%.2f s processor time of the leader",
			i, m.answered, m.took, m.during, m.before, m.cpu)
		answers = append(answers, m.answered)
		cpus = append(cpus, m.cpu)
		before = append(before, m.before)
		during = append(during, m.during)
		memory = append(memory, m.memory)
	}

	r.add(report.Against(rowFleetAnswer, report.Median(answers), report.AtMost(50)))
	r.add(report.Against(rowFleetCPU, report.Median(cpus), report.AtMost(3)))
	r.add(report.Compare(rowFleetOthers, during, before, report.AtMost(2)))
	return f.measureWithOpenRollout(ctx, r, memory)
}

// measureWithOpenRollout reports the cost of planning while a rollout holds back another setting from all hosts.
// baseline is the leader's memory in the rounds without that rollout.
func (f *fleet) measureWithOpenRollout(ctx context.Context, r *run, baseline []float64) error {
	// The rollout stays open, because no host has an agent that could succeed.
	op := setOperation("root", "/var/www")
	op.Query["batch"] = []string{"1"}
	if err := f.clients[0].Call(ctx, op, nil); err != nil {
		return err
	}

	if err := f.listed(ctx); err != nil {
		return err
	}

	var cpus, memory []float64
	for i := range pick(r, 3, 1) {
		var m planningRound
		if err := f.measureAlone(ctx, 9000+i, &m); err != nil {
			return fmt.Errorf("round %d with an open rollout: %w", i, err)
		}

		r.log("round %d with an open rollout: %.2f s processor time and %.0f MB of the leader", i, m.cpu, m.memory)
		cpus = append(cpus, m.cpu)
		memory = append(memory, m.memory)
	}

	r.add(report.Against(rowFleetHeld, report.Median(cpus), report.AtMost(6)))
	r.add(report.Compare(rowFleetMemory, memory, baseline, report.AtMost(1.1)))
	return f.listed(ctx)
}

// listed waits until all hosts are pending in a rollout that is not released.
func (f *fleet) listed(ctx context.Context) error {
	return poll.Wait(ctx, "an unreleased rollout with all hosts", 3*time.Minute, func(ctx context.Context) (bool, error) {
		open, err := client.List[model.Rollout](ctx, f.clients[0],
			client.Op{Name: "rollouts.list", Params: in(), Query: map[string][]string{"state": {"open"}}})
		return slices.ContainsFunc(open, func(ro model.Rollout) bool {
			return !ro.Released && !ro.Planning && ro.Counts.Pending == f.hosts
		}), err
	})
}

// fleet is a site with many hosts.
type fleet struct {
	site     *site.Site
	bin      string // directory with the built programs
	hosts    int
	clients  []*client.Client // one for each node, with an API key
	profiles []int            // port of --pprof, for each node
}

func hostName(i int) string { return fmt.Sprintf("host%05d", i) }

// in returns the parameters of an operation in the fleet's organization, with more pairs of name and value.
func in(more ...string) map[string]string {
	p := map[string]string{"org": fleetOrg}
	for i := 0; i+1 < len(more); i += 2 {
		p[more[i]] = more[i+1]
	}

	return p
}

// create creates the organization, a client for each node, and the hosts. The application gets its file and handler
// last, so that creating the hosts queues no changes for them. The fleet is left without any changes.
func (f *fleet) create(ctx context.Context) error {
	admin, err := f.site.Client(0)
	if err != nil {
		return err
	}

	var key model.ApplicationKey
	for _, op := range []struct {
		op  client.Op
		out any
	}{
		{client.Op{Name: "organizations.create", Body: map[string]string{"name": fleetOrg}}, nil},
		{client.Op{
			Name:   "applicationkeys.create",
			Params: in(),
			Body:   map[string]string{"name": "bench", "method": model.KeyToken, "group": "admin"},
		}, &key},
		{client.Op{Name: "environments.create", Params: in(), Body: map[string]string{"name": fleetEnv}}, nil},
		{client.Op{Name: "environments.create", Params: in(), Body: map[string]string{"name": "Other"}}, nil},
		{client.Op{Name: "applications.create", Params: in(), Body: json.RawMessage(fleetApplication)}, nil},
	} {
		if err := admin.Call(ctx, op.op, op.out); err != nil {
			return err
		}
	}

	for _, n := range f.site.Nodes {
		wire := &http.Client{Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: 2 * fleetMakers}}
		c, err := client.New(client.Config{URL: n.API(), AppKey: key.Token, RetryFor: 30 * time.Second, HTTP: wire})
		if err != nil {
			return err
		}

		f.clients = append(f.clients, c)
	}

	if err := f.populate(ctx, admin); err != nil {
		return err
	}

	if err := addFileAndHandler(ctx, admin); err != nil {
		return err
	}

	return f.clear(ctx)
}

// addFileAndHandler makes the application react to the setting port.
func addFileAndHandler(ctx context.Context, admin *client.Client) error {
	app := in("app", "web", "file", "site.conf")
	file := map[string]any{"name": "site.conf", "path": "/etc/nginx/site.conf", "mode": "644"}
	if err := admin.Call(ctx, client.Op{Name: "files.create", Level: "application", Params: in("app", "web"), Body: file},
		nil); err != nil {
		return err
	}

	if err := admin.Upload(ctx, client.Op{Name: "files.content.set", Level: "application", Params: app},
		"site.conf", []byte(fleetTemplate)); err != nil {
		return err
	}

	var doc map[string]any
	if err := json.Unmarshal([]byte(fleetHandlers), &doc); err != nil {
		return err
	}

	doc["services"] = []map[string]any{{"name": "nginx", "enabled": true}}
	return admin.Call(ctx, client.Op{Name: "applications.update", Params: in("app", "web"), Body: doc}, nil)
}

// each calls do for all hosts, several at a time.
func (f *fleet) each(ctx context.Context, do func(ctx context.Context, c *client.Client, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var wg sync.WaitGroup
	for w := range fleetMakers {
		wg.Go(func() {
			for i := w; i < f.hosts && ctx.Err() == nil; i += fleetMakers {
				if err := do(ctx, f.clients[w%len(f.clients)], i); err != nil {
					cancel(fmt.Errorf("%s: %w", hostName(i), err))
				}
			}
		})
	}

	wg.Wait()
	return context.Cause(ctx)
}

// clear waits until all changes are planned, and deletes them.
func (f *fleet) clear(ctx context.Context) error {
	if err := f.planned(ctx); err != nil {
		return err
	}

	return f.each(ctx, func(ctx context.Context, c *client.Client, i int) error {
		return c.Call(ctx, client.Op{
			Name:   "host.changes.clear",
			Params: in("env", fleetEnv, "host", hostName(i)),
			Query:  map[string][]string{"processed_only": {"false"}},
		}, nil)
	})
}

// planned waits until no planning is pending.
func (f *fleet) planned(ctx context.Context) error {
	return poll.Wait(ctx, "the end of the planning", 3*time.Minute, func(ctx context.Context) (bool, error) {
		left, err := client.List[model.PendingRollout](ctx, f.clients[0],
			client.Op{Name: "rollouts.pending.list", Params: in()})
		return err == nil && len(left) == 0, err
	})
}

// planningRound is the result of one round.
type planningRound struct {
	answered       float64 // response time of the request that changes the setting, in milliseconds
	took           float64 // time until all changes are planned, in seconds
	cpu            float64 // the leader's processor time for planning, in seconds
	memory         float64 // the leader's live memory after planning, in megabytes
	before, during float64 // p99 of other requests, in milliseconds
}

// round changes the setting twice, to port and to port+1. The first change runs beside other requests, to compare their
// latency before and during the planning. The second runs alone, so that the leader's processor time is spent only on
// planning. round deletes the planned changes after each.
func (f *fleet) round(ctx context.Context, port int) (m planningRound, err error) {
	leader, err := f.site.Leader(ctx)
	if err != nil {
		return m, err
	}

	others := f.startBackgroundLoad(ctx)
	start := time.Now()
	select {
	case <-time.After(quietFor):
	case <-ctx.Done():
		return m, ctx.Err()
	}

	set := time.Now()
	if err := f.set(ctx, leader, port); err != nil {
		return m, err
	}

	m.answered = float64(time.Since(set).Microseconds()) / 1000
	if err := f.planned(ctx); err != nil {
		return m, err
	}

	end := time.Now()
	m.took = end.Sub(set).Seconds()
	if m.before, m.during, err = others.end(start, set, end); err != nil {
		return m, err
	}

	if err := errors.Join(f.check(ctx), f.clear(ctx)); err != nil {
		return m, err
	}

	err = f.measureAlone(ctx, port+1, &m)
	return m, err
}

// measureAlone changes the setting while nothing else runs, and fills in the processor time and the memory of m. It
// then deletes the planned changes.
func (f *fleet) measureAlone(ctx context.Context, port int, m *planningRound) error {
	leader, err := f.site.Leader(ctx)
	if err != nil {
		return err
	}

	spent, err := processorTime(f.site.Nodes[leader].Pid())
	if err != nil {
		return err
	}

	if err := errors.Join(f.set(ctx, leader, port), f.planned(ctx)); err != nil {
		return err
	}

	busy, err := processorTime(f.site.Nodes[leader].Pid())
	if err != nil {
		return err
	}

	size, err := nodeMemory(ctx, f.profiles[leader])
	if err != nil {
		return err
	}

	m.cpu = (busy - spent).Seconds()
	m.memory = size / megabyte
	return errors.Join(f.check(ctx), f.clear(ctx))
}

// set changes the setting that the handlers of all hosts use, through a follower.
func (f *fleet) set(ctx context.Context, leader, port int) error {
	return f.clients[(leader+1)%len(f.clients)].Call(ctx, setOperation("port", port), nil)
}

// setOperation returns the request that changes a setting for all hosts.
func setOperation(key string, value any) client.Op {
	return client.Op{
		Name:   "settings.bulk",
		Level:  "environment",
		Params: in("env", fleetEnv),
		Query:  map[string][]string{"no_delete": {"true"}},
		Body:   map[string]any{"newOrUpdatedSettings": []any{map[string]any{"key": key, "value": value}}},
	}
}

// check checks on some hosts that there is exactly one change with tasks, for a file and a service.
func (f *fleet) check(ctx context.Context) error {
	for range 50 {
		name := hostName(rand.IntN(f.hosts))
		list, err := f.clients[0].ListChanges(ctx, fleetOrg, fleetEnv, name)
		if err != nil {
			return err
		}

		var tasks []int
		for _, change := range list.Items {
			// A host that waits for its turn in a rollout also shows a placeholder, which has the rollout's ID.
			if change.UUID != change.Rollout {
				tasks = append(tasks, len(change.Tasks))
			}
		}

		if !slices.Equal(tasks, []int{2}) {
			return fmt.Errorf("%s has changes with %v tasks, want one change with 2", name, tasks)
		}
	}

	return nil
}

// backgroundLoad sends requests that the planning should not slow down.
type backgroundLoad struct {
	cancel context.CancelFunc
	wg     sync.WaitGroup
	mu     sync.Mutex
	seen   []sample
	err    error
}

type sample struct {
	at   time.Time
	took time.Duration
}

// startBackgroundLoad starts clients that send reads and writes at a fixed rate, and records when each request started
// and how long it took. They run until end is called.
func (f *fleet) startBackgroundLoad(ctx context.Context) *backgroundLoad {
	ctx, cancel := context.WithCancel(ctx)
	o := &backgroundLoad{cancel: cancel}
	for w := range otherClients {
		o.wg.Go(func() {
			c := f.clients[w%len(f.clients)]
			tick := time.NewTicker(otherEvery)
			defer tick.Stop()
			for n := 0; ; n++ {
				select {
				case <-tick.C:
				case <-ctx.Done():
					return
				}

				start := time.Now()
				err := o.call(ctx, f, c, w, n)
				if ctx.Err() != nil {
					return
				}

				o.mu.Lock()
				o.seen = append(o.seen, sample{start, time.Since(start)})
				o.err = errors.Join(o.err, err)
				o.mu.Unlock()
			}
		})
	}

	return o
}

func (o *backgroundLoad) call(ctx context.Context, f *fleet, c *client.Client, w, n int) error {
	if n%2 == 0 {
		return c.Call(ctx,
			client.Op{Name: "hosts.show", Params: in("env", fleetEnv, "host", hostName(rand.IntN(f.hosts)))}, nil)
	}

	body := map[string]any{"newOrUpdatedSettings": []any{map[string]any{"key": "k" + strconv.Itoa(w), "value": n}}}
	return c.Call(ctx, client.Op{
		Name:   "settings.bulk",
		Level:  "environment",
		Params: in("env", "Other"),
		Query:  map[string][]string{"no_delete": {"true"}},
		Body:   body,
	}, nil)
}

// end stops the requests. It returns the p99 of their latency before and during the planning, in milliseconds.
func (o *backgroundLoad) end(start, set, end time.Time) (before, during float64, err error) {
	o.cancel()
	o.wg.Wait()
	var a, b []time.Duration
	for _, s := range o.seen {
		switch {
		case s.at.Before(start) || s.at.After(end):
		case s.at.Before(set):
			a = append(a, s.took)
		default:
			b = append(b, s.took)
		}
	}

	return report.Quantile(a, 0.99), report.Quantile(b, 0.99), o.err
}
