//go:build lab

package comodit

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/comodit/farm"
	"github.com/muster-hq/muster/test/site"
)

// buildFarmServer returns a directory in which muster is a server that uses the farm.
func buildFarmServer(t *testing.T) string {
	t.Helper()
	bin := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "go", "build", "-tags", "lab,nomsgpack", "-ldflags", "-s -w",
		"-o", filepath.Join(bin, "muster"), repository+"/cmd/muster/internal/farmserver")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build the server: %v\n%s", err, out)
	}

	return bin
}

// farmNodes starts three nodes from the directory bin. Their machines are simulated in this process.
func farmNodes(t *testing.T, bin, machines string) *site.Site {
	t.Helper()

	// The farm starts before the nodes, and needs the addresses of their hubs.
	ports, err := freeport.Take("127.0.0.1", 3)
	if err != nil {
		t.Fatal(err)
	}

	hub := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	var urls []string
	for i := range ports {
		urls = append(urls, "amqps://"+hub(i))
	}

	t.Setenv(farm.Variable, farm.Start(t, machines, urls))
	cluster, err := site.Start(t.Context(), site.Config{
		Bin:   bin,
		Dir:   t.TempDir(),
		Args:  []string{"--drain", "3s", "--autopilot-stabilization", "100ms"},
		Place: func(i int) site.Place { return site.Place{Args: []string{"--bus-listen", hub(i)}} },
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		for _, n := range cluster.Nodes {
			n.Kill()
			if t.Failed() {
				t.Logf("== %s\n%s", n.Name, n.Tail())
			}
		}
	})

	return cluster
}

// Every command of the published client runs through HAProxy while three nodes are restarted in turn. The client sends
// each request once, and none may fail. When the nodes are killed instead, HAProxy repeats requests with idempotency
// keys; commands with an effect outside of the cluster have no keys and are left out.
func TestPublishedClientBehindHAProxy(t *testing.T) {
	dir := testenv.PublishedClient(t)
	bin := buildFarmServer(t)
	for _, how := range []struct {
		name    string
		signal  syscall.Signal
		repeats bool
	}{
		{"stopped", syscall.SIGTERM, false}, {"killed", syscall.SIGKILL, true},
	} {
		t.Run(how.name, func(t *testing.T) {
			machines := filepath.Join(t.TempDir(), "machines")
			cluster := farmNodes(t, bin, machines)
			nodes := cluster.Nodes
			balancer := site.StartHAProxy(t, repository, how.repeats, nodes[0].HTTP, nodes[1].HTTP, nodes[2].HTTP)
			c := newComodit(t, dir, "http://"+balancer+"/api", cluster.AdminPasswordFile())
			c.machines = machines
			done := make(chan struct{})
			go func() {
				defer close(done)
				for _, s := range goldenSections() {
					at := time.Now()
					if how.repeats {
						s.commands = slices.DeleteFunc(s.commands, func(g golden) bool { return g.outside })
					}

					c.play(s.commands)
					t.Logf("%-14s %3d commands, %5.1f s", s.name, len(s.commands), time.Since(at).Seconds())
				}
			}()

			restarts, led := restartInTurn(t, cluster, how.signal, c, done)
			if restarts < 3 || led == 0 {
				t.Errorf("only %d restarts, %d of them of the leader", restarts, led)
			}

			t.Logf("%d commands through %d restarts, %d of them of the leader", c.played, restarts, led)
		})
	}
}

// restartInTurn restarts one node after the other until done is closed. It returns the number of restarts, and how many
// of them were of the leader. It pauses while a command waits for long, since the loss of an agent's disconnect message
// is only corrected under a stable leader.
func restartInTurn(
	t *testing.T, cluster *site.Site, sig syscall.Signal, c *comodit, done chan struct{},
) (restarts, led int) {
	t.Helper()
	pause := time.NewTicker(time.Second)
	defer pause.Stop()
	for {
		select {
		case <-done:
			return restarts, led
		case <-pause.C:
		}

		if c.calm.Load() {
			continue
		}

		n := cluster.Nodes[restarts%len(cluster.Nodes)]
		if !n.Running() {
			t.Errorf("%s has crashed", n.Name)
		}

		if site.Probe(n.HTTP, "/leaderz") == 200 {
			led++
		}

		if sig == syscall.SIGKILL {
			n.Kill()
		} else if err := n.Stop(); err != nil {
			t.Errorf("%s ended with %v", n.Name, err)
		}

		if err := n.Start(); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, "all to be healthy again", func() bool {
			status, err := cluster.Status(t.Context())
			return err == nil && status.Healthy && site.Probe(n.HTTP, "/readyz") == 200
		})

		restarts++
	}
}
