package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

const (
	rowAgentsConnected = "Connected agents"
	rowAgentsIdle      = "CPU use of the idle leader for each 1,000 agents, % of a core"
	rowAgentsRestart   = "Time until all agents are back after all nodes restart, s"
	rowAgentsSetting   = "Agents that didn't apply the next setting exactly once"
	rowAgentsDropped   = "Connections that two overloaded nodes lose when the third dies"
	rowAgentsReturn    = "Time until the dead node's agents are back, s"
	rowAgentsMemory    = "Heap and stacks for each connection, KB"
)

const (
	agentsPerGroup = 2500 // each has three open files
	agentsPerBatch = 125  // enroll with one token
	// enrollFor is the time after which no more agents enroll, so that a slow machine still has results.
	enrollFor = 150 * time.Second
	// stepLimit bounds each wait.
	stepLimit    = 150 * time.Second
	returnTarget = 120 // seconds
)

// agentsSection measures three nodes with many connected agents, which run in child processes.
func agentsSection() section {
	return section{
		name:      "agents",
		onRequest: true,
		baseline:  "Wanted",
		run:       runAgents,
		rows: []expectedRow{
			{rowAgentsConnected, report.AtLeast(1)},
			{rowAgentsIdle, report.NoTarget()},
			{rowAgentsRestart, report.AtMost(returnTarget)},
			{rowAgentsSetting, report.AtMost(0)},
			{rowAgentsDropped, report.AtMost(0)},
			{rowAgentsReturn, report.AtMost(returnTarget)},
			{rowAgentsMemory, report.NoTarget()},
		},
	}
}

// crowd is a site with many agents.
type crowd struct {
	*run
	site     *site.Site
	admin    *client.Client
	profiles []int // port of --pprof, for each node
	groups   []*child
	enrolled int
}

// runAgents starts three nodes, connects many agents, and takes each measurement of the section in turn. The order
// matters, because the last two measurements kill a node and then the agents.
func runAgents(ctx context.Context, r *run) (err error) {
	c := &crowd{run: r}
	if c.profiles, err = freeport.Take("127.0.0.1", 3); err != nil {
		return err
	}

	// Real agents do not share a disk. Without a directory in memory, they do here.
	states, err := os.MkdirTemp("/dev/shm", "muster-bench-")
	if err != nil {
		states = r.dir
	}

	defer func() { err = errors.Join(err, os.RemoveAll(states)) }()

	c.site, err = r.startSite(ctx, site.Config{Bin: r.bin, Dir: r.dir, Place: withProfiles(c.profiles)})
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, c.killAgents(), c.site.Stop()) }()

	if err := c.setUp(ctx, states, pick(r, r.agents, 60)); err != nil {
		return err
	}

	var errs []error
	for _, step := range []func(context.Context) error{
		c.measureIdle, c.measureRestart, c.measureSetting, c.measureOverload, c.measureMemory,
	} {
		if err := step(ctx); err != nil { // the other steps may still have results
			r.log("failed: %v", err)
			errs = append(errs, err)
		}
	}

	return errors.Join(errs...)
}

// result adds a row, and logs it in case the run does not end.
func (c *crowd) result(row report.Row, note string, args ...any) {
	row.Note = fmt.Sprintf(note, args...)
	c.log("RESULT %s: %.5g (%s)", row.Name, row.Value, row.Note)
	c.add(row)
}

// setUp creates an application with a file and a service, starts the child processes for the wanted number of agents,
// and enrolls the agents. They keep their state below the directory states. setUp then waits until the cluster is idle,
// and reports how many agents are connected.
func (c *crowd) setUp(ctx context.Context, states string, wanted int) error {
	password, err := os.ReadFile(c.site.AdminPasswordFile())
	if err != nil {
		return err
	}

	// A busy cluster may elect another leader.
	c.admin, err = client.New(client.Config{
		URL:      c.site.Nodes[0].API(),
		User:     "admin",
		Password: strings.TrimSpace(string(password)),
		RetryFor: time.Minute,
	})
	if err != nil {
		return err
	}

	for _, op := range []client.Op{
		{Name: "organizations.create", Body: map[string]string{"name": fleetOrg}},
		{Name: "environments.create", Params: in(), Body: map[string]string{"name": fleetEnv}},
		{Name: "applications.create", Params: in(), Body: json.RawMessage(fleetApplication)},
	} {
		if err := c.admin.Call(ctx, op, nil); err != nil {
			return err
		}
	}

	if err := addFileAndHandler(ctx, c.admin); err != nil {
		return err
	}

	args := groupArgs{Dir: states}
	for _, n := range c.site.Nodes {
		args.URLs = append(args.URLs, n.BusURL())
	}

	for i := 0; i < wanted; i += agentsPerGroup {
		group, err := spawn(ctx, "agents", fmt.Sprint("agents from ", i), args)
		if err != nil {
			return err
		}

		c.groups = append(c.groups, group)
	}

	start := time.Now()
	if err := c.enroll(ctx, wanted); err != nil {
		return fmt.Errorf("enroll the agents: %w", err)
	}

	if _, err := c.waitUntil(ctx, "all agents are connected and idle", c.idle); err != nil {
		c.log("the nodes are not idle, so the next result is too high: %v", err)
	}

	enrolled := []float64{float64(c.enrolled)}
	c.result(report.Compare(rowAgentsConnected, enrolled, []float64{float64(wanted)}, report.AtLeast(1)),
		"set up in %.0f s", time.Since(start).Seconds())
	return ctx.Err()
}

// enroll enrolls agents in all child processes concurrently, until there are as many as wanted or enrollFor has passed.
// It stores their number in c.enrolled.
func (c *crowd) enroll(ctx context.Context, wanted int) error {
	ctx, cancel := context.WithTimeout(ctx, enrollFor+stepLimit)
	defer cancel()

	var enrolled atomic.Int64
	var all errgroup.Group
	start := time.Now()
	for i, group := range c.groups {
		end := min((i+1)*agentsPerGroup, wanted)
		all.Go(func() error {
			for first := i * agentsPerGroup; first < end && time.Since(start) < enrollFor; first += agentsPerBatch {
				count := min(agentsPerBatch, end-first)
				if err := c.enrollBatch(ctx, group, first, count); err != nil {
					return err
				}

				if n := enrolled.Add(int64(count)); n%(4*agentsPerBatch) == 0 {
					c.log("%4.0f s: %d of %d agents are enrolled", time.Since(start).Seconds(), n, wanted)
				}
			}

			return nil
		})
	}

	err := all.Wait()
	c.enrolled = int(enrolled.Load())
	return err
}

// enrollBatch creates an enrollment token, and lets a child process enroll count agents with it, numbered from first.
func (c *crowd) enrollBatch(ctx context.Context, group *child, first, count int) error {
	create := client.Op{
		Name:   "enrolltokens.create",
		Params: in("env", fleetEnv),
		Body:   spec.EnrollTokenRequest{Uses: &count, Expires: "1h", Applications: []string{"web"}},
	}

	var token spec.EnrollToken
	if err := c.admin.Call(ctx, create, &token); err != nil {
		return err
	}

	return group.call(ctx, "enroll", enrollArgs{token.Token, first, count}, nil)
}

func (c *crowd) killAgents() (err error) {
	for _, group := range c.groups {
		err = errors.Join(err, group.kill())
	}

	return err
}

// ask sends "count" or "reset" to all groups.
func (c *crowd) ask(ctx context.Context, what string) (agentCounts, error) {
	all := agentCounts{Lost: map[string]int{}}
	for _, group := range c.groups {
		var counts agentCounts
		if err := group.call(ctx, what, nil, &counts); err != nil {
			return all, err
		}

		all.add(counts)
	}

	return all, nil
}

// waitUntil fetches the agents' counts every second until holds returns nil for them, and returns the last counts. An
// error from holds only says what is still missing: it is logged as progress, and returned after stepLimit.
func (c *crowd) waitUntil(
	ctx context.Context, what string, holds func(context.Context, agentCounts) error,
) (agentCounts, error) {
	start := time.Now()
	logged := time.Now()
	for {
		counts, err := c.ask(ctx, "count")
		if err != nil {
			return counts, err
		}

		if err = holds(ctx, counts); err == nil {
			return counts, nil
		}

		if time.Since(start) > stepLimit {
			return counts, fmt.Errorf("waited %s until %s: %w", stepLimit, what, err)
		}

		if time.Since(logged) > 5*time.Second {
			logged = time.Now()
			c.log("%4.0f s: waiting until %s: %v", time.Since(start).Seconds(), what, err)
		}

		if !pause(ctx, time.Second) {
			return counts, context.Cause(ctx)
		}
	}
}

// back returns an error unless all agents are connected, and the cluster shows them as online.
func (c *crowd) back(ctx context.Context, counts agentCounts) error {
	if counts.Connected < c.enrolled {
		return fmt.Errorf("%d of %d agents are connected, after %d attempts; lost connections: %v",
			counts.Connected, c.enrolled, counts.Dials, counts.Lost)
	}

	var list spec.HostList
	err := c.admin.Call(ctx,
		client.Op{Name: "fleet.hosts.list", Params: in(), Query: url.Values{"q": {"agent:online"}}}, &list)
	if err == nil && list.Total != c.enrolled {
		return fmt.Errorf("%d of %d hosts are online", list.Total, c.enrolled)
	}

	return err
}

// idle is like back, and also returns an error while changes are open or not planned yet.
func (c *crowd) idle(ctx context.Context, counts agentCounts) error {
	if err := c.back(ctx, counts); err != nil {
		return err
	}

	var quota model.QuotaUse
	err := c.admin.Call(ctx, client.Op{Name: "quota.show", Params: in()}, &quota)
	if open := quota.Used.ChangesInFlight; err == nil && open > 0 {
		return fmt.Errorf("%d changes are open", open)
	}

	return err
}

// measureIdle reports the processor time that the leader spends on idle agents. It observes the leader and a follower
// for the same period, which is a whole number of heartbeat intervals.
func (c *crowd) measureIdle(ctx context.Context) error {
	leader, err := c.site.Leader(ctx)
	if err != nil {
		return err
	}

	period := pick(c.run, 20*time.Second, time.Second)
	c.log("measuring the idle nodes for %s", period)
	measured := []*site.Node{c.site.Nodes[leader], c.site.Nodes[(leader+1)%len(c.site.Nodes)]}
	var percent [2]float64
	var all errgroup.Group
	for i, n := range measured {
		all.Go(func() error {
			pause(ctx, period/4) // for what follows from earlier work
			before, err := processorTime(n.Pid())
			if err != nil || !pause(ctx, period) {
				return errors.Join(err, ctx.Err())
			}

			after, err := processorTime(n.Pid())
			percent[i] = 100 * (after - before).Seconds() / period.Seconds()
			return err
		})
	}

	if err := all.Wait(); err != nil {
		return err
	}

	memory, err := resident(measured[0].Pid())
	c.result(report.Against(rowAgentsIdle, percent[0]*1000/float64(c.enrolled), report.NoTarget()),
		"in all: leader %.1f %% and %.0f MB resident, a follower %.1f %%", percent[0], memory, percent[1])
	return err
}

// measureRestart kills and restarts all nodes, and reports how long it takes until all agents are online again.
func (c *crowd) measureRestart(ctx context.Context) error {
	if _, err := c.ask(ctx, "reset"); err != nil {
		return err
	}

	start := time.Now()
	for _, n := range c.site.Nodes {
		n.Kill()
	}

	for _, n := range c.site.Nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}

	counts, err := c.waitUntil(ctx, "all agents are back after the restart",
		func(ctx context.Context, counts agentCounts) error {
			// An agent that has not noticed the restart yet still counts as connected.
			if counts.lost() < c.enrolled {
				return fmt.Errorf("%d agents have noticed", counts.lost())
			}

			return c.back(ctx, counts)
		})
	if err == nil {
		c.result(report.Against(rowAgentsRestart, time.Since(start).Seconds(), report.AtMost(returnTarget)),
			"%d attempts to connect", counts.Dials)
	}

	return err
}

// measureSetting creates a setting that makes every agent write a file and restart a service. It reports how many
// agents did not do that exactly once, even if the wait for them times out.
func (c *crowd) measureSetting(ctx context.Context) error {
	if _, err := c.ask(ctx, "reset"); err != nil {
		return err
	}

	leader, err := c.site.Leader(ctx)
	if err != nil {
		return err
	}

	before, err := processorTime(c.site.Nodes[leader].Pid())
	if err != nil {
		return err
	}

	start := time.Now()
	write := client.Op{
		Name:   "settings.create",
		Level:  "environment",
		Params: in("env", fleetEnv),
		Body:   map[string]any{"key": "port", "value": 8443},
	}

	if err := c.admin.Call(ctx, write, nil); err != nil {
		return err
	}

	_, failed := c.waitUntil(ctx, "the setting has reached all agents",
		func(ctx context.Context, counts agentCounts) error {
			if reached := counts.Once + counts.More; reached < c.enrolled {
				return fmt.Errorf("%d of %d have it", reached, c.enrolled)
			}

			return c.idle(ctx, counts)
		})

	after, err := processorTime(c.site.Nodes[leader].Pid())
	if err != nil {
		return errors.Join(failed, err)
	}

	counts, err := c.ask(ctx, "count") // now that no order is open
	if err == nil {
		c.result(report.Against(rowAgentsSetting, float64(c.enrolled-counts.Once), report.AtMost(0)),
			"after %.0f s, and %.1f s of the leader's CPU time; %d got it more often; %d connections were lost",
			time.Since(start).Seconds(), (after - before).Seconds(), counts.More, counts.lost())
	}

	return errors.Join(failed, err)
}

const fleetApplication = `{"name": "web",
	"parameters": [{"name": "Port", "key": "port", "value": 80, "schema": {"type": "integer"}},
		{"name": "Root", "key": "root", "value": "/srv"}]}`

const fleetHandlers = `{"handlers": [{"name": "reload", "on": ["port"],
	"do": [{"action": "update", "resource": "file://site.conf"}, {"action": "restart", "resource": "service://nginx"}]}]}`

const fleetTemplate = "server {\n  listen ${port};\n  server_name ${_host.name}.example.org;\n  root ${root};\n}\n"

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
