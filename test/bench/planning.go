package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing/fstest"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/library"
	"github.com/muster-hq/muster/test/fleetseed"
	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

const (
	rowFleetAnswer = "Time to the response, ms"
	rowFleetCPU    = "The leader's CPU time until all hosts are planned, s"
	rowFleetOthers = "99th percentile of other requests during planning, ms"
	rowFleetHeld   = "The leader's CPU time while another rollout is open, s"
	rowFleetMemory = "The leader's live memory while another rollout is open, MB"
	rowFleetSite   = "Time to plan an unchanged site, s"
)

// planningSection measures a write that affects many hosts. The cluster has three processes; the hosts have no
// agents.
func planningSection() section {
	return section{
		name:     "planning",
		baseline: "Before",
		run:      runPlanning,
		rows: []expectedRow{
			{rowFleetSite, report.AtMost(2)},
			{rowFleetAnswer, report.AtMost(50)},
			{rowFleetCPU, report.AtMost(30)},
			{rowFleetOthers, report.AtMost(2)},
			{rowFleetHeld, report.AtMost(1.5)},
			{rowFleetMemory, report.AtMost(1.1)},
		},
	}
}

// The other requests are half reads of a host and half writes of a setting in another environment.
const (
	fleetOrg     = "fleet"
	fleetEnv     = "All"
	otherClients = 4
	otherEvery   = 10 * time.Millisecond // interval of each client
	quietFor     = 15 * time.Second      // about as long as the planning, so that garbage collections affect both alike
)

// fleetApps returns the applications of the library that every host has.
func fleetApps() []string {
	return []string{"base", "ssh-hardening", "firewall", "automatic-updates", "node-exporter", "nginx"}
}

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

	defer func() { err = errors.Join(err, f.seed.Close()) }()

	r.log("made %d hosts in %s", hosts, time.Since(start).Round(time.Second))
	if err := f.measureSitePlan(ctx, r); err != nil {
		return fmt.Errorf("planning a site: %w", err)
	}

	var answers, cpus, before, during, memory []float64
	for i := range pick(r, 3, 1) {
		m, err := f.round(ctx, 11+2*i)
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
	r.add(report.Against(rowFleetCPU, report.Median(cpus), report.AtMost(30)))
	r.add(report.Compare(rowFleetOthers, during, before, report.AtMost(2)))
	return f.measureWithOpenRollout(ctx, r, cpus, memory)
}

// measureSitePlan applies a site with the fleet's applications and environment, and a role for all hosts. It then
// reports how long "muster plan" takes to find that site unchanged.
func (f *fleet) measureSitePlan(ctx context.Context, r *run) error {
	if err := f.reset(ctx); err != nil {
		return err
	}

	text := fmt.Sprintf("site: bench\norganization: %s\nlibrary: [%s]\nenvironments: {%s: {settings: {unused: 1}}}\n"+
		"roles: {all: {hosts: '*', applications: [%[2]s]}}\n", fleetOrg, strings.Join(fleetApps(), ", "), fleetEnv)
	dir := filepath.Join(r.dir, "declared")
	if err := os.CopyFS(dir, fstest.MapFS{"muster.yaml": {Data: []byte(text)}}); err != nil {
		return err
	}

	if out, err := f.muster(ctx, dir, "apply", "--yes", "--detach"); err != nil {
		return fmt.Errorf("muster apply: %w: %s", err, out)
	}

	if err := f.planned(ctx); err != nil {
		return err
	}

	var times []float64
	for range 3 {
		start := time.Now()
		if out, err := f.muster(ctx, dir, "plan"); err != nil || !strings.Contains(out, "no differences") {
			return errors.Join(err, fmt.Errorf("muster plan has printed %s", out))
		}

		times = append(times, time.Since(start).Seconds())
	}

	r.log("planned the unchanged site in %.2f s", times)
	r.add(report.Against(rowFleetSite, slices.Max(times), report.AtMost(2)))
	return nil
}

// muster runs the command line for the site in dir, and returns what it has printed.
func (f *fleet) muster(ctx context.Context, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(f.bin, "muster"), append(args, dir)...)
	cmd.Env = []string{"HOME=" + dir, "MUSTER_SERVER=" + f.site.Nodes[0].API(), "MUSTER_API_KEY=" + f.apiKey}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// measureWithOpenRollout reports the cost of planning while a rollout holds back another setting from all hosts.
// It compares that with the leader's processor time and memory in the rounds without that rollout.
func (f *fleet) measureWithOpenRollout(ctx context.Context, r *run, cpusAlone, memoryAlone []float64) error {
	var cpus, memory []float64
	for i := range pick(r, 3, 1) {
		if err := f.resetWithOpenRollout(ctx); err != nil {
			return err
		}

		var m planningRound
		if err := f.measureAlone(ctx, 20+i, &m); err != nil {
			return fmt.Errorf("round %d with an open rollout: %w", i, err)
		}

		r.log("round %d with an open rollout: %.2f s processor time and %.0f MB of the leader", i, m.cpu, m.memory)
		cpus = append(cpus, m.cpu)
		memory = append(memory, m.memory)
	}

	r.add(report.Compare(rowFleetHeld, cpus, cpusAlone, report.AtMost(1.5)))
	r.add(report.Compare(rowFleetMemory, memory, memoryAlone, report.AtMost(1.1)))
	return f.listed(ctx)
}

// resetWithOpenRollout is like reset, and then starts a rollout that stays open, because no host has an agent.
func (f *fleet) resetWithOpenRollout(ctx context.Context) error {
	if err := f.reset(ctx); err != nil {
		return err
	}

	op := setOperation("node_exporter_port", 9101)
	op.Query["batch"] = []string{"1"}
	if err := f.clients[0].Call(ctx, op, nil); err != nil {
		return err
	}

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
	apiKey   string
	seed     *fleetseed.Offline // the state in which each measurement starts
	clients  []*client.Client   // one for each node, with an API key
	profiles []int              // port of --pprof, for each node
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

// create creates the organization, a client for each node, and the hosts.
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
	} {
		if err := admin.Call(ctx, op.op, op.out); err != nil {
			return err
		}
	}

	f.apiKey = key.Token
	for _, n := range f.site.Nodes {
		wire := &http.Client{Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: 2 * otherClients}}
		c, err := client.New(client.Config{URL: n.API(), AppKey: key.Token, RetryFor: 30 * time.Second, HTTP: wire})
		if err != nil {
			return err
		}

		f.clients = append(f.clients, c)
	}

	if err := createLibraryApps(ctx, admin); err != nil {
		return err
	}

	return f.populate(ctx)
}

func createLibraryApps(ctx context.Context, admin *client.Client) error {
	for _, name := range fleetApps() {
		app, _ := library.Get(name) // Document fails for an unknown one
		doc, err := app.Document()
		if err != nil {
			return err
		}

		if err := admin.Call(ctx, client.Op{Name: "applications.create", Params: in(), Body: doc}, nil); err != nil {
			return err
		}
	}

	return nil
}

// planned waits until no planning is pending.
func (f *fleet) planned(ctx context.Context) error {
	return poll.Wait(ctx, "the end of the planning", 10*time.Minute, func(ctx context.Context) (bool, error) {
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

// round changes the setting twice, to value and to value+1. The first change runs beside other requests, to compare
// their latency before and during the planning. The second runs alone, so that the leader's processor time is spent
// only on planning.
func (f *fleet) round(ctx context.Context, value int) (m planningRound, err error) {
	if err := f.reset(ctx); err != nil {
		return m, err
	}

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
	if err := f.set(ctx, leader, value); err != nil {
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

	if err := errors.Join(f.check(ctx), f.reset(ctx)); err != nil {
		return m, err
	}

	err = f.measureAlone(ctx, value+1, &m)
	return m, err
}

// measureAlone changes the setting while nothing else runs, and fills in the processor time and the memory of m.
func (f *fleet) measureAlone(ctx context.Context, value int, m *planningRound) error {
	leader, err := f.site.Leader(ctx)
	if err != nil {
		return err
	}

	spent, err := processorTime(f.site.Nodes[leader].Pid())
	if err != nil {
		return err
	}

	if err := errors.Join(f.set(ctx, leader, value), f.planned(ctx)); err != nil {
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
	return f.check(ctx)
}

// set changes the setting that all hosts use, through a follower.
func (f *fleet) set(ctx context.Context, leader, value int) error {
	return f.clients[(leader+1)%len(f.clients)].Call(ctx, setOperation("ssh_hardening_max_auth_tries", value), nil)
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

// check checks on some hosts that there is exactly one change, and that it updates ssh-hardening.
func (f *fleet) check(ctx context.Context) error {
	for range 50 {
		name := hostName(rand.IntN(f.hosts))
		list, err := f.clients[0].ListChanges(ctx, fleetOrg, fleetEnv, name)
		if err != nil {
			return err
		}

		var changes []string
		for _, change := range list.Items {
			// A host that waits for its turn in a rollout also shows a placeholder, which has the rollout's ID.
			if change.UUID != change.Rollout && len(change.Tasks) > 1 { // a failed expansion has one task
				changes = append(changes, change.Description)
			}
		}

		if len(changes) != 1 || !strings.HasPrefix(changes[0], "Reconfigure application ssh-hardening") {
			return fmt.Errorf("%s has the changes %q, want one update of ssh-hardening", name, changes)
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
