// Command bench measures Muster's speed and memory use, and compares them with targets and with other systems such as
// etcd. It prints a table, and saves the results as JSON. DESIGN.md explains how the comparisons stay fair.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

// runLimit bounds the whole run.
const runLimit = 2 * time.Hour

// main runs the sections that the flags select. The benchmark also starts this program as its own child processes.
func main() {
	if len(os.Args) > 1 && os.Args[1] == childArg {
		os.Exit(childMain(os.Args[2:]))
	}

	var o options
	only := flag.String("only", "",
		"sections to run, separated by commas: "+strings.Join(names(sections()), ", ")+"; empty runs the first four")
	flag.StringVar(&o.store, "store", storeBolt, "Raft's log store, on both sides: "+storeBolt+" or "+storeWAL)
	flag.StringVar(&o.out, "out", "bench", "directory for the results, with one JSON file for each section")
	flag.StringVar(&o.bin, "bin", "bin", "directory with the built programs")
	flag.BoolVar(&o.quick, "quick", false, "few and short rounds: only tests the benchmark itself")
	flag.BoolVar(&o.keep, "keep", false, "keep the directories of the nodes, to examine them or to start them again")
	flag.StringVar(&o.aged, "aged", "", "for the section restart: the directory that the section large has kept")
	flag.Parse()
	if err := o.prepare(*only); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(2)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithTimeoutCause(ctx, runLimit, fmt.Errorf("the run took longer than %s", runLimit))
	err := benchmark(ctx, o)
	cancel()
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// prepare selects the sections to run, and checks the options.
func (o *options) prepare(only string) error {
	if err := o.choose(only); err != nil {
		return err
	}

	return o.check(os.Getenv)
}

// options are the values of the flags.
type options struct {
	sections        []section
	store, out, bin string
	quick           bool
	keep            bool
	aged            string
}

func (o *options) choose(only string) error {
	if o.store != storeWAL && o.store != storeBolt {
		return fmt.Errorf("unknown log store %q: use %s or %s", o.store, storeWAL, storeBolt)
	}

	o.sections = slices.DeleteFunc(sections(), func(s section) bool { return s.onRequest })
	if only == "" {
		return nil
	}

	o.sections = nil
	for _, name := range strings.Split(only, ",") {
		s, ok := find(name)
		if !ok {
			return fmt.Errorf("unknown section %q: use some of %s", name, strings.Join(names(sections()), ", "))
		}

		o.sections = append(o.sections, s)
	}

	return nil
}

// check returns an error if an option would have no effect, or if the environment would distort the results.
func (o *options) check(getenv func(name string) string) error {
	isRestart := func(s section) bool { return s.name == restartSection().name }
	if o.aged != "" && !slices.ContainsFunc(o.sections, isRestart) {
		return errors.New("only the section restart uses AGED: add ONLY=restart")
	}

	// The programs that a section starts inherit the environment, and these variables turn off their own tuning.
	for _, name := range []string{"GOGC", "GOMEMLIMIT"} {
		if getenv(name) != "" {
			return fmt.Errorf("%s would distort the results: unset it", name)
		}
	}

	return nil
}

// section is a part of the benchmark, in a file of its own.
type section struct {
	name      string
	onRequest bool   // it runs only if it is named, since it needs other programs or has a target of its own
	baseline  string // column heading of the baseline, or "" if no row has one
	// rows are the results that the section has to add, in order. A missing result counts as one that misses
	// its target.
	rows []expectedRow
	run  func(ctx context.Context, r *run) error
}

// expectedRow is a result that a section has to add.
type expectedRow struct {
	name   string
	target report.Target
}

func sections() []section {
	return []section{
		commitsSection(), restSection(), failoverSection(), agentSection(),
		convergeSection(), listsSection(), metricsSection(),
		historySection(), filesSection(), organizationsSection(), largeSection(), restartSection(),
	}
}

func find(name string) (section, bool) {
	for _, s := range sections() {
		if s.name == name {
			return s, true
		}
	}

	return section{}, false
}

func names(list []section) (out []string) {
	for _, s := range list {
		out = append(out, s.name)
	}

	return out
}

// run is the state of one section.
type run struct {
	options
	dir  string // temporary directory of the section
	rows []report.Row
}

// log reports progress on standard error.
func (r *run) log(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func (r *run) add(row report.Row) { r.rows = append(r.rows, row) }

// startSite starts a cluster with the selected log store.
func (r *run) startSite(ctx context.Context, cfg site.Config) (*site.Site, error) {
	cfg.Args = append(cfg.Args, "--raft-store", r.store)
	return site.Start(ctx, cfg)
}

// pick returns full in a measurement, quick in a quick run.
func pick[T any](r *run, full, quick T) T {
	if r.quick {
		return quick
	}

	return full
}

// benchmark runs the selected sections, each in a temporary directory, prints a table for each, and saves its results
// in o.out. A section that fails does not stop the others, and its missing rows are shown as not measured.
func benchmark(ctx context.Context, o options) (err error) {
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}

	remove := os.RemoveAll
	if o.keep {
		remove = func(dir string) error {
			_, err := fmt.Println("kept", dir)
			return err
		}
	}

	defer func() { err = errors.Join(err, remove(dir)) }()

	var errs []error
	for _, s := range o.sections {
		r := &run{options: o, dir: filepath.Join(dir, s.name)}
		results := report.New(s.name, s.baseline)
		results.Store = o.store
		if s.name == restSection().name { // it is published for both stores
			results.Section += o.store
		}

		r.log("== %s: %s, log store %s, load %s", s.name, results.Machine, o.store, loadAverage())
		if err := r.runSection(ctx, s); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.name, err))
		}

		errs = append(errs, remove(r.dir))
		results.Rows = complete(s, r.rows)
		if err := results.Print(os.Stdout); err != nil {
			return err
		}

		// The results of a quick run must never be published.
		if !o.quick {
			errs = append(errs, results.Save(o.out))
		}
	}

	if o.quick {
		fmt.Println("QUICK: few and short rounds, the results mean nothing")
	}

	return errors.Join(errs...)
}

func (r *run) runSection(ctx context.Context, s section) error {
	if err := os.Mkdir(r.dir, 0o700); err != nil {
		return err
	}

	return s.run(ctx, r)
}

// complete returns the section's rows in their declared order. A row that was not measured is shown as missing its
// target.
func complete(s section, given []report.Row) (out []report.Row) {
	for _, w := range s.rows {
		row := report.Row{Name: w.name, Target: w.target, Note: report.NotMeasured}
		for _, g := range given {
			if g.Name == w.name {
				row = g
			}
		}

		out = append(out, row)
	}

	return out
}
