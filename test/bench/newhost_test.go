//go:build lab

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/report"
)

const (
	libraryApplications = "base ssh-hardening firewall nginx postgresql node-exporter"
	libraryPackages     = "chrony nginx postgresql-17 prometheus-node-exporter"
)

// timingWrapper runs the program of the same name, and logs its elapsed, user and system time with its arguments.
const timingWrapper = `#!/bin/bash
TIMEFORMAT="%R %U %S ${0##*/} $*"
{ time "/usr/bin/${0##*/}" "$@" 2>&9; } 9>&2 2>>/run/calls
`

// BenchmarkNewHost times a host with six applications of the library from its agent's first start until it is in sync.
func BenchmarkNewHost(b *testing.B) {
	l := startLab(b)
	argv := []string{"muster", "role", "create", "all", "-l", "name:new", "--yes"}
	for name := range strings.FieldsSeq(libraryApplications) {
		argv = append(argv, "--app", name)
	}

	l.run(argv...)
	g := l.bootWithDownloads("new")
	for _, program := range []string{"apt-get", "apt-cache", "apt-mark"} {
		l.must(os.WriteFile(g.Root+"/usr/local/bin/"+program, []byte(timingWrapper), 0o755))
	}

	start := time.Now()
	l.startAgent(g)
	l.awaitSync(g)
	total := time.Since(start).Seconds()
	calls := g.MustRun(b, "cat", "/run/calls")
	g.MustRun(b, "pg_isready")

	results := report.New("newhost", "")
	add := func(name string, value float64) {
		results.Rows = append(results.Rows, report.Against(name, value, report.NoTarget()))
	}

	wait := l.sumWaits(g).Seconds()
	used := l.sumCalls(calls)
	add("From enrollment to `in-sync`, s", total)
	add("apt installs packages, s", used[aptChange].elapsed)
	add("apt looks up packages and simulates, s", used[aptQuery].elapsed)
	add("Enrollment and all other steps, s", total-wait-used[aptChange].elapsed-used[aptQuery].elapsed)
	add("Health waits and confirmations of risky changes, s", wait)
	add("CPU time of apt for the inventory, in the background, s", used[aptInventory].cpu)
	add("Calls to apt", float64(strings.Count(calls, "\n")))
	l.save(results)
}

// awaitSync waits until the only host is in sync. It asks rarely, so that it doesn't slow the host down.
func (l *commandLab) awaitSync(g *guest.Guest) {
	deadline := time.Now().Add(15 * time.Minute)
	for now := range time.Tick(time.Second) {
		out, _ := l.run("muster", "host", "list")
		if strings.Contains(out, "in-sync") {
			return
		}

		if strings.Contains(out, "failed") || now.After(deadline) {
			details, _ := l.run("muster", "host", "show", "new")
			l.b.Fatalf("the host is not in sync:\n%s\n%s", details, g.MustRun(l.b, "journalctl", "-n", "30"))
		}
	}
}

// sumWaits adds up the time between the last step of each change and its result. A new host gets one change for each
// application.
func (l *commandLab) sumWaits(g *guest.Guest) (sum time.Duration) {
	for line := range strings.Lines(g.MustRun(l.b, "grep", `"k":"result"`, "/var/lib/muster-agent/journal")) {
		var record struct{ Result wire.Result }
		_, text, _ := strings.Cut(line, " ")
		l.must(json.Unmarshal([]byte(text), &record))
		if steps := record.Result.Times; len(steps) > 0 {
			wait := record.Result.At.Sub(time.UnixMilli(steps[len(steps)-1].Ended))
			l.b.Logf("a change of %d steps has waited for %s", len(record.Result.Outcomes), wait)
			sum += wait
		}
	}

	return sum
}

// The purposes of a call to apt.
const (
	aptChange = iota
	aptQuery
	aptInventory
)

type aptUsage struct{ elapsed, cpu float64 }

// sumCalls adds up the log of timingWrapper by purpose.
func (l *commandLab) sumCalls(calls string) (used [aptInventory + 1]aptUsage) {
	for line := range strings.Lines(calls) {
		l.b.Logf("%.300s", strings.TrimSpace(line))

		var elapsed, user, system float64
		var program string
		_, err := fmt.Sscan(line, &elapsed, &user, &system, &program)
		l.must(err)

		purpose := aptQuery
		if strings.Contains(line, " -oDir=") {
			purpose = aptInventory
		} else if program == "apt-get" && !strings.Contains(line, "--simulate") {
			purpose = aptChange
		}

		used[purpose].elapsed += elapsed
		used[purpose].cpu += user + system
	}

	return used
}
