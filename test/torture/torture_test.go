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
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// fault is a way to disturb the cluster. The function that do returns ends it and returns its effect: the
// number of dropped packets, or 1.
type fault struct {
	name string
	do   func(l *lab, c *clients) (end func() int)
}

// TestTorture injects one fault after the other while clients read and write, and checks after each that every
// node has all acknowledged writes. MUSTER_LONG is the duration (default: each fault once), MUSTER_SEED
// repeats an order, and MUSTER_FAULTS is a regular expression that selects faults.
func TestTorture(t *testing.T) {
	seed := rand.Uint64()
	if s := os.Getenv("MUSTER_SEED"); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatalf("MUSTER_SEED: %v", err)
		}
	}

	t.Logf("MUSTER_SEED=%d", seed)
	duration := testenv.Long(t)
	hold := 1500 * time.Millisecond
	if testenv.IsLong() {
		hold = 5 * time.Second
	}

	r := rand.New(rand.NewPCG(seed, 0))
	l := newLab(t, testenv.Programs(t))
	for start, round := time.Now(), 1; round == 1 || time.Since(start) < duration; round++ {
		l.round(fmt.Sprint("round", round), r, hold)
	}
}

// round injects each fault once, in random order.
func (l *lab) round(name string, r *rand.Rand, hold time.Duration) {
	l.t.Helper()
	c := newClients(l, name)
	stop := c.run(r)
	defer func() {
		if stop != nil {
			stop()
		}
	}()

	list := append(faults(), storeFaults()...)
	if pick := os.Getenv("MUSTER_FAULTS"); pick != "" {
		list = slices.DeleteFunc(list, func(f fault) bool { return !regexp.MustCompile(pick).MatchString(f.name) })
	}

	r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	for _, f := range list {
		l.inject(c, f, hold+time.Duration(r.IntN(1000))*time.Millisecond)
		if l.t.Failed() {
			l.t.FailNow()
		}
	}

	stop()
	stop = nil
	c.check()
}

// inject injects one fault and waits until the cluster has recovered.
func (l *lab) inject(c *clients, f fault, hold time.Duration) {
	l.t.Helper()
	l.waitForWrite(c, time.Now())
	term := l.term()
	start := time.Now()
	end := f.do(l, c)
	l.t.Logf("%s: %s", start.UTC().Format("15:04:05.000"), f.name)
	sleep(l.t, hold)
	effect := end()
	healed := time.Now()
	silent := c.longestGap(start, healed)
	write := l.waitForWrite(c, healed)
	l.waitReady()
	ready := time.Since(healed)
	l.checkLeaderRouting()
	lost, acked := c.countLost()
	c.checkFiles(recentFiles)
	terms := l.term() - term
	l.t.Logf("%-40s %4.1f s; longest without a write %5d ms, after its end %5d ms, all ready %5d ms; %d terms; "+
		"effect %d; %d acknowledged, %d lost",
		f.name, healed.Sub(start).Seconds(), silent.Milliseconds(), write.Milliseconds(),
		ready.Milliseconds(), terms, effect, acked, lost)
	if effect == 0 {
		l.t.Errorf("%s had no effect, so nothing was tested", f.name)
	}

	for _, n := range l.site.Nodes {
		if !n.Running() {
			l.t.Errorf("%s has exited:\n%s", n.Name, logTail(n))
		}
	}
}

// waitForWrite waits for a successful write that starts after a moment, and returns how long after.
func (l *lab) waitForWrite(c *clients, after time.Time) (d time.Duration) {
	l.t.Helper()
	l.waitFor("a write through the load balancer", func(context.Context) (ok bool, _ error) {
		d, ok = c.firstWrite(after)
		return ok, nil
	})

	return d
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
