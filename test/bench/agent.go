package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

// The agent runs on every host, so it should stay within these limits.
const (
	binaryBudget = 18.0 // MB
	memoryBudget = 25.0 // MB, resident
)

const (
	megabyte = 1e6
	limit    = 60 * time.Second
	samples  = 5 // number of memory samples during the idle time; the median counts
)

const (
	rowAgentSize   = "Size of the program, MB"
	rowAgentMemory = "Resident memory with 200 watched files, MB"
	rowAgentTime   = "CPU use with 200 watched files, % of a core"
)

// agentSection measures how much memory and processor time an agent uses.
func agentSection() section {
	return section{
		name: "agent",
		run:  runAgent,
		rows: []expectedRow{
			{rowAgentSize, report.AtMost(binaryBudget)},
			{rowAgentMemory, report.AtMost(memoryBudget)},
			{rowAgentTime, report.NoTarget()},
		},
	}
}

// runAgent reports the size of the agent's binary, and the memory and processor time of an idle agent that watches 200
// files.
func runAgent(ctx context.Context, r *run) (err error) {
	info, err := os.Stat(filepath.Join(r.bin, "muster-agent"))
	if err != nil {
		return fmt.Errorf("the built agent: %w", err)
	}

	s, err := r.startSite(ctx, site.Config{Bin: r.bin, Dir: filepath.Join(r.dir, "site"), Nodes: 1})
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, s.Stop()) }()

	h, err := startHost(ctx, r, s, "idle", 200, 1)
	if err != nil {
		return err
	}

	memory, processor, err := h.measureIdle(ctx, pick(r, 30*time.Second, time.Second))
	if err != nil {
		return err
	}

	r.add(report.Against(rowAgentSize, float64(info.Size())/megabyte, report.AtMost(binaryBudget)))
	r.add(report.Against(rowAgentMemory, memory, report.AtMost(memoryBudget)))
	r.add(report.Against(rowAgentTime, processor, report.NoTarget()))
	return nil
}

// managedHost is a host whose agent keeps a set of files.
type managedHost struct {
	client       *client.Client
	params       map[string]string
	agent        *site.Agent
	files        fileSet
	installation time.Duration
}

// maxCreated is the largest number of files that the agent has to create itself. A larger set is written beforehand,
// because the agent syncs each file to disk.
const maxCreated = 1000

// startHost creates an organization and a host, both called name, and starts the host's agent. It spreads count files
// over the given number of applications, installs them one after the other, and records how long the installation took.
func startHost(
	ctx context.Context, r *run, s *site.Site, name string, count, applications int,
) (h *managedHost, err error) {
	s.Org = name
	h = &managedHost{params: s.Params("host", name)}
	if h.client, err = s.Client(0); err != nil {
		return nil, err
	}

	if h.files, err = newFileSet(filepath.Join(r.dir, name), count); err != nil {
		return nil, err
	}

	if count > maxCreated {
		if err := h.files.write(); err != nil {
			return nil, err
		}
	}

	r.log("uploading %d files", count)
	if err := h.upload(ctx, s, applications); err != nil {
		return nil, fmt.Errorf("upload: %w", err)
	}

	token, err := s.EnrollToken(ctx, 1)
	if err != nil {
		return nil, err
	}

	if h.agent, err = s.StartAgent(site.AgentConfig{Host: name, TokenFile: token}); err != nil {
		return nil, err
	}

	err = poll.Wait(ctx, "the agent to be READY", limit, func(ctx context.Context) (bool, error) {
		var host model.Host
		err := h.client.Call(ctx, client.Op{Name: "hosts.show", Params: h.params}, &host)
		return host.State == model.HostReady, err
	})

	r.log("installing %d files", count)
	start := time.Now()
	for i := 0; i < applications && err == nil; i++ {
		err = h.change(ctx, "host.applications.create", map[string]string{"application": fmt.Sprint(name, i)})
	}

	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, h.agent.Tail())
	}

	h.installation = time.Since(start)
	_, err = h.files.verify()
	return h, err
}

// upload creates the site's organization, environment and applications.
func (h *managedHost) upload(ctx context.Context, s *site.Site, applications int) error {
	if _, err := h.client.CreateOrganization(ctx, model.Organization{Name: s.Org}); err != nil {
		return err
	}

	if _, err := h.client.CreateEnvironment(ctx, s.Org, model.Environment{Name: s.Env}); err != nil {
		return err
	}

	for a := range applications {
		name := fmt.Sprint(s.Org, a)
		from := a * h.files.count / applications
		to := (a + 1) * h.files.count / applications
		create := client.Op{Name: "applications.create", Params: h.params, Body: h.files.application(name, from, to)}
		if err := h.client.Call(ctx, create, nil); err != nil {
			return err
		}

		for i := from; i < to; i++ {
			if err := h.client.UploadApplicationFile(ctx, s.Org, name, fileName(i), []byte(content(i))); err != nil {
				return err
			}
		}
	}

	return nil
}

// change sends a request that causes one change, and waits until its success is recorded.
func (h *managedHost) change(ctx context.Context, operation string, body any) error {
	c, rollout := h.client.TrackRollout()
	if err := c.Call(ctx,
		client.Op{
			Name:   operation,
			Params: h.params,
			Body:   body,
			Query:  url.Values{"wait": {limit.String()}},
		}, nil); err != nil {
		return err
	}

	outcome, err := rollout.Wait(ctx, time.Second)
	if err != nil {
		return err
	}

	if outcome.State != model.OutcomeSucceeded || len(outcome.Rollouts) != 1 || outcome.Rollouts[0].Processed != 1 {
		return fmt.Errorf("%s: %+v", operation, outcome)
	}

	return nil
}

// tool returns the tool that applies the host again by a request.
func (h *managedHost) tool() *tool {
	return &tool{
		name:  h.agent.Host,
		files: h.files,
		every: 1,
		times: map[int][]float64{},
		apply: func(ctx context.Context) error {
			return h.change(ctx, "host.compliance.rebuild", nil)
		},
	}
}

// measureIdle measures the agent once its first checks are over. It then checks that the agent watches the files.
func (h *managedHost) measureIdle(ctx context.Context, idle time.Duration) (memory, processor float64, err error) {
	if err := sleep(ctx, idle/3); err != nil {
		return 0, 0, err
	}

	memory, processor, err = measure(ctx, h.agent.Pid(), idle)
	if err := errors.Join(err, h.files.damage(1)); err != nil {
		return 0, 0, err
	}

	return memory, processor, poll.Wait(ctx, "the compliance error of a changed file",
		limit, func(ctx context.Context) (bool, error) {
			es, err := client.List[model.Drift](ctx, h.client,
				client.Op{Name: "host.compliance.list", Params: h.params})
			return len(es) == 1 && es[0].Name == fileName(0), err
		})
}

// sleep waits for d or the end of ctx.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// measure observes a process for the duration idle. It returns the median of its resident memory in MB, and its
// processor time in percent of one core.
func measure(ctx context.Context, pid int, idle time.Duration) (memory, processor float64, err error) {
	before, err := site.CPUTime(pid)
	if err != nil {
		return 0, 0, err
	}

	start := time.Now()
	var seen []float64
	for range samples {
		if err := sleep(ctx, idle/samples); err != nil {
			return 0, 0, err
		}

		m, err := resident(pid)
		if err != nil {
			return 0, 0, err
		}

		seen = append(seen, m)
	}

	after, err := site.CPUTime(pid)
	if err != nil {
		return 0, 0, err
	}

	return report.Median(seen), 100 * (after - before).Seconds() / time.Since(start).Seconds(), nil
}
