package serve

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/common/expfmt"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// metrics holds the Prometheus metrics of one server. docs/reference/metrics.md is generated from them.
type metrics struct {
	registry *prometheus.Registry
	gauges   *gauges
	counters *counters // nil without --admin-listen
	log      *slog.Logger
}

func newMetrics(m *server) *metrics {
	all := &metrics{registry: prometheus.NewRegistry(), gauges: newGauges(m), log: m.log.With("part", "metrics")}
	all.registry.MustRegister(all.gauges, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if m.cfg.AdminListen != "" {
		all.counters = newCounters(all.registry)
	}

	return all
}

// handler serves the metrics. They are a few kilobytes, so compressing them would cost more than gathering.
func (m *metrics) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		ErrorLog:            slog.NewLogLogger(m.log.Handler(), slog.LevelWarn),
		ErrorHandling:       promhttp.ContinueOnError,
		DisableCompression:  true,
		MaxRequestsInFlight: 8,
	})
}

// text returns the metrics in the text format of Prometheus. Without --admin-listen they are only the gauges.
func (m *metrics) text() ([]byte, error) {
	families, err := m.registry.Gather()
	if err != nil {
		return nil, fmt.Errorf("gather the metrics: %w", err)
	}

	var out bytes.Buffer
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(&out, f); err != nil {
			return nil, fmt.Errorf("encode the metrics: %w", err)
		}
	}

	return out.Bytes(), nil
}

// observer is what the other packages report to.
type observer interface {
	api.Observer
	cluster.Observer
	Delivered(ok bool)
}

// observer returns the counters for other packages to report to, or nil if metrics are not collected.
func (m *metrics) observer() observer {
	if m.counters == nil {
		return nil
	}

	return m.counters
}

// counters count what happens between two scrapes.
type counters struct {
	requests, limits, changes, deliveries *prometheus.CounterVec
	reads, writes                         prometheus.Observer
	commits, syncs, changeTimes           prometheus.Histogram

	groups sync.Map // *[4]prometheus.Counter by group of routes, for 2xx to 5xx
}

// newCounters creates the counters and histograms for requests, commits, changes and deliveries, and registers them in
// registry.
func newCounters(registry *prometheus.Registry) *counters {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return promauto.With(registry).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}

	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return promauto.With(registry).NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
	}

	short := []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10}
	requestTimes := promauto.With(registry).NewHistogramVec(prometheus.HistogramOpts{
		Name:    "muster_http_request_duration_seconds",
		Help:    "Duration of API requests by kind: read or write. Long polls and streams are excluded.",
		Buckets: short,
	}, []string{"kind"})

	c := &counters{
		requests: counter("muster_http_requests_total",
			"API requests by route group and status class.", "group", "class"),
		limits: counter("muster_limit_reached_total", "Requests that were refused with 429, by limit.", "limit"),
		changes: counter("muster_changes_finished_total",
			"Host changes that finished while this node was the leader.", "result"),
		deliveries: counter("muster_deliveries_total", "Attempts to send to webhooks and notification channels.", "result"),
		reads:      requestTimes.WithLabelValues("read"),
		writes:     requestTimes.WithLabelValues("write"),
		commits: histogram("muster_raft_commit_duration_seconds",
			"Time from proposing a commit until the leader has applied it.", short),
		syncs: histogram("muster_raft_fsync_duration_seconds",
			"Time to write and flush a batch of log entries.", short),
		changeTimes: histogram("muster_change_duration_seconds", "Time from sending a host change until it finishes.",
			[]float64{.1, .5, 1, 5, 15, 60, 300, 900, 3600}),
	}

	// Create the known series at 0. Prometheus sees no increase in a series that first appears with a higher value.
	for vector, values := range map[*prometheus.CounterVec][]string{
		c.limits:     api.LimitNames(),
		c.changes:    {"succeeded", "failed", "canceled"},
		c.deliveries: {"succeeded", "failed"},
	} {
		for _, value := range values {
			vector.WithLabelValues(value)
		}
	}

	return c
}

// Answered implements api.Observer. It counts a finished API request by route group and status class, and records its
// duration, unless the request deliberately waited for something.
func (c *counters) Answered(r api.Answered) {
	classes, ok := c.groups.Load(r.Group)

	// Create all status classes of a group together, so that Prometheus sees the group's first error as an increase.
	if !ok {
		var all [4]prometheus.Counter
		for i := range all {
			all[i] = c.requests.WithLabelValues(r.Group, fmt.Sprintf("%dxx", i+2))
		}

		classes, _ = c.groups.LoadOrStore(r.Group, &all)
	}

	class := min(max(r.Status/100, 2), 5)
	if r.Abandoned || r.Unsupported { // any client can cause these, so they must not look like failures of the node
		class = 4
	}

	classes.(*[4]prometheus.Counter)[class-2].Inc()
	if r.Limit != "" {
		c.limits.WithLabelValues(r.Limit).Inc()
	}

	switch {
	case r.Waited:
	case r.Read:
		c.reads.Observe(r.Took.Seconds())
	default:
		c.writes.Observe(r.Took.Seconds())
	}
}

// Committed implements cluster.Observer.
func (c *counters) Committed(took time.Duration) { c.commits.Observe(took.Seconds()) }

// Synced implements cluster.Observer.
func (c *counters) Synced(took time.Duration) { c.syncs.Observe(took.Seconds()) }

// Delivered implements webhook.Observer.
func (c *counters) Delivered(ok bool) {
	if ok {
		c.deliveries.WithLabelValues("succeeded").Inc()
	} else {
		c.deliveries.WithLabelValues("failed").Inc()
	}
}

// countChanges is a duty that counts the changes that end. It follows the events, since changes end in many rules and
// on any node.
func (m *metrics) countChanges(ctx context.Context, _ *cluster.Lead, n *cluster.Node) error {
	if m.counters == nil {
		<-ctx.Done()
		return nil
	}

	for before := n.Local(); n.Store().WaitIndex(ctx, before.Index()+1) == nil; {
		if !sleep.For(ctx, time.Second) { // for many commits at once
			return nil
		}

		now := n.Local()
		count := func() { m.counters.countEnded(before, now) }
		if err := now.Guard().Try(func() error { return catchUnreadable(count) }); err != nil {
			m.log.Warn("some changes were not counted", "error", err)
		}

		before = now
	}

	return nil
}

// countEnded updates the metrics for every change that is done in the view now but wasn't in the view before. It finds
// these changes through the events between the two views.
func (c *counters) countEnded(before, now *state.View) {
	// Event kinds start with the name of the table.
	prefix := (*model.Change)(nil).Table() + "."
	isChange := func(e *state.Event) bool { return strings.HasPrefix(e.Kind, prefix) }
	events, _, err := state.Events(now, state.EventsEnd(before), math.MaxInt, isChange)

	// Some of the events have already been dropped. Count what the remaining ones show.
	if err != nil {
		events, _, _ = state.Events(now, state.EventsStart(now), math.MaxInt, isChange)
	}

	// One change can have several events.
	counted := map[string]bool{}
	for _, e := range events {
		change, ok := state.Get[model.Change](now, e.Object)
		if !ok || !change.Done || counted[e.Object] {
			continue
		}

		if old, ok := state.Get[model.Change](before, e.Object); ok && old.Done {
			continue
		}

		counted[e.Object] = true
		result := "succeeded"
		if change.Canceled {
			result = "canceled"
		} else if change.Failed() {
			result = "failed"
		}

		c.changes.WithLabelValues(result).Inc()
		if !change.Started.IsZero() {
			c.changeTimes.Observe(change.Ended.Sub(change.Started).Seconds())
		}
	}
}

// catchUnreadable calls read, and returns an error if it met a row that this node cannot decrypt.
func catchUnreadable(read func()) (err error) {
	defer state.CatchUnreadable(&err)

	read()
	return nil
}

// peerExpiry remembers when the certificates of a server expire, as of the last connection to it.
type peerExpiry struct{ first atomic.Pointer[time.Time] }

// tlsConfig returns the default configuration of a client, which also records the first expiry in the verified chain.
func (p *peerExpiry) tlsConfig() *tls.Config {
	return &tls.Config{VerifyConnection: func(s tls.ConnectionState) error {
		if len(s.VerifiedChains) > 0 {
			p.first.Store(&slices.MinFunc(s.VerifiedChains[0], func(a, b *x509.Certificate) int {
				return a.NotAfter.Compare(b.NotAfter)
			}).NotAfter)
		}

		return nil
	}}
}
