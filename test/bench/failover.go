package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/muster-hq/muster/test/report"
)

const (
	rowFailover = "Median failover, ms"
	rowWorst    = "Slowest failover against etcd's median, ms"
)

// failoverSection kills the leaders of both systems in turn. Both use default settings.
func failoverSection() section {
	return section{
		name:     "failover",
		baseline: "etcd 3.4",
		run:      runFailover,
		rows:     []expectedRow{{rowFailover, report.AtMost(1)}, {rowWorst, report.AtMost(2)}},
	}
}

// runFailover kills the leaders of etcd and Muster in turn. It compares Muster's median and worst failover times with
// etcd's median.
func runFailover(ctx context.Context, r *run) (err error) {
	p, err := startPair(ctx, r)
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, p.stop()) }()

	var musterTimes, etcdTimes []float64
	for i := range pick(r, 10, 1) {
		b, err := failOver(ctx, p.load, p.etcd)
		if err != nil {
			return fmt.Errorf("etcd: %w", err)
		}

		o, err := failOver(ctx, p.load, p.muster)
		if err != nil {
			return err
		}

		musterTimes = append(musterTimes, float64(o.Milliseconds()))
		etcdTimes = append(etcdTimes, float64(b.Milliseconds()))
		r.log("failover %d: %.0f ms, etcd %.0f ms", i+1, musterTimes[i], etcdTimes[i])
	}

	r.add(report.Compare(rowFailover, musterTimes, etcdTimes, report.AtMost(1)))
	r.add(report.Compare(rowWorst, []float64{slices.Max(musterTimes)}, etcdTimes, report.AtMost(2)))
	return nil
}

// failoverLimit bounds one failover.
const failoverLimit = time.Minute

// failOver kills the leader of sys while the load generator at the path load writes through another node. It returns
// the time from the kill until the response to the first write that started after the kill. Before it returns, it
// restarts the killed node and waits for the cluster to be complete.
func failOver(ctx context.Context, load string, sys Peer) (elapsed time.Duration, err error) {
	leader, err := sys.Leader(ctx)
	if err != nil {
		return 0, err
	}

	ctx, cancel := context.WithTimeoutCause(ctx, failoverLimit, errors.New("no write succeeded after the kill"))
	defer cancel()

	probe, err := startProbe(ctx, load, sys, (leader+1)%len(sys.Addrs()))
	if err != nil {
		return 0, err
	}

	defer func() { err = errors.Join(err, probe.end()) }()

	// Wait until the cluster has handled writes for a second.
	var first time.Time
	for first.IsZero() || time.Since(first) < time.Second {
		if _, at, err := probe.next(ctx); err != nil {
			return 0, err
		} else if first.IsZero() {
			first = at
		}
	}

	killed := time.Now()
	sys.Process(leader).Kill()
	for {
		start, answered, err := probe.next(ctx)
		if err != nil {
			return 0, err
		}

		if start.After(killed) {
			elapsed = answered.Sub(killed)
			break
		}
	}

	if err := sys.Process(leader).Start(); err != nil {
		return 0, err
	}

	_, err = sys.Leader(ctx)
	return elapsed, err
}

// probe is a load generator that writes continuously and reports each success.
type probe struct {
	cmd *exec.Cmd
	in  io.Closer
	out *bufio.Scanner
}

func startProbe(ctx context.Context, load string, sys Peer, node int, flags ...string) (*probe, error) {
	args := slices.Concat(sys.Target(), []string{"-nodes", sys.Addrs()[node], "-op", "probe"}, flags)
	cmd := exec.CommandContext(ctx, load, args...)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("starting the probe: %w", err)
	}

	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("starting the probe: %w", err)
	}

	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting the probe: %w", err)
	}

	return &probe{cmd: cmd, in: in, out: bufio.NewScanner(out)}, nil
}

// next waits for the next successful write, and returns when it started and when it was answered.
func (p *probe) next(ctx context.Context) (started, answered time.Time, err error) {
	if !p.out.Scan() {
		return started, answered, fmt.Errorf("the probe ended: %w", errors.Join(p.out.Err(), context.Cause(ctx)))
	}

	var b, a int64
	if _, err := fmt.Sscan(p.out.Text(), &b, &a); err != nil {
		return started, answered, fmt.Errorf("the probe wrote %q: %w", p.out.Text(), err)
	}

	return time.Unix(0, b), time.Unix(0, a), nil
}

// end ends the probe and waits for it.
func (p *probe) end() error {
	_ = p.in.Close()
	for p.out.Scan() { // read the rest, since a full pipe would keep it from exiting
	}

	if err := p.cmd.Wait(); err != nil {
		return fmt.Errorf("the probe: %w", err)
	}

	return nil
}
