//go:build load

package day

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

const (
	soakTime        = 45 * time.Minute
	restartInterval = 3 * time.Minute
	// steadyNode is never restarted, so its leaks add up.
	steadyNode = 0
	// maxGrowth is how much a resource's peak may rise from the middle third of the test to the last. Something that has
	// grown evenly from nothing would rise by half.
	maxGrowth = 1.1
)

// The first third of the test fills the caches and the retained history. MUSTER_LONG can extend the duration.
func TestSoak(t *testing.T) {
	shortRetention := []string{
		"--change-age", "5m", "--change-most", "20", "--history-mib", "16", "--audit-mib", "1",
		"--raft-snapshot-mib", "16", "--local-backup-every", "2m", "--local-backup-keep", "1",
	}

	d := newDay(install(t, config{hosts: 500, tenants: 20, nodeArgs: shortRetention}))
	d.enrollment().doAndCheck()

	ctx, cancel := context.WithTimeout(t.Context(), max(testenv.Long(t), soakTime))
	defer cancel()
	d.background.Go(func() { d.restartNodes(ctx) })

	usage := map[string][]float64{}
	for round := 1; ctx.Err() == nil; round++ {
		for _, op := range d.operations() {
			op.doAndCheck()
		}

		sample := d.sampleUsage()
		t.Logf("round %d: %v", round, sample)
		for resource, value := range sample {
			usage[resource] = append(usage[resource], value)
		}
	}

	d.background.Wait()
	for _, org := range append(d.small, d.large) {
		org.waitUntilSettled()
	}

	d.checkApplied()
	d.checkCommands()
	for resource, values := range usage {
		checkPlateau(t, resource, values)
	}
}

// restartNodes restarts the other nodes in turn until ctx ends. The second node is made the leader and killed, and the
// third is stopped cleanly.
func (d *day) restartNodes(ctx context.Context) {
	for n := 0; sleep.For(ctx, restartInterval); n++ {
		victim := 1 + n%2
		node := d.site.Nodes[victim]
		d.t.Log("restarting", node.Name)
		if victim == 1 {
			d.transferLeadership(victim)
			sleep.For(ctx, 10*time.Second) // so that it dies with work in progress
			node.Kill()
		} else if err := node.Stop(); err != nil {
			d.t.Error(err)
		}

		d.startLater(victim)

		// Most of the code that could leak runs only on the leader.
		d.transferLeadership(steadyNode)
	}
}

func (d *day) transferLeadership(to int) {
	if leader, _ := d.site.Leader(d.t.Context()); leader == to {
		return
	}

	if err := d.asAdmin("cluster", "transfer-leadership", d.site.Nodes[to].Name); err != nil {
		d.t.Error(err)
	}
}

// sampleUsage returns how much of each resource the steady node uses.
func (d *day) sampleUsage() map[string]float64 {
	node := d.site.Nodes[steadyNode]
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", node.Pid()))
	must(d.t, err)
	disk, err := site.DiskUse(filepath.Join(node.Dir, "data"))
	must(d.t, err)

	return map[string]float64{
		"heap in MB": float64(d.profileNumber("heap?gc=1&debug=1", "# HeapAlloc =") / 1e6),
		"goroutines": float64(d.profileNumber("goroutine?debug=1", "total")),
		"open files": float64(len(files)),
		"disk in MB": float64(int(disk / 1e6)),
	}
}

// profileNumber returns the number after a label in one of the steady node's profiles.
func (d *day) profileNumber(path, label string) (n int) {
	profile, err := d.getProfile(steadyNode, path)
	must(d.t, err)
	_, rest, _ := strings.Cut(string(profile), label)
	_, err = fmt.Sscan(rest, &n)
	must(d.t, err)
	return n
}

func checkPlateau(t *testing.T, resource string, values []float64) {
	third := len(values) / 3
	if third < 3 {
		t.Fatalf("%d rounds are too few to judge growth", len(values))
	}

	middle := slices.Max(values[third : len(values)-third])
	last := slices.Max(values[len(values)-third:])
	t.Logf("%s: at most %.0f in the middle third, and %.0f in the last", resource, middle, last)
	if last > maxGrowth*middle {
		t.Errorf("%s is still growing: %v", resource, values)
	}
}
