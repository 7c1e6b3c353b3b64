package dispatch_test

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
)

// warnings collects the messages of a log that are warnings or worse.
type warnings struct {
	slog.Handler
	mu        sync.Mutex
	texts     []string
	connected int // connections that were opened
}

func (w *warnings) Enabled(context.Context, slog.Level) bool { return true }
func (w *warnings) WithAttrs([]slog.Attr) slog.Handler       { return w }

func (w *warnings) Handle(_ context.Context, r slog.Record) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if r.Level >= slog.LevelWarn {
		w.texts = append(w.texts, r.Message)
	}

	if r.Message == "connected to the broker" {
		w.connected++
	}

	return nil
}

func (w *warnings) list() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.texts)
}

// withWarnings restarts the dispatcher with short intervals and a log.
func (r *rig) withWarnings() *warnings {
	w := &warnings{}
	r.log = slog.New(w)
	r.probe = 200 * time.Millisecond
	r.newTerm()
	return w
}

// waitForFault waits until the state has one broker with a fault, and the log one warning for each fault so far.
func (r *rig) waitForFault(w *warnings, fault model.BrokerFault, logged int) model.BrokerProblem {
	r.t.Helper()
	poll.Until(r.t, "a broker that is "+string(fault), func() bool {
		b := agents.Bus(r.db.Local())
		return len(b.Problems) == 1 && b.Problems[0].Fault == fault && len(w.list()) >= logged
	})

	if got := w.list(); len(got) != logged {
		r.t.Errorf("%d warnings for %d faults: %q", len(got), logged, got)
	}

	return agents.Bus(r.db.Local()).Problems[0]
}

func (r *rig) waitForBrokers() {
	r.t.Helper()
	poll.Until(r.t, "all brokers work", func() bool { return len(agents.Bus(r.db.Local()).Problems) == 0 })
}

func TestUnreachableHubIsReportedOnce(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		w := r.withWarnings()
		r.hub.Load().Kill()
		p := r.waitForFault(w, model.BrokerUnreachable, 1)
		if !agents.Bus(r.db.Local()).Down || p.Name != "h1" || p.Detail == "" {
			t.Errorf("without any broker: %+v", agents.Bus(r.db.Local()))
		}

		r.newTerm() // the next leader finds the same, and does not warn again
		if again := r.waitForFault(w, model.BrokerUnreachable, 1); !again.Since.Equal(p.Since) {
			t.Errorf("unreachable since %s, with the next leader since %s", p.Since, again.Since)
		}

		r.startHub()
		r.waitForBrokers()
	})
}

func TestHangingHubIsReportedWhileOthersWork(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		hang := make(chan struct{})
		r.stopDispatch()
		r.extraHubs = func() []dispatch.Hub {
			return []dispatch.Hub{r.makeHub("h2", func(ctx context.Context) (net.Conn, error) {
				c, err := r.dialTrusted(ctx)
				if err != nil {
					return nil, err
				}

				return &hangingConn{Conn: c, hang: hang}, nil
			})}
		}

		w := r.withWarnings()
		poll.Until(r.t, "connections to both hubs", func() bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.connected == 2
		})

		close(hang)
		if p := r.waitForFault(w, model.BrokerSilent, 1); p.Name != "h2" || agents.Bus(r.db.Local()).Down {
			t.Errorf("one of two hubs hangs: %+v", agents.Bus(r.db.Local()))
		}
	})
}
