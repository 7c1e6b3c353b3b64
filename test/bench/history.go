package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/disk"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/fleetseed"
	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

const (
	rowHeap       = "Live heap for each of 2,000 hosts on day 90, KB"
	rowHeapGrowth = "The same against day 30, KB"
	rowWritten    = "Bytes written to disk for each byte of the Raft log"
	rowWorkload   = "CPU time for 90 days of 100 hosts against a store in memory, s"

	rowLargeRestart  = "CPU time of a restart, s"
	rowLargeRestore  = "Peak resident memory during a restore, MiB"
	rowLargeMemory   = "Peak resident memory with a backup and garbage collection, MiB"
	rowLargePackages = "The first package query after a restart, s"
	rowRestart       = "From the start of the process to the first package query, s"
	rowLargeDisk     = "Data directory for each host, KB"

	agedDays = 90
	mebibyte = 1 << 20
)

// historySection measures what history costs.
func historySection() section {
	return section{
		name:      "history",
		onRequest: true,
		baseline:  "Compared with",
		run:       runHistory,
		rows: []expectedRow{
			{rowHeap, report.AtMost(150)},
			{rowHeapGrowth, report.AtMost(1.3)},
			{rowWritten, report.AtMost(10)},
			{rowWorkload, report.AtMost(1.3)},
		},
	}
}

// largeSection measures one node with 10,000 aged hosts in one organization.
func largeSection() section {
	s := section{
		name:      "large",
		onRequest: true,
		run:       runLarge,
		rows: []expectedRow{
			{rowLargeRestore, report.AtMost(3072)},
			{rowLargeRestart, report.AtMost(10)},
			{rowLargeMemory, report.AtMost(3072)},
			{rowLargeDisk, report.NoTarget()},
			{rowLargePackages, report.NoTarget()},
		},
	}

	for _, l := range agedListings() {
		s.rows = append(s.rows, expectedRow{l.name, report.AtMost(pageTarget)})
	}

	return s
}

// restartSection repeats the first package query of a large node, on the data that the section large has kept.
func restartSection() section {
	return section{
		name:      "restart",
		onRequest: true,
		run:       runRestart,
		rows:      []expectedRow{{rowRestart, report.AtMost(15)}},
	}
}

// lone is a single-node cluster whose heap profile can be read.
type lone struct {
	*site.Site
	node  *site.Node
	admin *client.Client
	pprof string
}

// withLone calls measure with a new node that makes no backups by itself.
func (r *run) withLone(ctx context.Context, measure func(lone) error) (err error) {
	ports, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		return err
	}

	l := lone{pprof: "127.0.0.1:" + strconv.Itoa(ports[0])}
	if l.Site, err = r.startSite(ctx, site.Config{
		Bin:   r.bin,
		Dir:   r.dir,
		Nodes: 1,
		Args:  []string{"--pprof", l.pprof, "--local-backup-every", "0"},

		StartLimit: 10 * time.Minute, // a large node may have a long log to replay
	}); err != nil {
		return err
	}

	defer func() { err = errors.Join(err, l.Stop()) }()

	l.node = l.Nodes[0]
	if l.admin, err = l.Client(0); err != nil {
		return err
	}

	if err := measure(l); err != nil {
		return fmt.Errorf("%w\n%s", err, l.node.Tail())
	}

	return nil
}

// restart kills the node after a restore, starts it, and returns its processor time until it is ready. It first waits
// for the checkpoint that follows the restore: without that, a start loads all rows again.
func (l lone) restart(ctx context.Context) (time.Duration, error) {
	err := poll.Wait(ctx, "a checkpoint", 10*time.Minute, func(context.Context) (bool, error) {
		log, err := os.ReadFile(filepath.Join(l.node.Dir, "log"))
		return bytes.LastIndex(log, []byte("took a snapshot")) > bytes.LastIndex(log, []byte("is being replaced")), err
	})
	if err != nil {
		return 0, err
	}

	l.node.Kill()
	if err := l.node.Start(); err != nil {
		return 0, err
	}

	if err := l.WaitReady(ctx, 0); err != nil {
		return 0, err
	}

	return site.CPUTime(l.node.Pid())
}

// heap returns the bytes of the node's heap after a collection.
func (l lone) heap(ctx context.Context) (size float64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet,
		"http://"+l.pprof+"/debug/pprof/heap?gc=1&debug=1", http.NoBody)
	if err != nil {
		return 0, err
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}

	text, err := io.ReadAll(resp.Body)
	_, rest, _ := strings.Cut(string(text), "# HeapAlloc = ")
	_, missing := fmt.Sscan(rest, &size)
	return size, errors.Join(err, missing, resp.Body.Close())
}

// settle waits until the node uses less than a fifth of a core.
func (l lone) settle(ctx context.Context) error {
	return poll.Wait(ctx, "the node to become idle", 30*time.Minute, func(ctx context.Context) (bool, error) {
		busy, err := l.load(ctx, 2*time.Second)
		return busy < 0.2, err
	})
}

// load returns how many cores the node uses during a period.
func (l lone) load(ctx context.Context, period time.Duration) (float64, error) {
	before, err := site.CPUTime(l.node.Pid())
	pause(ctx, period)
	after, gone := site.CPUTime(l.node.Pid())
	return (after - before).Seconds() / period.Seconds(), errors.Join(err, gone, ctx.Err())
}

// aging describes a run of the workload.
type aging struct {
	options        state.Options
	hosts, planned int
	after          func(day int, store *fleetseed.Offline) error // is called after each day, from 1 on; may be nil
}

// age copies the node's state and simulates the last 90 days of a fleet on the copy, one day at a time. The node itself
// is not changed.
func (r *run) age(ctx context.Context, l lone, a aging) (err error) {
	days := pick(r, agedDays, 3)
	start := time.Now()
	store, err := fleetseed.Open(ctx, l.Site, r.bin, a.options, start.AddDate(0, 0, -days))
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, store.Close()) }()

	aged, err := fleetseed.NewAged(ctx, store, fleetOrg, a.hosts, a.planned)
	if err != nil {
		return err
	}

	for day := 1; day <= days; day++ {
		if day%10 == 1 {
			r.log("%s: day %d of %d hosts, after %d MiB of log", time.Since(start).Round(time.Second),
				day, a.hosts, store.LogBytes()/mebibyte)
		}

		if err := aged.Day(ctx); err != nil {
			return err
		}

		if a.after != nil {
			if err := a.after(day, store); err != nil {
				return err
			}
		}
	}

	return nil
}

func (r *run) onDisk(bufferBytes int) state.Options {
	return state.Options{Engine: disk.Pebble{}, Dir: filepath.Join(r.dir, "rows"), BufferBytes: bufferBytes}
}

func runHistory(ctx context.Context, r *run) error {
	return r.withLone(ctx, func(l lone) error {
		var used [2]float64
		for i, options := range []state.Options{{}, r.onDisk(4 * mebibyte)} { // a small buffer, since there are few hosts
			before, err := site.CPUTime(os.Getpid())
			if err != nil {
				return err
			}

			if err := r.age(ctx, l, aging{options: options, hosts: pick(r, 100, 3), planned: pick(r, 100, 3)}); err != nil {
				return err
			}

			after, err := site.CPUTime(os.Getpid())
			if err != nil {
				return err
			}

			used[i] = (after - before).Seconds()
		}

		r.add(report.Compare(rowWorkload, used[1:], used[:1], report.AtMost(1.3)))
		return r.measureHeap(ctx, l)
	})
}

// measureHeap simulates 90 days of a fleet, and restores the state into the node on day 30 and on day 90. It reports
// the node's heap per host without the heap of an empty node, how that grows between the two days, and the store's
// write amplification.
func (r *run) measureHeap(ctx context.Context, l lone) error {
	hosts := pick(r, 2000, 12)
	days := pick(r, agedDays, 3)
	empty, err := l.heap(ctx)
	if err != nil {
		return err
	}

	const written = "\nwrite_bytes"
	others, err := site.ProcNumber(os.Getpid(), "io", written) // bytes that the store has not written
	if err != nil {
		return err
	}

	var heaps []float64
	return r.age(ctx, l, aging{
		options: r.onDisk(0),
		hosts:   hosts,
		planned: pick(r, 20, 2),
		after: func(day int, store *fleetseed.Offline) error {
			if day != days/3 && day != days {
				return nil
			}

			before, err := site.ProcNumber(os.Getpid(), "io", written)
			if err = errors.Join(err, store.RestoreTo(ctx, l.Site)); err != nil {
				return err
			}

			after, err := site.ProcNumber(os.Getpid(), "io", written)
			heap, failed := l.heapInUse(ctx)
			heaps = append(heaps, (heap-empty)/1000/float64(hosts))
			if day == days {
				r.add(report.Against(rowHeap, heaps[1], report.AtMost(150)))
				r.add(report.Compare(rowHeapGrowth, heaps[1:], heaps[:1], report.AtMost(1.3)))
				amplification := 1 + (before-others)/float64(store.LogBytes()) // 1 is the log itself
				r.add(report.Against(rowWritten, amplification, report.AtMost(10)))
			}

			others += after - before // the snapshot for the restore is not a write of the store
			return errors.Join(err, failed)
		},
	})
}

// heapInUse returns the heap after a restart, the duties of a new leader, and a list of hosts.
func (l lone) heapInUse(ctx context.Context) (float64, error) {
	if _, err := l.restart(ctx); err != nil {
		return 0, err
	}

	if _, err := agedListings()[0].measure(ctx, l.admin, l.node.Pid(), 0); err != nil {
		return 0, err
	}

	if err := l.settle(ctx); err != nil {
		return 0, err
	}

	return l.heap(ctx)
}

// agedListings returns the lists of the section fleet, with filters that match aged hosts, and two lists of history.
func agedListings() (all []listing) {
	for _, l := range listings() {
		if l.query.Has("q") {
			l.query = url.Values{"q": {strings.NewReplacer(".port", ".web_port", "env:prod -state:ready",
				"env:staging -state:error").Replace(l.query.Get("q"))}}
		}

		all = append(all, l)
	}

	return append(all, listing{name: "A page of rollouts, ms", route: "rollouts.list"},
		listing{
			name:   "A page of a host's changes, ms",
			route:  "host.changes.list",
			params: []string{"env", "prod", "host", fleetseed.Name(0)},
			query:  url.Values{"show_processed": {"true"}},
		})
}

// runLarge simulates 90 days of 10,000 hosts and restores the result into one node. It reports the node's peak memory
// during the restore and the processor time of a restart, and then measures normal use with useLarge.
func runLarge(ctx context.Context, r *run) error {
	return r.withLone(ctx, func(l lone) (err error) {
		hosts := pick(r, 10_000, 60)
		days := pick(r, agedDays, 3)
		var snapshot *os.File

		// Only the node is measured, so the hosts may age with much memory.
		defer debug.SetGCPercent(debug.SetGCPercent(300))

		roomy := r.onDisk(256 * mebibyte)
		roomy.Engine = fleetseed.Filtered{Engine: roomy.Engine}
		err = r.age(ctx, l, aging{
			options: roomy,
			hosts:   hosts,
			planned: 20,
			after: func(day int, store *fleetseed.Offline) (err error) {
				if day == days {
					snapshot, err = store.Save(r.dir)
				}

				return err
			},
		})
		if err != nil {
			return err
		}

		r.log("restoring")
		if err := fleetseed.Restore(ctx, l.Site, snapshot); err != nil {
			return err
		}

		if err := r.addPeak(rowLargeRestore, l); err != nil {
			return err
		}

		elapsed, err := l.restart(ctx)
		if err != nil {
			return err
		}

		r.add(report.Against(rowLargeRestart, elapsed.Seconds(), report.AtMost(10)))
		log, err := os.ReadFile(filepath.Join(l.node.Dir, "log"))
		if err != nil {
			return err
		}

		return r.useLarge(ctx, l, hosts, len(log))
	})
}

func (r *run) addPeak(row string, l lone) error {
	peak, err := peakResident(l.node.Pid())
	if err == nil {
		r.log("%s: %.0f", row, peak)
		r.add(report.Against(row, peak, report.AtMost(3072)))
	}

	return err
}

// useLarge measures a node that has just restarted with many hosts. It saves a backup while the new leader's garbage
// collection runs, waits for that to finish, and then times each list. It also reports disk use and peak memory. logged
// is the size of the node's log after the restart, so that an earlier collection is ignored.
func (r *run) useLarge(ctx context.Context, l lone, hosts, logged int) error {
	elapsed, err := l.queryPackage(ctx)
	if err != nil {
		return err
	}

	r.add(report.Against(rowLargePackages, elapsed.Seconds(), report.NoTarget()))
	r.log("saving a backup")
	if err := l.admin.Stream(ctx, client.Op{Name: "cluster.snapshot.save"}, nil, 0, io.Discard); err != nil {
		return fmt.Errorf("save a backup: %w", err)
	}

	r.log("waiting for the sweep of contents")
	err = poll.Wait(ctx, "the sweep of contents", time.Hour, func(ctx context.Context) (bool, error) {
		pause(ctx, time.Second)
		log, err := os.ReadFile(filepath.Join(l.node.Dir, "log"))
		return strings.Contains(string(log[min(logged, len(log)):]), "swept contents"), err
	})

	if err = errors.Join(err, l.settle(ctx)); err != nil {
		return err
	}

	if err := measurePages(ctx, r, l.admin, l.node.Pid(), agedListings()); err != nil {
		r.log("%v", err) // the rows of the pages then do not hold, but the others are still worth having
	}

	size, err := site.DiskUse(l.node.Dir)
	r.add(report.Against(rowLargeDisk, size/1000/float64(hosts), report.NoTarget()))
	return errors.Join(err, r.addPeak(rowLargeMemory, l))
}

// queryPackage returns how long the node takes to select hosts by a package. After a start, that includes summarizing
// all hosts, which any other list would have to do too.
func (l lone) queryPackage(ctx context.Context) (time.Duration, error) {
	start := time.Now()
	query := client.Op{Name: "fleet.hosts.list", Params: in(), Query: url.Values{"q": {"package.openssl<3.0.10"}}}
	if err := l.admin.Call(ctx, query, nil); err != nil {
		return 0, fmt.Errorf("select hosts by a package: %w", err)
	}

	return time.Since(start), nil
}

// runRestart starts a node on the data in r.aged three times, and reports the median time from the start of the process
// to the response to its first package query.
func runRestart(ctx context.Context, r *run) error {
	if _, err := os.Stat(filepath.Join(r.aged, "n1", "data")); err != nil {
		return fmt.Errorf("run make bench-scale ONLY=large KEEP=1, and set AGED to the directory that it keeps: %w", err)
	}

	// The caller deletes r.dir, so that must not become the directory with the data.
	kept := &run{options: r.options, dir: r.aged}
	var starts, totals []float64
	for round := range pick(r, 3, 1) {
		start := time.Now()
		err := kept.withLone(ctx, func(l lone) error {
			starts = append(starts, time.Since(start).Seconds())
			elapsed, err := l.queryPackage(ctx)
			r.log("round %d: %.1f s to start, and %.1f s for the query", round, starts[round], elapsed.Seconds())
			totals = append(totals, time.Since(start).Seconds())
			return err
		})
		if err != nil {
			return err
		}
	}

	row := report.Against(rowRestart, report.Median(totals), report.AtMost(15))
	row.Note = fmt.Sprintf("the start took %.0f s", report.Median(starts))
	r.add(row)
	return nil
}
