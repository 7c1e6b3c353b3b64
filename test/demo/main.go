// Command demo demonstrates Muster on this machine, without root. It starts three nodes and two agents that manage
// scratch directories. It then applies a site with a role, detects and repairs drift, runs a handler, and kills the
// leader. Each step is checked through the API and on disk. If a check fails, the command exits with status 1.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/test/site"
)

func main() {
	bin := flag.String("bin", "bin", "directory with the built programs muster and muster-agent")
	dir := flag.String("dir", "", "directory to work in (default: a new one, removed at the end)")
	keep := flag.Bool("keep", false, "leave everything running at the end, and print the addresses")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *bin, *dir, *keep, os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "\nthe demonstration failed:", err)
		os.Exit(1)
	}
}

// runTimeout bounds the whole demonstration, waitTimeout each wait of a step.
const (
	runTimeout  = 5 * time.Minute
	waitTimeout = time.Minute // the machine may be slow
)

func run(ctx context.Context, bin, dir string, keep bool, out io.Writer) (err error) {
	if bin, err = filepath.Abs(bin); err != nil {
		return err
	}

	if dir == "" {
		if dir, err = os.MkdirTemp("", "muster-demo-"); err != nil {
			return err
		}

		defer func() {
			if err != nil || !keep {
				err = errors.Join(err, os.RemoveAll(dir))
			}
		}()
	}

	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}

	d := &demo{bin: bin, dir: dir, out: out, waitTimeout: waitTimeout}
	return d.run(ctx, d.steps(), keep)
}

// run runs the steps. Then it stops all processes, unless keep is set and every step succeeded.
func (d *demo) run(ctx context.Context, steps []step, keep bool) error {
	err := d.runSteps(ctx, steps)
	if err == nil && keep {
		if err = d.restartNodes(ctx); err == nil {
			d.printAccess()
			return nil
		}
	}

	stopErr := d.stop()
	if err := cmp.Or(err, stopErr); err != nil {
		return err
	}

	fmt.Fprint(d.out, nextSteps)
	return nil
}

const nextSteps = `
What to try next:
  make demo KEEP=1                 the same, and leave it running for your own commands and the browser
  bin/muster library list          the applications that come with Muster
  docs/get-started/quickstart.md   your own server and a simulated host, without root
  docs/guides/install-cluster.md   three nodes with TLS
`

// step is a part of the demonstration.
type step struct {
	title string
	do    func(ctx context.Context) (string, error) // returns what was checked, and the output of commands
}

// runSteps runs the steps in order, and stops at the first failure. It prints each step's title, duration and output,
// and a summary at the end.
func (d *demo) runSteps(ctx context.Context, steps []step) error {
	ctx, cancel := context.WithTimeoutCause(ctx, runTimeout,
		fmt.Errorf("the demonstration took longer than %s", runTimeout))
	defer cancel()

	start := time.Now()
	for i, s := range steps {
		fmt.Fprintf(d.out, "%2d. %s ... ", i+1, s.title)
		at := time.Now()
		checked, err := s.do(ctx)
		if err != nil {
			fmt.Fprintln(d.out, "FAILED")
			if cause := context.Cause(ctx); cause != nil {
				err = fmt.Errorf("%w: %w", cause, err)
			}

			return fmt.Errorf("step %d, %s: %w", i+1, s.title, err)
		}

		fmt.Fprintf(d.out, "%.1f s\n    %s\n",
			time.Since(at).Seconds(), strings.ReplaceAll(strings.TrimSpace(checked), "\n", "\n    "))
	}

	fmt.Fprintf(d.out, "\n%d steps, each checked in the API and on disk, in %.1f s\n",
		len(steps), time.Since(start).Seconds())
	return nil
}

// demo is the state that the steps share.
type demo struct {
	bin, dir    string
	out         io.Writer
	waitTimeout time.Duration // bounds each wait of a step
	site        *site.Site
	agents      []*site.Agent
}

func (d *demo) stop() error {
	if d.site == nil {
		return nil
	}

	return d.site.Stop()
}

// restartNodes starts the nodes that were killed.
func (d *demo) restartNodes(ctx context.Context) error {
	for i, n := range d.site.Nodes {
		if n.Running() {
			continue
		}

		if err := errors.Join(n.Start(), d.site.WaitReady(ctx, i)); err != nil {
			return err
		}
	}

	return nil
}

// login returns the environment variables with which the command line reaches the first node.
func (d *demo) login() []string {
	return []string{
		"MUSTER_SERVER=" + d.site.Nodes[0].API(), "MUSTER_USER=admin", "MUSTER_PASSWORD_FILE=" + d.site.AdminPasswordFile(),
		"MUSTER_ORG=" + d.site.Org,
	}
}

// printAccess prints the addresses of the processes that keep running, some commands to try, and the command that stops
// them.
func (d *demo) printAccess() {
	fmt.Fprintf(d.out, "\nAll processes are still running. State, logs and scratch roots are in %s\n", d.dir)
	for _, n := range d.site.Nodes {
		fmt.Fprintf(d.out, "  node %s   %s   agents: %s   pid %d\n", n.Name, n.API(), n.BusURL(), n.Pid())
	}

	for _, a := range d.agents {
		fmt.Fprintf(d.out, "  agent %s  root %s   pid %d\n", a.Host, a.Root, a.Pid())
	}

	pids := []string{}
	for _, a := range d.agents {
		pids = append(pids, strconv.Itoa(a.Pid()))
	}

	for _, n := range d.site.Nodes {
		pids = append(pids, strconv.Itoa(n.Pid()))
	}

	fmt.Fprintf(d.out, `
What to try next:
  export %s
  %[2]s host list
  echo hello >> %[3]s
  %[2]s drift list web1 --diff
  %[2]s web
`, strings.Join(d.login(), " "), filepath.Join(d.bin, "muster"), filepath.Join(d.agents[0].Root, motdPath))
	fmt.Fprintf(d.out, "Stop it with:\n  kill %s\n", strings.Join(pids, " "))
}
