//go:build load

package torture

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// The cluster's promises while a majority works. The times count from the start of a fault.
const (
	writesResumeWithin = 10 * time.Second
	agentsChangeWithin = 60 * time.Second
	detectionDelay     = 7 * time.Second // until then, the status may still count a failed member
)

// TestTorture injects one fault after the other while clients read and write, and checks after each that every
// node has all acknowledged writes. MUSTER_LONG is the duration (default: each fault once), MUSTER_SEED
// repeats an order, and MUSTER_FAULTS is a regular expression that selects faults.
func TestTorture(t *testing.T) {
	duration := testenv.Long(t)
	list := faultsMatching(t, os.Getenv("MUSTER_FAULTS"))
	run := newTorture(t)
	run.stopsAfterRecovery = true
	deadline := time.Now().Add(duration)
	run.round("round1", list, time.Time{})
	for round := 2; time.Now().Before(deadline); round++ {
		run.round(fmt.Sprint("round", round), list, deadline)
	}
}

// TestBriefTorture is the selection for CI: faults in which a node keeps running but is useless. It mostly waits, so
// it uses two clusters concurrently.
func TestBriefTorture(t *testing.T) {
	for name, pattern := range map[string]string{
		"outputs":  "log of the leader is blocked|disk of a follower is frozen|clock of the leader is ahead",
		"majority": "a follower is cut off from its peers|an old copy completes a majority",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run := newTorture(t)
			run.maxGap = 3 * writesResumeWithin // other tests may keep the machine busy
			run.round("brief", faultsMatching(t, pattern), time.Time{})
		})
	}
}

func faultsMatching(t *testing.T, pattern string) []fault {
	t.Helper()
	matches := regexp.MustCompile(pattern).MatchString
	list := slices.DeleteFunc(faults(), func(f fault) bool { return !matches(f.name) })
	if want := strings.Count(pattern, "|") + 1; len(list) < want {
		t.Fatalf("only %d faults match %q", len(list), pattern)
	}

	return list
}

// torture is a run of faults in one lab.
type torture struct {
	*lab
	random *rand.Rand
	counts counts

	maxGap             time.Duration // the longest time without writes that is accepted
	stopsAfterRecovery bool          // also test the first status after each fault that says that a node may be lost
}

// newTorture starts a cluster with agents. The counts are printed when the test ends, also after a failure.
func newTorture(t *testing.T) *torture {
	seed := rand.Uint64()
	if s := os.Getenv("MUSTER_SEED"); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatalf("MUSTER_SEED: %v", err)
		}
	}

	t.Logf("MUSTER_SEED=%d", seed)
	run := &torture{
		random: rand.New(rand.NewPCG(seed, 0)),
		counts: counts{start: time.Now(), faults: map[string]int{}},
		maxGap: writesResumeWithin,
	}

	t.Cleanup(func() { t.Log(run.counts.String()) })
	run.lab = newLab(t, testenv.Programs(t))
	run.startAgents()
	return run
}

// round injects each fault once, in random order. It starts no fault after the deadline, unless that is zero.
func (r *torture) round(name string, list []fault, deadline time.Time) {
	c := newClients(r.lab, name)
	stop := sync.OnceFunc(c.run(r.random, slowPace))
	defer func() {
		stop()
		r.counts.acknowledged += c.acknowledgedWrites()
		r.counts.lost += len(c.lost)
	}()

	r.random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	for _, f := range list {
		if !deadline.IsZero() && time.Now().After(deadline) {
			break
		}

		r.inject(c, f)
		if len(c.lost) > 0 { // every later check would report them again
			r.t.FailNow()
		}
	}

	c.waitForEnough()
	stop()
	c.check()
}

// inject injects one fault, checks the cluster's promises while it lasts, and waits until the cluster has recovered.
func (r *torture) inject(c *clients, f fault) {
	r.waitForWrite(c, time.Now())
	nodes := r.chooseRoles(f.at)
	term := r.term()
	r.t.Logf("%s: %s (%s leads, %s is the follower)", time.Now().UTC().Format("15:04:05.000"), f.name,
		r.node(nodes.leader).Name, r.node(nodes.follower).Name)
	end := f.do(r.lab, c, nodes)
	start := time.Now()
	r.counts.faults[f.kind]++
	mark := start.Format(time.RFC3339Nano)
	if !f.stopsWrites {
		r.must(r.setMark(mark))
	}

	// Ask as soon as the status has to be right. Stopping a node is a second fault, so that comes last.
	sleep(r.t, time.Until(start.Add(detectionDelay)))
	claimant := r.claimant()
	var gap, delivery time.Duration
	if !f.stopsWrites {
		gap = r.checkWrites(c, f, start)
		delivery = r.checkAgents(f, mark, start)
	}

	if claimant == "" && time.Since(start) > 2*detectionDelay {
		claimant = r.claimant()
	}

	if claimant != "" {
		r.checkClaim(c, fmt.Sprintf("while %q, %s", f.name, claimant), nodes.target)
	}

	effect := end()
	if effect == 0 {
		r.t.Errorf("%s had no effect, so nothing was tested", f.name)
	}

	healed := time.Now()
	r.checkRecovery(c, f, nodes.target)
	r.t.Logf("%-40s %4.1f s; without writes %4.1f s, slowest agent %4.1f s, may lose a node: %-5t; "+
		"recovery %4.1f s; %d terms", f.name, healed.Sub(start).Seconds(), gap.Seconds(), delivery.Seconds(),
		claimant != "", time.Since(healed).Seconds(), r.term()-term)
}

// chooseRoles picks the nodes for a fault, and connects an agent to its target.
func (r *torture) chooseRoles(at role) roles {
	n := roles{target: -1}
	n.leader, n.follower, n.other = r.leader()
	if r.random.IntN(2) == 0 {
		n.follower, n.other = n.other, n.follower
	}

	switch at {
	case theLeader:
		n.target = n.leader
	case aFollower:
		n.target = n.follower
	default:
		return n
	}

	r.attachAgent(n.target)
	return n
}

// checkWrites checks that writes have resumed in time after the start of a fault, and returns the longest gap.
func (r *torture) checkWrites(c *clients, f fault, start time.Time) time.Duration {
	gap := c.longestGap(start)
	r.counts.writeGap.add(gap, f.name)
	if gap > r.maxGap {
		r.t.Errorf("%s: writes through the load balancer failed for %s", f.name, gap)
	}

	return gap
}

// checkAgents checks that all agents receive the mark in time, and returns how long the slowest took.
func (r *torture) checkAgents(f fault, mark string, start time.Time) time.Duration {
	last, err := r.waitForMark(mark, start.Add(agentsChangeWithin))
	elapsed := last.Sub(start)
	r.counts.slowestAgent.add(elapsed, f.name)
	if err != nil || elapsed > agentsChangeWithin {
		r.t.Errorf("%s: the slowest agent took %s: %v", f.name, elapsed, err)
	}

	return elapsed
}

// checkRecovery waits until the cluster works again after a fault, and checks that nothing was lost.
func (r *torture) checkRecovery(c *clients, f fault, target int) {
	// This is what a rolling upgrade does: it stops the next node as soon as the status allows that.
	var claimant string
	r.waitFor("a status that says that a node may be lost", func(context.Context) (bool, error) {
		claimant = r.claimant()
		if claimant == "" {
			sleep(r.t, 250*time.Millisecond)
		}

		return claimant != "", nil
	})

	if r.stopsAfterRecovery {
		r.checkClaim(c, fmt.Sprintf("after %q, %s", f.name, claimant), target)
	}

	r.waitForWrite(c, time.Now())
	r.waitReady()
	r.checkLeaderRouting()
	c.countLost()
	c.checkFiles(recentFiles)
	if status, err := r.site.Status(r.t.Context()); err == nil && status.TimeAhead > 0 {
		r.t.Fatalf("%s: the cluster's time is %d ms ahead", f.name, status.TimeAhead)
	}
}

// waitForWrite waits for a successful write that starts after a moment.
func (l *lab) waitForWrite(c *clients, after time.Time) {
	l.t.Helper()
	l.waitFor("a write through the load balancer", func(context.Context) (bool, error) { return c.hasWritten(after), nil })
}

// sleep waits for d or the end of the test.
func sleep(t *testing.T, d time.Duration) {
	select {
	case <-time.After(d):
	case <-t.Context().Done():
	}
}

func (l *lab) node(i int) *site.Node { return l.site.Nodes[i] }

// term returns the cluster's current term.
func (l *lab) term() uint64 {
	l.t.Helper()
	var term uint64
	l.waitFor("a node that knows the leader", func(ctx context.Context) (bool, error) {
		st, err := l.site.Status(ctx)
		term = st.Term
		return err == nil, err
	})

	return term
}
