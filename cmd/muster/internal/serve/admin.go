package serve

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/bus/rabbitauth"
	"github.com/muster-hq/muster/internal/limits"
)

const adminListenHelp = "private `address` for /metrics, health checks and RabbitMQ's /bus/auth, such as :8003; it " +
	"requires no login (default: none, and no metrics are collected)"

func (c *config) checkAdminListen() error {
	if c.AdminListen == "" || isAddress(c.AdminListen) {
		return nil
	}

	return fmt.Errorf("--admin-listen %q is not an address with a port, like :8003, 10.0.0.1:8003 or [::1]:8003",
		c.AdminListen)
}

// serveAdmin starts serving the private port from --admin-listen, if it is set. The port offers metrics, health checks
// and RabbitMQ's authentication backend without a login. It works before the node has joined a cluster.
func (m *server) serveAdmin() error {
	if m.cfg.AdminListen == "" {
		if m.cfg.Bus != "" {
			m.log.Warn("the broker cannot check the logins of agents at this node: pass --admin-listen, which serves /bus/auth")
		}

		return nil
	}

	ln, err := listen(m.cfg.AdminListen, "--admin-listen", "metrics")
	if err != nil {
		return err
	}

	// Limit only the total number of connections. Every client is exempt from the limit per address.
	ln = limits.NewListener(ln, adminConnections(openFilesLimit()), 0, func(netip.Addr) bool { return true })
	m.admin = api.NewHTTPServer(m.adminHandler(), m.log)
	go func() {
		if err := m.admin.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			m.end(fmt.Errorf("the private port stopped: %w", err))
		}
	}()

	m.log.Info("metrics are served", "at", fmt.Sprintf("http://%s/metrics", ln.Addr()))
	return nil
}

// attachAdmin connects the private port's metrics and bus authentication to a node. The returned function blocks until
// ctx ends, and then disconnects them.
func (m *server) attachAdmin(ctx context.Context, n *cluster.Node, policy *bus.Policy) (detach func()) {
	m.busAuth.Store(new(rabbitauth.Handler(policy, m.log.With("part", "bus"))))
	m.metrics.gauges.node.Store(n)
	return func() {
		<-ctx.Done()
		m.busAuth.Store(notReady())
		m.metrics.gauges.node.Store(nil)
	}
}

func (m *server) adminHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", m.metrics.handler())
	for _, path := range []string{"/livez", "/readyz", "/leaderz"} {
		mux.HandleFunc("GET "+path, m.serve)
	}

	mux.Handle("/bus/auth/", http.StripPrefix("/bus/auth", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		(*m.busAuth.Load()).ServeHTTP(w, r)
	})))
	return mux
}

// withoutAdminPaths refuses what only the private port serves. An http.ServeMux would clean paths by redirecting, which
// the published client does not follow (contract section 1.1).
func withoutAdminPaths(public http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path := r.URL.Path; path != "/metrics" && path != "/bus/auth" && !strings.HasPrefix(path, "/bus/auth/") {
			public.ServeHTTP(w, r)
			return
		}

		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprintln(w,
			`{"error":["/metrics and /bus/auth are served only at the address of --admin-listen; `+
				`the metrics of an organization are at /api/organizations/ORG/metrics"]}`)
	})
}
