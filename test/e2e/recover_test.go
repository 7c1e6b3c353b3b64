package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
)

// Two of three servers are killed under load, and the third one is recovered. It serves every write that it had, in a
// new epoch, and two new nodes join. The lost nodes are refused when they start again.
func TestRecoverAfterMajorityLoss(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: kills processes under load")
	}

	t.Parallel()
	all := threeProcesses(t)
	last := all[0]
	pw := all[0].passwordFile()
	c, err := last.client(pw)
	if err != nil {
		t.Fatal(err)
	}

	before := last.status(pw).Epoch
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	var had sync.Map // organizations that n1 has stored: it returned them after they were acknowledged
	var wrote atomic.Int64
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			for k := 0; ctx.Err() == nil; k++ {
				name := fmt.Sprintf("org-%d-%d", i, k)
				err := c.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]string{"name": name}}, nil)
				if err == nil {
					err = c.Call(ctx, client.Op{Name: "organizations.show", Params: map[string]string{"org": name}}, nil)
				}

				if err == nil {
					had.Store(name, true)
					wrote.Add(1)
				}
			}
		})
	}

	poll.Until(t, "writes", func() bool { return wrote.Load() > 50 })
	for _, p := range all[1:] {
		_ = p.end(syscall.SIGKILL)
	}

	poll.Until(t, "n1 to have no leader", func() bool {
		return last.probe("/leaderz") != 200 && last.probe("/readyz") == 503
	})
	cancel()
	wg.Wait()
	_ = last.end(syscall.SIGKILL)

	out, errs, code := muster(t, "cluster", "recover", "--data", last.data, "--yes", "-o", "json")
	var done cluster.Recovered
	if code != exitDone || json.Unmarshal([]byte(out), &done) != nil {
		t.Fatalf("recover: status %d\n%s%s", code, out, errs)
	}

	if strings.Join(done.Dropped, " ") != "n2 n3" || done.Epoch <= before {
		t.Errorf("recovered %+v, the epoch before was %d", done, before)
	}

	last.run()
	last.waitLogin(pw)
	if st := last.status(pw); st.Epoch != done.Epoch || st.Voters != 1 || !st.Healthy {
		t.Errorf("the status is %+v", st)
	}

	serves := func(p *process) {
		t.Helper()
		c, err := p.client(pw)
		if err != nil {
			t.Fatal(err)
		}

		there, err := client.List[struct{ Name string }](t.Context(), c, client.Op{Name: "organizations.list"})
		if err != nil {
			t.Fatal(err)
		}

		found := map[string]bool{}
		for _, o := range there {
			found[o.Name] = true
		}

		had.Range(func(name, _ any) bool {
			if !found[name.(string)] {
				t.Errorf("%s lacks %s, which n1 had", p.name, name)
			}

			return true
		})
	}

	serves(last)

	ports, err := freeport.Take(loopback, 8)
	if err != nil {
		t.Fatal(err)
	}

	var at []string
	for _, p := range ports {
		at = append(at, loopback+":"+strconv.Itoa(p))
	}

	token := last.joinToken(pw)
	for i := range 2 {
		p := &process{node: nodeOn(t, at[4*i:4*i+4], fmt.Sprintf("n%d", i+4)), bin: last.bin, log: &output{}}
		p.args = append(p.args, "--join", last.cluster, "--token-file", token)
		t.Cleanup(func() { _ = p.cmd.Process.Kill() })
		p.program = &program{ended: make(chan struct{})}
		p.run()
		p.waitLogin(pw)
		last.waitVoters(pw, i+2)
		serves(p)
	}

	for _, p := range all[1:] { // they were a majority of the old cluster
		p.run()
	}

	for _, p := range all[1:] {
		select {
		case err := <-p.ended:
			if said := p.log.String(); err == nil || !strings.Contains(said, "was removed from its cluster") ||
				!strings.Contains(said, "delete its directory") {
				t.Errorf("%s ended with %v:\n%s", p.name, err, said)
			}
		case <-time.After(waitTimeout):
			t.Errorf("%s continues, although it was removed", p.name)
		}
	}

	if st := last.status(pw); st.Voters != 3 || !st.Healthy {
		t.Errorf("afterwards the status is %+v", st)
	}
}
