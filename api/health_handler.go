package api

import (
	"context"
	"net/http"
	"time"

	"github.com/gin-gonic/gin"
)

// serveLiveness serves /livez, which succeeds as long as the process responds.
func serveLiveness(g *gin.Context) { g.String(http.StatusOK, "ok\n") }

// serveReadiness serves /readyz, which succeeds if this node can serve requests. With ?voter, the node must also count
// toward the cluster's majority.
func (s *Server) serveReadiness(g *gin.Context) {
	ctx, cancel := context.WithTimeout(g.Request.Context(), 3*time.Second)
	defer cancel()

	checks := []func(context.Context) error{s.cfg.Ready}
	if g.Request.URL.Query().Has("voter") {
		checks = append(checks, s.cfg.Votes)
	}

	for _, check := range checks {
		if check == nil {
			continue
		}

		if err := check(ctx); err != nil {
			g.String(http.StatusServiceUnavailable, "not ready: %s\n", err)
			return
		}
	}

	g.String(http.StatusOK, "ok\n")
}

// serveLeadership serves /leaderz, which succeeds only on a leader that works and that the majority confirms.
func (s *Server) serveLeadership(g *gin.Context) {
	if s.cfg.Leads == nil || !s.cfg.Leads() {
		g.String(http.StatusServiceUnavailable, "not the leader\n")
		return
	}

	g.String(http.StatusOK, "ok\n")
}

// turnsClientsAway reports whether clients should use another node.
func (s *Server) turnsClientsAway() bool { return s.cfg.Serving != nil && s.cfg.Serving().Err() != nil }

// whenClientsMustLeave calls cancel when the server stops, or when the node starts to turn its clients away, unless
// unhook was called before.
func (s *Server) whenClientsMustLeave(cancel func()) (unhook func()) {
	var hooks []func() bool
	if s.cfg.Stop != nil {
		hooks = append(hooks, context.AfterFunc(s.cfg.Stop, cancel))
	}

	// A request that gets this far on a node that already turns clients away has asked for a stale read. If its wait ended
	// immediately, the client would repeat it in a tight loop.
	if s.cfg.Serving != nil && !s.turnsClientsAway() {
		hooks = append(hooks, context.AfterFunc(s.cfg.Serving(), cancel))
	}

	return func() {
		for _, stop := range hooks {
			stop()
		}
	}
}
