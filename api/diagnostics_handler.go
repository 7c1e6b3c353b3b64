package api

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Diagnostics asks all nodes directly, so it works without a leader. Results name the nodes that did not respond.
type Diagnostics interface {
	// LogLevels returns the log level of each node.
	LogLevels(ctx context.Context) []spec.LogLevel
	// SetLogLevel changes the log level of each node for a time. The level "reset" ends such a change.
	SetLogLevel(ctx context.Context, level string, d time.Duration) []spec.LogLevel
	// WriteBundle writes a debug bundle with CPU profiles of a duration, or without them for 0.
	WriteBundle(ctx context.Context, w io.Writer, profile time.Duration) error
}

// Limits of diagnostics.
const (
	maxLogLevelTime   = 24 * time.Hour
	maxProfileSeconds = 20
	bundleTimeout     = 90 * time.Second
)

func setLogLevel(c *call, _ *state.View, cl Cluster, doc spec.LogLevelRequest) (any, error) {
	if !slices.Contains([]string{"debug", "info", "warn", "error", "reset"}, doc.Level) {
		return nil, model.Errorf(model.Invalid, "level: specify debug, info, warn, error or reset, not %.40q", doc.Level)
	}

	d, err := time.ParseDuration(cmp.Or(doc.For, "10m"))
	if err != nil || d < time.Second || d > maxLogLevelTime {
		return nil, model.Errorf(model.Invalid, "for: specify a time like 10m, from 1s to 24h, not %.40q", doc.For)
	}

	c.summary = "set the log level to " + doc.Level + " for " + d.String()
	if doc.Level == "reset" {
		c.summary = "reset the log level"
		if doc.For != "" {
			return nil, model.Errorf(model.Invalid, "for: a reset is permanent: omit the duration")
		}
	}

	auditIfPossible(c)
	return list(cl.SetLogLevel(c.req.Context(), doc.Level, d)), nil
}

// saveBundle streams a debug bundle, an archive of diagnostics from all nodes. The query parameter "seconds" is the
// duration of its CPU profiles. An error after the first byte closes the connection, so that the client notices it.
func saveBundle(c *call, _ *state.View, cl Cluster) (any, error) {
	seconds, err := strconv.Atoi(cmp.Or(c.query.Get("seconds"), "5"))
	if err != nil || seconds < 0 || seconds > maxProfileSeconds {
		return nil, model.Errorf(model.Invalid, "seconds: specify a number from 0 to %d", maxProfileSeconds)
	}

	if c.req.Method == http.MethodHead {
		return reply{status: http.StatusOK}, nil
	}

	auditIfPossible(c)
	c.releaseCPUSlot()
	c.setTimeout(bundleTimeout)
	w := &streamWriter{c: c, name: "muster-bundle.tar.gz"}
	if err := cl.WriteBundle(c.req.Context(), w, time.Duration(seconds)*time.Second); err != nil {
		if w.started {
			panic(http.ErrAbortHandler)
		}

		return nil, err
	}

	return reply{sent: true}, nil
}

// auditIfPossible records a request that must also work without a leader. If the record cannot be committed, the
// request is only written to this node's log.
func auditIfPossible(c *call) {
	within := recordWithin
	if ready := c.srv.cfg.Ready; ready != nil && ready(c.req.Context()) != nil {
		within = recordStale
	}

	ctx, cancel := context.WithTimeout(c.req.Context(), within)
	defer cancel()
	if err := auditSeparately(ctx, c); err != nil {
		c.srv.cfg.Log.Error("a request is served without a record in the audit log", "id", c.id,
			"route", c.route.Name, "caller", c.caller.name, "error", err)
	}
}
