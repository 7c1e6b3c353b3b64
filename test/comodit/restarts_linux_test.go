//go:build lab

package comodit

import (
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/farm"
	"github.com/muster-hq/muster/test/lab/production"
)

// Every command of the published client runs through HAProxy while three nodes are restarted in turn. The client sends
// each request once and without an idempotency key, and none may fail.
func TestPublishedClientBehindHAProxy(t *testing.T) {
	dir := testenv.PublishedClient(t)
	bin := t.TempDir()
	if err := farm.BuildServer(t.Context(), bin); err != nil {
		t.Fatal(err)
	}

	machines := filepath.Join(t.TempDir(), "machines")
	cluster := farm.StartCluster(t, bin, machines, "--drain", "3s", "--autopilot-stabilization", "100ms")
	c := newComodit(t, dir, cluster.URL+"/api", cluster.Site.AdminPasswordFile())
	c.machines = machines
	c.certificate = cluster.CertificateFile

	done := make(chan struct{})
	go func() {
		defer close(done)
		for _, s := range goldenSections() {
			start := time.Now()
			c.play(s.commands)
			t.Logf("%-14s %3d commands, %5.1f s", s.name, len(s.commands), time.Since(start).Seconds())
		}
	}()

	restarts, led := restartInTurn(t, cluster, c, done)
	if restarts < 3 || led == 0 {
		t.Errorf("only %d restarts, %d of them of the leader", restarts, led)
	}

	t.Logf("%d commands through %d restarts, %d of them of the leader", c.played, restarts, led)
}

// restartInTurn restarts one node after the other until done is closed. It returns the number of restarts, and how many
// of them were of the leader. It pauses while a command waits for long, since the loss of an agent's disconnect message
// is only corrected under a stable leader.
func restartInTurn(t *testing.T, cluster *production.Cluster, c *comodit, done chan struct{}) (restarts, led int) {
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

		i := restarts % len(cluster.Site.Nodes)
		n := cluster.Site.Nodes[i]
		if !n.Running() {
			t.Errorf("%s has crashed", n.Name)
		}

		if cluster.Probe(i, "/leaderz") == http.StatusOK {
			led++
		}

		if err := n.Stop(); err != nil {
			t.Errorf("%s ended with %v", n.Name, err)
		}

		if err := n.Start(); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, "all to be healthy again", func() bool {
			status, err := cluster.Site.Status(t.Context())
			return err == nil && status.Healthy && cluster.Probe(i, "/readyz") == http.StatusOK
		})

		restarts++
	}
}
