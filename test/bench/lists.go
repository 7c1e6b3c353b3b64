package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/fleetseed"
	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

const (
	rowListLarge  = "A page while a setting is planned for 7,200 hosts, ms"
	rowListMemory = "Resident memory for each host, KB"
	pageTarget    = 50 // milliseconds of processor time
)

const fleetOrg = "fleet"

// in returns the parameters of an operation in the fleet's organization, with more pairs of name and value.
func in(more ...string) map[string]string {
	p := map[string]string{"org": fleetOrg}
	for i := 0; i+1 < len(more); i += 2 {
		p[more[i]] = more[i+1]
	}

	return p
}

// listing is a page whose processor time is measured.
type listing struct {
	name, route string
	params      []string // names and values, besides the organization
	query       url.Values
	write       func(round int) client.Op // is sent before each page; may be nil
}

// listings returns the list requests that are measured. The first is the unfiltered list of hosts.
func listings() []listing {
	const hosts = "fleet.hosts.list"
	describe := func(route string, params ...string) func(int) client.Op {
		return func(round int) client.Op {
			return client.Op{Name: route, Params: in(params...), Body: map[string]string{"description": strconv.Itoa(round)}}
		}
	}

	return []listing{
		{name: "A page of all hosts with counts, ms", route: hosts},
		{
			name:  "Filtered by application, environment and state, ms",
			route: hosts,
			query: url.Values{"q": {"app:web env:prod -state:ready"}},
		},
		{name: "Filtered by bare words, ms", route: hosts, query: url.Values{"q": {"web fra"}}},
		{
			name:  "Filtered by setting, fact and label, ms",
			route: hosts,
			query: url.Values{"q": {"setting.port:80 fact.os:debian label.tier:web"}},
		},
		{name: "Filtered by the version of a package, ms", route: hosts, query: url.Values{"q": {"package.openssl<3.0.10"}}},
		{name: "Grouped by a label, ms", route: hosts, query: url.Values{"group": {"label.tier"}}},
		{name: "Sorted by address, ms", route: hosts, query: url.Values{"sort": {"-address"}}},
		{name: "Drift grouped by resource, ms", route: "fleet.drift.list"},
		{name: "A search, ms", route: "fleet.search", query: url.Values{"q": {"web"}}},
		{
			name:  "A write to a host and the next page, ms",
			route: hosts,
			write: describe("hosts.update", "env", "prod", "host", fleetseed.Name(0)),
		},
		{
			name:  "A write to an environment and the next page, ms",
			route: hosts,
			write: describe("environments.update", "env", "prod"),
		},
	}
}

// listsSection measures one server with 10,000 hosts. The agents of 1,000 of them run in this process.
func listsSection() section {
	s := section{name: "fleet", onRequest: true, baseline: "Bare AMQP", run: runLists}
	for _, l := range listings() {
		s.rows = append(s.rows, expectedRow{l.name, report.AtMost(pageTarget)})
	}

	s.rows = append(s.rows, expectedRow{rowCommand, report.AtMost(commandTarget)})
	s.rows = append(s.rows, expectedRow{rowCommandChanged, report.NoTarget()})
	s.rows = append(s.rows, expectedRow{rowRun, report.NoTarget()}, expectedRow{rowRunAlone, report.AtMost(runTarget)})
	s.rows = append(s.rows, expectedRow{rowListLarge, report.NoTarget()}, expectedRow{rowListMemory, report.NoTarget()})
	return s
}

// runLists fills one node with 10,000 hosts, of which 1,000 have running agents. It measures the server's processor
// time for each list, commands on all agents, the memory per host, and a list during a large rollout.
func runLists(ctx context.Context, r *run) (err error) {
	hosts := pick(r, 10_000, 200)
	connected := pick(r, 1000, 20)
	s, err := r.startSite(ctx, site.Config{Bin: r.bin, Dir: r.dir, Nodes: 1})
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, s.Stop()) }()

	admin, err := seedSite(ctx, r, s, hosts-connected)
	if err != nil {
		return fmt.Errorf("create the hosts: %w", err)
	}

	r.log("created %d hosts; enrolling %d more", hosts-connected, connected)
	agents, err := startAgents(ctx, r, s, connected)
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, agents.stop()) }()

	if err := waitUntilSettled(ctx, admin, hosts, connected); err != nil {
		return err
	}

	pid := s.Nodes[0].Pid()
	if err := measurePages(ctx, r, admin, pid, listings()); err != nil {
		return err
	}

	if err := measureCommand(ctx, r, admin, connected); err != nil {
		return fmt.Errorf("%s: %w", rowCommand, err)
	}

	memory, err := resident(pid)
	if err != nil {
		return err
	}

	r.add(report.Against(rowListMemory, memory*1000/float64(hosts), report.NoTarget()))
	return measureLargeWrite(ctx, r, admin, pid) // last, since it keeps the server busy
}

func seedSite(ctx context.Context, r *run, s *site.Site, hosts int) (*client.Client, error) {
	s.Org = fleetOrg
	s.Env = "prod"
	admin, err := s.Client(0)
	if err != nil {
		return nil, err
	}

	if err := admin.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]string{"name": fleetOrg}},
		nil); err != nil {
		return nil, err
	}

	return admin, fleetseed.EditSite(ctx, s, r.bin, func(store state.Updater) error {
		return fleetseed.Seed(ctx, store, fleetOrg, hosts)
	})
}

// waitUntilSettled waits until only the agents that run are online, and there are no more events.
func waitUntilSettled(ctx context.Context, admin *client.Client, hosts, connected int) error {
	return poll.Wait(ctx, "the fleet to settle", 10*time.Minute, func(ctx context.Context) (bool, error) {
		events, err := admin.ListEvents(ctx, fleetOrg, client.WithAfter("now"), client.WithWait(3*time.Second))
		if err != nil || events.Count > 0 {
			return false, err
		}

		var list spec.HostList
		err = admin.Call(ctx,
			client.Op{Name: "fleet.hosts.list", Params: in(), Query: url.Values{"q": {"agent:online"}}}, &list)
		return list.All == hosts && list.Total == connected, err
	})
}

// measurePages adds a row for each listing. The listings take turns, because the server's processor time includes its
// background work. One garbage collection can last as long as all the requests of a listing, and would set its median.
func measurePages(ctx context.Context, r *run, admin *client.Client, pid int, pages []listing) error {
	samples := make([][]float64, len(pages))
	for round := range pick(r, 15, 3) {
		for i, page := range pages {
			sample, err := page.measure(ctx, admin, pid, round)
			if err != nil {
				return fmt.Errorf("%s: %w", page.name, err)
			}

			samples[i] = append(samples[i], sample)
		}
	}

	for i, page := range pages {
		row := report.Against(page.name, report.Median(samples[i]), report.AtMost(pageTarget))
		row.Note = fmt.Sprintf("first %.0f, slowest %.0f", samples[i][0], slices.Max(samples[i]))
		r.add(row)
	}

	return nil
}

// measure requests the list once, and returns the processor time that the server with the given process id used, in
// milliseconds. That includes the listing's write for the round, if it has one.
func (l listing) measure(ctx context.Context, admin *client.Client, pid, round int) (float64, error) {
	before, err := site.CPUTime(pid)
	if err != nil {
		return 0, err
	}

	if l.write != nil {
		if err := admin.Call(ctx, l.write(round), nil); err != nil {
			return 0, err
		}
	}

	items, err := client.List[struct{}](ctx, admin, client.Op{Name: l.route, Params: in(l.params...), Query: l.query})
	if err != nil {
		return 0, err
	}

	if len(items) == 0 {
		return 0, errors.New("the page is empty")
	}

	after, err := site.CPUTime(pid)
	return (after - before).Seconds() * 1000, err
}

func measureLargeWrite(ctx context.Context, r *run, admin *client.Client, pid int) error {
	write := client.Op{
		Name:   "settings.create",
		Level:  "environment",
		Params: in("env", "prod"),
		Body:   map[string]any{"key": "port", "value": 8443},
	}

	if err := admin.Call(ctx, write, nil); err != nil {
		return err
	}

	sample, err := listings()[0].measure(ctx, admin, pid, 0)
	if err == nil {
		r.add(report.Against(rowListLarge, sample, report.NoTarget()))
	}

	return err
}
