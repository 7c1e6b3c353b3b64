package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strconv"
	"time"

	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

// The nodes share their core with busyLoops other processes for starveFor, which is longer than any timeout of a
// connection.
const (
	busyLoops = 3
	starveFor = 40 * time.Second

	nodesCore, agentsCore = "0", "1"
)

// measureOverload checks that overloaded nodes keep their connections. It pins the nodes to one core, fills that core
// with busy loops, and kills a follower, whose agents then reconnect to the other nodes. It reports how many
// connections the surviving nodes lost, and how long it took until all agents were back. The nodes stay pinned
// afterwards.
func (c *crowd) measureOverload(ctx context.Context) error {
	leader, err := c.site.Leader(ctx)
	if err != nil {
		return err
	}

	victim := c.site.Nodes[1] // the first one serves the API here
	if leader == 1 {
		victim = c.site.Nodes[2]
	}

	if err := c.separateCores(ctx); err != nil {
		return err
	}

	if _, err := c.ask(ctx, "reset"); err != nil {
		return err
	}

	start := time.Now()
	starved, err := c.starve(ctx, victim)
	if err != nil {
		return err
	}

	counts, failed := c.waitUntil(ctx, "all agents are back after the overload", c.back)
	moved := counts.Lost[victim.BusAddr]
	c.result(report.Against(rowAgentsDropped, float64(counts.lost()-moved), report.AtMost(0)),
		"%d agents had to move; %d of %d were connected when the starvation ended", moved, starved.Connected, c.enrolled)
	if failed == nil {
		c.result(report.Against(rowAgentsReturn, time.Since(start).Seconds(), report.AtMost(returnTarget)),
			"with %s of starvation, nodes on one core; %d attempts to connect",
			pick(c.run, starveFor, time.Second), counts.Dials)
	}

	return failed
}

// separateCores pins the nodes to one core, and the agents to another.
func (c *crowd) separateCores(ctx context.Context) (err error) {
	pin := func(core string, pid int) {
		if out, failed := exec.CommandContext(ctx, "taskset", "--all-tasks", "--cpu-list", "--pid", core,
			strconv.Itoa(pid)).CombinedOutput(); failed != nil {
			err = errors.Join(err, fmt.Errorf("taskset: %w: %s", failed, out))
		}
	}

	for _, n := range c.site.Nodes {
		pin(nodesCore, n.Pid())
	}

	for _, group := range c.groups {
		pin(agentsCore, group.cmd.Process.Pid)
	}

	return err
}

// starve kills a node, and keeps the core of the nodes busy. It returns the counts at the end of that.
func (c *crowd) starve(ctx context.Context, victim *site.Node) (agentCounts, error) {
	for range busyLoops {
		loop := exec.CommandContext(ctx, "taskset", "--cpu-list", nodesCore, "sh", "-c", "while kill -0 $PPID; do :; done")
		if err := loop.Start(); err != nil {
			return agentCounts{}, fmt.Errorf("start a busy loop: %w", err)
		}

		defer func() {
			_ = loop.Process.Kill()
			_ = loop.Wait()
		}()
	}

	victim.Kill()
	end := time.Now().Add(pick(c.run, starveFor, time.Second))
	return c.waitUntil(ctx, "the starvation ends", func(_ context.Context, counts agentCounts) error {
		if time.Now().After(end) {
			return nil
		}

		return fmt.Errorf("%d of %d agents are connected, after %d attempts; the starved nodes have lost %d",
			counts.Connected, c.enrolled, counts.Dials, counts.lost()-counts.Lost[victim.BusAddr])
	})
}

// measureMemory compares the memory of the nodes with and without their connections. It ends the agents.
func (c *crowd) measureMemory(ctx context.Context) error {
	counts, err := c.ask(ctx, "count")
	if err != nil {
		return err
	}

	with, err := c.liveMemory(ctx)
	if err = errors.Join(err, c.killAgents()); err != nil || !pause(ctx, 3*time.Second) {
		return errors.Join(err, ctx.Err())
	}

	without, err := c.liveMemory(ctx)
	if err == nil && counts.Connected > 0 {
		c.result(report.Against(rowAgentsMemory, (with-without)/1000/float64(counts.Connected), report.NoTarget()),
			"the running nodes have %.0f MB with their connections", with/megabyte)
	}

	return err
}

// liveMemory returns the total size of the heaps and stacks of all running nodes.
func (c *crowd) liveMemory(ctx context.Context) (bytes float64, err error) {
	for i, n := range c.site.Nodes {
		if !n.Running() {
			continue
		}

		size, err := nodeMemory(ctx, c.profiles[i])
		if err != nil {
			return 0, fmt.Errorf("%s: %w", n.Name, err)
		}

		bytes += size
	}

	return bytes, nil
}

// withProfiles makes each node of a site serve its profiles on one of the ports.
func withProfiles(ports []int) func(i int) site.Place {
	return func(i int) site.Place {
		return site.Place{Prefix: []string{"env", fmt.Sprint("MUSTER_PPROF=127.0.0.1:", ports[i])}}
	}
}

// nodeMemory returns the size of the heap and stacks of the node that serves its profiles on a port. It reads the
// totals from the heap profile, which runs a garbage collection first.
func nodeMemory(ctx context.Context, port int) (bytes float64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet,
		fmt.Sprintf("http://127.0.0.1:%d/debug/pprof/heap?gc=1&debug=1", port), nil)
	if err != nil {
		return 0, err
	}

	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}

	profile, err := io.ReadAll(res.Body)
	found := regexp.MustCompile(`(?m)^# (?:HeapAlloc|Stack) = (\d+)`).FindAllSubmatch(profile, -1)
	if err = errors.Join(err, res.Body.Close()); err != nil || len(found) != 2 {
		return 0, errors.Join(errors.New("the heap profile has no totals"), err)
	}

	for _, match := range found {
		size, _ := strconv.ParseFloat(string(match[1]), 64) // digits
		bytes += size
	}

	return bytes, nil
}
