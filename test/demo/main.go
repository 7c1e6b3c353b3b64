// Command demo demonstrates Muster on this machine, without root. It starts three nodes, and three agents that manage
// scratch directories. With the command line, it then applies a site, stops a bad release at the canary, fixes it,
// repairs drift, and kills the leader during a rollout. If a check on disk fails, it exits with status 1.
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
	keep := flag.Bool("keep", false, "leave everything running at the end, and print a link to the web interface")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *bin, *dir, *keep, os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "\nthe demonstration failed:", err)
		os.Exit(1)
	}
}

// runTimeout bounds the whole demonstration, waitTimeout each command and each wait.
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

	d := &demo{bin: bin, dir: dir, out: out, waitTimeout: waitTimeout, hasColor: supportsColor(out)}
	return d.run(ctx, d.steps(), keep)
}

// run runs the steps. Then it stops all processes, unless keep is set and every step succeeded.
func (d *demo) run(ctx context.Context, steps []step, keep bool) error {
	err := d.runSteps(ctx, steps)
	if err == nil && keep {
		if err = d.handOver(ctx); err == nil {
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
  make demo KEEP=1                   Run this again, and then explore the web interface
  docs/get-started/quickstart.md     Type the commands yourself
  docs/guides/write-application.md   Write your own application
`

// step is a part of the demonstration.
type step struct {
	title string
	do    func(ctx context.Context) error
	proof string // what do has checked if it succeeds
}

// runSteps runs the steps in order, and stops at the first failure.
func (d *demo) runSteps(ctx context.Context, steps []step) error {
	ctx, cancel := context.WithTimeoutCause(ctx, runTimeout,
		fmt.Errorf("the demonstration took longer than %s", runTimeout))
	defer cancel()

	start := time.Now()
	for i, s := range steps {
		fmt.Fprintf(d.out, "\n%s\n", d.paint(bold, fmt.Sprintf("%d. %s", i+1, s.title)))
		if err := s.do(ctx); err != nil {
			d.print(red, "✗ FAILED")
			if cause := context.Cause(ctx); cause != nil {
				err = fmt.Errorf("%w: %w", cause, err)
			}

			return fmt.Errorf("step %d, %s: %w", i+1, s.title, err)
		}

		d.print(green, "✓ "+s.proof)
	}

	fmt.Fprintf(d.out, "\nAll %d steps passed in %.0f seconds.\n", len(steps), time.Since(start).Seconds())
	return nil
}

// demo is the state that the steps share.
type demo struct {
	bin, dir    string
	out         io.Writer
	hasColor    bool
	waitTimeout time.Duration // bounds each command and each wait of a step
	site        *site.Site
}

func (d *demo) stop() error {
	if d.site == nil {
		return nil
	}

	return errors.Join(d.site.Stop(), d.site.FindPanics())
}

// handOver prepares the installation for the user. It restarts the node that was killed, leaves some drift to resolve,
// and prints how to sign in and how to stop the processes.
func (d *demo) handOver(ctx context.Context) error {
	var pids []string
	for _, a := range d.site.Agents {
		pids = append(pids, strconv.Itoa(a.Pid()))
	}

	for i, n := range d.site.Nodes {
		if !n.Running() {
			if err := n.Start(); err != nil {
				return err
			}
		}

		if err := d.site.WaitReady(ctx, i); err != nil {
			return err
		}

		pids = append(pids, strconv.Itoa(n.Pid()))
	}

	if _, err := d.shell(ctx, "echo debug=true >> web3/root"+configPath, 0); err != nil {
		return err
	}

	if err := d.waitForHosts(ctx, "in-sync", "in-sync", "drifted"); err != nil {
		return err
	}

	link, err := d.shell(ctx, "muster web --print", 0)
	if err != nil {
		return err
	}

	fmt.Fprintf(d.out, `
Everything is still running, and web3 has drifted for you to investigate.

Open the web interface. The link works once, within 60 seconds, and "muster web" gets you another:
  %s

Or use the command line:
  cd %s && . ./login.sh
  muster drift list web3 --diff

To stop everything, run this command, and then delete that directory:
  kill %s
`, d.paint(bold, strings.TrimSpace(link)), quote(d.dir), strings.Join(pids, " "))
	return nil
}
