package serve

import (
	"context"
	"os"
	"time"
)

// probe is the liveness check for systemd's watchdog. It blocks if the node, its hub or its disk hangs. It doesn't
// depend on other nodes, because restarting this node wouldn't bring back a lost leader.
func (m *server) probe() {
	if !m.mu.TryLock() { // the node is joining or stopping, which have timeouts
		return
	}

	c := m.core
	m.mu.Unlock()
	if c == nil {
		return
	}

	// Only a call that never returns matters, so the results are ignored.
	_ = c.cluster.Ready()
	_ = c.cluster.Members()
	_ = busState(c.hub, m.cfg.Bus)
	_, _ = os.ReadDir(m.cfg.Data)
}

// waitForAdministrator waits a short time for the first user of a new cluster, so that one can log in after systemctl
// start.
func (m *server) waitForAdministrator(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	m.mu.Lock()
	c := m.core
	m.mu.Unlock()
	if c != nil {
		_, _ = awaitFirstAdministrator(ctx, c.cluster.Local) // the node starts even if the time runs out
	}
}
