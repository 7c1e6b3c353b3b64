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

// serveLeadership serves /leaderz, which succeeds only on the cluster's leader.
func (s *Server) serveLeadership(g *gin.Context) {
	if s.cfg.Leads == nil || !s.cfg.Leads() {
		g.String(http.StatusServiceUnavailable, "not the leader\n")
		return
	}

	g.String(http.StatusOK, "ok\n")
}
