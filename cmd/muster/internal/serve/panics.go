package serve

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-hq/muster/internal/panics"
)

// panicObserver logs and counts the panics from which a node has recovered.
type panicObserver struct {
	log   *slog.Logger
	count prometheus.Counter
}

func newPanicObserver(registry *prometheus.Registry, log *slog.Logger) panicObserver {
	return panicObserver{log: log, count: promauto.With(registry).NewCounter(prometheus.CounterOpts{
		Name: "muster_panics_recovered_total",
		Help: "Panics that failed a request or a background task. Each is a bug, and has its stack in the log.",
	})}
}

// Recovered implements panics.Observer.
func (o panicObserver) Recovered(r panics.Report) {
	o.count.Inc()
	o.log.Error(panics.LogMessage, "cause", r.Cause, "stack", r.Stack)
}

// Postponed implements panics.Observer.
func (o panicObserver) Postponed(work, id string, delay time.Duration) {
	o.log.Warn("work is postponed after a panic", "work", work, "id", id, "delay", delay.String())
}
